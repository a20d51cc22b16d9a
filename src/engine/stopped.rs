//! Reasons for a run to end before it reaches the desired state.

use std::error::Error;

use host::HostError;
use planner::Kind;
use planner::name::List;
use planner::trial::Failure;

use super::FleetKey;
use super::preflight::{BlockedRoutes, PreflightError};

/// The reason why a run ended early. Its progress up to that point is in [`super::Converged`].
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The planner refuses to continue. The source is the `Refusal` of the world.
    #[error("it is not safe to continue")]
    Refused(#[source] Box<dyn Error + Send + Sync>),
    /// Another run holds the lock on one of the hosts, or has acquired it since this run began.
    #[error("another run holds the lock")]
    Locked(#[source] HostError),
    /// Hosts failed the preflight checks; each entry is a host's key and a reason. Nothing was changed.
    #[error("{}", preflight_failures(.0))]
    PreflightFailed(Vec<(FleetKey, PreflightError)>),
    /// Required network connections between hosts are blocked. Nothing was changed.
    #[error("{0}")]
    Disconnected(Box<BlockedRoutes>),
    /// A step failed, or its host stayed unreachable.
    #[error("the step \"{step}\" failed")]
    Host {
        /// Description of the step.
        step: String,
        /// The error from the last attempt.
        source: HostError,
    },
    /// The state of the hosts could not be observed.
    #[error("cannot check the hosts")]
    StateUnknown(#[source] HostError),
    /// The machines that replace those of these hosts did not become usable. Nothing was changed.
    #[error("the machines of {} were replaced, and the new machines cannot be used", List(.0))]
    NewMachinesUnusable(Vec<String>),
    /// A step succeeded, but the planner keeps requesting it. Repeating the step would not help.
    #[error("the step \"{step}\" succeeded{} but had no lasting effect", how_often(*times))]
    NoEffect {
        /// Description of the step.
        step: String,
        /// Number of times that this run performed the step.
        times: usize,
    },
    /// A changed host has failed its trial.
    #[error(transparent)]
    FailedTrial(Box<Failure>),
    /// The deadline passed.
    #[error("timed out waiting for {waiting_for}")]
    TimedOut {
        /// The condition that the run was waiting for.
        waiting_for: String,
    },
    /// The run was cancelled.
    #[error("the run was cancelled {}", cancellation_point(after.as_deref()))]
    Cancelled {
        /// The last successful step, if any.
        after: Option<String>,
    },
    /// The next step is destructive, and the plan did not show it.
    #[error("the next step is a {kind} that the plan did not show: {step}")]
    NotApproved {
        /// Description of the step.
        step: String,
        /// The kind of destructive change that the step would make.
        kind: Kind,
    },
}

impl Stopped {
    /// Returns the error of the host that has stopped the run, if there is one.
    pub fn host_error(&self) -> Option<&HostError> {
        match self {
            Self::Locked(source) | Self::StateUnknown(source) | Self::Host { source, .. } => {
                Some(source)
            }
            _ => None,
        }
    }

    /// Returns the planner's refusal, if the run was stopped by a refusal of type `R`.
    pub fn refusal<R: Error + 'static>(&self) -> Option<&R> {
        match self {
            Self::Refused(refusal) => refusal.downcast_ref(),
            _ => None,
        }
    }
}

fn preflight_failures(unsuitable: &[(FleetKey, PreflightError)]) -> String {
    let reported: Vec<_> =
        unsuitable.iter().map(|(key, it)| format!("{key} cannot be used: {it}")).collect();
    reported.join("; ")
}

fn how_often(times: usize) -> String {
    if times == 1 { String::new() } else { format!(" {times} times") }
}

fn cancellation_point(after: Option<&str>) -> String {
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
                ("a".into(), PreflightError::NoMachine),
                ("b".into(), PreflightError::NotRoot),
            ]),
            &["a cannot be used: it has no machine-id: run `systemd-machine-id-setup` there; \
               b cannot be used: the agent does not run as root: log in as root, or allow the SSH user to use sudo"],
        );
        check(
            &Stopped::Host { step: step(), source: unreachable() },
            &["the step \"restart b\" failed", "b: cannot be reached", "no route to host"],
        );
        check(
            &Stopped::StateUnknown(unreachable()),
            &["cannot check the hosts", "b: cannot be reached", "no route to host"],
        );
        check(
            &Stopped::NoEffect { step: step(), times: 1 },
            &["the step \"restart b\" succeeded but had no lasting effect"],
        );
        check(
            &Stopped::NoEffect { step: step(), times: 5 },
            &["the step \"restart b\" succeeded 5 times but had no lasting effect"],
        );
        check(
            &Stopped::TimedOut { waiting_for: "b to become healthy".to_owned() },
            &["timed out waiting for b to become healthy"],
        );
        check(
            &Stopped::Cancelled { after: None },
            &["the run was cancelled before its first step"],
        );
        check(
            &Stopped::Cancelled { after: Some(step()) },
            &["the run was cancelled after this step: restart b"],
        );
        check(
            &Stopped::NotApproved { step: "remove c".to_owned(), kind: Kind::Remove },
            &["the next step is a removal that the plan did not show: remove c"],
        );
    }
}
