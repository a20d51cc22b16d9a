//! What stopped a run, as advice.

use tfplugin::api::Context;
use tfplugin::diagnostics::{Diagnostic, Explain};
use tfplugin::path::Path;
use tokio::time::Instant;

use crate::engine::{ApprovedChanges, Backoff, Run, Stopped};

/// How often in a row a host may be lost.
const RETRIES: u32 = 5;

/// A run within the limits that the user has set.
pub fn run(context: &Context, approved: ApprovedChanges) -> Run {
    Run {
        by: Instant::from_std(context.deadline()),
        cancelled: context.cancelled().clone(),
        approved,
        backoff: Backoff::seeded(u64::from(std::process::id())),
        retries: RETRIES,
    }
}

/// The one error of a run that was stopped. `summary` shows what is not as planned; `saved` what is kept of what was done.
pub fn explain(summary: &str, stopped: &Stopped, saved: &str) -> Diagnostic {
    let diag = Diagnostic::error(summary, stopped);
    match stopped {
        Stopped::Refused(_) => diag.hint(saved),
        Stopped::PreflightFailed(_) | Stopped::Disconnected(_) => {
            diag.hint("Nothing was changed. Fix what is reported above, and apply again.")
        }
        Stopped::Locked(_) => diag.hint(
            "Wait until the other run has ended, then apply again. A run whose process is gone frees its lock within 30 s.",
        ),
        Stopped::StateUnknown(_) | Stopped::Host { .. } => {
            diag.hint(&format!("{saved} Fix what is reported above, and apply again."))
        }
        Stopped::NoEffect { .. } => diag.hint(&format!("{saved} The log of the service on that host shows more: `journalctl -u` with its unit.")),
        Stopped::TimedOut { .. } => diag.hint(&format!("{saved} Raise `timeouts`, or see on that host why it takes so long; then apply again.")),
        Stopped::Cancelled { .. } => diag.hint(&format!("{saved} Apply again to continue.")),
        Stopped::NotApproved { .. } => {
            diag.hint(&format!("{saved} Plan again: the new plan will show it."))
        }
    }
}

/// What cannot be applied of an object, at the attribute that can change that. None: it is about the whole.
pub(super) fn refused(what: &str, at: Option<Path>, why: impl Explain) -> Diagnostic {
    match at {
        Some(at) => {
            Diagnostic::error(format!("`{at}` of the {what} cannot be applied"), why).at(at)
        }
        None => Diagnostic::error(format!("The {what} cannot be changed"), why),
    }
}

#[cfg(test)]
mod tests {
    use host::HostError;

    use super::*;

    #[test]
    fn names_next_action_of_each_stop() {
        let host = || "b".parse().unwrap();
        let lost = || HostError::Interrupted {
            host: host(),
            call: "start x".to_owned(),
            source: "reset".into(),
        };
        let step = || "start x on b".to_owned();
        let check = |stopped: &Stopped, hint: &str| {
            let diag = explain("The service is not as planned", stopped, "The state has it all.");
            assert_eq!(diag.summary(), "The service is not as planned");
            assert!(diag.detail().ends_with(hint), "{}", diag.detail());
        };
        check(&Stopped::Refused("two of three are down".into()), "The state has it all.");
        let invalid_error =
            vec![("b".to_owned(), crate::engine::preflight::PreflightError::NotRoot)];
        check(
            &Stopped::PreflightFailed(invalid_error),
            "Nothing was changed. Fix what is reported above, and apply again.",
        );
        check(&Stopped::Locked(lost()), "frees its lock within 30 s.");
        check(&Stopped::StateUnknown(lost()), "Fix what is reported above, and apply again.");
        check(&Stopped::Host { step: step(), source: lost() }, "and apply again.");
        check(&Stopped::NoEffect { step: step(), times: 1 }, "`journalctl -u` with its unit.");
        check(&Stopped::TimedOut { waiting_for: "b".to_owned() }, "then apply again.");
        check(&Stopped::Cancelled { after: None }, "Apply again to continue.");
        let kind = planner::Kind::Remove;
        check(&Stopped::NotApproved { step: step(), kind }, "the new plan will show it.");
    }
}
