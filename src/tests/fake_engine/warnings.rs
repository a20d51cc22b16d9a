//! The warnings of plans and applies.

use serde_json::Value as Json;
use tfplugin::diagnostics::{Diagnostics, Severity};
use tfplugin::plan;
use tfplugin::value::Datum;

use super::{SimulatedHosts, Terraform, context, outcome};

/// Returns one line for each warning, as `title: detail`.
pub(super) fn warnings(diags: &Diagnostics) -> String {
    let all = diags.iter().filter(|it| it.severity() == Severity::Warning);
    all.map(|it| format!("{}: {}", it.summary(), it.detail())).collect::<Vec<_>>().join("\n")
}

impl Terraform {
    /// Runs `terraform plan -refresh=false`, which must succeed, and returns its warnings.
    pub(crate) async fn plan_warnings(
        &self,
        machines: &impl SimulatedHosts,
        config: &Json,
    ) -> String {
        let (client, config) = (self.client(machines), self.config(config));
        let before = self.stored.as_ref();
        let prior = before.map_or(Datum::Null, |it| it.state.clone());
        let proposed = plan::propose(&self.resource.schema().attributes, &config, &prior);
        let result = self.resource.plan(&client, &config, before, &proposed, &context()).await;
        outcome(&result.diags).unwrap();
        warnings(&result.diags)
    }
}
