//! One run over the hosts of a cluster, and what is kept of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use planner::Kind;
use planner::artifacts::Project;
use planner::etcd::{Alarm, ClusterId, Observed, Refusal, Settings, warnings};
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{EtcdClusterModel, EtcdMemberModel, complete, has_same_settings, members, name};
use super::refresh::refresh;
use super::{
    EtcdCluster, PrivateState, is_about_missing_host, outcome, remember, restore, spec, step_plan,
};
use crate::actions::ca_rotation::{converge_with_rotation, repair_cas};
use crate::actions::etcd::{
    Consumer, EtcdCluster as World, HostLayout, HostObservation, KIND, Restore, RestoreRequest,
    RunConfig, network_needs, preflight,
};
use crate::actions::health::Layer;
use crate::actions::{OwnedResource, former_key};
use crate::engine::{ApprovedChanges, Fleet, Stopped, converge};
use crate::resources::cas::Known;
use crate::resources::certificates::certificate_spec;
use crate::resources::etcd_access;
use crate::resources::fleet::{HostSet, Ready, as_one};
use crate::resources::health::Refreshed;
use crate::resources::host_resource::{
    End, HostResource, Job, OnHosts, Work, all_may_go, differs_only_in_transport, is_edited, known,
    lacks_hosts, too_short, unknown, with_recorded,
};
use crate::resources::hosts::{HostConfig, check_connections};
use crate::resources::network::check_network;
use crate::resources::programs::{forgeable, programs};
use crate::resources::provider::{Client, Unresolved};
use crate::resources::recorded::applied;

/// The end of a run.
type RunResult = End<EtcdCluster>;

impl HostResource for EtcdCluster {
    const NAME: &'static str = "ha_etcd_cluster";
    const KIND: &'static str = KIND;
    const WHAT: &'static str = "etcd cluster";
    const PARTS: &'static str = "members";
    const REMAINS: &'static str = "the unit `etcd-<name>`, /etc/etcd-<name>, the data directory and the records of the cluster in /var/lib/ha-agent/records on each host";
    const LOSS: Option<&'static str> = Some("its data would be lost to those who use it");
    const LEAVING: Kind = Kind::MoveAside;
    type Model = EtcdClusterModel;
    type Private = PrivateState;
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    /// What is to be restored.
    type More = Option<RestoreRequest>;
    type Observed = Observed;
    type HostObservation = HostObservation;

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

    fn with_recorded(from: &EtcdClusterModel, mut of: EtcdClusterModel) -> EtcdClusterModel {
        // Of a restore only that it has been made is recorded.
        if restore::grows(Some(&of), from) == Some(false) {
            of.restore.clone_from(&from.restore);
        }
        with_recorded(from, of)
    }

