//! Observation of control plane nodes and execution of the planner's steps.
//!
//! [`ControlPlane`] implements `World` for one run. Next to the folders that all drivers have, `keys` has the certificates and the shared
//! keys, and `access` the ways by which other resources reach the API servers.

mod access;
mod checks;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a component knows since when it runs")]
pub(crate) mod fake;
mod journal;
mod keys;
mod layout;
mod observe;
mod perform;
mod postponed;
mod run_config;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use clients::etcd::BundleEntry;
use clients::kubernetes::Credentials;
use host::HostError;
use planner::Next;
use planner::control_plane::{
    ClusterWork, Component, Data, Facts, FailureCause, InCluster, Node, Observed, Refusal,
    Rotation, Step, leave, next,
};
use planner::health::{Finding, Unusable};
use planner::host::Certificates;
use planner::name::Name;

pub(super) use self::access::api_server::{
    follow_older_data, is_at_rest, observe_api_server, restart_api_server, start_after_restore,
    try_api_server,
};
pub use self::access::session::Session;
pub use self::access::tunnel::Tunnel;
pub use self::access::{ADMINISTRATORS, Access, issue};
pub use self::checks::endpoint::{Probed, probe_endpoint, resolve};
pub(super) use self::checks::health::component_units;
pub(super) use self::checks::health::{check, units};
pub use self::checks::issuers::{IssuerMismatch, issuer_mismatches};
pub use self::checks::moving_endpoint::{choose_endpoint, probe_own_endpoint};
pub use self::checks::preflight::{needs, network_needs};
pub(super) use self::checks::probe;
pub use self::checks::status::{NodeReport, Report, previous_ca_users};
pub(super) use self::keys::bundled_keys::has_all_keys;
pub use self::keys::ca_holders::ca_statuses;
use self::keys::certificates;
pub use self::keys::etcd_bundle::etcd_bundle_drift;
pub(super) use self::keys::etcd_ca::depends_on_other_ca;
pub use self::keys::etcd_recovery::EtcdRecovery;
pub use self::keys::recovery::{LastApplied, Recovery, RecoveryError};
pub use self::keys::retired_cas::{RemoveRetiredCas, retired_ca_drift};
pub use self::keys::snapshot::SNAPSHOT_STEP;
pub use self::layout::HostLayout;
pub(super) use self::layout::{api_server_unit, ca_files, dir};
pub use self::observe::HostObservation;
pub use self::observe::cluster::binding_drift;
pub use self::observe::discovery::{Discovered, discover};
use self::observe::encryption;
use self::observe::readiness::Round;
pub use self::observe::running::with_generation;
pub(crate) use self::perform::adoption::offer_adoption;
pub(super) use self::perform::handover::{CONTROLLERS, stop_leaders};
pub use self::perform::migration::{KUBEADM_BUNDLE, seal_kubeadm_keys};
pub use self::perform::upgrade::{Usage, usage};
pub use self::postponed::PostponedWork;
pub use self::run_config::{RunConfig, profiles};
use crate::drivers::records::{ControlPlaneRecord, RecordType as _};
use crate::drivers::{seen, split_answers};
use crate::engine::{Fleet, FleetKey, Run, World, most_severe};

/// The resource kind in the records on the hosts.
pub const KIND: &str = ControlPlaneRecord::KIND;

/// The hosts, configuration and observations of one run.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ControlPlane<'a> {
    fleet: &'a mut Fleet,
    /// The hosts of the etcd cluster.
    etcd: &'a mut Fleet,
    run_config: RunConfig,
    /// The layout of each host, by fleet key.
    layouts: BTreeMap<FleetKey, HostLayout>,
    /// True if this run destroys the control plane.
    is_destroy: bool,
    observations: BTreeMap<FleetKey, HostObservation>,
    credentials: Option<Credentials>,
    round: Round,
    data: Data,
    /// The recovery bundle in etcd, if this run has read it since its last write.
    etcd_bundle: Option<BundleEntry>,
    /// True if this run has re-encrypted all Secrets.
    has_rewritten: bool,
    /// True if this run has taken the snapshot before a minor upgrade.
    has_upgrade_snapshot: bool,
    /// The keys of the nodes that this run has given new settings.
    reconfigured: BTreeSet<FleetKey>,
    failed: BTreeMap<Name, Option<FailureCause>>,
    /// The work that Kubernetes has refused in this run.
    postponed: BTreeMap<ClusterWork, PostponedWork>,
    /// True if this run has found certificates that no client accepts.
    had_invalid_certificates: bool,
    /// True if this run has bound the administrators' group.
    has_bound_administrators: bool,
    /// True once no API server has admitted the test write of a trial.
    refuses_test_write: AtomicBool,
    /// The nodes whose failed trial this run undoes.
    failed_trial: BTreeSet<FleetKey>,
    /// The limits of the run, for a step that may take long.
    run: Option<Run>,
}

