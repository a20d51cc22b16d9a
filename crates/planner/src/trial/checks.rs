//! The checks of a host, and their results.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// A service that clients need from a host. Hosts store these values while they are on trial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// The etcd member commits a write.
    EtcdWrite,
    /// An API server that uses the etcd cluster accepts a write.
    ClientWrite {
        /// The name of its control plane.
        control_plane: String,
        /// The name of its node.
        node: String,
    },
    /// The API server admits a write that no webhook or policy can refuse.
    ApiWrite,
    /// The API server gets a write through the cluster's webhooks and policies, if another API server does.
    Admission,
    /// The API server passes the health check of the load balancers.
    Balanced {
        /// The address at which they know the API server.
        server: SocketAddr,
        /// The path that they request.
        path: String,
        /// The name that they expect in its certificate.
        name: String,
    },
    /// The controller managers and the schedulers have leaders that last.
    Leaders,
    /// The proxy has a backend that passes its health check.
    Backend,
    /// The proxy's limit of connections is above the number of clients.
    Capacity,
    /// keepalived holds the virtual IP, or could take it.
    Takeover,
    /// An API server answers through the load balancer at this address.
    Endpoint(SocketAddr),
    /// The kubelet is ready, and pods can start.
    Pods,
    /// The backup can store a snapshot.
    Snapshot,
}

/// The result of one check. Each text is the cause of a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The service works.
    Passed,
    /// The service is starting. Its planner knows how long that may take.
    Starting,
    /// The check got no answer, or an answer that overload can explain.
    Slow(String),
    /// The check got an error.
    Error(String),
    /// The service has had its time to start, and does not work.
    Down(String),
}

/// The results of the checks that apply to a host. A check that applies but cannot be made is [`Outcome::Slow`].
pub type Outcomes = BTreeMap<Check, Outcome>;

/// The answer of a host to its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The host does not answer.
    NoAnswer,
    /// The service cannot be asked, and every check has this result.
    NotServing(Outcome),
    /// The service was asked.
    Checked(Outcomes),
}

impl Check {
    /// Returns the form in which the results of different hosts can be compared. Returns `None` for a check of the whole layer, and for
    /// one that a new host can pass only later.
    pub(super) fn comparable(&self) -> Option<Self> {
        match self {
            Self::EtcdWrite
            | Self::ApiWrite
            | Self::Admission
            | Self::Backend
            | Self::Capacity
            | Self::Pods => Some(self.clone()),
            Self::Balanced { path, name, .. } => {
                let server = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
                Some(Self::Balanced { server, path: path.clone(), name: name.clone() })
            }
            Self::ClientWrite { .. }
            | Self::Leaders
            | Self::Takeover
            | Self::Endpoint(_)
            | Self::Snapshot => None,
        }
    }

    fn is_write(&self) -> bool {
        matches!(self, Self::EtcdWrite | Self::ApiWrite)
    }
}

impl Outcome {
    /// Returns the cause of a failure.
    pub(super) fn cause(&self) -> Option<&str> {
        match self {
            Self::Passed => None,
            Self::Starting => Some("the service is not ready"),
            Self::Slow(cause) | Self::Error(cause) | Self::Down(cause) => Some(cause),
        }
    }
}

impl Report {
    /// Creates the report of a service with one check.
    pub fn single(check: Check, outcome: Outcome) -> Self {
        Self::Checked([(check, outcome)].into())
    }

    fn outcomes(&self) -> impl Iterator<Item = (&Check, &Outcome)> {
        let outcomes = match self {
            Self::Checked(outcomes) => Some(outcomes),
            Self::NoAnswer | Self::NotServing(_) => None,
        };
        outcomes.into_iter().flatten()
    }

    /// Returns the result of the check that `is_meant` selects. Returns `None` if the host has no such check.
    pub(super) fn outcome(&self, is_meant: impl Fn(&Check) -> bool) -> Option<&Outcome> {
        if let Self::NotServing(outcome) = self {
            return Some(outcome);
        }
        self.outcomes().find(|(check, _)| is_meant(check)).map(|(_, outcome)| outcome)
    }

    /// Lists the checks that have passed.
    pub(super) fn passed(&self) -> BTreeSet<Check> {
        let passed = self.outcomes().filter(|(_, outcome)| **outcome == Outcome::Passed);
        passed.map(|(check, _)| check.clone()).collect()
    }

    /// Lists the checks that the host must still pass after a change. A broken host has none, so that its repair is never undone.
    pub(super) fn baseline(&self) -> BTreeSet<Check> {
        if self.may_work() { self.passed() } else { BTreeSet::new() }
    }

    /// Returns true if the service answers, and no other host could show that it should pass more checks.
    pub(super) fn is_flawless(&self) -> bool {
        let mut comparable = self.outcomes().filter(|(check, _)| check.comparable().is_some());
        matches!(self, Self::Checked(_))
            && comparable.all(|(_, outcome)| *outcome == Outcome::Passed)
    }

    /// Returns the check of a write and its cause, if that check has not passed.
    pub(super) fn failed_write(&self) -> Option<(&Check, &str)> {
        let (check, outcome) = self.outcomes().find(|(check, _)| check.is_write())?;
        Some((check, outcome.cause()?))
    }

    /// Returns true if a change of this host could take something away from clients.
    pub(super) fn may_work(&self) -> bool {
        let refuses_writes = matches!(self.outcome(Check::is_write), Some(Outcome::Error(_)));
        *self == Self::NoAnswer || !(refuses_writes || self.passed().is_empty())
    }
}

/// Completes "the check that".
impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EtcdWrite => f.write_str("its etcd member accepts writes"),
            Self::ClientWrite { control_plane, node } => {
                write!(f, "the API server of {control_plane} on {node} accepts writes")
            }
            Self::ApiWrite => f.write_str("its API server accepts writes"),
            Self::Admission => f.write_str("its API server admits what the others admit"),
            Self::Balanced { path, .. } => {
                write!(f, "its API server answers the load balancers at {path}")
            }
            Self::Leaders => f.write_str("the controller managers and schedulers have leaders"),
            Self::Backend => f.write_str("its proxy has a healthy backend"),
            Self::Capacity => f.write_str("its proxy has room for the clients"),
            Self::Takeover => f.write_str("it can hold the virtual IP"),
            Self::Endpoint(address) => write!(f, "the API answers at {address}"),
            Self::Snapshot => f.write_str("the backup stores snapshots"),
            Self::Pods => f.write_str("its node can run pods"),
        }
    }
}
