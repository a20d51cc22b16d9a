//! Observation of etcd clusters, and execution of the steps of the etcd planner.
//!
//! [`EtcdCluster`] implements [`World`] for one run. `observe` collects the facts of each host from its agent, and queries the members
//! through connections that the agents forward. `journal` has the progress that each host stores for the planner.

mod checks;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a member knows since when it runs")]
pub(crate) mod fake;
mod journal;
mod layout;
mod observe;
mod perform;
mod restore;
mod run_config;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test measures time")]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use clients::etcd::Credentials;
use host::HostError;
use planner::Next;
use planner::etcd::restore::unfinished_generation;
use planner::etcd::{
    ClusterId, Disk, Done, Evidence, Former, Host, MemberId, Name, Observed, Refusal, Step, Unit,
    leave, needs_hashes, next,
};
use planner::health::Unusable;

pub use self::checks::drift::drift;
pub(super) use self::checks::health::{check, units};
pub use self::checks::preflight::{network_needs, preflight};
pub(super) use self::checks::probe;
pub use self::checks::probe::trusted_cas;
pub use self::checks::status::{MemberReport, Report, Reported};
pub use self::layout::HostLayout;
pub use self::observe::HostObservation;
pub use self::observe::consistency::{MemberAnswers, ObservedHosts, ask_members};
use self::observe::consumers::{Connector, RecordedClients};
pub use self::observe::consumers::{Consumer, check_clients, control_planes, unreachable_clients};
pub use self::observe::inspection::Inspection;
pub use self::observe::member_health::{
    DataCheck, check_data, health_issues, is_full, query_health,
};
use self::observe::round::Round;
use self::observe::volume;
pub use self::perform::certificates::ca_statuses;
pub use self::restore::{ConnectFn, PlannedSnapshot, Restore, RestoreRequest, Source};
pub use self::run_config::{RunConfig, profiles};
pub use crate::drivers::etcd_client::{Access, KIND, issue};
use crate::drivers::{seen, split_answers};
use crate::engine::{Fleet, FleetKey, World};

/// An etcd cluster during one run: its hosts, its configuration and the latest observations.
#[derive(Debug)]
pub struct EtcdCluster<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// The layout of each host, by fleet key.
    layouts: BTreeMap<FleetKey, HostLayout>,
    /// True if this run destroys the cluster.
    is_destroy: bool,
    observations: BTreeMap<FleetKey, HostObservation>,
    /// Data disks that are not mounted, by fleet key. Their hosts are treated as unreachable.
    missing_disks: BTreeMap<FleetKey, Disk>,
    credentials: Option<Credentials>,
    round: Round,
    /// The results of the comparisons of the members' data, from earlier runs and from this one.
    evidence: Evidence,
    done: Done,
    /// The process of each member when this run last asked it to defragment.
    defragmenting: BTreeMap<MemberId, u32>,
    connector: Connector<'a>,
    /// The nodes that this run could not reach to observe their API servers, by the resource ID of their control plane.
    unreachable_nodes: BTreeMap<String, BTreeSet<String>>,
    /// The members whose settings this run undoes. They have had their time to start.
    to_undo: BTreeSet<FleetKey>,
}

impl<'a> EtcdCluster<'a> {
    /// Creates the cluster without contacting any host. If `is_destroy` is true, the run destroys the cluster.
    pub fn new(
        fleet: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<FleetKey, HostLayout>,
        is_destroy: bool,
    ) -> Self {
        Self {
            fleet,
            evidence: run_config.evidence.clone(),
            run_config,
            layouts,
            is_destroy,
            observations: BTreeMap::new(),
            missing_disks: BTreeMap::new(),
            credentials: None,
            round: Round::default(),
            done: Done::default(),
            defragmenting: BTreeMap::new(),
            connector: Connector(&|_| None),
            unreachable_nodes: BTreeMap::new(),
            to_undo: BTreeSet::new(),
        }
    }

