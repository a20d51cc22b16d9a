//! Refresh, apply, destroy and import of `ha_control_plane`.

mod imported;
mod outcome;
mod previous;
mod refresh;

use std::sync::Arc;

use host::{Locked, Target};
use planner::Kind;
use planner::artifacts::Project;
use planner::control_plane::{Observed, Refusal, postponed};
use planner::zones::Asset;
use tfplugin::api::{Context, Object};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::Instant;

use self::refresh::refresh;
use super::model::{
    ControlPlaneModel, NodeModel, authentication, complete, migration, nodes, service_endpoints,
    webhooks,
};
use super::plan::{postponement, recovery};
use super::{ControlPlane, PrivateState, spec};
use crate::attributes::certificates::certificate_spec;
use crate::attributes::hosts::HostConfig;
use crate::attributes::programs::programs;
use crate::attributes::{control_plane_access, etcd_access};
use crate::drivers::OwnedResource;
use crate::drivers::ca_rotation::converge_with_rotation;
use crate::drivers::control_plane::{
    ControlPlane as World, HostLayout, HostObservation, KIND, RunConfig, needs, network_needs,
};
use crate::drivers::layer::Layer;
use crate::engine::{Fleet, FleetKey, Stopped};
use crate::lifecycle::fleet::{HostSet, RunInputs};
use crate::lifecycle::host_resource::instances::replaces_etcd_machine;
use crate::lifecycle::host_resource::unfinished::Parent;
use crate::lifecycle::host_resource::{
    CommonPrivate, Concludes, Converges, Describes, InputsOf, Job, OnHosts, Refreshes, ResultOf,
    differs_only_in_transport, known, stopped_by_unreachable_hosts, unknown, with_recorded,
};
use crate::lifecycle::migrations;
use crate::lifecycle::recorded_config::applied;
use crate::provider::{Client, Unresolved};
use crate::reports::health::Refreshed;
use crate::reports::network::check_network;
use crate::resources::unfinished::remove_dependents;

/// The result of a run.
type RunResult = ResultOf<ControlPlane>;

impl Describes for ControlPlane {
    const NAME: &'static str = "ha_control_plane";
    const KIND: &'static str = KIND;
    const DISPLAY_NAME: &'static str = "control plane";
    const DESTROY_CONSEQUENCE: Option<&'static str> =
        Some("all clients would lose the Kubernetes API");
    type Model = ControlPlaneModel;
    type Private = PrivateState;

    fn hosts(model: &ControlPlaneModel) -> impl Iterator<Item = HostConfig<'_>> {
        nodes(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &ControlPlaneModel) -> Value<String> {
        model.name.clone()
    }

    fn id(model: &mut ControlPlaneModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut ControlPlaneModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    fn common(private: &mut PrivateState) -> &mut CommonPrivate {
        &mut private.common
    }

    fn with_recorded(from: &ControlPlaneModel, mut of: ControlPlaneModel) -> ControlPlaneModel {
        // New connection settings for the etcd hosts are only recorded. A change of the etcd members or machines must be applied first.
        if let (Value::Known(now), Value::Known(etcd)) = (&from.etcd, &mut of.etcd)
            && now.endpoints == etcd.endpoints
            && !replaces_etcd_machine(etcd, now)
        {
            etcd.hosts = now.hosts.clone();
        }
        with_recorded(from, of)
    }

    fn fill_computed(model: &mut ControlPlaneModel) {
        // An imported record may lack the attribute, which has no default.
        model.recovery_recipients = model.recovery_recipients.or_default().into();
        complete(model);
    }

    fn differs_only_in_transport(one: &ControlPlaneModel, other: &ControlPlaneModel) -> bool {
        let (nodes, drift) = (one.nodes.clone(), one.drift.clone());
        differs_only_in_transport::<Self>(
            one,
            other,
            ControlPlaneModel { nodes, drift, cluster: one.cluster.clone(), ..other.clone() },
        )
    }

    fn asset(_: &ControlPlaneModel) -> Option<Asset> {
        Some(Asset::ApiServers)
    }
}

impl Converges for ControlPlane {
    const REMOVAL_KIND: Kind = Kind::MoveAside;
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    /// The hosts of the etcd cluster.
    type Extra = Fleet;
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn with_secrets(planned: &ControlPlaneModel, config: &ControlPlaneModel) -> ControlPlaneModel {
        webhooks::with_secrets(planned, config)
    }

    fn with_previous_settings(
        prior: &ControlPlaneModel,
        wanted: &ControlPlaneModel,
    ) -> ControlPlaneModel {
        previous::settings(prior, wanted)
    }

