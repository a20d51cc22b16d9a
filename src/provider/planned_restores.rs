//! The restores that a plan contains, for the control planes that it plans afterwards.
//!
//! A control plane sees only that the generation of etcd rises. To go back a minor version it has to know the snapshot as well, and its
//! apply would learn that only when the restore has already discarded the data.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use formats::backup::Upgrade;

/// The upgrade that the restore of each etcd cluster undoes, if any, by the name of the cluster.
#[derive(Debug, Default)]
pub(crate) struct PlannedRestores(Mutex<BTreeMap<String, Option<Upgrade>>>);

impl PlannedRestores {
    pub(crate) fn announce(&self, cluster: &str, upgrade: Option<Upgrade>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(cluster.to_owned(), upgrade);
    }

    /// Returns true if the plan is known to restore other data into a cluster than that from before this upgrade.
    pub(crate) fn misses(&self, cluster: &str, upgrade: &Upgrade) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(cluster).is_some_and(|it| it.as_ref() != Some(upgrade))
    }
}
