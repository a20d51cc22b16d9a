//! Observation of a node pool's hosts and Kubernetes objects, and execution of the node pool planner's steps.

mod check;
mod clean;
mod cluster;
mod drain;
mod join;
mod observation;
mod perform;

use std::collections::BTreeMap;
use std::time::Duration;

use host::HostError;
use planner::Next;
use planner::artifacts::Digest;
use planner::name::Name;
use planner::node_pool::node::Registration;
use planner::node_pool::{
    Desired, Health, HostSettings, Observed, Refusal, Settings, Step, leave, next,
};
use tokio::time::Instant;

pub(super) use self::check::check;
use self::cluster::ClusterView;
pub(super) use self::cluster::{nodes, update_node};
pub use self::drain::DrainPolicy;
pub(super) use self::drain::drain;
pub use self::join::{JoinCredentials, create_join_token};
pub use self::observation::HostObservation;
use super::control_plane::Session;
use super::programs::Programs;
use super::{OwnedResource, is_former, seen, split_answers};
use crate::engine::{Fleet, Run, World};

/// Kind of this resource in host records.
pub const KIND: &str = "node_pool";
const KUBELET: &str = "kubelet.service";
pub(super) const RUNTIME: &str = "containerd.service";
pub(super) const UNITS: [&str; 2] = [RUNTIME, KUBELET];

/// Maximum time for a kubelet to become ready, including the time to pull the images of a network add-on.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// Number of restarts after which a kubelet counts as failed, usually because it rejects its configuration.
const MAX_RESTARTS: u32 = 5;

/// Configuration of a pool, and the context of the current run.
#[derive(Debug)]
pub struct RunConfig {
    /// The settings that the planner needs.
    pub desired: Desired,
    /// Identity of the resource, as the host records store it.
    pub own: OwnedResource,
    /// Settings of the kubelet and containerd.
    pub settings: Settings,
    /// Labels and taints of the Node objects.
    pub registration: Registration,
    /// Distribution packages to install. `None` selects the default packages.
    pub packages: Option<Vec<String>>,
    /// Digests of the image archives, by their paths on the machine that runs Terraform.
    pub images: BTreeMap<String, Digest>,
    /// True if the pool installs kube-proxy.
    pub has_proxy: bool,
    /// True if the pool installs CoreDNS.
    pub has_dns: bool,
    /// Timeout and force setting of drains.
    pub drain: DrainPolicy,
    /// Source of the kubelet binaries.
    pub kubernetes: Programs,
    /// Source of the containerd releases.
    pub containerd: Programs,
    /// Connection to the control plane.
    pub session: Session,
}

/// State of one run of the engine for a pool.
#[derive(Debug)]
pub struct Pool<'a> {
    fleet: &'a mut Fleet,
    config: RunConfig,
    /// Settings of each host, by its key in the fleet.
    layouts: BTreeMap<String, HostSettings>,
    /// True if the pool is being destroyed.
    leaves: bool,
    run: &'a Run,
    observations: BTreeMap<String, HostObservation>,
    cluster: Option<ClusterView>,
    /// Start time of each kubelet that this run has started.
    started: BTreeMap<Name, Instant>,
}

impl<'a> Pool<'a> {
    /// Prepares a run without contacting any host.
    pub fn new(
        fleet: &'a mut Fleet,
        config: RunConfig,
        layouts: BTreeMap<String, HostSettings>,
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
        }
    }

    /// Returns the ID of the pool, and the latest observation of each host that answered.
    pub fn result(&self) -> (&str, &BTreeMap<String, HostObservation>) {
        (&self.config.own.id, &self.observations)
    }

    async fn observe_hosts(&mut self) {
        let (layouts, config, cluster) = (&self.layouts, &self.config, self.cluster.as_ref());
        let answers = self.fleet.each(async |key, host| {
            observation::observe(&host, &layouts[&key], config, cluster).await
        });
        self.observations = seen(answers.await);
    }

    async fn update_started_health(&mut self) {
        for (name, since) in &self.started {
            let Some(it) = self.observations.get_mut(name.as_str()) else { continue };
            let Some(trouble) = &it.trouble else { continue };
            it.facts.health = if since.elapsed() < START_TIMEOUT && it.restarts < MAX_RESTARTS {
                Health::Starting
            } else {
                let log = self
                    .fleet
                    .one(name.as_str(), async |_, host| host.logs(KUBELET, 12).await)
                    .await;
                Health::Failed(format!(
                    "{trouble}. The last lines of `journalctl -u kubelet` on that host are:\n{}",
                    log.ok().flatten().unwrap_or_default().trim_end()
                ))
            };
        }
    }
}

impl World for Pool<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let cluster = ClusterView::observe(&self.config, self.leaves).await;
        self.cluster = if self.leaves { cluster.ok() } else { Some(cluster?) };
        self.observe_hosts().await;
        if self.config.own.resumes(self.observations.values().filter_map(|it| it.marker.as_ref())) {
            self.observe_hosts().await;
        }
        self.update_started_health().await;
        let cluster = self
            .cluster
            .as_ref()
            .map(|it| it.facts(&self.config, &self.layouts, &self.observations));
        let mut observed = Observed { cluster, ..Observed::default() };
        for (key, layout) in &self.layouts {
            let map = if is_former(key) { &mut observed.former } else { &mut observed.hosts };
            map.insert(layout.name.clone(), self.observations.get(key).map(|it| it.facts.clone()));
        }
        Ok(observed)
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        (if self.leaves { leave } else { next })(&self.config.desired, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// The result of refreshing a pool.
#[derive(Debug)]
pub struct Report {
    /// Observations of the hosts that answered.
    pub observations: BTreeMap<String, HostObservation>,
    /// The error of each host that did not answer, followed by the status of its Node object.
    pub unreachable: BTreeMap<String, String>,
    /// A message for each difference that an apply would repair.
    pub drift: Vec<String>,
    /// The reason why a node is not serving, by node name. Nodes that have drift are left out.
    pub troubles: BTreeMap<String, String>,
}

/// Observes the cluster and every host, without locking the hosts.
///
/// # Errors
/// No API server answers.
pub async fn read(
    fleet: &Fleet,
    layouts: &BTreeMap<String, HostSettings>,
    config: &RunConfig,
) -> Result<Report, HostError> {
    let cluster = ClusterView::observe(config, false).await?;
    let answers = fleet.observe(async |key, host| {
        observation::observe(&host, &layouts[&key], config, Some(&cluster)).await
    });
    let (observations, mut unreachable) = split_answers(answers.await);
    for (key, why) in &mut unreachable {
        why.push_str(if cluster.node(key).is_ready() {
            ". Its node is still Ready"
        } else {
            ". Its node is not Ready, so Kubernetes reschedules its pods. To replace the host, change its address in `nodes` or remove it from `nodes`"
        });
    }
    let nodes = cluster.facts(config, layouts, &observations).nodes;
    let (mut drift, mut troubles) = (Vec::new(), BTreeMap::new());
    for (key, observation) in &observations {
        match (observation.drift(nodes.get(&layouts[key].name)), &observation.trouble) {
            (Some(difference), _) => drift.push(format!("{key}: {difference}")),
            (None, Some(trouble)) => drop(troubles.insert(key.clone(), trouble.clone())),
            (None, None) => {}
        }
    }
    let objects =
        cluster.changes.iter().map(|it| format!("{} is missing or outdated", it.0.title()));
    drift.extend(objects);
    Ok(Report { observations, unreachable, drift, troubles })
}
