//! Observation of etcd backups on hosts, and execution of the backup planner's steps.
//!
//! [`Backups`] implements the engine's `World` for one run. A service on the hosts takes the snapshots, and [`stored`] lists them.

mod checks;
mod layout;
mod observe;
mod perform;

use std::collections::{BTreeMap, BTreeSet};

use host::HostError;
use planner::Next;
use planner::backup::{Drills, Leave, Observed, Refusal, Step, leave, next};
use planner::health::Unusable;
use planner::name::Name;
use planner::trial::{Check, Outcome, Outcomes, Report};

pub(super) use self::checks::health::check;
pub use self::layout::{Destination, HostLayout, RunConfig};
pub(super) use self::layout::{SETTINGS, settings_path, unit};
pub use self::observe::HostObservation;
pub(super) use self::observe::keeps_own_snapshots;
pub use self::observe::listing::{Stored, stored, stored_by, stored_in};
pub(crate) use self::observe::listing::{message, store_on};
pub use self::perform::upgrade::backups_of;
pub(super) use self::perform::upgrade::{take_before_upgrade, take_with_each_backup};
use crate::drivers::records::{BackupRecord, RecordType as _};
use crate::drivers::trial::Tried;
use crate::drivers::{seen, split_answers};
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey, World};

/// Kind of this resource in host records.
pub const KIND: &str = BackupRecord::KIND;

/// State of one run of the engine for a backup.
#[derive(Debug)]
pub struct Backups<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// Layout of each host, by its key in the fleet.
    layouts: BTreeMap<FleetKey, HostLayout>,
    /// Set if the backup is being destroyed.
    leaves: Option<Leave>,
    observations: BTreeMap<FleetKey, HostObservation>,
    /// True once this run has taken the requested snapshot.
    is_taken: bool,
    /// True once a restore drill has passed in this run.
    is_drilled: bool,
    /// True once this run has told etcd which settings are current.
    is_announced: bool,
    /// The error of this run's last snapshot, if it has failed.
    snapshot_error: Option<String>,
}

impl<'a> Backups<'a> {
    /// Prepares a run without contacting any host. Pass `leaves` to destroy the backup.
    pub fn new(
        fleet: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<FleetKey, HostLayout>,
        leaves: Option<Leave>,
    ) -> Self {
        let observations = BTreeMap::new();
        Self {
            fleet,
            run_config,
            layouts,
            leaves,
            observations,
            is_taken: false,
            is_drilled: false,
            is_announced: false,
            snapshot_error: None,
        }
    }

    /// Returns the latest observation of each host that answered, by its key in the fleet.
    pub fn observations(&self) -> &BTreeMap<FleetKey, HostObservation> {
        &self.observations
    }

    /// Returns the ID of the backup. A run that resumes an interrupted creation keeps the ID of that creation.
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
        let answers = self
            .fleet
            .each(async |key, host| observe::observe(&host, &layouts[&key], run_config).await);
        self.observations = seen(answers.await);
    }

    fn assemble(&self) -> Observed {
        let facts = |key: &FleetKey| self.observations.get(key).map(|it| it.facts.clone());
        let (mut hosts, mut former) = (BTreeMap::<Name, _>::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            let map = if key.is_former() { &mut former } else { &mut hosts };
            map.insert(layout.key.clone(), facts(key));
        }
        let needs_snapshot = self.run_config.needs_snapshot && !self.is_taken;
        let has_failed = |key: &&Name| {
            self.observations.get(key.as_str()).is_some_and(|it| it.drill_failure().is_some())
        };
        let drills = Drills {
            is_requested: self.run_config.needs_drill && !self.is_drilled,
            failed: hosts.keys().filter(has_failed).cloned().collect(),
        };
        let RunConfig { is_known, on_destroy, .. } = self.run_config;
        Observed { hosts, former, is_known, needs_snapshot, on_destroy, drills }
    }

    /// Returns the fleet keys of these hosts. Uses the key of the former host if `is_former` is set or the host has no current entry.
    fn keys(&self, hosts: &[Name], is_former: bool) -> BTreeSet<FleetKey> {
        let key = |it: &Name| {
            let own = FleetKey::current(it);
            if is_former || !self.layouts.contains_key(&own) { FleetKey::former(it) } else { own }
        };
        hosts.iter().map(key).collect()
    }
}

impl World for Backups<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        self.observe_hosts().await;
        Ok(self.assemble())
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        self.leaves.as_ref().map_or_else(|| next(observed), |it| leave(it, observed))
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// The planner takes a snapshot with a new destination before it restarts any service, and that snapshot is the check.
impl Tried for Backups<'_> {
    fn changes_service(_: &Observed, step: &Step, _: &FleetKey) -> bool {
        matches!(step, Step::Write(_))
    }

    fn try_service(&self, _: &Observed, key: &FleetKey) -> impl Future<Output = Report> + Send {
        let outcome = self.snapshot_error.clone().map_or(Outcome::Passed, Outcome::Down);
        std::future::ready(if !self.observations.contains_key(key) {
            Report::NoAnswer
        } else if self.run_config.needs_snapshot {
            Report::single(Check::Snapshot, outcome)
        } else {
            Report::Checked(Outcomes::new())
        })
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.run_config.own.claim)
    }
}

/// Observes every host without locking it, for a read. Returns the observations, and the error of each host that did not answer.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<FleetKey, HostObservation>, BTreeMap<FleetKey, Unusable>) {
    let answers =
        fleet.observe(async |key, host| observe::observe(&host, &layouts[&key], run_config).await);
    split_answers(answers.await)
}
