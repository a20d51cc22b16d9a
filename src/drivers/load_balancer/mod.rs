//! Observation of load balancer nodes, and execution of the planner's steps.
//!
//! [`Balancer`] is the [`World`] of one run. The agent reports on the node, and the proxy is queried through its own socket (see
//! `observe`). The running configuration is always taken from the process, never from a memory of what was started.
#![expect(clippy::disallowed_methods, reason = "waits for processes by the clock")]

mod checks;
#[cfg(test)]
pub(crate) mod fake;
mod layout;
mod observe;
mod perform;
mod run_config;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use host::messages::ListenReply;
use planner::Next;
use planner::health::{Advisory, Unusable};
use planner::load_balancer::{
    Facts, NetworkConflicts, Node, Observed, Process, Refusal, Step, fault, leave, next,
};
use planner::name::Name;
use sha256::hex;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::checks::conflicts::{needs, network_needs};
pub(super) use self::checks::health::{check, units};
pub(super) use self::checks::probe;
use self::checks::reachability::blocked_address;
pub use self::checks::status::{NodeReport, Report};
pub use self::layout::HostLayout;
pub use self::observe::HostObservation;
pub(super) use self::perform::preinstall;
use self::perform::{peers, start};
pub use self::run_config::RunConfig;
use crate::drivers::identity::random_bytes;
use crate::drivers::records::{LoadBalancerRecord, RecordType as _};
use crate::drivers::{seen, split_answers};
use crate::engine::{Fleet, FleetKey, World, current_hosts, poll};

/// The kind of this resource in host records.
pub const KIND: &str = LoadBalancerRecord::KIND;

/// The time after which an unresponsive process counts as hung.
const STUCK_AFTER: Duration = Duration::from_secs(15);

/// The longest time for which the old process of a proxy is expected to answer after a reload. Nginx stops it after 100 ms.
const RELOAD_OVERLAP: Duration = Duration::from_secs(3);

/// The longest time that the virtual IP is expected to have no holder, during a failover or a single link flap.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(15);

/// The number of keepalived log lines to read, enough to include its last state change.
const LOG_LINES: u32 = 50;

/// The time to wait for backends to become healthy. It is limited so that a backend outage does not block the apply that repairs it.
const BACKEND_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The hosts of a load balancer and the progress made on them during one run.
#[derive(Debug)]
pub struct Balancer<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// The layout of each host, by fleet key.
    layouts: BTreeMap<FleetKey, HostLayout>,
    /// True if the load balancer is being destroyed.
    is_destroying: bool,
    observations: BTreeMap<FleetKey, HostObservation>,
    /// The time since which each unresponsive proxy has not responded.
    unresponsive_since: BTreeMap<FleetKey, Instant>,
    /// The time since which all proxies have been serving.
    serving_since: Option<Instant>,
    tried: BTreeSet<Name>,
    failed: BTreeMap<Name, String>,
    before: Option<NetworkConflicts>,
    /// The unanswered requests of the check for `before`, if it was begun in the background.
    listening: Option<JoinSet<Result<ListenReply, HostError>>>,
    /// The replies to those requests so far.
    heard: Vec<ListenReply>,
    after: Option<NetworkConflicts>,
    /// The time since which no node has held the virtual IP.
    unheld_since: Option<Instant>,
    faults: BTreeMap<Name, String>,
}

impl<'a> Balancer<'a> {
    /// Creates the state of a run without contacting any host. `is_destroying` is true if the load balancer is to be destroyed.
    pub fn new(
        fleet: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<FleetKey, HostLayout>,
        is_destroying: bool,
    ) -> Self {
        Self {
            fleet,
            run_config,
            layouts,
            is_destroying,
            observations: BTreeMap::new(),
            unresponsive_since: BTreeMap::new(),
            serving_since: None,
            tried: BTreeSet::new(),
            failed: BTreeMap::new(),
            before: None,
            listening: None,
            heard: Vec::new(),
            after: None,
            unheld_since: None,
            faults: BTreeMap::new(),
        }
    }

    /// Returns the latest observation of each reachable host, by fleet key.
    pub fn observations(&self) -> &BTreeMap<FleetKey, HostObservation> {
        &self.observations
    }

    /// Returns the load balancer's id. A resumed creation keeps the id of the interrupted attempt.
    pub fn id(&self) -> &str {
        &self.run_config.own.id
    }

    /// Returns advice if the virtual IP has one holder, and cannot be reached there.
    pub async fn blocked_address(&self) -> Option<Advisory> {
        let desired = &self.run_config.desired;
        let address = (desired.virtual_ip.as_ref()?.address.address(), desired.port).into();
        let current = self.observations.keys().filter(|key| !key.is_former()).cloned();
        let (holders, standbys): (BTreeSet<_>, BTreeSet<_>) =
            current.partition(|key| self.observations[key].holds());
        if 1 < holders.len() {
            return None;
        }
        blocked_address(self.fleet, address, holders.first()?, &standbys).await
    }

    /// Returns the nodes whose proxy is running but has no healthy backend.
    pub fn nodes_without_healthy_backend(&self) -> Vec<&str> {
        let has_none_healthy = |key: &&FleetKey| match &self.observations[*key].facts.proxy {
            Process::Running(running) => !running.backends.values().any(|it| it.is_up),
            _ => false,
        };
        self.observations.keys().filter(has_none_healthy).map(FleetKey::as_str).collect()
    }

