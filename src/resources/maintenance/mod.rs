//! The `ha_maintenance` resource: a command or a reboot on each host of a cluster, one host at a time.

pub(crate) mod layers;

use std::collections::BTreeMap;

use serde_json::json;
use sha256::{Sha256, hex};
use tfplugin::api::{Applied, Context, Created, Deleted, Object, Planning, Read, Resource, Wanted};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::{Nothing, Timeouts};
use tfplugin::value::{Datum, Value};

use self::layers::Layers;
use super::node_pool::{DrainModel, NodeHostModel};
use crate::attributes::control_plane_access::ControlPlaneAccessModel;
use crate::attributes::etcd_access::EtcdAccessModel;
use crate::attributes::load_balancer_access::BalancerAccessModel;
use crate::drivers::operation::maintenance::Request;
use crate::drivers::operation::{Operation, perform};
use crate::drivers::random_id;
use crate::engine::ApprovedChanges;
use crate::lifecycle::operation::{add_neighbours, check_work, local_host_error};
use crate::provider::host_model::HostModel;
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::explain::{explain, refused, run};
use crate::reports::unusable_hosts::UnusableHosts;

const SUMMARY: &str = "The maintenance did not finish";

model! {
    /// Runs a command on all hosts of a cluster, reboots them, or both, whenever `triggers` changes. Creating the resource does nothing.
    ///
    /// Hosts are maintained one at a time. Each host is drained, hands over the virtual IP, leaves the load balancers and transfers etcd
    /// leadership. The next host follows when the whole cluster is healthy again. A service without redundancy is unavailable while its
    /// host is maintained.
    ///
    /// After a failure or an interruption, the next apply continues with the same host, so the command may run there a second time.
    pub(crate) struct MaintenanceModel {
        /// ID of the resource, assigned at creation.
        id: Value<String> = computed(),
        /// Arbitrary values. Any change starts a maintenance.
        triggers: Value<BTreeMap<String, String>> = required().changes("all hosts are maintained, one at a time"),
        /// A binary and its arguments, run as root without a shell, such as `["apt-get", "-y", "upgrade"]`. Its environment keeps apt
        /// and dpkg from asking questions, and needrestart from restarting services.
        command: Value<Vec<String>> = optional().records_change().check(not_empty()),
        /// If `true`, each host reboots after the command.
        reboot: Value<bool> = optional().default(false).records_change(),
        /// The `access` attribute of the `ha_etcd_cluster`. Its hosts are maintained first.
        etcd: Value<EtcdAccessModel> = required().from_resource().records_change(),
        /// The `access` attribute of the `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource().records_change(),
        /// The `access` attribute of the `ha_load_balancer`.
        load_balancer: Value<BalancerAccessModel> = optional().from_resource().records_change(),
        /// The `nodes` attribute of an `ha_node_pool`, or the merged `nodes` of several pools. These hosts are maintained last.
        nodes: Value<BTreeMap<String, NodeHostModel>> = optional().records_change(),
        /// Settings for draining the hosts that are Kubernetes nodes.
        drain: Value<DrainModel> = optional().default(Datum::Map(BTreeMap::new())).records_change(),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// Timeouts of the operations.
        timeouts: Value<Timeouts> = timeouts(60, 28800, 30, 60),
    }
}

pub(crate) struct HostMaintenance;

impl Resource for HostMaintenance {
    const NAME: &'static str = "ha_maintenance";
    type Provider = Ha;
    type Model = MaintenanceModel;
    type Identity = Nothing;
    type Private = ();

    fn validate(&self, config: &MaintenanceModel) -> Diagnostics {
        validate_work(&config.command, &config.reboot).into_iter().collect()
    }

    fn title(model: &MaintenanceModel) -> Option<String> {
        Some(format!("of {:?}", model.control_plane.known()?.name.known()?))
    }

    async fn plan(&self, _: &Client, change: &mut Planning<Self>, _: &Context) -> Diagnostics {
        let (planned, hosts) = (&change.planned, hosts(&change.planned));
        if let Some((key, _)) = hosts.iter().find(|it| it.1.transport == "local".into()) {
            return local_host_error(key).into();
        }
        if change.prior.as_ref().is_some_and(|it| it.state.triggers != planned.triggers) {
            let command = if planned.command.is_null() { "" } else { "run the command, " };
            let reboot = if planned.reboot == false.into() { "" } else { "reboot the host, " };
            change.steps = hosts
                .iter()
                .map(|it| {
                    format!("take {} out of service, {command}{reboot}and wait until the host is healthy again: `triggers` changed", it.0)
                })
                .collect();
        }
        Diagnostics::new()
    }

