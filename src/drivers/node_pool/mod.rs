//! Observation of a node pool's hosts and Kubernetes objects, and execution of the node pool planner's steps.

mod backlog;
mod checks;
mod cluster;
mod join;
mod node_objects;
mod observe;
mod perform;
mod progress;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use host::HostError;
use planner::Next;
use planner::artifacts::Digest;
use planner::health::Finding;
use planner::health::{CommonCause, Unusable};
use planner::name::Name;
use planner::node_pool::WantedAddons;
pub use planner::node_pool::eviction::DrainPolicy;
use planner::node_pool::node::Registration;
use planner::node_pool::postponement::PostponedWrite;
use planner::node_pool::{
    Desired, Facts, Health, HostSettings, Observed, Refusal, Sandbox, Settings, Step, leave, next,
};

pub(super) use self::checks::health::check;
pub use self::checks::network;
pub use self::checks::sandbox::missing_image_warning;
use self::cluster::ClusterView;
pub use self::cluster::{ca_copies, edits};
pub use self::join::{JoinCredentials, create_join_token};
pub(super) use self::node_objects::named_nodes;
pub use self::node_objects::{nodes, nodes_of_pools};
pub use self::observe::HostObservation;
pub use self::observe::records::pool_records;
pub(super) use self::perform::drain::{drain, uncordon, verified_cordon};
pub use self::perform::endpoint::clients_of;
pub use self::perform::preinstall;
use self::progress::Start;
use super::control_plane::Session;
use super::programs::Programs;
use super::{OwnedResource, seen, split_answers};
use crate::drivers::records::{NodePoolRecord, RecordType as _};
use crate::drivers::services::RUNTIME;
use crate::engine::{Fleet, FleetKey, Run, World, by_spelling};

/// Kind of this resource in host records.
pub const KIND: &str = NodePoolRecord::KIND;
pub(super) const KUBELET: &str = "kubelet.service";
pub(super) const UNITS: [&str; 3] = [RUNTIME, KUBELET, planner::node_pool::api_proxy::UNIT];

/// Number of log lines in an error message.
const LOG_LINES: u32 = 12;
/// Number of log lines that cover a start of containerd.
const RUNTIME_START_LINES: u32 = 150;

/// Configuration of a pool, and the context of the current run.
#[derive(Debug)]
pub struct RunConfig {
    /// The settings that the planner needs.
    pub desired: Desired,
    /// Identity of the resource, as the host records store it.
    pub own: OwnedResource,
    /// Settings of the kubelet and containerd.
    pub settings: Settings,
    /// True while a new pool may still choose a containerd release in place of the package.
    pub may_choose_runtime: bool,
    /// Labels and taints of the Node objects.
    pub registration: Registration,
    /// The other names of the pool that its Kubernetes objects may still have, during or after a change of `name`.
    pub former_names: BTreeSet<String>,
    /// The removed nodes whose Node objects Kubernetes has refused to delete.
    pub undeleted: BTreeSet<String>,
    /// Distribution packages to install. `None` selects the default packages.
    pub packages: Option<Vec<String>>,
    /// Digests of the image archives, by their paths on the machine that runs Terraform.
    pub images: BTreeMap<String, Digest>,
    /// True if the pool installs kube-proxy.
    pub has_proxy: bool,
    /// True if the pool installs CoreDNS.
    pub has_dns: bool,
    /// The settings that decide the versions of kube-proxy and CoreDNS.
    pub addons: WantedAddons,
    /// Timeout and force setting of drains.
    pub drain: DrainPolicy,
    /// Source of the kubelet binaries.
    pub kubernetes: Programs,
    /// Source of the containerd releases.
    pub containerd: Programs,
    /// Source of the runc releases.
    pub runc: Programs,
    /// Source of the releases of the CNI plugins.
    pub cni_plugins: Programs,
    /// Connection to the control plane.
    pub session: Session,
}

