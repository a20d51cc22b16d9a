//! The facts about hosts that this process has reported. One process serves all resources of a plan, and one all of an apply.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use planner::health::Unusable;

/// A fact that several resources may find.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    /// A refresh could not check the host.
    Unchecked(HostLabel),
    /// The machine at this address does not answer.
    Silent(IpAddr),
    /// An apply could not update the host.
    Skipped(HostLabel),
    /// An apply could not clean up the host.
    Uncleaned(HostLabel),
    /// A plan would create the cluster of this name, which exists.
    Exists(String),
}

/// A host as messages name it. Two clusters may use the same name, but then have different logins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostLabel {
    name: String,
    /// The SSH login, or else the cause of the failure.
    detail: String,
}

impl HostLabel {
    pub(crate) fn new(name: &str, reason: &Unusable) -> Self {
        Self {
            name: name.to_owned(),
            detail: reason.login.clone().unwrap_or_else(|| reason.cause.clone()),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReportedFacts(Mutex<BTreeSet<Fact>>);

impl ReportedFacts {
    /// Notes a fact, and returns true if the caller is the first to report it.
    pub(crate) fn is_new(&self, fact: Fact) -> bool {
        self.facts().insert(fact)
    }

    pub(crate) fn has(&self, fact: &Fact) -> bool {
        self.facts().contains(fact)
    }

    fn facts(&self) -> MutexGuard<'_, BTreeSet<Fact>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
