//! The refresh of a resource on hosts, and the health check after an apply that repairs drift.

use std::collections::BTreeMap;

use crate::provider::reported_facts::ReportedFacts;
use crate::reports::health::dated;
use planner::health::{Fault, Health};
use planner::zones::Asset;
use serde_json::{Map, json};
use tfplugin::api::{Applied, Context, Read};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::Model as _;
use tfplugin::value::Value;

use super::runs::with_witnesses;
use super::{HostResource, OnHosts};
use crate::attributes::hosts::HostConfig;
use crate::drivers::OwnedResource;
use crate::drivers::layer::Layer;
use crate::drivers::records::References;
use crate::engine::FleetKey;
use crate::lifecycle::fleet::fleet;
use crate::lifecycle::recorded_config::{self, value_of};
use crate::provider::inventory::KEEPS_SNAPSHOTS;
use crate::provider::{Client, Unresolved};
use crate::reports::health::{advice, deadline, report, soon, unhealthy};

/// Compares the hosts with the state, and checks the health of their services.
pub(super) async fn refresh<R: HostResource>(
    client: &Client,
    mut state: R::Model,
    mut private: R::Private,
    context: &Context,
) -> Read<OnHosts<R>> {
    let (id, object, by) =
        (R::id(&mut state).or_default(), display_name::<R>(&state), deadline(context));
    R::common(&mut private).needed_hosts.clear();
    super::forecast::note_protection::<R>(client, &state);
    let (diags, advice) = match R::resolve(client, &state, None, &private, &id) {
        Ok(mut inputs) => {
            let targets = std::mem::take(&mut inputs.targets);
            let fleet = fleet(client, targets, R::owner(&inputs.run_config));
            let fleet = with_witnesses::<R>(fleet, &inputs.run_config);
            let check = async |layer: Option<Layer>| {
                let reading = layer.as_ref()?.read(&fleet, by).await;
                let health = reading.health.clone();
                client.checks.keep(layer?, &fleet, reading);
                Some(health)
            };
            let layer = R::health_layer(client, &state);
            let (refreshed, health) = tokio::join!(
                R::observe(&fleet, inputs, &mut state, &mut private, by),
                check(layer)
            );
            let health = match health {
                Some(health) => health,
                None => check(R::health_layer(client, &state)).await.unwrap_or_default(),
            };
            let advice = advice(&object, &health);
            R::common(&mut private).unreachable =
                refreshed.unchecked.keys().map(FleetKey::to_string).collect();
            R::common(&mut private).suspended = health.out_of_service();
            // A pipeline's check must fail for each resource that has a fault.
            let unshared = ReportedFacts::default();
            let reported = if client.requires_health { &unshared } else { &client.reported };
            let (findings, warnings) = report(&object, refreshed, health, reported);
            *R::drift(&mut state) = Value::Known(findings.lines());
            if findings.is_empty() && R::common(&mut private).unreachable.is_empty() {
                R::common(&mut private).previous_settings = None;
            }
            R::common(&mut private).findings = findings;
            update_inventory::<R>(client, &id, &state, &fleet.host_keys());
            (warnings, advice)
        }
        Err(Unresolved::Unknown(unknown)) => (unknown.warning().into(), Diagnostics::new()),
        Err(Unresolved::Invalid(error)) => return Read::Failed(error.into()),
    };
    if client.requires_health
        && let Some(errors) = unhealthy(&object, &R::drift(&mut state).or_default(), &diags)
    {
        return Read::Failed(errors);
    }
    let mut diags = dated(diags);
    diags.extend(advice);
    Read::Present(Applied { state, private, diags })
}

/// Checks the services after an apply. Returns an empty result if the state does not say how to reach them.
pub(super) async fn check_after_apply<R: HostResource>(
    client: &Client,
    state: &R::Model,
    private: &R::Private,
    id: &str,
) -> Health {
    let (Ok(inputs), Some(layer)) =
        (R::resolve(client, state, None, private, id), R::health_layer(client, state))
    else {
        return Health::default();
    };
    layer.check(&fleet(client, inputs.targets, R::owner(&inputs.run_config)), soon()).await
}

/// Returns true if a process does not stay up. A service that only lacks a dependency may be waiting for a later resource of the
/// same apply.
pub(super) fn has_failed_process(health: &Health) -> bool {
    let mut faults = health.problems.iter().map(|it| &it.fault);
    faults.any(|it| {
        matches!(
            it,
            Fault::Stopped
                | Fault::RestartLoop
                | Fault::Frozen
                | Fault::OutOfDisk
                | Fault::ReadOnlyDisk
                | Fault::OutOfMemory
        )
    })
}

/// Saves the resource in the local inventory, which tells the commands where to ask.
pub(super) fn update_inventory<R: HostResource>(
    client: &Client,
    id: &str,
    state: &R::Model,
    host_keys: &BTreeMap<FleetKey, String>,
) {
    let Some(inventory) = &client.inventory else { return };
    let attributes = state.encode_object();
    let access = if let Some(access) = attributes.get("access") {
        value_of(access, None)
    } else {
        let host = |it: HostConfig<'_>| {
            (it.key.to_owned(), json!({"host": recorded_config::host(it.host)}))
        };
        let hosts: Map<_, _> = R::hosts(state).map(host).collect();
        let parent = attributes.get("cluster").or(attributes.get("control_plane"));
        let cluster = parent.and_then(|it| it.get("name")?.as_str());
        let mut access =
            json!({"name": R::name(state).known(), "cluster": cluster, "hosts": hosts});
        if R::asset(state) == Some(Asset::Snapshots) {
            access[KEEPS_SNAPSHOTS] = true.into();
        }
        access
    };
    let owner = OwnedResource::new(R::KIND, "", id, false, recorded_config::applied(state));
    inventory.keep(R::NAME, id, access, References::of(&owner.record(true)), host_keys);
}

/// Returns the name of the resource for the title of a diagnostic, such as `etcd cluster "prod"`.
pub(super) fn display_name<R: HostResource>(state: &R::Model) -> String {
    format!("{} {:?}", R::DISPLAY_NAME, R::full_name(state).or_default())
}