    async fn create(&self, _: &Client, wanted: Wanted<Self>, _: &Context) -> Created<Self> {
        match random_id() {
            Ok(id) => Created::Made(applied(MaintenanceModel { id: id.into(), ..wanted.planned })),
            Err(reason) => Created::Nothing(
                refused("Cannot generate an ID for the maintenance", None, reason).into(),
            ),
        }
    }

    async fn read(&self, _: &Client, object: Object<Self>, _: &Context) -> Read<Self> {
        Read::Present(applied(object.state))
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        if prior.state.triggers != wanted.planned.triggers
            && let Err(error) = Box::pin(maintain(client, &wanted.planned, context)).await
        {
            return Applied { diags: error.into(), ..applied(prior.state) };
        }
        applied(wanted.planned)
    }

    async fn delete(&self, _: &Client, _: Object<Self>, _: &Context) -> Deleted<Self> {
        Deleted::Gone(Diagnostics::new())
    }
}

fn applied(state: MaintenanceModel) -> Applied<HostMaintenance> {
    Applied { state, private: (), diags: Diagnostics::new() }
}

/// Returns each machine once, in maintenance order, with a unique name.
fn hosts(model: &MaintenanceModel) -> Vec<(String, HostModel)> {
    let etcd =
        model.etcd.or_default().hosts.or_default().into_iter().map(|(key, it)| (key, it.host));
    let servers = model
        .control_plane
        .or_default()
        .hosts
        .or_default()
        .into_iter()
        .map(|(key, it)| (key, it.host));
    let balancers = model
        .load_balancer
        .or_default()
        .hosts
        .or_default()
        .into_iter()
        .map(|(key, it)| (key, it.host));
    let nodes = model.nodes.or_default().into_iter().map(|(key, it)| (key, it.host));
    let all = etcd.chain(servers).chain(balancers).chain(nodes);
    let mut found: Vec<(String, HostModel)> = Vec::new();
    for (mut key, host) in all {
        let host = host.or_default();
        while found.iter().any(|(other, _)| *other == key) {
            key.push('_');
        }
        if !found.iter().any(|(_, other)| other.machine() == host.machine()) {
            found.push((key, host));
        }
    }
    found
}

async fn maintain(
    client: &Client,
    model: &MaintenanceModel,
    context: &Context,
) -> Result<(), Diagnostic> {
    let MaintenanceModel { etcd, control_plane, load_balancer, nodes, .. } = model.clone();
    let layers = Layers { etcd, control_plane, load_balancer, nodes };
    let mut cluster = layers.open(client).map_err(Unresolved::into_error)?;
    let operation = Operation::Maintain(Request {
        id: hex(&Sha256::digest(json!([model.id.known(), model.triggers.known()]).to_string())),
        order: cluster.keys().to_vec(),
        command: model.command.or_default(),
        reboots: model.reboot.or_default(),
        drain: model.drain.or_default().policy(),
    });
    add_neighbours(&mut cluster, &operation, client).await;
    let outcome = perform(&cluster, &operation, run(context, ApprovedChanges::default())).await;
    match &outcome.stopped {
        Some(stopped) => Err(unfinished(stopped, &outcome.unusable, &outcome.still_stopped)),
        None => Ok(()),
    }
}

/// Builds the error for a maintenance that has stopped. `down` lists the hosts whose services could not be started again.
pub(crate) fn unfinished(
    stopped: &crate::engine::Stopped,
    unusable: &UnusableHosts,
    down: &[String],
) -> Diagnostic {
    let error =
        explain(SUMMARY, stopped, unusable, "The next apply skips the hosts that are done.");
    if down.is_empty() {
        return error;
    }
    let down = down.join(", ");
    error.hint(&format!(
        "The services on {down} are still stopped. The next apply starts them. To see whether the command has finished, run `journalctl -u ha-maintenance` on that host."
    ))
}

/// Validates the attributes `command` and `reboot`. An unknown value may turn out to be work.
pub(crate) fn validate_work(
    command: &Value<Vec<String>>,
    reboot: &Value<bool>,
) -> Option<Diagnostic> {
    let may_have_work = !command.is_null() || reboot.is_unknown() || reboot.or_default();
    check_work(&command.or_default(), may_have_work)
}
