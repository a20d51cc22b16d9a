//! The `ha_machines` resource, through which the provider acts before Terraform destroys a machine (ADR 0034).

mod model;
pub(crate) mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use formats::recovery::{Identity, open};
use futures_util::future::OptionFuture;
use host::Target;
use planner::name::List;
use planner::node_pool::eviction::DrainPolicy;
use planner::operation::{Refusal, Role};
use tfplugin::api::{Applied, Context, Created, Deleted, Object, Planning, Read, Resource, Wanted};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::Nothing;
use tfplugin::value::Value;
use tokio::time::timeout_at;

use self::model::{Machine, MachinesModel};
use self::plan::Orders;
use crate::drivers::operation::{
    self, Cluster, Departure, Discovered, Leftover, Operation, Outcome, discover, leftovers,
    perform,
};
use crate::drivers::random_id;
use crate::engine::{ApprovedChanges, Fleet, chain};
use crate::lifecycle::operation::{add_neighbours, failure};
use crate::provider::host_key_pins::location_of;
use crate::provider::host_model::target;
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::explain::{refused, run};
use crate::reports::health::deadline;

pub(crate) struct Machines;

impl Resource for Machines {
    const NAME: &'static str = "ha_machines";
    const PASSES_PRIVATE_TO_REPLACEMENT: bool = true;
    type Provider = Ha;
    type Model = MachinesModel;
    type Identity = Nothing;
    type Private = Orders;

    /// The resource has no name, and the machines of two clusters may have the same names.
    fn title(model: &MachinesModel) -> Option<String> {
        let hosts = model.hosts.known()?.values();
        let mut addresses = hosts.filter_map(|host| host.address.known());
        Some(format!("with the host {}", addresses.next()?))
    }

    async fn plan(&self, client: &Client, change: &mut Planning<Self>, _: &Context) -> Diagnostics {
        if let Some(prior) = &change.prior {
            expect_lost(client, &prior.state, &change.planned);
        }
        plan::plan(change)
    }

    async fn create(
        &self,
        client: &Client,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Created<Self> {
        match random_id() {
            Ok(id) => {
                let state = MachinesModel { id: id.into(), ..wanted.planned };
                let warnings = Box::pin(settle(client, &state, context)).await;
                Created::Made(stored(state, warnings))
            }
            Err(reason) => Created::Nothing(
                refused("Cannot generate an ID for the machines", None, reason).into(),
            ),
        }
    }

    async fn read(&self, client: &Client, object: Object<Self>, context: &Context) -> Read<Self> {
        let mut state = object.state;
        // The cluster's resources report hosts that cannot be checked.
        if let Ok(opened) = Opened::new(client, &state)
            && let Ok(found) = timeout_at(deadline(context), Box::pin(opened.leftovers())).await
        {
            state.drift = Value::Known(found.iter().map(drift).collect());
        }
        Read::Present(stored(state, Diagnostics::new()))
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        let warnings = if prior.state.drift.or_default().is_empty() {
            Diagnostics::new()
        } else {
            Box::pin(settle(client, &wanted.planned, context)).await
        };
        stored(wanted.planned, warnings)
    }

    async fn delete(
        &self,
        client: &Client,
        object: Object<Self>,
        context: &Context,
    ) -> Deleted<Self> {
        match Box::pin(take_out(client, &object.state, &object.private, context)).await {
            Ok(()) => Deleted::Gone(Diagnostics::new()),
            Err(error) => Deleted::Remains(stored(object.state, error.into())),
        }
    }
}

/// Shortens the waits for the machines in `lost_hosts`. Terraform refreshes etcd after this plan, and a refresh gets no configuration.
fn expect_lost(client: &Client, prior: &MachinesModel, planned: &MachinesModel) {
    let lost = planned.lost_hosts.or_default();
    for machine in prior.machines().iter().filter(|machine| lost.contains(&machine.name)) {
        if let Ok(target) = locate(client, machine) {
            client.hosts.expect_lost(&target);
        }
    }
}

fn locate(client: &Client, machine: &Machine) -> Result<Target, Unresolved> {
    target(&machine.host.or_default(), &machine.name, &machine.path(), client, None)
}

/// Returns an object without orders, so that a later destroy does not follow those of this plan.
fn stored(state: MachinesModel, diags: Diagnostics) -> Applied<Machines> {
    Applied { state, private: Orders::default(), diags }
}

fn drift(leftover: &Leftover) -> String {
    let host = &leftover.mark.host;
    match leftover.staying {
        Some(_) => format!(
            "{host}: the host is out of service, because its machine was about to be destroyed"
        ),
        None => format!("{host}: the other hosts still record that its machine is leaving"),
    }
}

/// The machines of a state, ready to be contacted.
struct Opened {
    cluster: Cluster,
    /// Each machine with its key in the cluster.
    machines: Vec<(String, Machine)>,
}

impl Opened {
    fn new(client: &Client, state: &MachinesModel) -> Result<Self, Unresolved> {
        let mut cluster = Cluster::new(Arc::clone(&client.hosts));
        let all = state.machines();
        let targets = all.iter().map(|it| locate(client, it)).collect::<Result<Vec<_>, _>>()?;
        // A worker may have the name of another machine in `hosts`, so the two groups are added separately.
        for is_cluster_host in [true, false] {
            let group = all
                .iter()
                .zip(&targets)
                .filter(|(machine, _)| machine.is_cluster_host == is_cluster_host);
            let group =
                group.map(|(machine, target)| ((&machine.name).into(), target.clone())).collect();
            cluster.add_machines(&Fleet::new(Arc::clone(&client.hosts), group, ""));
        }
        let with_key =
            |(machine, target): (Machine, _)| Some((cluster.key_of(&target)?.to_owned(), machine));
        let machines = all.into_iter().zip(targets).filter_map(with_key).collect();
        Ok(Self { cluster, machines })
    }

