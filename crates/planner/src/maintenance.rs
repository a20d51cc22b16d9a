//! Planner that takes the hosts of a cluster out of service and back, one at a time. It performs no I/O.

use std::fmt;

use crate::node_pool::Cordon;
use crate::{Kind, Next};

/// Observed state of the cluster during a maintenance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The hosts that answered, in maintenance order.
    pub hosts: Vec<Facts>,
    /// The first health problem of the cluster, such as an unreachable host.
    pub trouble: Option<String>,
    /// True if the problem has lasted longer than services need to start.
    pub is_overdue: bool,
}

/// Observed state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Name of the host in the configuration.
    pub name: String,
    /// Progress of the host's maintenance.
    pub phase: Phase,
    /// True if all the host's services are running.
    pub runs: bool,
    /// Progress of the drain, or `None` if the host is not a Kubernetes node.
    pub cordon: Option<Cordon>,
}

/// Progress of one host's maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The host's maintenance has not begun.
    Pending,
    /// The host's maintenance has begun, possibly in an earlier maintenance that was not finished.
    Begun,
    /// The command that an interrupted apply has started is still running.
    Working,
    /// The command has succeeded, and the host has rebooted if a reboot was requested.
    Maintained,
    /// The host is back in service.
    Done,
}

/// An action, and the name of the host to perform it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step(pub Action, pub String);

/// The operation that a step performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Record on the host that its maintenance has begun.
    Begin,
    /// Cordon the node and evict its pods.
    Drain,
    /// Stop the host's services, the client-facing ones first, then run the command and reboot.
    Maintain,
    /// Start the host's services.
    Start,
    /// Uncordon the node, and record on the host that its maintenance is done.
    Finish,
}

/// Refusal to take a host out of service, because the cluster might not tolerate it. The field describes the health problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster is not healthy: {0}. No host is taken out of service until that is repaired")]
pub struct Unhealthy(pub String);

/// Returns the next step. A host is drained or stopped only while the whole cluster is healthy.
pub fn next(observed: &Observed) -> Next<Step, Unhealthy> {
    let host = observed
        .hosts
        .iter()
        .filter(|it| it.phase != Phase::Done)
        .min_by_key(|it| it.phase == Phase::Pending);
    let (host, action) = match (host, &observed.trouble) {
        (Some(it), _) if it.phase == Phase::Working => {
            return Next::Wait(format!("the maintenance command on {} to finish", it.name));
        }
        (Some(it), _) if it.phase != Phase::Pending && !it.runs => (it, Action::Start),
        (_, Some(trouble)) if observed.is_overdue => {
            return Next::Refuse(Unhealthy(trouble.clone()));
        }
        (_, Some(trouble)) => return Next::Wait(format!("the cluster to be healthy: {trouble}")),
        (None, None) => return Next::Done,
        (Some(it), None) => match (it.phase, it.cordon) {
            (Phase::Pending, _) => (it, Action::Begin),
            (Phase::Begun, Some(Cordon::None | Cordon::Draining)) => (it, Action::Drain),
            (Phase::Begun, _) => (it, Action::Maintain),
            _ => (it, Action::Finish),
        },
    };
    Next::Act(Step(action, host.name.clone()))
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        Kind::Restart
    }

    fn hosts(&self) -> Vec<&str> {
        vec![&self.1]
    }

    fn is_bookkeeping(&self) -> bool {
        self.0 == Action::Begin
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(action, host) = self;
        match action {
            Action::Begin => write!(f, "record the start of maintenance on {host}"),
            Action::Drain => write!(f, "drain {host} for maintenance"),
            Action::Maintain => {
                write!(f, "stop the services on {host} and perform the maintenance")
            }
            Action::Start => write!(f, "start the services on {host}"),
            Action::Finish => write!(f, "return {host} to service"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finishes_one_host_before_another() {
        for (phase, runs, cordon, is_healthy, expected) in [
            (Phase::Done, true, None, true, "record the start of maintenance on a"),
            (Phase::Done, true, None, false, "refuse"),
            (Phase::Begun, true, Some(Cordon::Draining), true, "drain b for maintenance"),
            (
                Phase::Begun,
                true,
                Some(Cordon::Drained),
                true,
                "stop the services on b and perform the maintenance",
            ),
            (Phase::Begun, true, Some(Cordon::Drained), false, "refuse"),
            (Phase::Begun, false, None, false, "start the services on b"),
            (Phase::Working, false, None, false, "the maintenance command on b to finish"),
            (Phase::Maintained, true, None, false, "refuse"),
            (Phase::Maintained, true, None, true, "return b to service"),
        ] {
            let a = Facts { name: "a".to_owned(), phase: Phase::Pending, runs: true, cordon: None };
            let hosts = vec![a, Facts { name: "b".to_owned(), phase, runs, cordon }];
            let found = match next(&Observed {
                hosts,
                trouble: (!is_healthy).then(String::new),
                is_overdue: true,
            }) {
                Next::Act(step) => step.to_string(),
                Next::Wait(reason) => reason,
                Next::Refuse(_) => "refuse".to_owned(),
                Next::Done => "done".to_owned(),
            };
            assert_eq!(found, expected, "{phase:?}");
        }
    }
}
