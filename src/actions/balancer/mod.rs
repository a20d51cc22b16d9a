//! Balancers: what is seen of their nodes, and how each step of the planner is done.
//!
//! [`Balancer`] is the world of one run. A node is checked by its agent, and its proxy by its own socket (`observation`): what
//! runs is what the process reports, not what we remember to have started.
#![expect(clippy::disallowed_methods, reason = "waits for processes by the clock")]

mod answer;
mod check;
#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod fake_nginx;
mod host_facts;
mod layout;
mod listen;
mod observation;
mod perform;
mod run_config;
mod start;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use planner::Next;
use planner::balancer::{
    Facts, NetworkConflicts, Node, Observed, Process, Refusal, Step, fault, leave, next,
};
use planner::name::Name;
use tokio::time::Instant;

pub(super) use self::check::{check, units};
pub use self::layout::HostLayout;
pub use self::listen::{needs, network_needs};
pub use self::observation::HostObservation;
pub use self::run_config::RunConfig;
pub use self::status::{NodeReport, Report, status};
use crate::actions::{is_former, parted, seen};
use crate::engine::{Fleet, World};

/// What this resource is called in records.
pub const KIND: &str = "load_balancer";

/// A process that has not answered for so long hangs.
const STUCK: Duration = Duration::from_secs(15);

/// No node holds the virtual IP for so long at most while it moves, or while a link flaps once.
const MOVES: Duration = Duration::from_secs(15);

/// Lines of keepalived's log that reach back to its last state.
const LINES: u32 = 50;

/// Backends have so long to show that they are healthy: an outage behind a load balancer must not block its own repair.
const EARLY: Duration = Duration::from_secs(30);

/// The world of one run.
#[derive(Debug)]
pub struct Balancer<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// By the keys of the fleet.
    layouts: BTreeMap<String, HostLayout>,
    /// The end of it is wanted.
    leaves: bool,
    observations: BTreeMap<String, HostObservation>,
    /// Since when a process has not answered.
    unreachable: BTreeMap<String, Instant>,
    /// Since when all proxies have served.
    served: Option<Instant>,
    tried: BTreeSet<Name>,
    failed: BTreeMap<Name, String>,
    before: Option<NetworkConflicts>,
    after: Option<NetworkConflicts>,
    /// Since when no node has had the virtual IP, and why.
    unheld: Option<Instant>,
    faults: BTreeMap<Name, String>,
}

impl<'a> Balancer<'a> {
    /// Nothing is checked yet. `leaves`: no load balancer at all is wanted.
    pub fn new(
        fleet: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<String, HostLayout>,
        leaves: bool,
    ) -> Self {
        Self {
            fleet,
            run_config,
            layouts,
            leaves,
            observations: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            served: None,
            tried: BTreeSet::new(),
            failed: BTreeMap::new(),
            before: None,
            after: None,
            unheld: None,
            faults: BTreeMap::new(),
        }
    }

    /// What was seen last of each host that answered, by the keys of the fleet.
    pub fn observations(&self) -> &BTreeMap<String, HostObservation> {
        &self.observations
    }

    /// The id that the load balancer has, or gets: that of a creation that stopped partway is kept.
    pub fn id(&self) -> &str {
        &self.run_config.own.id
    }

    /// Nodes whose proxy serves and finds no backend healthy.
    pub fn without_backends(&self) -> Vec<&str> {
        let is_without = |it: &&String| match &self.observations[*it].facts.proxy {
            Process::Running(it) => !it.backends.values().any(|it| it.is_up),
            _ => false,
        };
        self.observations.keys().filter(is_without).map(String::as_str).collect()
    }

    async fn observe_hosts(&mut self) {
        self.observe_once().await;
        let markers = self.observations.values().filter_map(|it| it.marker.as_ref());
        if self.run_config.own.resumes(markers) {
            self.observe_once().await;
        }
        self.judge_silence();
        self.check_network().await;
    }

    /// Asks keepalived why no node holds the virtual IP, where that stays so.
    async fn check_network(&mut self) {
        self.faults.clear();
        let facts = || self.observations.values().map(|it| &it.facts);
        if facts().any(|it| it.holds) || !facts().any(Facts::takes_part) {
            self.unheld = None;
            return;
        }
        if self.unheld.get_or_insert_with(Instant::now).elapsed() < MOVES {
            return;
        }
        let layouts = &self.layouts;
        let wanted = self.observations.iter().filter(|(key, _)| !is_former(key));
        let guards = wanted.filter(|(_, it)| it.facts.takes_part());
        let guards: BTreeSet<_> = guards.map(|(key, _)| key.clone()).collect();
        let asked = self.fleet.some(&guards, async |key, host| {
            host.logs(&layouts[&key].keepalived_unit(), LINES).await.map(|it| fault(&it))
        });
        let faults = seen(asked.await).into_iter();
        let faults = faults.filter_map(|(key, it)| Some((layouts[&key].key.clone(), it?)));
        self.faults = faults.collect();
    }

    async fn observe_once(&mut self) {
        let (layouts, run_config) = (&self.layouts, &self.run_config);
        let answers = self
            .fleet
            .each(async |key, host| observation::observe(&host, &layouts[&key], run_config).await);
        self.observations = seen(answers.await);
    }

    /// A process may need a moment to start; one that never answers is no process that starts.
    fn judge_silence(&mut self) {
        let now = Instant::now();
        for (key, observation) in &mut self.observations {
            if observation.facts.proxy != Process::Starting {
                self.unreachable.remove(key);
            } else if STUCK <= now - *self.unreachable.entry(key.clone()).or_insert(now) {
                observation.facts.proxy = Process::Stuck;
            }
        }
        let all_serve = self.observations.values().all(|it| it.facts.serves());
        self.served = if all_serve { self.served.or(Some(now)) } else { None };
    }

    fn assemble(&self) -> Observed {
        let node = |key: &str| {
            if let Some(observation) = self.observations.get(key) {
                return Node::Seen(Box::new(observation.facts.clone()));
            }
            let is_current = self.run_config.last.get(key).copied().unwrap_or_default();
            Node::Unreachable { is_current }
        };
        let (mut nodes, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            let map = if is_former(key) { &mut former } else { &mut nodes };
            map.insert(layout.key.clone(), node(key));
        }
        Observed {
            nodes,
            former,
            is_known: self.run_config.is_known,
            tried: self.tried.clone(),
            failed: self.failed.clone(),
            before: self.before.clone(),
            after: self.after.clone(),
            faults: self.faults.clone(),
            is_early: self.served.is_none_or(|it| it.elapsed() < EARLY),
        }
    }
}

impl World for Balancer<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        self.observe_hosts().await;
        Ok(self.assemble())
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        if self.leaves {
            return leave(&self.run_config.desired, observed);
        }
        next(&self.run_config.desired, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// Checks every host without a lock, for a read. What did not answer, and why, comes second.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<String, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<String, HostObservation>, BTreeMap<String, String>) {
    let answers = fleet
        .observe(async |key, host| observation::observe(&host, &layouts[&key], run_config).await);
    parted(answers.await)
}