    fn cluster_hosts(&self) -> impl Iterator<Item = &(String, Machine)> {
        self.machines.iter().filter(|(_, machine)| machine.is_cluster_host)
    }

    /// Asks the hosts which layers they run.
    async fn discover(&mut self) -> Discovered {
        let address = |(key, machine): &(String, Machine)| {
            (key.clone(), machine.host.or_default().address.or_default())
        };
        let addresses = self.cluster_hosts().map(address).collect();
        discover(&mut self.cluster, &addresses).await
    }

    async fn leftovers(&self) -> Vec<Leftover> {
        let witnesses: BTreeSet<String> =
            self.cluster_hosts().map(|(key, _)| key.clone()).collect();
        let instance = |(key, machine): &(String, Machine)| {
            Some((key.clone(), machine.host.known()?.instance_id.known()?.clone()))
        };
        let instances: BTreeMap<String, String> =
            self.machines.iter().filter_map(instance).collect();
        leftovers(&self.cluster, &witnesses, &instances).await
    }
}

/// Takes the machines in `orders` out of service.
async fn take_out(
    client: &Client,
    state: &MachinesModel,
    orders: &Orders,
    context: &Context,
) -> Result<(), Diagnostic> {
    // A restore stops the whole cluster anyway, and the plan has checked that its source survives.
    if orders.going.is_empty() || orders.raises_generation {
        return Ok(());
    }
    let mut opened = Opened::new(client, state).map_err(Unresolved::into_error)?;
    let discovered = opened.discover().await;
    // An earlier apply may have stored the generation here, and then have failed to restore.
    if discovered.restore_generation.is_some()
        && discovered.restore_generation < orders.restore_generation
    {
        return Ok(());
    }
    let mut machines: Vec<Departure> = Vec::new();
    for (key, machine) in &opened.machines {
        let host = machine.host.or_default();
        let Some(going) = orders.going.iter().find(|going| going.location == location_of(&host))
        else {
            continue;
        };
        // A machine with two names is drained as the node that it is.
        if machine.pool.is_some() {
            machines.retain(|departure| departure.host != *key);
        }
        machines.push(Departure {
            host: key.clone(),
            drain: DrainPolicy {
                timeout: going.drain_timeout,
                force: going.forces_drain,
                ..DrainPolicy::default()
            },
            is_lost: going.is_lost,
            instance: host.instance_id.known().cloned(),
            node: machine.pool.as_ref().map(|_| machine.name.clone()),
            servers: discovered.servers.get(key).cloned().unwrap_or_default(),
        });
    }
    let bundle = OptionFuture::from(
        orders.bundle.as_ref().map(|text| check_bundle(client, &opened.cluster, text)),
    )
    .await;
    let spared = if orders.recovers || bundle == Some(Ok(())) {
        vec![Role::ControlPlane, Role::LoadBalancer]
    } else {
        Vec::new()
    };
    let operation = Operation::Leave { machines, spared };
    add_neighbours(&mut opened.cluster, &operation, client).await;
    let outcome =
        perform(&opened.cluster, &operation, run(context, ApprovedChanges::default())).await;
    if orders.are_all_lost && has_no_answer(&outcome) {
        return Ok(());
    }
    match (kept_machines(&operation, &outcome), bundle) {
        (None, _) => Ok(()),
        (Some(error), Some(Err(reason))) => Err(with_unusable_bundle(error, &reason)),
        (Some(error), _) => Err(error),
    }
}

/// Checks that `recover_from` could bring back the keys of the control plane. The error is the reason why it could not.
async fn check_bundle(client: &Client, cluster: &Cluster, text: &str) -> Result<(), String> {
    let identity =
        client.recovery_identity().map_err(|_| "the provider has no usable `recovery_identity`")?;
    let bundle = identity
        .expose()
        .parse::<Identity>()
        .and_then(|it| open(text, &it))
        .map_err(|error| error.to_string())?;
    if cluster.is_covered_by(&bundle).await {
        Ok(())
    } else {
        Err("it lacks keys that the hosts have now".to_owned())
    }
}

pub(crate) fn with_unusable_bundle(error: Diagnostic, reason: &str) -> Diagnostic {
    error.hint(&format!(
        "The bundle in `recover_from` could not bring the control plane back: {reason}."
    ))
}

fn has_no_answer(outcome: &Outcome) -> bool {
    let refusal = outcome.stopped.as_ref().and_then(|stopped| stopped.refusal::<Refusal>());
    refusal == Some(&Refusal::NoHostAnswers)
}

/// Returns the error that keeps Terraform from destroying the machines.
pub(crate) fn kept_machines(operation: &Operation, outcome: &Outcome) -> Option<Diagnostic> {
    let hosts = Vec::from_iter(operation.named_hosts());
    let summary = format!("The machines of {} are not destroyed", List(&hosts));
    let mut error = failure(&summary, operation, outcome)?;
    if has_no_answer(outcome) {
        error = error.hint("If the machines are gone for good, name all of them in `lost_hosts`. If the cluster was never created, set `prepare_machine_destroy = false` in the module for this apply.");
    }
    Some(error.hint("Correct that and apply again. If you revert the edit instead, the next apply puts every host back into service."))
}

/// Ends what a delete has begun: puts the machines that have stayed back into service, and removes the marks about the others. A
/// failure is a warning, because an error would keep the cluster's resources from repairing it.
async fn settle(client: &Client, state: &MachinesModel, context: &Context) -> Diagnostics {
    let Ok(mut opened) = Opened::new(client, state) else { return Diagnostics::new() };
    let leftovers = opened.leftovers().await;
    if leftovers.iter().any(|leftover| leftover.staying.is_some()) {
        opened.discover().await;
    }
    let mut warnings = Diagnostics::new();
    for leftover in leftovers {
        let error = if let Some(key) = &leftover.staying {
            let resume = Operation::Resume(key.clone());
            let outcome =
                perform(&opened.cluster, &resume, run(context, ApprovedChanges::default())).await;
            outcome.stopped.map(|stopped| chain(&stopped))
        } else {
            operation::clear(&opened.cluster, &leftover).await.err().map(|error| chain(&error))
        };
        warnings.extend(error.map(|error| unsettled(&leftover.mark.host, &error)));
    }
    warnings
}

pub(crate) fn unsettled(host: &str, reason: &str) -> Diagnostic {
    let detail =
        format!("Cannot return the host to service, or clear its out-of-service mark: {reason}.");
    Diagnostic::warning(format!("{host} may still count as out of service"), detail)
        .hint("The next plan shows what remains to be done.")
}
