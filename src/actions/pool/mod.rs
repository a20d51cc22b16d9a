//! Node pools: what is seen of their hosts and in the API, and how each step of the planner is done.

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
use planner::pool::node::Registration;
use planner::pool::{
    Desired, Health, HostSettings, Observed, Refusal, Settings, Step, leave, next,
};
use tokio::time::Instant;

pub(super) use self::check::check;
use self::cluster::ClusterView;
pub(super) use self::cluster::{nodes, update_node};
pub use self::drain::DrainPolicy;
pub(super) use self::drain::drain;
pub use self::join::{Invitation, invite};
pub use self::observation::HostObservation;
use super::kubernetes::Session;
use super::programs::Programs;
use super::{OwnedResource, is_former, parted, seen};
use crate::engine::{Fleet, Run, World};

/// What this resource is called in records.
pub const KIND: &str = "node_pool";
const KUBELET: &str = "kubelet.service";
pub(super) const RUNTIME: &str = "containerd.service";
pub(super) const UNITS: [&str; 2] = [RUNTIME, KUBELET];

/// For a kubelet to become ready, with the images of a network add-on to pull.
const START_LIMIT: Duration = Duration::from_mins(5);
/// A kubelet that has ended so often since its start refuses its configuration.
const MOST_RESTARTS: u32 = 5;

/// The spec, and what stands around it.
#[derive(Debug)]
pub struct RunConfig {
    /// What the planner achieves.
    pub desired: Desired,
    /// Whose hosts they are.
    pub own: OwnedResource,
    /// What they run.
    pub settings: Settings,
    /// What their Node objects have.
    pub registration: Registration,
    /// Of the distribution. None: the usual ones.
    pub packages: Option<Vec<String>>,
    /// Archives of images, by their paths on this machine.
    pub images: BTreeMap<String, Digest>,
    /// Whether the pool brings kube-proxy.
    pub has_proxy: bool,
    /// And CoreDNS.
    pub has_dns: bool,
    /// How nodes are drained.
    pub drain: DrainPolicy,
    /// Where kubelets come from.
    pub kubernetes: Programs,
    /// And releases of containerd.
    pub containerd: Programs,
    /// The control plane.
    pub session: Session,
}

/// The world of one run.
#[derive(Debug)]
pub struct Pool<'a> {
    fleet: &'a mut Fleet,
    config: RunConfig,
    /// By the keys of the fleet.
    layouts: BTreeMap<String, HostSettings>,
    /// No pool at all is wanted.
    leaves: bool,
    run: &'a Run,
    observations: BTreeMap<String, HostObservation>,
    cluster: Option<ClusterView>,
    /// When this run has started each kubelet.
    started: BTreeMap<Name, Instant>,
}

impl<'a> Pool<'a> {
    /// Nothing is checked yet.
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

    /// The id of the pool, and what was seen last of each host that answered.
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

    async fn judge_starts(&mut self) {
        for (name, since) in &self.started {
            let Some(it) = self.observations.get_mut(name.as_str()) else { continue };
            let Some(trouble) = &it.trouble else { continue };
            it.facts.health = if since.elapsed() < START_LIMIT && it.restarts < MOST_RESTARTS {
                Health::Starting
            } else {
                let log = self
                    .fleet
                    .one(name.as_str(), async |_, host| host.logs(KUBELET, 12).await)
                    .await;
                Health::Failed(format!(
                    "{trouble}. `journalctl -u kubelet` there ends with:\n{}",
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
        self.judge_starts().await;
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

/// What a read has found.
#[derive(Debug)]
pub struct Report {
    /// Of the hosts that answered.
    pub observations: BTreeMap<String, HostObservation>,
    /// Why the others did not, and what the cluster reports of them.
    pub unreachable: BTreeMap<String, String>,
    /// What an apply would repair, in sentences.
    pub drift: Vec<String>,
    /// The reason why a node without other drift does not serve, by its name.
    pub troubles: BTreeMap<String, String>,
}

/// Checks the cluster and every host, without a lock.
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
    let (observations, mut unreachable) = parted(answers.await);
    for (key, why) in &mut unreachable {
        why.push_str(if cluster.node(key).is_ready() {
            ". Its node is still Ready"
        } else {
            ". Its node is not Ready, so Kubernetes moves its pods. To replace the host, change its address in `nodes` or remove it there"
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
