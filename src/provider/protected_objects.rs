//! The objects with `deletion_protection` that this process has refreshed.
//!
//! Terraform plans the replacement of a tainted object as a creation, and asks the provider about the destroy only during the apply. But it
//! refreshes the object first, so the plan can still warn.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// An object of a resource on one of its hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placement {
    /// The name of the object with its type, such as `etcd cluster "prod"`.
    pub(crate) object: String,
    /// The address and port of the host.
    pub(crate) location: String,
}

/// The placements of all protected objects.
#[derive(Debug, Default)]
pub(crate) struct ProtectedObjects(Mutex<BTreeSet<Placement>>);

impl ProtectedObjects {
    pub(crate) fn add(&self, placements: BTreeSet<Placement>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(placements);
    }

    pub(crate) fn has_any(&self, placements: &BTreeSet<Placement>) -> bool {
        !self.0.lock().unwrap_or_else(PoisonError::into_inner).is_disjoint(placements)
    }
}
