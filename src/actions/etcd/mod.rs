//! etcd clusters: what is seen of their hosts and members, and how each step of the planner is done.
//!
//! [`EtcdCluster`] is the world of one run. A host is checked by its agent alone (`observation`); what members report goes through
//! the agents of their hosts (`members`). The journal that the planner reads is a record of its own (`host_state`).

mod access;
mod certificates;
mod check;
mod consumers;
mod drift;
mod failure;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a member knows since when it runs")]
pub(crate) mod fake;
mod fit;
mod health;
mod host_state;
mod install;
mod layout;
mod leaving;
mod members;
mod observation;
mod perform;
mod raft_snapshot;
mod restore;
mod routes;
mod run_config;
mod running;
mod shared_ca;
mod snapshot;
mod status;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test measures time")]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use clients::etcd::Credentials;
use host::HostError;
use planner::Next;
use planner::etcd::restore::half_done;
use planner::etcd::{
    ClusterId, Disk, Done, Former, Host, MemberId, Name, Observed, Refusal, Step, Unit, leave, next,
};

pub use self::access::{Access, issue};
pub use self::certificates::ca_statuses;
pub(super) use self::check::{check, units};
use self::consumers::Connector;
pub use self::consumers::Consumer;
pub(super) use self::consumers::{Consumers, RecordedClients};
pub use self::drift::drift;
pub use self::fit::{network_needs, preflight};
pub use self::health::{ask_cluster, ask_damage, ask_health, health_issues, is_full};
pub use self::layout::HostLayout;
pub(super) use self::layout::{ca, client_files};
use self::members::Round;
pub use self::observation::HostObservation;
pub use self::restore::{Reach, Restore, RestoreRequest, Source};
pub use self::run_config::{RunConfig, profiles};
pub use self::status::{MemberReport, Report, Reported, status};
use crate::actions::{is_former, parted, seen};
use crate::engine::{Fleet, World};

/// What this resource is called in records.
pub const KIND: &str = "etcd_cluster";

/// The world of one run.
#[derive(Debug)]
pub struct EtcdCluster<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// By the keys of the fleet.
    layouts: BTreeMap<String, HostLayout>,
    /// The end of it is wanted.
    leaves: bool,
    observations: BTreeMap<String, HostObservation>,
    /// Of hosts that answer, and count as unreachable.
    missing_disks: BTreeMap<String, Disk>,
    credentials: Option<Credentials>,
    round: Round,
    done: Done,
    connector: Connector<'a>,
}

impl<'a> EtcdCluster<'a> {
    /// Nothing is checked yet. `leaves`: no cluster at all is wanted.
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
            missing_disks: BTreeMap::new(),
            credentials: None,
            round: Round::default(),
            done: Done::default(),
            connector: Connector(&|_| None),
        }
    }

    /// Sets the way to the nodes of the control planes that use the cluster. A CA rotation checks them before it removes trust.
    #[must_use]
    pub fn with_clients(self, reach: Reach<'a>) -> Self {
        Self { connector: Connector(reach), ..self }
    }

    /// What was seen last of each host that answered, by the keys of the fleet.
    pub fn observations(&self) -> &BTreeMap<String, HostObservation> {
        &self.observations
    }

    /// The id that the cluster has, or gets: that of a creation that stopped partway is kept.
    pub fn id(&self) -> &str {
        &self.run_config.own.id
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
            let observation = Box::pin(observation::observe(&host, &layout, run_config)).await?;
            Ok((layout, observation))
        });
        let answers = seen(answers.await);
        self.observations.clear();
        for (key, (layout, observation)) in answers {
            self.layouts.insert(key.clone(), layout);
            self.observations.insert(key, observation);
        }
        self.missing_disks = take_missing_disks(&mut self.observations);
    }

    fn assemble(&self) -> Observed {
        let host = |key: &str| match self.observations.get(key) {
            Some(observation) => {
                let mut facts = observation.facts.clone();
                if !facts.unit.is_down() {
                    facts.unit = self.round.unit(key, observation.is_looping);
                }
                // A member that answers has got past the reason for its last exit.
                facts.exit = facts.exit.filter(|_| !self.round.has(key));
                Host::Seen(Box::new(facts))
            }
            None => Host::Unreachable { last: self.run_config.last.get(key).copied() },
        };
        let (mut hosts, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            if is_former(key) {
                let peer_url = layout.peer_url.clone();
                former.insert(layout.name.clone(), Former { peer_url, host: host(key) });
            } else {
                hosts.insert(layout.name.clone(), host(key));
            }
        }
        let ours = || self.observations.values().filter(|it| it.facts.is_ours());
        // A restore makes another cluster of it, which the state learns of when all is done.
        let newest = ours().max_by_key(|it| it.generation());
        let restored = newest.filter(|it| self.run_config.generation < it.generation());
        let noted = restored.and_then(HostObservation::cluster);
        let known = noted.map(ClusterId).or(self.run_config.known);
        let noted = ours().find_map(HostObservation::cluster).map(ClusterId);
        Observed {
            hosts,
            former,
            known: known.or(noted),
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
            done: self.done.clone(),
        }
    }

    /// The key in the fleet of the wanted host of this name.
    fn keys(names: &[Name]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }
}

impl World for EtcdCluster<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        self.observe_hosts().await;
        if !self.leaves {
            self.ask_members().await?;
            if self.observations.iter().any(|(key, it)| it.shows_damage() && !self.round.has(key)) {
                self.round.compare_hashes().await;
            }
            // The data of a member that started in between was not there yet, and must not be taken for lost.
            if self
                .observations
                .iter()
                .any(|(key, it)| it.facts.data.is_none() && self.round.has(key))
            {
                self.observe_hosts().await;
            }
        }
        Ok(self.assemble())
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        if self.leaves {
            return leave(&self.run_config.desired, observed);
        }
        let progress: Vec<_> = self.observations.values().map(HostObservation::progress).collect();
        if let Some(generation) = half_done(progress.iter()) {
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

/// Checks every host without a lock, for a read. What did not answer, and why, comes second.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<String, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<String, HostObservation>, BTreeMap<String, String>) {
    let answers = fleet.observe(async |key, host| {
        let layout = layouts[&key].as_found(&host).await?;
        Box::pin(observation::observe(&host, &layout, run_config)).await
    });
    let (mut observations, mut unreachable) = parted(answers.await);
    let missing = take_missing_disks(&mut observations).into_iter().map(|(key, disk)| {
        let name = layouts[&key].name.clone();
        (key, Refusal::DiskMissing { name, disk }.to_string())
    });
    unreachable.extend(missing);
    (observations, unreachable)
}

/// What is seen of a host without the disk of its member reports nothing of that.
fn take_missing_disks(
    observations: &mut BTreeMap<String, HostObservation>,
) -> BTreeMap<String, Disk> {
    let missing = observations.extract_if(.., |_, it| it.missing_disk.is_some());
    missing.filter_map(|(key, it)| Some((key, it.missing_disk?))).collect()
}

/// Whether a process is there that may answer.
fn is_alive(observation: &HostObservation) -> bool {
    observation.facts.unit == Unit::Starting
}