    fn complete(model: &mut EtcdClusterModel) {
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

    fn with_secrets(planned: &EtcdClusterModel, config: &EtcdClusterModel) -> EtcdClusterModel {
        EtcdClusterModel {
            ca: config.ca.clone(),
            environment_wo: config.environment_wo.clone(),
            ..planned.clone()
        }
    }

    fn check(config: &EtcdClusterModel) -> Diagnostics {
        let mut found = restore::check(config);
        found.extend(config.cas().check());
        found.extend(spec::desired(config).and_then(Result::err).unwrap_or_default());
        found
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let planned = &mut change.planned;
        let before = change.prior.as_ref().map(|it| &it.state);
        let adopted = restore::adopt(before, planned, &change.private);
        if adopted.is_some() || restore::grows(before, planned) != Some(false) {
            (planned.cluster_id, planned.ca_certificate) = (Value::Unknown, Value::Unknown);
        }
        let mut cas = planned.plan_cas(before, Known::Observed(&change.private.cas));
        complete(planned);
        let mut found = check_connections(&Path::root("members"), Self::hosts(planned), client);
        found.extend(std::mem::take(&mut cas.errors));
        found.extend(planned.verify_ca(before, &cas));
        found.extend(too_short::<Self>(before, &planned.timeouts));
        let version = before.map(|it| &it.version);
        found.extend(forgeable(client, Project::Etcd, version, &planned.version));
        let desired = match spec::desired(planned) {
            None => {
                change.private.approved =
                    all_may_go::<Self>(&[Kind::Remove, Kind::MoveAside], before);
                found.extend(step_plan::early(before, planned).iter().map(spec::explain));
                return found;
            }
            Some(Err(errors)) => {
                found.extend(errors);
                return found;
            }
            Some(Ok(desired)) => desired,
        };
        let prior = change.prior.as_ref().map(|it| &it.state);
        found.extend(restore::shrinks(prior, planned, &change.private));
        if let Some((steps, errors)) =
            restore::plan(client, prior, planned, &desired, &mut change.private)
        {
            found.extend(errors);
            cas.approve(&mut change.private.approved);
            change.steps = steps.into_iter().chain(cas.steps()).collect();
            return found;
        }
        let step_plan = step_plan::step_plan(prior, planned, &desired, &change.private);
        // Where nothing is to be done, nothing is refused.
        if prior != Some(&*planned) {
            found.extend(step_plan.refusal.iter().map(spec::explain));
        }
        if is_edited(prior, planned) {
            found.extend(as_one(
                "Reduced fault tolerance of the etcd cluster",
                warnings(&desired, &step_plan.observed),
            ));
        }
        change.private.approved = step_plan.approved;
        cas.approve(&mut change.private.approved);
        let steps = step_plan.steps.iter().map(ToString::to_string);
        change.steps = adopted.into_iter().chain(steps).chain(cas.steps()).collect();
        found
    }

    fn layer(client: &Client, state: &EtcdClusterModel) -> Option<Layer> {
        let (access, _) = etcd_access::open(&state.access, &Path::root("access"), client).ok()?;
        (!access.ca.is_empty()).then_some(Layer::Etcd(access))
    }

    async fn observe(
        fleet: &Fleet,
        ready: Work<Self>,
        state: &mut EtcdClusterModel,
        private: &mut PrivateState,
    ) -> Refreshed {
        refresh(fleet, ready, state, private).await
    }

    fn ready(
        client: &Client,
        wanted: &EtcdClusterModel,
        prior: Option<&EtcdClusterModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<Ready<RunConfig, HostLayout, Option<RestoreRequest>>, Unresolved> {
        let desired = known::<Self, _>(spec::desired(wanted))?;
        let all = [Some(wanted), prior].into_iter().flatten();
        let begun = private.begun.parts::<EtcdMemberModel>();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.host_key_pins,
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
        let known_id = u64::from_str_radix(&wanted.cluster_id.or_default(), 16).ok();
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
            known: known_id.map(ClusterId),
            clients_trust_new_ca: wanted.clients_trust_new_ca.or_default(),
            generation: restore::last_generation(prior.or((!is_new).then_some(wanted))),
            last: last.collect(),
            hosts: Arc::clone(&client.hosts),
            programs: Arc::new(programs(client, Project::Etcd)?),
            desired,
        };
        for (key, layout) in &layouts {
            run_config.leaves(layout, None).map_err(|err| {
                let error = Diagnostic::error(format!("{key} cannot have certificates"), &err);
                Unresolved::Invalid(error.at(Path::root("certificates")))
            })?;
        }
        // An observation restores nothing, and needs no store.
        let is_change = prior.is_some() || is_new;
        let restores =
            is_change.then(|| restore::request(prior, wanted, prior.map(|_| id), client));
        let more = restores.transpose()?.flatten();
        Ok(Ready { run_config, layouts, targets, locations, more })
    }

    fn own(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn approved(
        private: &PrivateState,
        prior: Option<&EtcdClusterModel>,
        planned: &EtcdClusterModel,
    ) -> ApprovedChanges {
        let mut approved = private.approved.clone();
        if prior.is_none() {
            // What a creation left that was never of use to anybody. A member that was never started, when the others have
            // found each other already, joins again: no member knows whether it had data that is lost.
            for kind in [Kind::MoveAside, Kind::Remove] {
                approved.add(kind, members(planned).map(|(key, _)| key.as_str()));
            }
        }
        approved
    }

    async fn work(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job { client, run_config, layouts, more: restores, leaves, awaited, run } = job;
        let (leaves, mut network) = (leaves.is_some(), None);
        // Nothing new is put on hosts that are to be left.
        if !leaves {
            preflight(fleet, &layouts, &run_config).await?;
            let needs = network_needs(&run_config.desired);
            let of = (&run_config.own, &layouts);
            network = check_network(fleet, &needs, of, awaited).await?;
        }
        let desired = run_config.desired.clone();
        let reach = |it: &Consumer| restore::reach(it, client);
        let mut world = World::new(fleet, run_config, layouts, leaves).with_clients(&reach);
        let mut unreadable = None;
        if !leaves
            && restores.is_none()
            && let Some(shared) = world.find_shared_ca(&reach).await
        {
            return Err(Stopped::Refused(shared.into()));
        }
        if let Some(request) = restores {
            repair_cas(&mut world, run).await?;
            let mut restore = Restore::new(&mut world, request, &reach);
            let stopped = converge(&mut restore, run).await.stopped;
            unreadable = as_one("Secrets of a snapshot cannot be decrypted", restore.unreadable());
            if let Some(stopped) = stopped {
                let warnings = network.into_iter().chain(unreadable).collect();
                let observations = world.observations().clone();
                let nothing = RunResult::nothing(world.id().to_owned(), stopped);
                return Ok(RunResult { observations, warnings, ..nothing });
            }
        }
        let converged = converge_with_rotation(&mut world, run).await;
        let reported = converged.observed.iter().filter(|_| !leaves);
        let reported = reported.flat_map(|it| warnings(&desired, it));
        // The plan has reported the others.
        let reported = reported.filter(|it| !it.is_planned());
        let reported = as_one("The etcd cluster needs attention", reported);
        let warnings = network.into_iter().chain(reported).chain(unreadable).collect();
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }

    fn update_state(run_result: &RunResult, state: &mut EtcdClusterModel) {
        state.ca_signing_request =
            run_result.observations.values().find_map(|it| it.ca_rotation.request()).into();
        if let Some(ca) = run_result.observations.values().find_map(HostObservation::ca) {
            state.ca_certificate = Value::Known(ca);
        }
        if let Some(cluster) = run_result.observed.as_ref().and_then(|it| it.cluster.as_ref()) {
            state.cluster_id = Value::Known(cluster.id.to_string());
        }
    }

    fn private_state(
        run_result: &RunResult,
        mut private: PrivateState,
        states: &[&EtcdClusterModel],
    ) -> PrivateState {
        private.host_key_pins.take(&run_result.locations, &run_result.shown);
        let cluster = run_result.observed.as_ref().and_then(|it| it.cluster.as_ref());
        if let Some(state) = states.first() {
            remember(
                &mut private,
                state,
                (&run_result.observations, &run_result.locations),
                (cluster, &BTreeSet::new()),
            );
        }
        private.is_full &= cluster.is_none_or(|it| it.has_alarm(Alarm::NoSpace));
        let parts = states.iter().map(|it| applied(*it).remove("members").unwrap_or_default());
        private.begun.after(
            &parts.collect::<Vec<_>>(),
            &run_result.locations,
            &run_result.observations,
        );
        let all = || states.iter().flat_map(|it| members(it));
        let begun = private.begun.parts::<EtcdMemberModel>();
        let hosts = all().chain(&begun).filter_map(|(_, it)| it.host.known());
        private.host_key_pins.retain(hosts);
        // A host that a member had is of interest until the run has come to its end.
        let is_over = run_result.stopped.is_none();
        let had = |key: &str, it: &str| name(key).is_some_and(|key| former_key(&key) == it);
        private.last.retain(|it, _| all().any(|(key, _)| key == it || !is_over && had(key, it)));
        private
    }

    fn joined(
        state: &mut EtcdClusterModel,
        planned: &EtcdClusterModel,
        observed: Option<&Observed>,
    ) {
        outcome::joined(state, planned, observed);
    }

    fn lacks_hosts(run_result: &RunResult, before: &EtcdClusterModel) -> bool {
        lacks_hosts::<Self, _>(run_result, before, is_about_missing_host, HostObservation::is_blank)
    }

    fn found_on(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign { name, .. } = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn left(state: &EtcdClusterModel, observed: Option<&Observed>) -> Diagnostics {
        outcome::left(state, observed)
    }
}
