//! Takes the hosts of a cluster out of service and back, never two at once. Pure.

use std::fmt;

use crate::pool::Cordon;
use crate::{Kind, Next};

/// One observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Those that answered, in their order.
    pub hosts: Vec<Facts>,
    /// The first thing that is wrong with the cluster, such as a host that does not answer.
    pub trouble: Option<String>,
    /// That has lasted longer than a start takes.
    pub is_overdue: bool,
}

/// A host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// As the user calls it.
    pub name: String,
    /// How far it is.
    pub phase: Phase,
    /// Whether all its services run.
    pub runs: bool,
    /// Of its Node object. None: it is not a node.
    pub cordon: Option<Cordon>,
}

/// How far a host is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Its turn has not come.
    Pending,
    /// It has, also in an earlier maintenance that was not finished.
    Begun,
    /// The command of an interrupted apply still runs.
    Working,
    /// The command has succeeded, and it has rebooted if it was to.
    Maintained,
    /// It serves again.
    Done,
}

/// What is done, and on which host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step(pub Action, pub String);

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Notes on the host that it has its turn.
    Begin,
    /// Moves its pods.
    Drain,
    /// Stops its services from the front to the back, runs the command, and reboots.
    Maintain,
    /// Starts its services.
    Start,
    /// Uncordons it, and notes that it is done.
    Finish,
}

/// The cluster would not tolerate the loss of a host.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no host is taken out of service while {0}: repair that first")]
pub struct Unhealthy(pub String);

/// The one next step. A host is drained or stopped only while the whole cluster is healthy.
pub fn next(observed: &Observed) -> Next<Step, Unhealthy> {
    let host = observed
        .hosts
        .iter()
        .filter(|it| it.phase != Phase::Done)
        .min_by_key(|it| it.phase == Phase::Pending);
    let (host, action) = match (host, &observed.trouble) {
        (Some(it), _) if it.phase == Phase::Working => {
            return Next::Wait(format!("the command on {} to end", it.name));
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
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.0 {
            Action::Begin => "begin the maintenance of",
            Action::Drain => "drain",
            Action::Maintain => "stop and maintain",
            Action::Start => "start the services of",
            Action::Finish => "end the maintenance of",
        };
        write!(f, "{text} {}", self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finishes_one_host_before_another() {
        for (phase, runs, cordon, is_healthy, expected) in [
            (Phase::Done, true, None, true, "begin the maintenance of a"),
            (Phase::Done, true, None, false, "refuse"),
            (Phase::Begun, true, Some(Cordon::Draining), true, "drain b"),
            (Phase::Begun, true, Some(Cordon::Drained), true, "stop and maintain b"),
            (Phase::Begun, true, Some(Cordon::Drained), false, "refuse"),
            (Phase::Begun, false, None, false, "start the services of b"),
            (Phase::Working, false, None, false, "the command on b to end"),
            (Phase::Maintained, true, None, false, "refuse"),
            (Phase::Maintained, true, None, true, "end the maintenance of b"),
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