impl<'a> ControlPlane<'a> {
    /// Prepares a run without contacting any host. `etcd` are the hosts of the etcd cluster, which are locked only for single requests.
    pub fn new(
        fleet: &'a mut Fleet,
        etcd: &'a mut Fleet,
        run_config: RunConfig,
        layouts: BTreeMap<FleetKey, HostLayout>,
        is_destroy: bool,
    ) -> Self {
        Self {
            fleet,
            etcd,
            run_config,
            layouts,
            is_destroy,
            observations: BTreeMap::new(),
            credentials: None,
            round: Round::default(),
            data: Data::Unknown,
            etcd_bundle: None,
            has_rewritten: false,
            has_upgrade_snapshot: false,
            reconfigured: BTreeSet::new(),
            failed: BTreeMap::new(),
            postponed: BTreeMap::new(),
            had_invalid_certificates: false,
            has_bound_administrators: false,
            refuses_test_write: AtomicBool::new(false),
            failed_trial: BTreeSet::new(),
            run: None,
        }
    }

    /// Lets the rewrite of the Secrets report its progress to this run, and end when the run is cancelled or short of time.
    #[must_use]
    pub fn within(self, run: &Run) -> Self {
        Self { run: Some(run.clone()), ..self }
    }

    /// Names the nodes whose failed trial this run undoes.
    #[must_use]
    pub fn undoing<'h>(self, failed: impl Iterator<Item = &'h str>) -> Self {
        Self { failed_trial: failed.map(FleetKey::from).collect(), ..self }
    }

    /// Returns the latest observation of each host that answered, by fleet key.
    pub fn observations(&self) -> &BTreeMap<FleetKey, HostObservation> {
        &self.observations
    }

    /// Returns the id of the control plane. A create that resumes an interrupted one keeps the earlier id.
    pub fn id(&self) -> &str {
        &self.run_config.own.id
    }

    async fn observe_hosts(&mut self) {
        self.observe_once().await;
        let markers = self.observations.values().filter_map(HostObservation::marker);
        if self.run_config.own.resumes(markers) {
            self.observe_once().await;
        }
        let mut nodes = self.observations.values();
        self.had_invalid_certificates |=
            nodes.any(|it| it.facts.certificates == Certificates::Invalid);
    }

    async fn observe_once(&mut self) {
        let (layouts, run_config) = (&self.layouts, &self.run_config);
        let answers = self
            .fleet
            .each(async |key, host| observe::observe(&host, &layouts[&key], run_config).await);
        self.observations = seen(answers.await);
        encryption::judge(&mut self.observations, run_config.recovery.as_ref());
    }

    /// Observes the hosts in `keys` again, within a step that changes no other host.
    async fn observe_again(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (layouts, run_config) = (&self.layouts, &self.run_config);
        let answers = self.fleet.some(keys, async |key, host| {
            observe::observe(&host, &layouts[&key], run_config).await
        });
        self.observations.extend(most_severe(answers.await)?);
        encryption::judge(&mut self.observations, run_config.recovery.as_ref());
        Ok(())
    }

    /// Returns true if a node's API server refuses writes, and a missing role binding does not explain that.
    fn refuses_writes(&self, key: &FleetKey) -> bool {
        let lacks_binding = self.round.has_admins == Some(false) && !self.has_bound_administrators;
        self.round.refusing.contains(key) && !lacks_binding
    }

    fn assemble(&self) -> Observed {
        let node = |key: &FleetKey| match self.observations.get(key) {
            Some(observation) => {
                let mut facts = observation.facts.clone();
                self.round.judge(key, &mut facts);
                // An interrupted run left files to roll back to, but this API server does not run the wanted settings yet. They
                // may be the remedy, such as the keys for a restored snapshot, so they are tried first.
                let running = facts.part(Component::ApiServer).running;
                if self.round.is_stuck(key, Component::ApiServer)
                    && (running.is_some_and(|it| !it.is_current) || facts.etcd_servers.is_some())
                    && !self.reconfigured.contains(key)
                {
                    facts.previous = None;
                }
                facts.is_failing = self.failed_trial.contains(key) || self.refuses_writes(key);
                facts.had_other_etcd &= !self.has_rewritten;
                Node::Seen(Box::new(facts))
            }
            None => Node::Unreachable { last: self.run_config.last.get(key.as_str()).copied() },
        };
        let (mut nodes, mut former) = (BTreeMap::new(), BTreeMap::new());
        for (key, layout) in &self.layouts {
            let map = if key.is_former() { &mut former } else { &mut nodes };
            map.insert(layout.name.clone(), node(key));
        }
        Observed {
            nodes,
            former,
            is_known: self.run_config.is_known,
            balanced: self.run_config.balanced.clone(),
            data: self.data,
            leaders: self.leaders(),
            has_admins: self.round.has_admins,
            recovery: self.run_config.recovery.as_ref().map(|it| it.keys().clone()),
            cutover: None,
            applied_minor: self.run_config.applied_minor,
            has_upgrade_snapshot: self.has_upgrade_snapshot,
            failed: self.failed.clone(),
            in_cluster: InCluster {
                postponed: self.postponed.keys().copied().collect(),
                is_election_overdue: self.is_election_overdue(),
                undecryptable: None,
                had_invalid_certificates: self.had_invalid_certificates,
                is_bundle_outdated: self.is_etcd_bundle_outdated(),
                unusable_bundle: None,
            },
        }
    }

    /// Converts the names of configured nodes to their fleet keys.
    fn keys(names: &[Name]) -> BTreeSet<FleetKey> {
        names.iter().map(FleetKey::current).collect()
    }
}

