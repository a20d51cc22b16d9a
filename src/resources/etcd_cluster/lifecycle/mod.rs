//! Refresh, apply, destroy and import of `ha_etcd_cluster`.

pub(super) mod degraded;
mod imported;
pub(super) mod membership;
mod outcome;
pub(crate) mod refresh;

use std::sync::Arc;

use host::Target;
use planner::Kind;
use planner::artifacts::Project;
use planner::etcd::{ClusterId, Observed, Refusal, Settings, warnings};
use planner::zones::Asset;
use tfplugin::api::{Context, Object};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::Model as _;
use tfplugin::path::Path;
use tfplugin::schema::Change;
use tfplugin::value::Value;
use tokio::time::Instant;

use self::refresh::refresh;
use super::model::{EtcdClusterModel, EtcdMemberModel, complete, has_same_settings, members};
use super::{EtcdCluster, PrivateState, is_about_missing_host, restore, spec};
use crate::attributes::certificates::certificate_spec;
use crate::attributes::etcd_access;
use crate::attributes::hosts::HostConfig;
use crate::attributes::programs::programs;
use crate::drivers::OwnedResource;
use crate::drivers::ca_rotation::{Rotation, converge_with_rotation, repair_cas};
use crate::drivers::etcd::{
    Consumer, EtcdCluster as World, HostLayout, HostObservation, KIND, Restore, RestoreRequest,
    RunConfig, network_needs, preflight,
};
use crate::drivers::layer::Layer;
use crate::engine::{ApprovedChanges, Fleet, Stopped, converge};
use crate::lifecycle::fleet::{HostSet, RunInputs, combined_warning};
use crate::lifecycle::host_resource::unfinished::Parent;
use crate::lifecycle::host_resource::{
    CommonPrivate, Concludes, Converges, Describes, InputsOf, Job, OnHosts, Refreshes, ResultOf,
    differs_only_in_transport, known, stopped_by_unreachable_hosts, unknown, with_recorded,
};
use crate::lifecycle::recorded_config::applied;
use crate::provider::{Client, Unresolved};
use crate::reports::health::Refreshed;
use crate::reports::network::check_network;
use crate::resources::unfinished::remove_dependents;

/// The result of an apply or a destroy.
type RunResult = ResultOf<EtcdCluster>;

impl Describes for EtcdCluster {
    const NAME: &'static str = "ha_etcd_cluster";
    const KIND: &'static str = KIND;
    const DISPLAY_NAME: &'static str = "etcd cluster";
    const HOSTS_ATTRIBUTE: &'static str = "members";
    const DESTROY_CONSEQUENCE: Option<&'static str> =
        Some("its clients would lose access to its data");
    type Model = EtcdClusterModel;
    type Private = PrivateState;

    fn hosts(model: &EtcdClusterModel) -> impl Iterator<Item = HostConfig<'_>> {
        members(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &EtcdClusterModel) -> Value<String> {
        model.name.clone()
    }

    fn id(model: &mut EtcdClusterModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut EtcdClusterModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    fn common(private: &mut PrivateState) -> &mut CommonPrivate {
        &mut private.common
    }

    fn with_recorded(from: &EtcdClusterModel, mut of: EtcdClusterModel) -> EtcdClusterModel {
        // Unless the generation rises, an edit of `restore` only changes the state.
        if restore::raises_generation(Some(&of), from) == Some(false) {
            of.restore.clone_from(&from.restore);
        }
        with_recorded(from, of)
    }

    fn fill_computed(model: &mut EtcdClusterModel) {
        complete(model);
    }

    fn differs_only_in_transport(one: &EtcdClusterModel, other: &EtcdClusterModel) -> bool {
        let (members, drift) = (one.members.clone(), one.drift.clone());
        differs_only_in_transport::<Self>(
            one,
            other,
            EtcdClusterModel { members, drift, ..other.clone() },
        )
    }

    fn asset(_: &EtcdClusterModel) -> Option<Asset> {
        Some(Asset::Quorum)
    }
}

impl Converges for EtcdCluster {
    const REMOVAL_KIND: Kind = Kind::MoveAside;
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    /// The restore to perform, if any.
    type Extra = Option<RestoreRequest>;
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn with_secrets(planned: &EtcdClusterModel, config: &EtcdClusterModel) -> EtcdClusterModel {
        EtcdClusterModel {
            ca: config.ca.clone(),
            environment_wo: config.environment_wo.clone(),
            ..planned.clone()
        }
    }

