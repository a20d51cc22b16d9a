//! The machines of members that Terraform may destroy before the provider runs.

use std::collections::{BTreeMap, BTreeSet};

use host::Target;
use tfplugin::model::Typed as _;
use tokio::time::timeout;

use super::replacement;
use crate::drivers::etcd::RunConfig;
use crate::drivers::records::is_any_left;
use crate::engine::FleetKey;
use crate::lifecycle::fleet::fleet;
use crate::lifecycle::host_resource::instances::{doomed_machines, leaving_machines};
use crate::provider::Client;
use crate::resources::etcd_cluster::model::EtcdClusterModel;
use crate::resources::etcd_cluster::restore::LOOKUP_TIMEOUT;
use crate::resources::etcd_cluster::{EtcdCluster, PrivateState};

/// The machines that a plan takes from the cluster. The sets have keys of `members` in the state.
#[derive(Default)]
pub(crate) struct Doomed {
    /// The machines that are assumed to be destroyed.
    pub(crate) gone: BTreeSet<String>,
    /// The machines without an `instance_id` that leave the cluster. They may keep running.
    pub(crate) leaving: BTreeSet<String>,
    /// The machines in `gone` that still answered at the last refresh.
    pub(crate) seen: BTreeSet<String>,
    /// The machines in `seen` that had etcd data at that refresh.
    pub(crate) with_data: BTreeSet<String>,
    /// The first sentence of the refusal, if the plan destroys more machines than the quorum can spare.
    pub(crate) excess: Option<String>,
    /// True if all planned machines exist. That is always so in the plan inside an apply.
    pub(crate) are_successors_known: bool,
}

impl Doomed {
    pub(crate) fn of(
        prior: &EtcdClusterModel,
        planned: &EtcdClusterModel,
        private: &PrivateState,
    ) -> Self {
        let tolerance = replacement::tolerance(prior, planned, private);
        let gone = doomed_machines::<EtcdCluster>(prior, planned);
        let seen = &gone - &tolerance.unreachable;
        Self {
            with_data: &seen - &tolerance.empty,
            leaving: leaving_machines::<EtcdCluster>(prior, planned),
            excess: tolerance.excess::<EtcdCluster>(prior, planned),
            are_successors_known: planned.members.encode().is_wholly_known(),
            seen,
            gone,
        }
    }

    /// Returns true if every gone machine that answered the refresh has vanished since, as in the plan inside the apply. A refusal
    /// would then save nothing.
    pub(crate) async fn are_destroyed(
        &self,
        client: &Client,
        targets: &BTreeMap<FleetKey, Target>,
        run_config: &RunConfig,
    ) -> bool {
        if !self.are_successors_known || self.seen.is_empty() {
            return false;
        }
        let mut targets = targets.clone();
        targets.retain(|key, _| self.seen.contains(key.as_str()));
        let hosts = fleet(client, targets, &run_config.own);
        let is_any_left = is_any_left(&hosts, &run_config.own.claim, &self.with_data);
        !timeout(LOOKUP_TIMEOUT, is_any_left).await.unwrap_or(false)
    }
}
