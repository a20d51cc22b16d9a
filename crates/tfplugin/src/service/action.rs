//! The `ValidateActionConfig`, `PlanAction` and `InvokeAction` RPCs.

use std::future::Future;
use std::sync::Arc;

use tracing::info;

use super::provider::validated;
use super::{DEFAULT_LIMIT, Shared, exchange, unknown_type};
use crate::api::{AnyAction, Client, Context, Progress, Provider};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::plan;
use crate::proto::tfplugin6::invoke_action::{self, Event, event};
use crate::proto::tfplugin6::{DynamicValue, plan_action, validate_action_config};
use crate::schema::Schema;
use crate::value::Datum;

impl<P: Provider> Shared<P> {
    fn action(&self, name: &str) -> Result<Arc<dyn AnyAction<Client<P>>>, Diagnostic> {
        self.registry.actions.get(name).cloned().ok_or_else(|| unknown_type("action", name))
    }

    pub(super) fn validate_action(&self, request: &validate_action_config::Request) -> Diagnostics {
        self.action(&request.action_type).map_or_else(Diagnostics::from, |action| {
            validated(request.config.as_ref(), action.schema(), |config| action.validate(config))
        })
    }

    pub(super) async fn plan_action(&self, request: &plan_action::Request) -> Diagnostics {
        let planned = async {
            let action = self.action(&request.action_type)?;
            let config = checked(request.config.as_ref(), &*action)?;
            let client = self.client()?;
            Ok(action.plan(&client, &config, &self.read_context()).await)
        };
        planned.await.unwrap_or_else(|errors| errors)
    }

    pub(super) fn invoke_action(
        self: Arc<Self>,
        request: invoke_action::Request,
        progress: Progress,
    ) -> impl Future<Output = Diagnostics> {
        // As for an apply, the process waits for the action before it exits.
        let mutation = self.lifecycle.begin_mutation();
        async move {
            let _mutation = mutation;
            let invoked = async {
                let action = self.action(&request.action_type)?;
                let config = checked(request.config.as_ref(), &*action)?;
                let client = self.client()?;
                let context = Context::new(self.token(), DEFAULT_LIMIT);
                info!("invoking");
                Ok(action.invoke(&client, &config, progress, &context).await)
            };
            let diags = invoked.await.unwrap_or_else(|errors: Diagnostics| errors);
            info!("{}", if diags.has_errors() { "action failed" } else { "action complete" });
            diags
        }
    }
}

/// Decodes a configuration and adds its defaults. It is validated again, because more of its values may be known by now.
fn checked<C>(
    config: Option<&DynamicValue>,
    action: &dyn AnyAction<C>,
) -> Result<Datum, Diagnostics> {
    let schema: &Schema = action.schema();
    let config = exchange::read(config, schema)?;
    let mut found = plan::check(&schema.attributes, &config);
    found.extend(action.validate(&config));
    if found.has_errors() {
        return Err(found);
    }
    Ok(plan::propose(&schema.attributes, &config, &Datum::Null))
}

pub(super) fn progress_event(message: &str) -> Event {
    let progress = event::Progress { message: message.to_owned() };
    Event { r#type: Some(event::Type::Progress(progress)) }
}

pub(super) fn completed_event(diags: &Diagnostics) -> Event {
    let completed = event::Completed { diagnostics: diags.to_proto() };
    Event { r#type: Some(event::Type::Completed(completed)) }
}