    fn resolve(
        client: &Client,
        wanted: &ControlPlaneModel,
        prior: Option<&ControlPlaneModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<RunInputs<RunConfig, HostLayout, Fleet>, Unresolved> {
        let is_route_open = wanted.service_endpoints.is_unknown();
        let mut wanted = wanted.clone();
        if is_route_open {
            wanted.service_endpoints = service_endpoints::offered(&wanted);
        }
        let wanted = &wanted;
        let desired = known::<Self, _>(spec::for_run(prior, wanted))?;
        let is_new = prior.is_none() && wanted.id.known().is_none();
        let is_stored = prior.is_none() && !is_new;
        let etcd = if is_stored { &migrations::etcd_access(&wanted.etcd) } else { &wanted.etcd };
        let (access, etcd) = etcd_access::open(etcd, &Path::root("etcd"), client)?;
        let all = [Some(wanted), prior].into_iter().flatten();
        let begun = private.begun.parts::<NodeModel>();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.common.host_key_pins,
            &Path::root("nodes"),
            all.flat_map(nodes).chain(&begun).map(|(key, it)| (key, &it.host, &it.address)),
            |name| desired.nodes.contains_key(name),
            |resolved, address| {
                let placement = spec::placement(resolved.key, resolved.host, address)?;
                let (name, host) = (resolved.name.clone(), resolved.transport.name.clone());
                let layout =
                    HostLayout::new(&desired, name, host, placement, resolved.transport.root());
                let layout = layout.map_err(|err| resolved.invalid_error(err))?;
                Ok(layout.installed_in(&resolved.transport.binaries()))
            },
        )?;
        let cluster = wanted.name.or_default();
        let is_lost = prior.is_some_and(|it| recovery::is_lost(client, it, wanted, private));
        let (recovery, etcd_recovery) = if is_new || is_lost {
            let given = recovery::keys(client, wanted, prior, &desired)?;
            (given, recovery::from_etcd(client, wanted, prior, &desired)?)
        } else {
            (None, None)
        };
        let called = format!("kubernetes-{cluster}").parse();
        let run_config = RunConfig {
            called: called.map_err(|_| unknown::<Self>())?,
            certificates: certificate_spec(
                &super::model::endpoints::certificates(wanted),
                wanted
                    .cas()
                    .specs(prior.map(ControlPlaneModel::cas).as_ref())
                    .map_err(Unresolved::Invalid)?,
            )
            .ok_or_else(unknown::<Self>)?,
            own: OwnedResource::new(KIND, &cluster, id, is_new, applied(wanted)),
            is_known: !is_new,
            balanced: postponement::balanced(prior, private).filter(|_| !is_lost),
            health_checks: prior
                .into_iter()
                .chain([wanted])
                .filter_map(|it| it.load_balancer.known()?.health_check())
                .collect(),
            applied_minor: prior.and_then(spec::for_versions).map(|it| it.minor()),
            last: super::plan::forecast::last_settings(prior, &desired, private),
            hosts: Arc::clone(&client.hosts),
            programs: Arc::new(programs(client, Project::Kubernetes)?),
            recovery,
            etcd_recovery,
            identity: client.recovery_identity().ok().cloned(),
            is_route_open,
            old_hosts: if is_new { migration::old_hosts(client, wanted)? } else { None },
            etcd: access,
            desired,
        };
        for (key, layout) in &layouts {
            run_config.check_certificates(layout.placement).map_err(|err| {
                let error =
                    Diagnostic::error(format!("Invalid certificate settings for node {key}"), &err);
                Unresolved::Invalid(error.at(Path::root("certificates")))
            })?;
        }
        // Check the expiry only if `authentication` changes, so that a CA which has expired since does not block a repair.
        if is_new || prior.is_some_and(|it| it.authentication != wanted.authentication) {
            authentication::check_expiry(run_config.expired_issuer())?;
        }
        Ok(RunInputs { run_config, layouts, targets, locations, extra: etcd })
    }