    /// Observes all hosts. `new_key` is the key for the monitors, if no host has one yet.
    async fn observe_hosts(&mut self, new_key: &str) {
        self.observe_once(new_key).await;
        let markers = self.observations.values().filter_map(|it| it.marker.as_ref());
        if self.run_config.own.resumes(markers) {
            self.observe_once(new_key).await;
        }
        self.mark_stuck_proxies();
        self.collect_listening();
        self.read_keepalived_faults().await;
    }

    /// Reads the reasons from keepalived's logs if no node has held the virtual IP for longer than a failover takes.
    async fn read_keepalived_faults(&mut self) {
        self.faults.clear();
        let facts = || self.observations.values().map(|it| &it.facts);
        if facts().any(|it| it.holds) || !facts().any(Facts::runs_keepalived) {
            self.unheld_since = None;
            return;
        }
        if self.unheld_since.get_or_insert_with(Instant::now).elapsed() < MAX_FAILOVER_TIME {
            return;
        }
        let layouts = &self.layouts;
        let wanted = current_hosts(&self.observations);
        let with_keepalived = wanted.filter(|(_, it)| it.facts.runs_keepalived());
        let with_keepalived: BTreeSet<_> =
            with_keepalived.map(|(name, _)| FleetKey::current(name)).collect();
        let asked = self.fleet.some(&with_keepalived, async |key, host| {
            host.logs(&layouts[&key].keepalived_unit(), LOG_LINES).await.map(|it| fault(&it))
        });
        let faults = seen(asked.await).into_iter();
        let faults = faults.filter_map(|(key, it)| Some((layouts[&key].key.clone(), it?)));
        self.faults = faults.collect();
    }

    async fn observe_once(&mut self, new_key: &str) {
        let (layouts, run_config) = (&self.layouts, &self.run_config);
        let (tried, failed) = (&self.tried, &self.failed);
        let answers = self.fleet.each(async |key, host| {
            let layout = &layouts[&key];
            // After a reload, the old process answers next to the new one for a moment. Its answer must not cause a rollback.
            let may_overlap = tried.contains(&layout.key) && !failed.contains_key(&layout.key);
            let is_old = |it: &HostObservation| match &it.facts.proxy {
                Process::Running(running) => !start::has_spec(running, &run_config.desired),
                _ => false,
            };
            let observe = || observe::observe(&host, layout, run_config);
            let limit = if may_overlap { RELOAD_OVERLAP } else { Duration::ZERO };
            poll(limit, start::POLL_INTERVAL, observe, |it| !it.as_ref().is_ok_and(is_old)).await
        });
        self.observations = seen(answers.await);
        peers::share_key(&mut self.observations, new_key);
    }

    /// Marks a proxy as stuck if it has been starting for too long, and tracks since when all proxies have been serving.
    fn mark_stuck_proxies(&mut self) {
        let now = Instant::now();
        for (key, observation) in &mut self.observations {
            if observation.facts.proxy != Process::Starting {
                self.unresponsive_since.remove(key);
            } else if STUCK_AFTER
                <= now - *self.unresponsive_since.entry(key.clone()).or_insert(now)
            {
                observation.facts.proxy = Process::Stuck;
            }
        }
        let all_serve = self.observations.values().all(|it| it.facts.serves());
        self.serving_since = if all_serve { self.serving_since.or(Some(now)) } else { None };
    }

    fn assemble(&self) -> Observed {
        let node = |key: &FleetKey| {
            if let Some(observation) = self.observations.get(key) {
                return Node::Seen(Box::new(observation.facts.clone()));
            }
            let is_current = self.run_config.last.get(key.as_str()).copied().unwrap_or_default();
            Node::Unreachable { is_current }
        };
        let (mut nodes, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            let map = if key.is_former() { &mut former } else { &mut nodes };
            map.insert(layout.key.clone(), node(key));
        }
        Observed {
            nodes,
            former,
            is_known: self.run_config.is_known,
            tried: self.tried.clone(),
            failed: self.failed.clone(),
            before: self.before.clone(),
            is_listening: self.listening.as_ref().is_some_and(|it| !it.is_empty()),
            after: self.after.clone(),
            faults: self.faults.clone(),
            rivals: current_hosts(&self.observations)
                .filter_map(|(name, it)| Some((name.clone(), it.rival.clone()?)))
                .collect(),
            in_grace_period: self
                .serving_since
                .is_none_or(|it| it.elapsed() < BACKEND_GRACE_PERIOD),
        }
    }
}

impl World for Balancer<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let new_key = random_bytes::<32>().map(|it| hex(&it)).unwrap_or_default();
        self.observe_hosts(&new_key).await;
        Ok(self.assemble())
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        if self.is_destroying {
            return leave(&self.run_config.desired, observed);
        }
        next(&self.run_config.desired, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// Observes every host for a read, without locking. Returns the observations, and the reason for each host that did not respond.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<FleetKey, HostObservation>, BTreeMap<FleetKey, Unusable>) {
    let observe =
        async |key: FleetKey, host| observe::observe(&host, &layouts[&key], run_config).await;
    let (mut observations, unreachable) = split_answers(fleet.observe(observe).await);
    peers::share_key(&mut observations, "");
    (observations, unreachable)
}
