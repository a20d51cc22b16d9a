//! The action `ha_maintain`.

use std::collections::BTreeMap;
use std::time::Duration;

use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::value::{Datum, Value};

use super::OperationAction;
use crate::attributes::control_plane_access::ControlPlaneAccessModel;
use crate::attributes::etcd_access::EtcdAccessModel;
use crate::attributes::load_balancer_access::BalancerAccessModel;
use crate::drivers::operation::{Cluster, Operation, maintenance};
use crate::drivers::random_id;
use crate::lifecycle::operation::ordered_keys;
use crate::resources::maintenance::layers::Layers;
use crate::resources::maintenance::validate_work;
use crate::resources::node_pool::{DrainModel, NodeHostModel};

model! {
    /// Runs a command on some hosts, reboots them, or both, one host at a time and with the steps of `ha_maintenance`.
    /// `terraform-provider-ha maintain` does the same without Terraform.
    ///
    /// Pass all layers that the cluster has, so that each of them is healthy before a host is taken out of service.
    pub(crate) struct MaintainModel {
        /// Names of the hosts, in the order in which they are maintained.
        hosts: Value<Vec<String>> = required().check(not_empty()),
        /// A binary and its arguments, run as root without a shell, such as `["apt-get", "-y", "upgrade"]`.
        command: Value<Vec<String>> = optional().check(not_empty()),
        /// If `true`, each host reboots after the command.
        reboot: Value<bool> = optional().default(false),
        /// The `access` attribute of the `ha_etcd_cluster`.
        etcd: Value<EtcdAccessModel> = required().from_resource(),
        /// The `access` attribute of the `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = optional().from_resource(),
        /// The `access` attribute of the `ha_load_balancer`.
        load_balancer: Value<BalancerAccessModel> = optional().from_resource(),
        /// The `nodes` attribute of an `ha_node_pool`, or the merged `nodes` of several pools. Required for workers in `hosts`.
        nodes: Value<BTreeMap<String, NodeHostModel>> = optional(),
        /// Settings for draining the hosts that are Kubernetes nodes.
        drain: Value<DrainModel> = optional().default(Datum::Map(BTreeMap::new())),
        /// Time limit, including the wait for other runs on the cluster.
        timeout: Value<Duration> = optional().default("8h"),
    }
}

pub(crate) struct Maintain;

impl OperationAction for Maintain {
    const NAME: &'static str = "ha_maintain";
    const SUMMARY: &'static str = "The maintenance did not finish";
    type Model = MaintainModel;

    fn validate(config: &MaintainModel) -> Option<Diagnostic> {
        validate_work(&config.command, &config.reboot)
    }

    fn layers(config: &MaintainModel) -> Layers {
        let MaintainModel { etcd, control_plane, load_balancer, nodes, .. } = config.clone();
        Layers { etcd, control_plane, load_balancer, nodes }
    }

    fn timeout(config: &MaintainModel) -> Duration {
        config.timeout.or_default()
    }

    fn operation(config: &MaintainModel, cluster: &Cluster) -> Result<Operation, Diagnostic> {
        let request = maintenance::Request {
            id: random_id().map_err(|reason| Diagnostic::error(Self::SUMMARY, reason))?,
            order: ordered_keys(cluster, &config.hosts.or_default())?,
            command: config.command.or_default(),
            reboots: config.reboot.or_default(),
            drain: config.drain.or_default().policy(),
        };
        Ok(Operation::Maintain(request))
    }
}