/// State of one run of the engine for a pool.
#[derive(Debug)]
pub struct Pool<'a> {
    fleet: &'a mut Fleet,
    config: RunConfig,
    /// Settings of each host, by its key in the fleet.
    layouts: BTreeMap<FleetKey, HostSettings>,
    /// True if the pool is being destroyed.
    leaves: bool,
    run: &'a Run,
    observations: BTreeMap<FleetKey, HostObservation>,
    cluster: Option<ClusterView>,
    /// The kubelets that this run has started.
    started: BTreeMap<Name, Start>,
    /// The hosts on which this run has tried to resume the stopped services.
    resumed: BTreeSet<FleetKey>,
    /// The nodes that this run has drained.
    drained: BTreeSet<Name>,
    postponed: Vec<PostponedWrite>,
    /// Result of each host's sandbox test, unless this run has restarted its runtime since.
    sandboxes: BTreeMap<FleetKey, Sandbox>,
}

impl<'a> Pool<'a> {
    /// Prepares a run without contacting any host.
    pub fn new(
        fleet: &'a mut Fleet,
        config: RunConfig,
        layouts: BTreeMap<FleetKey, HostSettings>,
        leaves: bool,
        run: &'a Run,
    ) -> Self {
        Self {
            fleet,
            config,
            layouts,
            leaves,
            run,
            observations: BTreeMap::new(),
            cluster: None,
            started: BTreeMap::new(),
            resumed: BTreeSet::new(),
            drained: BTreeSet::new(),
            postponed: Vec::new(),
            sandboxes: BTreeMap::new(),
        }
    }

    /// Returns the ID of the pool, and the latest observation of each host that answered.
    pub fn result(&self) -> (&str, &BTreeMap<FleetKey, HostObservation>) {
        (&self.config.own.id, &self.observations)
    }

    async fn observe_hosts(&mut self) {
        let (layouts, config, cluster) = (&self.layouts, &self.config, self.cluster.as_ref());
        let answers = self
            .fleet
            .each(async |key, host| observe::observe(&host, &layouts[&key], config, cluster).await);
        self.observations = seen(answers.await);
    }

    /// Returns the facts of a host that has answered.
    fn facts(&self, key: &FleetKey) -> Option<Facts> {
        let seen = self.observations.get(key)?;
        Some(Facts {
            is_stopped: seen.facts.is_stopped && !self.resumed.contains(key),
            needs_note: seen.backlog.refusals != self.note_for(key),
            ..seen.facts.clone()
        })
    }

    /// Appends to the log message of a wait why each starting node is not Ready.
    fn with_troubles(&self, reason: String) -> String {
        let starting = self.observations.iter().filter(|it| it.1.facts.health == Health::Starting);
        let troubles: BTreeMap<_, Unusable> =
            starting.filter_map(|(key, it)| Some((key, it.trouble.clone()?.into()))).collect();
        if troubles.is_empty() {
            reason
        } else {
            format!("{reason} ({})", CommonCause::clauses(&troubles))
        }
    }

    /// Returns the last lines of a service's log, with an introduction.
    async fn log_excerpt(&mut self, key: &FleetKey, unit: &'static str) -> String {
        let log = self.fleet.one(key, async |_, host| host.logs(unit, LOG_LINES).await).await;
        format!(
            "The last lines of `journalctl -u {}` on that host are:\n{}",
            unit.trim_end_matches(".service"),
            log.ok().flatten().unwrap_or_default().trim_end()
        )
    }

    /// Returns the recent errors in containerd's log, or the last lines of that log if it has no errors.
    async fn runtime_errors(&mut self, key: &FleetKey) -> String {
        let log =
            self.fleet.one(key, async |_, host| host.logs(RUNTIME, RUNTIME_START_LINES).await);
        let errors = last_errors(&log.await.ok().flatten().unwrap_or_default());
        if errors.is_empty() {
            return self.log_excerpt(key, RUNTIME).await;
        }
        format!("The last errors in `journalctl -u containerd` on that host are:\n{errors}")
    }
}

/// Returns true if a kubelet's log or status says that it cannot use containerd.
fn blames_runtime(text: &str) -> bool {
    ["runtime.v1.", "containerd.sock", "container runtime is down"]
        .iter()
        .any(|it| text.contains(it))
}

/// Returns the last errors in containerd's log. A plugin that fails to load, such as CRI with an invalid configuration, is only logged as
/// a warning early in the start, and containerd keeps running.
fn last_errors(log: &str) -> String {
    let signs = ["failed to load plugin", "level=error", "level=fatal", "containerd: failed"];
    let is_error = |line: &&str| signs.iter().any(|it| line.contains(it));
    let mut lines: Vec<_> = log.lines().rev().filter(is_error).take(6).collect();
    lines.reverse();
    lines.join("\n")
}

