//! A slow create or update, which can be stopped between its steps.

use std::time::Duration;

use tfplugin::api::Context;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use super::ThingModel;
use crate::store::Store;

const STEP: Duration = Duration::from_millis(50);

pub(super) struct Steps<'a> {
    pub(super) store: &'a Store,
    pub(super) name: String,
    pub(super) context: &'a Context,
}

impl Steps<'_> {
    /// Performs all steps. Stops before the next step after an interrupt or when the timeout has expired.
    pub(super) async fn all(&self, planned: &ThingModel) -> Diagnostics {
        assert!(planned.fail.known().is_none_or(|it| it != "panic"), "the fault was injected");
        let delay = planned.delay.known().copied().unwrap_or_default();
        let count = delay.as_millis().div_ceil(STEP.as_millis());
        for step in 1..=count {
            if self.context.cancelled().is_cancelled() {
                let detail = format!("Stopped after step {} of {count}. Apply again.", step - 1);
                return Diagnostic::error("Interrupted at a safe point", detail).into();
            }
            if self.context.remaining().is_zero() {
                let detail = format!("{} of {count} steps were done. Apply again.", step - 1);
                let diag = Diagnostic::error("The operation timed out", detail);
                return diag.hint("Raise `timeouts.create` or `timeouts.update`.").into();
            }
            if let Err(err) = self.store.log(&format!("step {} {step}", self.name)) {
                return Diagnostic::error("A step failed", &err).into();
            }
            tracing::info!(name = self.name, step, count, "step");
            tokio::time::sleep(STEP).await;
        }
        Diagnostics::new()
    }
}
