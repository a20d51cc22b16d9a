//! Backups of etcd: what is seen of them on the hosts, and how each step of the planner is done.
//!
//! [`Backups`] is the world of one run. The snapshots themselves are taken by a service on the hosts; [`stored`] reports
//! what there is.

mod check;
mod layout;
mod observation;
mod perform;
mod stored;

use std::collections::{BTreeMap, BTreeSet};

use host::HostError;
use planner::Next;
use planner::backup::{Leave, Observed, Refusal, Step, leave, next};
use planner::name::Name;

pub(super) use self::check::check;
pub(super) use self::layout::unit;
pub use self::layout::{HostLayout, RunConfig, Where};
pub use self::observation::{HostObservation, OTHER_AGENT};
pub(in crate::actions) use self::stored::message;
pub use self::stored::{Stored, stored, stored_in};
use crate::actions::{former_key, is_former, parted, seen};
use crate::engine::{Fleet, World};

/// What this resource is called in records.
pub const KIND: &str = "etcd_backup";

/// The world of one run.
#[derive(Debug)]
pub struct Backups<'a> {
    fleet: &'a mut Fleet,
    run_config: RunConfig,
    /// By the keys of the fleet.
    layouts: BTreeMap<String, HostLayout>,
    /// The end of it is wanted.
    leaves: Option<Leave>,
    observations: BTreeMap<String, HostObservation>,
    /// The snapshot that was asked for.
    is_taken: bool,
}

impl<'a> Backups<'a> {
    /// Nothing is checked yet. `leaves`: no backup at all is wanted.
    pub fn new(
        fleet: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<String, HostLayout>,
        leaves: Option<Leave>,
    ) -> Self {
        let observations = BTreeMap::new();
        Self { fleet, run_config, layouts, leaves, observations, is_taken: false }
    }

    /// What was seen last of each host that answered, by the keys of the fleet.
    pub fn observations(&self) -> &BTreeMap<String, HostObservation> {
        &self.observations
    }

    /// The id that the backup has, or gets: that of a creation that stopped partway is kept.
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
            .each(async |key, host| observation::observe(&host, &layouts[&key], run_config).await);
        self.observations = seen(answers.await);
    }

    fn assemble(&self) -> Observed {
        let facts = |key: &str| self.observations.get(key).map(|it| it.facts.clone());
        let (mut hosts, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            let map = if is_former(key) { &mut former } else { &mut hosts };
            map.insert(layout.key.clone(), facts(key));
        }
        let needs_snapshot = self.run_config.needs_snapshot && !self.is_taken;
        Observed { hosts, former, is_known: self.run_config.is_known, needs_snapshot }
    }

    /// The wanted hosts of these keys; the former one where there is no other, or `is_former`.
    fn keys(&self, hosts: &[Name], is_former: bool) -> BTreeSet<String> {
        let key = |it: &Name| {
            let own = it.to_string();
            if is_former || !self.layouts.contains_key(&own) { former_key(it) } else { own }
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