    fn with_previous_settings(
        prior: &EtcdClusterModel,
        wanted: &EtcdClusterModel,
    ) -> EtcdClusterModel {
        let mut previous = wanted.clone();
        previous.take(prior, |rules| matches!(rules.change, Change::Restart(_)));
        previous.version.clone_from(&wanted.version);
        previous.restart_triggers.clone_from(&wanted.restart_triggers);
        if prior.environment_wo_version.is_null() {
            previous.environment_wo = Value::Null;
        } else {
            previous.environment_wo_version.clone_from(&wanted.environment_wo_version);
        }
        previous
    }

    fn resolve(
        client: &Client,
        wanted: &EtcdClusterModel,
        prior: Option<&EtcdClusterModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<RunInputs<RunConfig, HostLayout, Option<RestoreRequest>>, Unresolved> {
        let desired = known::<Self, _>(spec::for_run(prior, wanted))?;
        let all = [Some(wanted), prior].into_iter().flatten();
        let begun = private.begun.parts::<EtcdMemberModel>();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.common.host_key_pins,
            &Path::root("members"),
            all.flat_map(members).chain(&begun).map(|(key, it)| (key, &it.host, &it.address)),
            |name| desired.members.contains_key(name),
            |resolved, address| {
                let placement = spec::placement(resolved.key, resolved.host, address)?;
                let (name, host) = (resolved.name.clone(), resolved.transport.name.clone());
                let layout =
                    HostLayout::new(&desired, name, host, placement, resolved.transport.root());
                let layout = layout.map_err(|err| resolved.invalid_error(err))?;
                Ok(layout.installed_in(&resolved.transport.binaries()))
            },
        )?;
        let is_same = prior.is_none_or(|it| has_same_settings(it, wanted));
        let last = private.last.iter().filter_map(|(key, it)| {
            let (version, address) = (it.version.parse().ok()?, it.address);
            Some((key.clone(), Settings { version, address, is_current: it.is_current && is_same }))
        });
        let cluster_id =
            |it: &EtcdClusterModel| u64::from_str_radix(&it.cluster_id.or_default(), 16).ok();
        let cluster = wanted.name.or_default();
        let is_new = prior.is_none() && wanted.id.known().is_none();
        let called = format!("etcd-{cluster}").parse();
        let run_config = RunConfig {
            called: called.map_err(|_| unknown::<Self>())?,
            certificates: certificate_spec(
                &wanted.certificates,
                wanted
                    .cas()
                    .specs(prior.map(EtcdClusterModel::cas).as_ref())
                    .map_err(Unresolved::Invalid)?,
            )
            .ok_or_else(unknown::<Self>)?,
            own: OwnedResource::new(KIND, &cluster, id, is_new, applied(wanted)),
            known: cluster_id(wanted).map(ClusterId),
            previous: prior.and_then(cluster_id).map(ClusterId),
            clients_trust_new_ca: wanted.clients_trust_new_ca.or_default(),
            lost_control_planes: wanted.lost_control_planes.or_default(),
            generation: restore::last_generation(prior.or((!is_new).then_some(wanted))),
            last: last.collect(),
            evidence: private.consistency.evidence.clone(),
            hosts: Arc::clone(&client.hosts),
            programs: Arc::new(programs(client, Project::Etcd)?),
            desired,
        };
        for (key, layout) in &layouts {
            run_config.leaves(layout, None, &Rotation::default()).map_err(|err| {
                let error = Diagnostic::error(
                    format!("Invalid certificate settings for the etcd member {key}"),
                    &err,
                );
                Unresolved::Invalid(error.at(Path::root("certificates")))
            })?;
        }
        // A refresh restores nothing, so it must not require the object store.
        let is_change = prior.is_some() || is_new;
        let restores =
            is_change.then(|| restore::request(prior, wanted, prior.map(|_| id), client));
        let extra = restores.transpose()?.flatten();
        Ok(RunInputs { run_config, layouts, targets, locations, extra })
    }

