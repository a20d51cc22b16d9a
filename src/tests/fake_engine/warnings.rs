//! The warnings of plans and applies.

use serde_json::Value as Json;
use tfplugin::diagnostics::{Diagnostics, Severity};
use tfplugin::plan;
use tfplugin::value::Datum;

use super::{SimulatedHosts, Terraform, context, outcome};
use crate::lifecycle::host_resource::forecast::EXPECTED_FAILURE;

/// Returns one line for each warning, as `title: detail`.
pub(super) fn warnings(diags: &Diagnostics) -> String {
    let all = diags.iter().filter(|it| it.severity() == Severity::Warning);
    all.map(|it| format!("{}: {}", it.summary(), it.detail())).collect::<Vec<_>>().join("\n")
}

impl Terraform {
    /// Asserts that a plan warns of a failure with these words, and that its apply does fail with them. Keeps the state as it is.
    pub(crate) async fn foresees(
        &self,
        machines: &impl SimulatedHosts,
        config: &Json,
        words: &str,
    ) {
        let warning = self
            .expected_failure(machines, config)
            .await
            .unwrap_or_else(|| panic!("no warning of {words:?}"));
        assert!(warning.contains(words), "{warning}");
        let why = self.clone().apply(machines, Some(config)).await.unwrap_err();
        assert!(why.contains(words), "{why}");
    }

    /// Refreshes and plans. Returns the warnings, beginning with the one that the apply will fail, or `None` if there is no such warning.
    pub(crate) async fn expected_failure(
        &self,
        machines: &impl SimulatedHosts,
        config: &Json,
    ) -> Option<String> {
        let mut refreshed = self.clone();
        refreshed.refresh(&self.client(machines)).await.unwrap();
        Some(
            refreshed
                .plan_warnings(machines, config)
                .await
                .split_once(EXPECTED_FAILURE)?
                .1
                .to_owned(),
        )
    }

    /// Refreshes, and returns the warnings of the plan of a destroy.
    pub(crate) async fn destroy_warnings(&self, machines: &impl SimulatedHosts) -> String {
        let mut refreshed = self.clone();
        refreshed.refresh(&self.client(machines)).await.unwrap();
        warnings(&self.resource.protects(refreshed.stored.as_ref().unwrap()))
    }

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
