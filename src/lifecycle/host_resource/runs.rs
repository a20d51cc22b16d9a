//! One run of a resource on hosts, with everything around the convergence loop: locks, new machines, suspended hosts and repairs.

use std::collections::BTreeSet;
use std::sync::Arc;

use planner::name::Name;
use tfplugin::api::{Context, Wanted};

use super::forecast::has_drift;
use super::instances::{lost_hosts, new_machines};
use super::private::approved;
use super::{HostResource, InputsOf, Job, OnHosts, ResultOf, unfinished};
use crate::drivers::health::Repairs;
use crate::drivers::layer::Layer;
use crate::drivers::trial::Trial;
use crate::drivers::{marks, old_releases};
use crate::engine::{ClusterLock, Fleet, FleetKey, Run, Stopped, chain, converge};
use crate::lifecycle::fleet::{RunInputs, RunResult, await_new_machines, locked, new_members};
use crate::provider::{Client, Unresolved};
use crate::reports::explain::run;
use crate::reports::health::soon;

/// Performs the run of a create, or of an update from `prior`.
pub(super) async fn apply_plan<R: HostResource>(
    client: &Client,
    prior: Option<&R::Model>,
    wanted: &Wanted<OnHosts<R>>,
    id: &str,
    trial: &mut Trial,
    context: &Context,
) -> Result<ResultOf<R>, Unresolved> {
    let Wanted { planned, private, config } = wanted;
    let inputs = R::resolve(client, &R::with_secrets(planned, config), prior, private, id)?;
    let keys = |model| R::hosts(model).map(|it| it.key);
    let mut awaited = new_members(prior.into_iter().flat_map(keys), keys(planned));
    // A create stops no service, so the resources of a new cluster are created in parallel.
    let lock = prior.and_then(|_| cluster_lock::<R>(client, &inputs));
    let run = Run { lock, ..run(context, approved::<R>(private.clone(), prior, planned)) };
    let lost = lost_hosts::<R>(prior, planned).into_iter().filter_map(|it| it.parse::<Name>().ok());
    for target in lost.filter_map(|it| inputs.targets.get(&FleetKey::former(&it))) {
        client.hosts.expect_lost(target);
    }
    let replaced = new_machines::<R>(prior, planned).iter().map(FleetKey::from).collect();
    let unusable = await_new_machines(client, &inputs.targets, &replaced, &run).await;
    if !unusable.is_empty() {
        let stopped = Stopped::NewMachinesUnusable(unusable.keys().cloned().collect());
        return Ok(RunResult { unusable, ..ResultOf::<R>::nothing(id.to_owned(), stopped) });
    }
    awaited.extend(replaced);
    let repaired = prior.filter(|it| has_drift::<R>(it) && R::allows_repairs(private));
    let repairs = repaired.and_then(|it| R::health_layer(client, it));
    Ok(run_locked::<R>(client, inputs, None, repairs, &awaited, &run, trial).await)
}

pub(super) fn cluster_lock<R: HostResource>(
    client: &Client,
    inputs: &InputsOf<R>,
) -> Option<Arc<ClusterLock>> {
    Some(Arc::new(ClusterLock::new(Arc::clone(&client.hosts), R::cluster_hosts(inputs)?)))
}

/// Locks the hosts and performs one run. The frozen and disabled services of `repairs` are repaired first.
pub(super) async fn run_locked<R: HostResource>(
    client: &Client,
    inputs: InputsOf<R>,
    destroyed: Option<&R::Model>,
    repairs: Option<Layer>,
    awaited: &BTreeSet<FleetKey>,
    run: &Run,
    trial: &mut Trial,
) -> ResultOf<R> {
    let RunInputs { run_config, layouts, targets, locations, extra } = inputs;
    let id = R::owner(&run_config).id.clone();
    let mut fleet = match locked(client, targets, R::owner(&run_config), awaited, run).await {
        Ok(fleet) => with_witnesses::<R>(fleet, &run_config),
        Err(stopped) => {
            run.release_lock().await;
            return ResultOf::<R>::nothing(id, stopped);
        }
    };
    let noted = unfinished::note(client, R::owner(&run_config), &fleet, &locations);
    run.cancelled.run_until_cancelled(R::owner(&run_config).choose_revision(&mut fleet)).await;
    // A destroy has to clean up every host, and starts nothing.
    let needs_tidying = destroyed.is_some() || {
        let search = Box::pin(marks::set_aside(&mut fleet, run.by));
        // A cancelled run performs no step.
        run.cancelled.run_until_cancelled(search).await.unwrap_or(false)
    };
    if let Some(layer) = repairs {
        let mut repairs = Repairs::new(&mut fleet, &R::owner(&run_config).claim, layer.units());
        // The planner of the resource may still repair the service, for example by rewriting its unit.
        if let Some(stopped) = converge(&mut repairs, run).await.stopped {
            tracing::warn!(reason = %chain(&stopped), "could not resume or enable a service");
        }
    }
    let is_update = destroyed.is_none() && R::owner(&run_config).claim.id.is_some();
    let job = Job { client, run_config, layouts, extra, destroyed, awaited, run, trial };
    let done = R::converge(&mut fleet, job).await;
    let shown = fleet.host_keys();
    let unusable = fleet.failures().all();
    if is_update && done.as_ref().is_ok_and(|it| it.has_acted && it.stopped.is_none()) {
        run.cancelled
            .run_until_cancelled(Box::pin(old_releases::remove_unused(&mut fleet, R::KIND)))
            .await;
    }
    if needs_tidying {
        Box::pin(marks::tidy_up(&mut fleet, soon())).await;
    }
    fleet.release().await;
    run.release_lock().await;
    if done.as_ref().is_ok_and(|run_result| run_result.stopped.is_none())
        && let (Some(inventory), Some(create)) = (&client.inventory, noted)
    {
        inventory.forget_create(&create);
    }
    match done {
        Ok(run_result) => RunResult { locations, shown, unusable, ..run_result },
        Err(stopped) => RunResult { unusable, ..ResultOf::<R>::nothing(id, stopped) },
    }
}

/// Tells a fleet about the [witnesses](super::Converges::witnesses) of its resource.
pub(super) fn with_witnesses<R: HostResource>(fleet: Fleet, run_config: &R::RunConfig) -> Fleet {
    match R::witnesses(run_config) {
        Some(witnesses) => fleet.witnessed_by(witnesses),
        None => fleet,
    }
}
