//! The `ApplyResourceChange` RPC: create, update and delete.

use std::future::Future;
use std::sync::Arc;

use tracing::{Span, info};

use super::plan::name_of;
use super::{Operation, Shared, exchange};
use crate::api::{AnyResource, Client, Provider, Saved, Written};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::proto::tfplugin6::apply_resource_change;
use crate::proto::tfplugin6::diagnostic::Severity;
use crate::value::Datum;
use crate::{gate, plan};

type Request = apply_resource_change::Request;
type Response = apply_resource_change::Response;

/// Builds the response for an apply that did nothing: the prior object as it was received, with `diags`.
pub(super) fn unchanged(request: &Request, diags: &Diagnostics) -> Response {
    Response {
        new_state: request.prior_state.clone(),
        private: request.planned_private.clone(),
        new_identity: request.planned_identity.clone(),
        diagnostics: diags.to_proto(),
        ..Response::default()
    }
}

/// A decoded apply request.
struct Apply {
    config: Datum,
    prior: Datum,
    planned: Saved,
}

impl<P: Provider> Shared<P> {
    pub(super) fn apply(self: Arc<Self>, request: Request) -> impl Future<Output = Response> {
        // The guard moves into the task that does the work, so the process waits for that task. It is taken before the task starts,
        // because shutdown could begin in between.
        let mutation = self.lifecycle.begin_mutation();
        async move {
            let _mutation = mutation;
            let response = match self.applied(&request).await {
                Ok(response) => response,
                Err(diags) => unchanged(&request, &diags),
            };
            let has_failed = response.diagnostics.iter().any(|it| it.severity() == Severity::Error);
            info!("{}", if has_failed { "apply failed" } else { "apply complete" });
            response
        }
    }

    async fn applied(&self, request: &Request) -> Result<Response, Diagnostics> {
        let resource = self.resource(&request.type_name)?;
        let (schema, identity_schema) = (resource.schema(), resource.identity());
        let apply = Apply {
            config: exchange::read(request.config.as_ref(), schema)?,
            prior: exchange::read(request.prior_state.as_ref(), schema)?,
            planned: Saved {
                state: exchange::read(request.planned_state.as_ref(), schema)?,
                private: request.planned_private.clone(),
                identity: exchange::read_identity(
                    request.planned_identity.as_ref(),
                    identity_schema,
                ),
            },
        };
        let object =
            if apply.planned.state.is_null() { &apply.prior } else { &apply.planned.state };
        if let Some(name) = name_of(schema, object) {
            Span::current().record("tf_resource_name", name);
        }
        let client = self.client()?;
        let Written { saved, mut diags } = self.perform(&*resource, &client, &apply).await?;
        let Some(saved) = saved else {
            return Ok(nothing(&apply, request, diags));
        };
        if apply.planned.state.is_null() && !diags.has_errors() {
            let detail = "This is a bug in the provider; please report it.";
            let summary = "The provider did not destroy the object and gave no reason";
            diags.push(Diagnostic::error(summary, detail));
        }
        let violations = if apply.planned.state.is_null() || diags.has_errors() {
            // After an error the remaining state is saved without comparing it to the plan, as Terraform does.
            Vec::new()
        } else {
            gate::outcome_breaks(&apply.planned.state, &saved.state)
        };
        let new_state =
            exchange::write_stored(&saved.state, &apply.prior, schema, &mut diags, violations);
        let sent = request.planned_identity.as_ref();
        let new_identity =
            exchange::write_identity_or(sent, &saved.identity, identity_schema, &mut diags);
        Ok(Response {
            new_state: Some(new_state),
            private: saved.private,
            new_identity,
            diagnostics: diags.to_proto(),
            ..Response::default()
        })
    }

    /// Runs the create, update or delete. Values that were unknown during the plan are checked first.
    async fn perform(
        &self,
        resource: &dyn AnyResource<Client<P>>,
        client: &Client<P>,
        Apply { config, prior, planned }: &Apply,
    ) -> Result<Written, Diagnostics> {
        let schema = resource.schema();
        if planned.state.is_null() {
            let context = self.context(schema, prior, Operation::Delete);
            let object = Saved { state: prior.clone(), ..planned.clone() };
            info!("deleting");
            return Ok(resource.delete(client, &object, &context).await);
        }
        let mut errors = plan::check(&schema.attributes, &planned.state);
        // Most values are in both the plan and the configuration, so skip duplicate errors.
        for error in plan::check(&schema.attributes, config) {
            if !errors.iter().any(|it| *it == error) {
                errors.push(error);
            }
        }
        if !prior.is_null() {
            let changes = plan::changes(&schema.attributes, prior, &planned.state);
            errors.extend(plan::refusals(&changes));
        }
        if errors.has_errors() {
            return Err(errors);
        }
        if prior.is_null() {
            let context = self.context(schema, &planned.state, Operation::Create);
            info!("creating");
            return Ok(resource.create(client, config, planned, &context).await);
        }
        let context = self.context(schema, &planned.state, Operation::Update);
        info!("updating");
        Ok(resource.update(client, config, prior, planned, &context).await)
    }
}

/// Builds the response for an object that does not exist: after a delete, or after a create that left no state.
fn nothing(apply: &Apply, request: &Request, mut diags: Diagnostics) -> Response {
    let is_delete = apply.planned.state.is_null();
    if !is_delete && !diags.has_errors() {
        let detail = "This is a bug in the provider; please report it.";
        diags.push(Diagnostic::error("The provider created nothing and gave no reason", detail));
    }
    Response {
        new_state: Some(exchange::null()),
        // A delete discards the private data. A failed create has none of its own, so it returns the planned data.
        private: if is_delete { bytes::Bytes::new() } else { request.planned_private.clone() },
        diagnostics: diags.to_proto(),
        ..Response::default()
    }
}
