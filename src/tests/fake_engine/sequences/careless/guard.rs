//! `ha_machines` in the careless sequences, with the replacement that Terraform performs around the destruction of machines.

use serde_json::Value as Json;
use tfplugin::api::{Saved, erase_resource};
use tfplugin::plan;
use tfplugin::value::Datum;

use crate::provider::Client;
use crate::resources::machines::Machines;
use crate::tests::fake_engine::{Outcome, Terraform, context, outcome};

/// The state of the resource.
#[derive(Clone)]
pub(super) struct Guard(Terraform);

impl Guard {
    pub(super) fn new() -> Self {
        Self(Terraform::new(erase_resource(Machines), Json::Null))
    }

    /// Refreshes and plans the resource, and destroys it if the plan replaces it. Returns true if it was destroyed.
    pub(super) async fn before_machines(
        &mut self,
        client: &Client,
        arguments: &Json,
    ) -> Result<bool, String> {
        let terraform = &mut self.0;
        terraform.refresh(client).await?;
        let Some(stored) = terraform.stored.clone() else { return Ok(false) };
        let config = terraform.config(arguments);
        let proposed: Datum =
            plan::propose(&terraform.resource.schema().attributes, &config, &stored.state);
        let planned =
            terraform.resource.plan(client, &config, Some(&stored), &proposed, &context()).await;
        outcome(&planned.diags)?;
        if planned.replace.is_empty() {
            return Ok(false);
        }
        let doomed = Saved { private: planned.saved.private, ..stored };
        let deleted = terraform.resource.delete(client, &doomed, &context()).await;
        terraform.stored = deleted.saved;
        outcome(&deleted.diags).map(|()| true)
    }

    /// Creates or updates the resource once the machines exist.
    pub(super) async fn after_machines(&mut self, client: &Client, arguments: &Json) -> Outcome {
        let config = self.0.config(arguments);
        let planned = self.0.plan(client, &config).await?;
        self.0.apply_plan(client, &config, &planned, &context()).await
    }
}