impl World for ControlPlane<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        self.observe_hosts().await;
        let mut unusable_bundle = None;
        if !self.is_destroy {
            self.check_elections().await;
            self.probe_components().await?;
            self.check_etcd_data().await;
            unusable_bundle = Box::pin(self.recover_from_etcd()).await;
        }
        let mut observed =
            Observed { cutover: Box::pin(self.check_cutover()).await, ..self.assemble() };
        observed.in_cluster.unusable_bundle = unusable_bundle;
        let mut next = self.next(&observed);
        if matches!(next, Next::Act(Step::UpdateEtcdBundle { .. })) && self.etcd_bundle.is_none() {
            Box::pin(self.observe_etcd_bundle()).await;
            observed.in_cluster = self.assemble().in_cluster;
            next = self.next(&observed);
        }
        self.round.planner_waits = matches!(next, Next::Wait(_));
        match next {
            Next::Act(step) if step.stops_api_server() => {
                observed.in_cluster.undecryptable = self.find_undecryptable().await;
            }
            Next::Done => self.postpone_refused_election().await,
            _ => {}
        }
        Ok(observed)
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        if self.is_destroy {
            return leave(&self.run_config.desired, observed);
        }
        next(&self.run_config.desired, observed)
    }

    async fn perform(&mut self, step: &Step) -> Result<(), HostError> {
        self.perform_step(step).await
    }
}

/// Observes every host without locking it, for a refresh. Returns the observations, and the error of each host that did not answer.
pub async fn observe_all(
    fleet: &Fleet,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    run_config: &RunConfig,
) -> (BTreeMap<FleetKey, HostObservation>, BTreeMap<FleetKey, Unusable>) {
    let answers =
        fleet.observe(async |key, host| observe::observe(&host, &layouts[&key], run_config).await);
    let (mut observations, unreachable) = split_answers(answers.await);
    encryption::judge(&mut observations, run_config.recovery.as_ref());
    (observations, unreachable)
}

/// Returns the state of the latest keyring. `None` if no node that answered has the keys.
pub fn key_rotation(observations: &BTreeMap<FleetKey, HostObservation>) -> Option<Rotation> {
    Facts::with_latest_keyring(observations.values().map(|it| &it.facts)).map(|it| it.rotation)
}

/// Returns the differences that an apply would repair.
pub fn drift(
    run_config: &RunConfig,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Vec<Finding> {
    let hosts = layouts.iter().filter_map(|(key, layout)| Some((layout, observations.get(key)?)));
    let mut found: Vec<_> =
        hosts.flat_map(|(layout, observation)| observation.drift(layout, run_config)).collect();
    found.extend(certificates::drift(run_config, layouts, observations));
    if found.is_empty() {
        found.extend(postponed::drift(observations));
    }
    found
}
