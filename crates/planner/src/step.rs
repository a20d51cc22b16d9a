//! The result of a planner, and the interface that all steps share.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A planner's decision after one observation of all hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<S, R> {
    /// The observed state matches the desired state.
    Done,
    /// Perform this step, then observe again.
    Act(S),
    /// No step is possible until this condition is met. The text completes "waiting for": "b to become healthy".
    Wait(String),
    /// The run must stop for this reason.
    Refuse(R),
}

/// One action, as plain data. Its `Display` text is an imperative phrase: "restart etcd on b".
pub trait Step: fmt::Display + Clone + PartialEq + Send + Sync {
    /// Returns the step's impact on users of the cluster.
    fn kind(&self) -> Kind;

    /// Returns the configured names of the hosts that the step changes. Empty if the step targets no particular host.
    fn hosts(&self) -> Vec<&str>;

    /// Returns true if the step only updates the provider's own records on the hosts. A plan does not list such steps.
    fn is_bookkeeping(&self) -> bool {
        false
    }
}

/// A step's impact on users of the cluster, ordered from harmless to severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A change that disturbs no running service: files, packages, reloads.
    Prepare,
    /// A member or a service is added.
    Join,
    /// A running service is briefly unavailable.
    Restart,
    /// A member or a service is removed.
    Remove,
    /// Data is moved to a location where it is no longer used.
    MoveAside,
    /// Current data is replaced with older data.
    Restore,
}

impl Kind {
    /// Every kind, in order.
    pub const ALL: &[Self] =
        &[Self::Prepare, Self::Join, Self::Restart, Self::Remove, Self::MoveAside, Self::Restore];

    /// Returns true if an apply may perform such a step only when the plan showed it.
    pub fn is_destructive(self) -> bool {
        match self {
            Self::Prepare | Self::Join | Self::Restart => false,
            Self::Remove | Self::MoveAside | Self::Restore => true,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Prepare => "preparation",
            Self::Join => "join",
            Self::Restart => "restart",
            Self::Remove => "removal",
            Self::MoveAside => "move-aside",
            Self::Restore => "restore",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_destructive_kinds() {
        let destructive = Kind::ALL.iter().filter(|it| it.is_destructive());
        let names: Vec<_> = destructive.map(ToString::to_string).collect();
        assert_eq!(names, ["removal", "move-aside", "restore"]);
        assert!(Kind::ALL.is_sorted());
    }
}
