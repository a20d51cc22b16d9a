//! Why a run ended before all was as planned.

use std::error::Error;

use host::HostError;
use planner::Kind;

use super::preflight::{BlockedRoutes, PreflightError};

/// Why a run ended early. What it had reached until then is in [`super::Converged`].
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The planner refuses to continue. The source is the `Refusal` of the world.
    #[error("it is not safe to continue")]
    Refused(#[source] Box<dyn Error + Send + Sync>),
    /// Another run is at work on one of the hosts, or has been since this one began.
    #[error("another run is at work")]
    Locked(#[source] HostError),
    /// Hosts are not fit for it, each with a reason. Nothing was changed.
    #[error("{}", reported(.0))]
    PreflightFailed(Vec<(String, PreflightError)>),
    /// Hosts do not reach what they need. Nothing was changed.
    #[error("{0}")]
    Disconnected(Box<BlockedRoutes>),
    /// A step failed, or could not be made to run.
    #[error("cannot {step}")]
    Host {
        /// What was to be done.
        step: String,
        /// How it failed, the last time.
        source: HostError,
    },
    /// What is there could not be seen.
    #[error("cannot check the hosts")]
    StateUnknown(#[source] HostError),
    /// A step succeeded, and is needed still or again. Doing it once more would not help.
    #[error("it did not help to {step}: it succeeded{}, and it is needed again", how_often(*times))]
    NoEffect {
        /// What was done.
        step: String,
        /// How often this run has done it.
        times: usize,
    },
    /// The time limit passed.
    #[error("the time limit passed, waiting for {waiting_for}")]
    TimedOut {
        /// What did not come about.
        waiting_for: String,
    },
    /// The run was asked to stop.
    #[error("it was stopped {}", whereabouts(after.as_deref()))]
    Cancelled {
        /// The last step that was done.
        after: Option<String>,
    },
    /// A step would destroy what the plan did not report.
    #[error("the plan showed no {kind}, and it is necessary to {step}: plan again")]
    NotApproved {
        /// What would be done.
        step: String,
        /// What that means.
        kind: Kind,
    },
}

impl Stopped {
    /// Why the planner refuses to continue, if it does and its refusals are of this type.
    pub fn refusal<R: Error + 'static>(&self) -> Option<&R> {
        match self {
            Self::Refused(refusal) => refusal.downcast_ref(),
            _ => None,
        }
    }
}

fn reported(unsuitable: &[(String, PreflightError)]) -> String {
    let reported: Vec<_> =
        unsuitable.iter().map(|(key, it)| format!("{key} cannot be used: {it}")).collect();
    reported.join("; ")
}

fn how_often(times: usize) -> String {
    if times == 1 { String::new() } else { format!(" {times} times") }
}

fn whereabouts(after: Option<&str>) -> String {
    after.map_or("before its first step".to_owned(), |step| format!("after this step: {step}"))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::iter::successors;

    use super::*;

    fn check(stopped: &Stopped, chain: &[&str]) {
        let texts: Vec<_> = successors(Some(stopped as &dyn Error), |it| (*it).source())
            .map(ToString::to_string)
            .collect();
        assert_eq!(texts, chain);
    }

    fn unreachable() -> HostError {
        let source = io::Error::other("no route to host").into();
        HostError::Unreachable { host: "b".parse().unwrap(), source }
    }

    #[test]
    fn prints_each_cause_once() {
        let step = || "restart b".to_owned();
        check(
            &Stopped::Refused(io::Error::other("1 of 3 members is healthy, 2 are needed").into()),
            &["it is not safe to continue", "1 of 3 members is healthy, 2 are needed"],
        );
        check(
            &Stopped::PreflightFailed(vec![
                ("a".to_owned(), PreflightError::NoMachine),
                ("b".to_owned(), PreflightError::NotRoot),
            ]),
            &["a cannot be used: it has no machine-id: run systemd-machine-id-setup there; \
               b cannot be used: the agent does not run as root: log in as root, or let the user use sudo"],
        );
        check(
            &Stopped::Host { step: step(), source: unreachable() },
            &["cannot restart b", "b: cannot be reached", "no route to host"],
        );
        check(
            &Stopped::StateUnknown(unreachable()),
            &["cannot check the hosts", "b: cannot be reached", "no route to host"],
        );
        check(
            &Stopped::NoEffect { step: step(), times: 1 },
            &["it did not help to restart b: it succeeded, and it is needed again"],
        );
        check(
            &Stopped::NoEffect { step: step(), times: 5 },
            &["it did not help to restart b: it succeeded 5 times, and it is needed again"],
        );
        check(
            &Stopped::TimedOut { waiting_for: "b to become healthy".to_owned() },
            &["the time limit passed, waiting for b to become healthy"],
        );
        check(&Stopped::Cancelled { after: None }, &["it was stopped before its first step"]);
        check(
            &Stopped::Cancelled { after: Some(step()) },
            &["it was stopped after this step: restart b"],
        );
        check(
            &Stopped::NotApproved { step: "remove c".to_owned(), kind: Kind::Remove },
            &["the plan showed no removal, and it is necessary to remove c: plan again"],
        );
    }
}