    /// Sets the function that connects to the control planes that use the cluster. A CA rotation checks their nodes before it stops
    /// trusting the previous CA, and their API servers are checked before a serving member is removed or restarted.
    #[must_use]
    pub fn with_clients(self, reach: ConnectFn<'a>) -> Self {
        Self { connector: Connector(reach), ..self }
    }

    /// Names the members whose settings this run undoes, so that it does not wait for them to start with those settings.
    #[must_use]
    pub fn undoing(mut self, hosts: &[&str]) -> Self {
        self.to_undo = hosts.iter().copied().map(FleetKey::from).collect();
        self.done.has_failed_trial = !hosts.is_empty();
        self
    }

    /// Returns the latest observation of each host that answered, by fleet key.
    pub fn observations(&self) -> &BTreeMap<FleetKey, HostObservation> {
        &self.observations
    }

    /// Returns the resource ID. A run that resumes an interrupted creation keeps the ID of that creation.
    pub fn id(&self) -> &str {
        &self.run_config.own.id
    }

    /// Observes the hosts and the members, but not the API servers.
    async fn observe_cluster(&mut self) -> Result<Observed, HostError> {
        self.observe_hosts().await;
        if !self.is_destroy {
            self.ask_members().await?;
            // A member that started after its host was observed had no data yet. Observe again, so that its data does not count as lost.
            if self
                .observations
                .iter()
                .any(|(key, it)| it.facts.data.is_none() && self.round.has(key))
            {
                self.observe_hosts().await;
            }
        }
        if let Some(cluster) = self.round.cluster() {
            self.evidence.update(&cluster);
        }
        Ok(self.assemble())
    }

    async fn observe_hosts(&mut self) {
        self.observe_once().await;
        let markers = self.observations.values().filter_map(|it| it.marker.as_ref());
        if self.run_config.own.resumes(markers) {
            self.observe_once().await;
        }
    }

    async fn observe_once(&mut self) {
        let (layouts, run_config) = (&self.layouts, &self.run_config);
        let answers = self.fleet.each(async |key, host| {
            let layout = layouts[&key].as_found(&host).await?;
            let observation = Box::pin(observe::observe(&host, &layout, run_config)).await?;
            Ok((layout, observation))
        });
        let answers = seen(answers.await);
        self.observations.clear();
        for (key, (layout, observation)) in answers {
            self.layouts.insert(key.clone(), layout);
            self.observations.insert(key, observation);
        }
        self.missing_disks = take_missing_disks(&mut self.observations);
        volume::disown_copies(&mut self.observations);
    }

    fn assemble(&self) -> Observed {
        let host = |key: &FleetKey| match self.observations.get(key) {
            Some(observation) => {
                let mut facts = observation.facts.clone();
                if !facts.unit.is_down() {
                    facts.unit =
                        self.round.unit(key, observation.is_looping || self.to_undo.contains(key));
                }
                // A member that answers has got past the reason for its last exit.
                facts.exit = facts.exit.filter(|_| !self.round.has(key));
                Host::Seen(Box::new(facts))
            }
            None => Host::Unreachable { last: self.run_config.last.get(key.as_str()).copied() },
        };
        let (mut hosts, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            if key.is_former() {
                let peer_url = layout.peer_url.clone();
                former.insert(layout.name.clone(), Former { peer_url, host: host(key) });
            } else {
                hosts.insert(layout.name.clone(), host(key));
            }
        }
        let ours = || self.observations.values().filter(|it| it.facts.is_ours());
        // A restore changes the cluster ID, and the state has the previous ID until the restore is complete.
        let newest = ours().max_by_key(|it| it.generation());
        let restored = newest.filter(|it| self.run_config.generation < it.generation());
        let noted = restored.and_then(HostObservation::cluster);
        let known = noted.map(ClusterId).or(self.run_config.known);
        let noted = ours().find_map(HostObservation::cluster).map(ClusterId);
        // If all volumes have moved to new machines, no record is left to identify their data.
        let data = || self.observations.values().filter_map(|it| it.facts.data);
        let moved = self.run_config.previous.filter(|id| data().any(|it| it.cluster == *id));
        Observed {
            hosts,
            former,
            known: known.or(noted).or(moved),
            last_voters: ours()
                .flat_map(|it| &it.host_state.voters)
                .map(|it| MemberId(*it))
                .collect(),
            cluster: self.round.cluster(),
            missing_disks: self
                .missing_disks
                .iter()
                .map(|(key, disk)| (self.layouts[key].name.clone(), disk.clone()))
                .collect(),
            control_planes: Vec::new(),
            evidence: self.evidence.clone(),
            done: self.done.clone(),
        }
    }

