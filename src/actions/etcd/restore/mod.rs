//! A restore: what is seen of it on the hosts, and how each step of its planner is done.
//!
//! [`Restore`] is the world that a run goes through before that of the cluster. `source` finds the
//! snapshot, `stored` among those of backups.

mod clients;
mod perform;
mod source;
mod stored;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use formats::backup::ObjectStore;
use host::HostError;
use planner::etcd::restore::{Found, Observed, Refusal, Step, Wanted, next};
use planner::{Kind, Next, Step as _};

use self::clients::Client;
pub use self::clients::Reach;
use super::EtcdCluster;
use crate::actions::is_former;
use crate::engine::World;

/// Where a snapshot comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A directory of the hosts.
    Directory {
        /// Absolute.
        path: String,
        /// Its name. None: the newest that was verified.
        snapshot: Option<String>,
    },
    /// An object store, which hosts alone speak to.
    Store {
        /// Where it is, and what opens it.
        store: Arc<ObjectStore>,
        /// Its name. None: the newest that was verified.
        snapshot: Option<String>,
    },
    /// A file of this machine, with its manifest next to it.
    File(PathBuf),
    /// The member that is left whose data goes furthest.
    Survivor,
}

/// A restore as a user specifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// For the planner.
    pub wanted: Wanted,
    /// What it means by its source.
    pub source: Source,
}

/// The world of a restore.
pub struct Restore<'a, 'b> {
    cluster: &'a mut EtcdCluster<'b>,
    requested: RestoreRequest,
    /// Once it was proven, and the key of the host where it is.
    found: Option<(Found, String)>,
    reach: Reach<'a>,
    /// Control planes, by their ids.
    clients: BTreeMap<String, Client>,
    /// Those that were stopped were started again.
    are_started: bool,
    /// What is in the snapshot and cannot be read.
    unreadable: Vec<String>,
}

impl<'a, 'b> Restore<'a, 'b> {
    /// Nothing is checked yet.
    pub fn new(
        cluster: &'a mut EtcdCluster<'b>,
        requested: RestoreRequest,
        reach: Reach<'a>,
    ) -> Self {
        let (found, clients, are_started) = (None, BTreeMap::new(), false);
        Self { cluster, requested, found, reach, clients, are_started, unreadable: Vec::new() }
    }

    /// What the snapshot holds and no API server can read, as far as that is known; in words.
    pub fn unreadable(&self) -> &[String] {
        &self.unreadable
    }

    /// Returns true if the cluster is being created, and no host has recorded its id.
    fn has_no_id_yet(&self) -> bool {
        self.cluster.run_config.own.claim.id.is_none()
            && !self.cluster.observations.values().any(super::HostObservation::is_ours)
    }
}

impl World for Restore<'_, '_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let etcd = self.cluster.observe().await?;
        let clients = self.observe_clients().await;
        let cluster = &self.cluster;
        let wanted = cluster.observations.iter().filter(|(key, _)| !is_former(key));
        let name = |key: &String| cluster.layouts[key].name.clone();
        let mut progress: BTreeMap<_, _> =
            wanted.map(|(key, observation)| (name(key), observation.progress())).collect();
        if self.has_no_id_yet() && self.found.is_none() {
            // The id follows from the manifest, so the snapshot that an interrupted run has left must be looked up again.
            for it in progress.values_mut() {
                it.has_file = false;
            }
        }
        let heard = cluster.layouts.keys().filter(|it| cluster.round.has(it)).map(name).collect();
        let found = self.found.as_ref().map(|it| it.0.clone());
        Ok(Observed { etcd, progress, found, heard, clients })
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        next(&self.cluster.run_config.desired, &self.requested.wanted, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await?;
        // `Prepare` is the last before members stop: whether there is a quorum by now is waited for once more.
        if step.kind() == Kind::Prepare && !matches!(step, Step::Prepare { .. }) {
            self.cluster.round.expect_no_leader();
        }
        Ok(())
    }
}