impl World for Pool<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let cluster = ClusterView::observe(&self.config, &self.layouts, self.leaves).await;
        self.cluster = if self.leaves { cluster.ok() } else { Some(cluster?) };
        self.observe_hosts().await;
        if self.config.own.resumes(self.observations.values().filter_map(|it| it.marker.as_ref())) {
            self.observe_hosts().await;
        }
        self.keep_chosen_runtime().await;
        self.update_started_health().await;
        for (key, sandbox) in &self.sandboxes {
            if let Some(it) = self.observations.get_mut(key) {
                it.facts.sandbox.clone_from(sandbox);
            }
        }
        let cluster = self
            .cluster
            .as_ref()
            .map(|it| it.facts(&self.config, &self.layouts, &self.observations));
        let postponed = self.postponed.clone();
        let mut observed = Observed { cluster, postponed, ..Observed::default() };
        for (key, layout) in &self.layouts {
            let map = if key.is_former() { &mut observed.former } else { &mut observed.hosts };
            map.insert(layout.name.clone(), self.facts(key));
        }
        self.verify_drains(&mut observed).await;
        Ok(observed)
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        match (if self.leaves { leave } else { next })(&self.config.desired, observed) {
            Next::Wait(reason) => Next::Wait(self.with_troubles(reason)),
            decided => decided,
        }
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// The result of refreshing a pool.
#[derive(Debug)]
pub struct Report {
    /// Observations of the hosts that answered.
    pub observations: BTreeMap<FleetKey, HostObservation>,
    /// The error of each host that did not answer, followed by the status of its Node object.
    pub unreachable: BTreeMap<FleetKey, Unusable>,
    /// The differences that an apply would repair.
    pub drift: Vec<Finding>,
    /// The reason why a node is not serving, by node name. Nodes that have drift are left out.
    pub troubles: BTreeMap<String, String>,
    /// The number of pod address ranges that no node has.
    pub free_ranges: usize,
}

/// Observes the cluster and every host, without locking the hosts.
///
/// # Errors
/// No API server answers.
pub async fn read(
    fleet: &Fleet,
    layouts: &BTreeMap<FleetKey, HostSettings>,
    config: &RunConfig,
) -> Result<Report, HostError> {
    let cluster = ClusterView::observe(config, layouts, false).await?;
    let answers = fleet.observe(async |key, host| {
        observe::observe(&host, &layouts[&key], config, Some(&cluster)).await
    });
    let (observations, mut unreachable) = split_answers(answers.await);
    for (key, why) in &mut unreachable {
        why.cause.push_str(if cluster.node(key.as_str()).is_ready() {
            ". Its node is still Ready"
        } else {
            ". Its node is not Ready, so Kubernetes reschedules its pods. To replace the host, change its address or remove it from the configuration"
        });
    }
    let planner::node_pool::Cluster { nodes, free_ranges, .. } =
        cluster.facts(config, layouts, &observations);
    let (mut drift, mut troubles) = (Vec::new(), BTreeMap::new());
    for (key, observation) in &observations {
        match (observation.drift(key, nodes.get(&layouts[key].name)), &observation.trouble) {
            (Some(difference), _) => drift.push(difference),
            (None, Some(trouble)) => drop(troubles.insert(key.clone(), trouble.clone())),
            (None, None) => {}
        }
    }
    let objects = cluster
        .changes
        .iter()
        .map(|it| Finding::new(format!("{} is missing or outdated", it.0.title())));
    drift.extend(objects);
    let undeleted = cluster.undeleted(config);
    drift.extend(
        undeleted
            .map(|it| Finding::new(format!("the removed node {it} still has its Node object"))),
    );
    Ok(Report { observations, unreachable, drift, troubles: by_spelling(troubles), free_ranges })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_cause_in_runtime_log() {
        assert!(blames_runtime(
            "code = Unimplemented desc = unknown service runtime.v1.RuntimeService"
        ));
        assert!(!blames_runtime("its node is not Ready: container runtime network not ready"));
        let cause = "level=warning msg=\"failed to load plugin io.containerd.grpc.v1.cri\" error=\"invalid plugin config\"";
        let rest = "level=info msg=serving...\n".repeat(20);
        assert_eq!(last_errors(&format!("{rest}{cause}\n{rest}")), cause);
        assert_eq!(last_errors(&rest), "");
    }
}
