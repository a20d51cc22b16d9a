//! Diagnostics for runs that stopped early, each with the next action for the user.

use tfplugin::api::Context;
use tfplugin::diagnostics::{Diagnostic, Explain};
use tfplugin::path::Path;
use tokio::time::Instant;

use super::unusable_hosts::{UnusableHosts, with_causes};
use crate::engine::{ApprovedChanges, Backoff, Progress, Run, Stopped};

/// Maximum number of consecutive retries when a host is unreachable or its response is lost.
const RETRIES: u32 = 5;

/// Returns the settings of a run, with the deadline and the cancellation of the Terraform operation.
pub(crate) fn run(context: &Context, approved: ApprovedChanges) -> Run {
    Run {
        by: Instant::from_std(context.deadline()),
        cancelled: context.cancelled().clone(),
        approved,
        backoff: Backoff::seeded(u64::from(std::process::id())),
        retries: RETRIES,
        lock: None,
        progress: Progress::default(),
    }
}

/// Returns the error for a run that stopped early. `summary` is its title. `saved` is a sentence that tells the user which progress was
/// saved. `unusable` has the hosts that the run could not use: a planner knows only that it has not seen them, but not why.
pub(crate) fn explain(
    summary: &str,
    stopped: &Stopped,
    unusable: &UnusableHosts,
    saved: &str,
) -> Diagnostic {
    let diag = with_causes(Diagnostic::error(summary, stopped), stopped.host_error(), unusable);
    match stopped {
        Stopped::Refused(_) | Stopped::FailedTrial(_) => diag.hint(saved),
        Stopped::PreflightFailed(_) | Stopped::Disconnected(_) | Stopped::NewMachinesUnusable(_) => {
            diag.hint("Nothing was changed. Fix the problem above, then apply again.")
        }
        Stopped::Locked(_) => diag.hint(
            "Wait for the other run to finish, then apply again. If its process has died, the lock is released within 30 s.",
        ),
        Stopped::StateUnknown(_) | Stopped::Host { .. } => {
            diag.hint(&format!("{saved} Fix the problem above, then apply again."))
        }
        Stopped::NoEffect { .. } => diag.hint(&format!("{saved} To find the cause, read the service's log on that host with `journalctl -u <unit>`.")),
        Stopped::TimedOut { .. } => diag.hint(&format!("{saved} Check the hosts for the cause of the delay, or increase `timeouts`, then apply again.")),
        Stopped::Cancelled { .. } => diag.hint(&format!("{saved} Apply again to continue.")),
        Stopped::NotApproved { .. } => {
            diag.hint(&format!("{saved} Run `terraform plan` again: the new plan will show this step."))
        }
    }
}

/// Returns an error whose `title` names the problem, at the attribute that can solve it. Without an attribute the error is about the
/// whole resource.
pub(crate) fn refused(title: &str, at: Option<Path>, why: impl Explain) -> Diagnostic {
    let error = Diagnostic::error(title, why);
    match at {
        Some(at) => error.at(at),
        None => error,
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
            let diag = explain(
                "The service was not created",
                stopped,
                &UnusableHosts::new(),
                "The state has it all.",
            );
            assert_eq!(diag.summary(), "The service was not created");
            assert!(diag.detail().ends_with(hint), "{}", diag.detail());
        };
        check(&Stopped::Refused("two of three are down".into()), "The state has it all.");
        let invalid_error = vec![("b".into(), crate::engine::preflight::PreflightError::NotRoot)];
        check(
            &Stopped::PreflightFailed(invalid_error),
            "Nothing was changed. Fix the problem above, then apply again.",
        );
        check(&Stopped::Locked(lost()), "the lock is released within 30 s.");
        check(&Stopped::StateUnknown(lost()), "Fix the problem above, then apply again.");
        check(
            &Stopped::Host { step: step(), source: lost() },
            "Fix the problem above, then apply again.",
        );
        check(&Stopped::NoEffect { step: step(), times: 1 }, "`journalctl -u <unit>`.");
        check(&Stopped::TimedOut { waiting_for: "b".to_owned() }, "then apply again.");
        check(&Stopped::Cancelled { after: None }, "Apply again to continue.");
        let kind = planner::Kind::Remove;
        check(&Stopped::NotApproved { step: step(), kind }, "the new plan will show this step.");
    }
}
