//! The `PlanResourceChange` RPC.

use std::sync::Arc;

use super::{Operation, Shared, exchange};
use crate::api::{AnyResource, Client, Planned, Provider, Saved};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::path::Path;
use crate::proto::tfplugin6::plan_resource_change;
use crate::schema::Schema;
use crate::value::Datum;
use crate::{gate, log, plan};

type Request = plan_resource_change::Request;
type Response = plan_resource_change::Response;

/// Builds the response for a failed plan: the prior object as it was received, with `diags`.
pub(super) fn unchanged(request: &Request, diags: &Diagnostics) -> Response {
    Response {
        planned_state: request.prior_state.clone(),
        planned_private: request.prior_private.clone(),
        planned_identity: request.prior_identity.clone(),
        diagnostics: diags.to_proto(),
        ..Response::default()
    }
}

impl<P: Provider> Shared<P> {
    pub(super) async fn plan(self: Arc<Self>, request: Request) -> Response {
        match self.planned(&request).await {
            Ok(response) => response,
            Err(diags) => unchanged(&request, &diags),
        }
    }

    async fn planned(&self, request: &Request) -> Result<Response, Diagnostics> {
        let resource = self.resource(&request.type_name)?;
        let (schema, identity_schema) = (resource.schema(), resource.identity());
        let prior = exchange::read(request.prior_state.as_ref(), schema)?;
        let proposed = exchange::read(request.proposed_new_state.as_ref(), schema)?;
        let identity = exchange::read_identity(request.prior_identity.as_ref(), identity_schema);
        let prior = Saved { state: prior, private: request.prior_private.clone(), identity };
        if proposed.is_null() {
            return Ok(destroyed(request, &resource.protects(&prior)));
        }
        let config = exchange::read(request.config.as_ref(), schema)?;
        let is_new = prior.state.is_null();
        let mut change = self.change(&*resource, &config, &prior).await?;
        // Since 1.16, Terraform sends the first plan's private data with the second plan, which runs during apply. If both plans produce
        // the same data, the first has already listed the steps.
        if request.planned_private.is_empty() || request.planned_private != change.saved.private {
            let title = change.title.take().or_else(|| default_title(schema, &change.saved.state));
            let steps = announce(&request.type_name, title, &change.steps);
            change.diags.extend(steps);
        }
        let mut violations =
            gate::plan_breaks(&schema.attributes, &config, &prior.state, &change.saved.state);
        violations.extend(gate::paths_break(&change.replace, &prior.state, &change.saved.state));
        let planned_state =
            exchange::write(&change.saved.state, schema).unwrap_or_else(|violation| {
                violations.push(violation);
                request.prior_state.clone().unwrap_or_else(exchange::null)
            });
        change.diags.extend(gate::explain(&violations));
        Ok(Response {
            planned_state: Some(planned_state),
            requires_replace: change.replace.iter().map(Path::to_proto).collect(),
            planned_private: change.saved.private,
            // In a replacement, the request's identity belongs to the object that is being destroyed.
            planned_identity: request.prior_identity.clone().filter(|_| !is_new),
            diagnostics: change.diags.to_proto(),
            ..Response::default()
        })
    }

    /// Plans a create, if the prior state is null, or an update.
    async fn change(
        &self,
        resource: &dyn AnyResource<Client<P>>,
        config: &Datum,
        prior: &Saved,
    ) -> Result<Planned, Diagnostics> {
        let schema = resource.schema();
        let attributes = &schema.attributes;
        let mut diags = plan::check(attributes, config);
        let proposed = plan::propose(attributes, config, &prior.state);
        let before = (!prior.state.is_null()).then_some(prior);
        if before.is_some() {
            diags.extend(plan::refusals(&plan::changes(attributes, &prior.state, &proposed)));
        }
        if diags.has_errors() {
            return Err(diags);
        }
        let client = self.client()?;
        let mut context = self.context(schema, &proposed, Operation::Read);
        if before.is_none() && !prior.private.is_empty() {
            context = context.replacing();
            context.replaced_private = prior.private.clone();
        }
        let mut made = resource.plan(&client, config, before, &proposed, &context).await;
        diags.extend(std::mem::take(&mut made.diags));
        if diags.has_errors() {
            return Err(diags);
        }
        let mut change = Planned { diags, ..made };
        if before.is_none() {
            change.replace.clear();
        } else {
            let changes = plan::changes(attributes, &prior.state, &change.saved.state);
            // The resource's own planning may have introduced a change that the schema refuses.
            change.diags.extend(plan::refusals(&changes));
            change.replace.extend(plan::replacements(&changes));
            change.replace.sort();
            change.replace.dedup();
            if !change.replace.is_empty() {
                change.diags.extend(resource.protects(prior));
            } else if change.steps.is_empty() || !resource.lists_restarts() {
                change.steps.splice(0..0, plan::restarts(&changes));
            }
        }
        Ok(change)
    }
}

/// Returns the quoted name or ID of an object whose resource has no title of its own.
fn default_title(schema: &Schema, planned: &Datum) -> Option<String> {
    name_of(schema, planned).map(|name| format!("{name:?}"))
}

/// Builds the single warning that lists the planned steps. Its summary names the resource, because Terraform merges warnings with equal
/// summaries.
fn announce(type_name: &str, title: Option<String>, steps: &[String]) -> Option<Diagnostic> {
    if steps.is_empty() {
        return None;
    }
    let name = title.map(|it| format!(" {it}")).unwrap_or_default();
    let numbered = steps.iter().enumerate().map(|(at, step)| format!("{}. {step}", at + 1));
    let detail = numbered.collect::<Vec<_>>().join("\n");
    let summary = format!("Planned steps for {type_name}{name}");
    let warning = Diagnostic::warning(summary, detail);
    Some(match log::take_watch_command() {
        // Terraform and OpenTofu wrap long lines unless they are indented.
        Some(command) => {
            warning.hint(&format!("To follow an apply from another terminal:\n  {command}"))
        }
        None => warning,
    })
}

/// Returns the object's `name`, or else its `id`, for use in messages. Sensitive attributes are skipped.
pub(super) fn name_of<'a>(schema: &Schema, object: &'a Datum) -> Option<&'a str> {
    let is_shown = |key: &&&str| schema.attribute(key).is_some_and(|it| !it.rules.sensitive);
    ["name", "id"].iter().filter(is_shown).find_map(|key| object.get(key)?.as_str())
}

/// Builds the plan of a destroy: a null state, with the private data and identity that the apply will need.
fn destroyed(request: &Request, diags: &Diagnostics) -> Response {
    Response { planned_state: Some(exchange::null()), ..unchanged(request, diags) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model;
    use crate::model::Model;
    use crate::value::Value;
    use crate::wire::notation::datum;

    model! {
        /// An account.
        struct Account {
            /// Its name.
            name: Value<String> = required().sensitive(),
            /// Its number.
            id: Value<String> = computed(),
        }
    }

    #[test]
    fn hides_sensitive_name() {
        let schema = Account::schema(0);
        let planned = datum(&serde_json::json!({"name": "hunter2", "id": "7"}), schema.ty());
        let warning =
            announce("ha_account", default_title(&schema, &planned), &["restart it".to_owned()]);
        let summary = warning.as_ref().map(Diagnostic::summary);
        assert_eq!(summary, Some("Planned steps for ha_account \"7\""));
    }
}