    fn owner(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn cluster_hosts(inputs: &InputsOf<Self>) -> Option<Vec<Target>> {
        Some(inputs.targets.values().cloned().collect())
    }

    fn approve_always(
        approved: &mut ApprovedChanges,
        prior: Option<&EtcdClusterModel>,
        planned: &EtcdClusterModel,
    ) {
        if prior.is_none() {
            // A create may clean up after an earlier, failed create, whose data no client has used. If a member had not started when the
            // others formed a quorum, it is removed and added again, because it is unknown whether it had data and lost it.
            for kind in [Kind::MoveAside, Kind::Remove] {
                approved.add(kind, members(planned).map(|(key, _)| key.as_str()));
            }
        }
    }

    fn allows_repairs(private: &PrivateState) -> bool {
        // A member that resumes may copy the data of a corrupt leader.
        private.consistency.evidence.dispute.is_empty()
    }

    async fn converge(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job { client, run_config, layouts, extra: restores, destroyed, awaited, run, trial } =
            job;
        let (destroyed, mut network) = (destroyed.is_some(), None);
        // A destroy installs nothing, so it skips the preflight and network checks.
        if !destroyed {
            preflight(fleet, &layouts, &run_config).await?;
            let needs = network_needs(&run_config.desired);
            let of = (&run_config.own, &layouts);
            network = check_network(fleet, &needs, of, awaited).await?;
        }
        let desired = run_config.desired.clone();
        let failures = fleet.failures().clone();
        let reach = |it: &Consumer| restore::consumer_fleet(it, client, &failures);
        let mut world = World::new(fleet, run_config, layouts, destroyed)
            .with_clients(&reach)
            .undoing(&trial.state.to_undo());
        if destroyed && !desired.is_protected {
            let dependents = Box::pin(world.find_dependents()).await;
            if !dependents.is_empty() {
                return Err(Stopped::Refused(Box::new(Refusal::InUse(Vec::from_iter(dependents)))));
            }
        }
        let mut notices = Diagnostics::new();
        if !destroyed
            && restores.is_none()
            && let Some(shared) = world.find_shared_ca(&reach).await
        {
            return Err(Stopped::Refused(shared.into()));
        }
        if let Some(request) = restores {
            repair_cas(&mut world, run).await?;
            let mut restore = Restore::new(&mut world, request, &reach);
            let stopped = converge(&mut restore, run).await.stopped;
            notices = restore::warnings(restore.into_notices());
            if let Some(stopped) = stopped {
                let warnings = network.into_iter().chain(notices).collect();
                let observations = world.observations().clone();
                let nothing = RunResult::nothing(world.id().to_owned(), stopped);
                return Ok(RunResult { observations, warnings, ..nothing });
            }
        }
        let converged = converge_with_rotation(&mut world, run, trial).await;
        let reported = converged.observed.iter().filter(|_| !destroyed);
        let reported = reported.flat_map(|it| warnings(&desired, it));
        // Skip the warnings that the plan has already shown.
        let reported = reported.filter(|it| !it.is_planned());
        let reported =
            combined_warning("Problems remain in the etcd cluster after the apply", reported);
        let warnings = network.into_iter().chain(reported).chain(notices).collect();
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }

    async fn before_destroy(
        client: &Client,
        object: &Object<OnHosts<Self>>,
        context: &Context,
    ) -> Diagnostics {
        let identities = [Parent::Id(object.state.id.or_default())];
        let lost = object.state.lost_hosts.or_default();
        remove_dependents(client, object, &identities, &lost, context).await
    }
}

impl Refreshes for EtcdCluster {
    fn health_layer(client: &Client, state: &EtcdClusterModel) -> Option<Layer> {
        let (access, _) = etcd_access::open(&state.access, &Path::root("access"), client).ok()?;
        (!access.ca.is_empty()).then_some(Layer::Etcd(access))
    }

    async fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        state: &mut EtcdClusterModel,
        private: &mut PrivateState,
        _: Instant,
    ) -> Refreshed {
        refresh(fleet, inputs, state, private).await
    }
}

impl Concludes for EtcdCluster {
    const CREATE_LEFTOVERS: &'static str = "the unit `etcd-<name>`, /etc/etcd-<name>, the data directory and the cluster's records in /var/lib/ha-agent/records on each host";

    fn is_set_up(observation: &HostObservation) -> bool {
        observation.is_ours()
    }

    fn update_state(run_result: &RunResult, state: &mut EtcdClusterModel) {
        outcome::update_computed(run_result, state);
    }

    fn private_state(
        run_result: &RunResult,
        private: PrivateState,
        states: &[&EtcdClusterModel],
    ) -> PrivateState {
        outcome::private_state(run_result, private, states)
    }

    fn update_hosts(
        state: &mut EtcdClusterModel,
        planned: &EtcdClusterModel,
        observed: Option<&Observed>,
    ) {
        outcome::update_members(state, planned, observed);
    }

    fn stopped_by_unreachable_hosts(run_result: &RunResult, before: &EtcdClusterModel) -> bool {
        stopped_by_unreachable_hosts::<Self, _>(
            run_result,
            before,
            is_about_missing_host,
            HostObservation::is_blank,
        )
    }

    fn existing_host(stopped: &Stopped) -> Option<&str> {
        let refusal = stopped.refusal().or_else(|| restore::cluster_refusal(stopped));
        let Refusal::Foreign { name, .. } = refusal? else { return None };
        Some(name.as_str())
    }

    fn destroy_warnings(state: &EtcdClusterModel, _: Option<&Observed>) -> Diagnostics {
        outcome::destroy_warnings(state)
    }
}