    /// Converts the names of configured members to fleet keys.
    fn keys(names: &[Name]) -> BTreeSet<FleetKey> {
        names.iter().map(FleetKey::current).collect()
    }
}

impl World for EtcdCluster<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let mut observed = self.observe_cluster().await?;
        if needs_hashes(&self.run_config.desired, &observed) {
            self.compare_members().await;
            observed = self.assemble();
        }
        Box::pin(self.observe_api_servers(&mut observed)).await;
        Ok(observed)
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        if self.is_destroy {
            return leave(&self.run_config.desired, observed);
        }
        if let Some(generation) = unfinished_restore(&self.observations) {
            return Next::Refuse(Refusal::HalfRestored(generation));
        }
        next(&self.run_config.desired, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.replace_outdated_binaries(step).await?;
        self.perform_step(step).await?;
        self.done.note(step);
        Ok(())
    }
}

/// Observes all hosts without locking them, for a refresh. Returns the observations, and the reason for each host that could not be
/// observed.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<FleetKey, HostObservation>, BTreeMap<FleetKey, Unusable>) {
    let answers = fleet.observe(async |key, host| {
        let layout = layouts[&key].as_found(&host).await?;
        Box::pin(observe::observe(&host, &layout, run_config)).await
    });
    let (mut observations, mut unreachable) = split_answers(answers.await);
    let missing = take_missing_disks(&mut observations).into_iter().map(|(key, disk)| {
        let name = layouts[&key].name.clone();
        (key, Refusal::DiskMissing { name, disk }.to_string().into())
    });
    unreachable.extend(missing);
    volume::disown_copies(&mut observations);
    (observations, unreachable)
}

/// Returns the generation of an interrupted restore that must be finished before any other change.
pub fn unfinished_restore(observations: &BTreeMap<FleetKey, HostObservation>) -> Option<u64> {
    let progress: Vec<_> = observations.values().map(HostObservation::progress).collect();
    unfinished_generation(progress.iter())
}

/// Returns true if a host has lost its member's address, or if a member's unit has another address than its layout.
pub fn has_moved_member(
    layouts: &BTreeMap<FleetKey, HostLayout>,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> bool {
    observations.iter().any(|(key, HostObservation { facts, .. })| {
        let addresses = facts.on_disk.zip(layouts.get(key));
        facts.is_address_gone
            || addresses.is_some_and(|(unit, layout)| unit.address != layout.placement.address)
    })
}

/// Removes the observations of hosts whose data disk is not mounted, because they say nothing about the member. Returns those disks.
fn take_missing_disks(
    observations: &mut BTreeMap<FleetKey, HostObservation>,
) -> BTreeMap<FleetKey, Disk> {
    let missing = observations.extract_if(.., |_, it| it.missing_disk.is_some());
    missing.filter_map(|(key, it)| Some((key, it.missing_disk?))).collect()
}

/// Returns true if the member's unit is active, so that the member may answer requests.
fn is_alive(observation: &HostObservation) -> bool {
    observation.facts.unit == Unit::Starting
}