    fn owner(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn cluster_hosts(inputs: &InputsOf<Self>) -> Option<Vec<Target>> {
        Some(inputs.targets.values().cloned().chain(inputs.extra.targets()).collect())
    }

    async fn converge(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job {
            mut run_config, layouts, extra: mut etcd, destroyed, awaited, run, trial, ..
        } = job;
        if run_config.is_route_open {
            Box::pin(run_config.keep_route_of_data(&etcd)).await.map_err(Stopped::StateUnknown)?;
        }
        let (destroyed, desired) = (destroyed.is_some(), run_config.desired.clone());
        let mut network = None;
        if !destroyed {
            let offered =
                async |key: FleetKey, host: Locked| needs(&host, &layouts[&key], &run_config).await;
            fleet.preflight(awaited, offered).await?;
            let needs = network_needs(&run_config);
            let of = (&run_config.own, &layouts);
            network = check_network(fleet, &needs, of, awaited).await?;
        }
        let mut world = World::new(fleet, &mut etcd, run_config, layouts, destroyed)
            .within(run)
            .undoing(trial.state.failed());
        let mut converged = converge_with_rotation(&mut world, run, trial).await;
        // The hosts may have needed no step, because they are lost or an interrupted destroy has cleaned them.
        if destroyed && converged.stopped.is_none() {
            Box::pin(world.unregister_from_etcd()).await;
        }
        let is_done = converged.stopped.is_none() && !destroyed && !trial.is_undo();
        let end = converged.observed.as_ref().filter(|_| is_done);
        let left = end.and_then(|it| postponed(&desired, it)).map(|it| postponement::warning(&it));
        if is_done && left.is_none() {
            converged.stopped = world.remove_retired_cas(run).await;
        }
        if is_done {
            Box::pin(world.take_due_snapshots(run)).await;
        }
        let in_cluster = if is_done { world.conclude_postponed_work().await } else { Vec::new() };
        let left = left.into_iter().chain(in_cluster.iter().map(postponement::warning_of_work));
        let without_kms = world.has_recovered_without_kms().then(recovery::without_kms);
        let warnings = network.into_iter().chain(without_kms).chain(left).collect();
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }

    async fn before_destroy(
        client: &Client,
        object: &Object<OnHosts<Self>>,
        context: &Context,
    ) -> Diagnostics {
        let servers = object.state.api_servers.or_default().into_iter();
        let servers = servers.map(|(name, address)| (name, address.or_default())).collect();
        let identities = [Parent::Id(object.state.id.or_default()), Parent::ApiServers(servers)];
        let lost = object.state.lost_hosts.or_default();
        remove_dependents(client, object, &identities, &lost, context).await
    }
}

impl Refreshes for ControlPlane {
    fn health_layer(client: &Client, state: &ControlPlaneModel) -> Option<Layer> {
        let (access, _) =
            control_plane_access::open(&state.access, &Path::root("access"), client).ok()?;
        (!access.ca.is_empty()).then_some(Layer::ControlPlane(access))
    }

    async fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        state: &mut ControlPlaneModel,
        private: &mut PrivateState,
        _: Instant,
    ) -> Refreshed {
        refresh(fleet, inputs, state, private).await
    }
}

impl Concludes for ControlPlane {
    const CREATE_LEFTOVERS: &'static str = "the units `kube-apiserver-<name>`, `kube-controller-manager-<name>`, `kube-scheduler-<name>` and `kube-etcd-proxy-<name>`, /etc/kubernetes-<name> and the records of the control plane in /var/lib/ha-agent/records on each host, and the keys below `etcd_prefix` in etcd";

    fn is_set_up(observation: &HostObservation) -> bool {
        observation.is_ours()
    }

    fn update_state(run_result: &RunResult, state: &mut ControlPlaneModel) {
        state.ca_signing_request =
            run_result.observations.values().find_map(|it| it.ca_rotation.request()).into();
        let ours = run_result.observations.values().filter(|it| it.is_ours());
        if let Some(ca) = { ours }.find_map(HostObservation::ca) {
            state.ca_certificate = Value::Known(ca);
        }
        if state.service_endpoints.is_unknown() {
            let is_balanced = run_result.observations.values().any(|it| it.has_service_endpoints);
            state.service_endpoints =
                if is_balanced { service_endpoints::offered(state) } else { Value::Null };
        }
        if state.recovery_bundle.is_unknown() {
            let retained = run_result.observations.values().find_map(HostObservation::bundle);
            state.recovery_bundle = retained.map_or(Value::Null, Value::from);
        }
    }

    fn private_state(
        run_result: &RunResult,
        private: PrivateState,
        states: &[&ControlPlaneModel],
    ) -> PrivateState {
        outcome::private_state(run_result, private, states)
    }

    fn update_hosts(
        state: &mut ControlPlaneModel,
        planned: &ControlPlaneModel,
        observed: Option<&Observed>,
    ) {
        if let Some(observed) = observed {
            outcome::update_nodes(state, planned, observed);
        }
    }

    fn stopped_by_unreachable_hosts(run_result: &RunResult, before: &ControlPlaneModel) -> bool {
        let is_want =
            |it: &Refusal| matches!(it, Refusal::StateUnknown(_) | Refusal::Unreachable(_));
        stopped_by_unreachable_hosts::<Self, _>(
            run_result,
            before,
            is_want,
            HostObservation::is_blank,
        )
    }

    fn existing_host(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign { name, .. } = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn destroy_warnings(state: &ControlPlaneModel, _: Option<&Observed>) -> Diagnostics {
        outcome::destroy_warnings(state)
    }
}
