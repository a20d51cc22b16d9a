//! The Terraform actions. Each converts its configuration into an [`Operation`], which the subcommand of the same purpose runs too.

mod layers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use planner::operation::Role;
use tfplugin::api::{Action, Context, Progress};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::Model;
use tfplugin::value::{Datum, Value};

pub(crate) use self::layers::Layers;
use super::load_balancer::BalancerAccessModel;
use super::node_pool::{DrainModel, NodeHostModel};
use crate::actions::operation::{Cluster, Operation, SnapshotRequest, maintenance, perform};
use crate::actions::random_id;
use crate::attributes::control_plane_access::ControlPlaneAccessModel;
use crate::attributes::etcd_access::EtcdAccessModel;
use crate::engine::{self, ApprovedChanges, Run};
use crate::lifecycle::operation::{check, check_work, failure, keys, ordered_keys};
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::explain::run;

/// The conversion of one action's configuration.
pub(crate) trait OperationAction: Send + Sync + 'static {
    const NAME: &'static str;
    /// The title of the error if the operation stops early.
    const SUMMARY: &'static str;
    type Model: Model;

    fn validate(_config: &Self::Model) -> Option<Diagnostic> {
        None
    }
    fn layers(config: &Self::Model) -> Layers;
    fn timeout(config: &Self::Model) -> Duration;
    fn operation(config: &Self::Model, cluster: &Cluster) -> Result<Operation, Diagnostic>;
}

/// The adapter that implements Terraform's [`Action`] for an [`OperationAction`].
pub(crate) struct Thin<A>(pub(crate) A);

impl<A: OperationAction> Action for Thin<A> {
    const NAME: &'static str = A::NAME;
    type Provider = Ha;
    type Model = A::Model;

    fn validate(&self, config: &A::Model) -> Diagnostics {
        A::validate(config).into_iter().collect()
    }

    async fn plan(&self, client: &Client, config: A::Model, _: &Context) -> Diagnostics {
        // The invocation checks the same, once all values are known.
        if !config.encode_object().values().all(Datum::is_wholly_known) {
            return Diagnostics::new();
        }
        match prepare::<A>(client, &config) {
            Err(Unresolved::Invalid(error)) => error.into(),
            Ok(_) | Err(Unresolved::Unknown(_)) => Diagnostics::new(),
        }
    }

    async fn invoke(
        &self,
        client: &Client,
        config: A::Model,
        progress: Progress,
        context: &Context,
    ) -> Diagnostics {
        let (cluster, operation) = match prepare::<A>(client, &config) {
            Ok(prepared) => prepared,
            Err(unresolved) => return unresolved.into_error().into(),
        };
        let context = Context::new(context.cancelled().clone(), A::timeout(&config));
        let progress = engine::Progress::to(move |line| progress.report(line));
        let run = Run { progress: progress.clone(), ..run(&context, ApprovedChanges::default()) };
        let outcome = Box::pin(perform(&cluster, &operation, run)).await;
        if let Some(snapshot) = &outcome.snapshot {
            progress.report(format_args!(
                "stored the snapshot {} in {}",
                snapshot.name, snapshot.place
            ));
        }
        failure(A::SUMMARY, &operation, &outcome).into_iter().collect()
    }
}

fn prepare<A: OperationAction>(
    client: &Client,
    config: &A::Model,
) -> Result<(Cluster, Operation), Unresolved> {
    let cluster = A::layers(config).open(client)?;
    let operation = A::operation(config, &cluster).map_err(Unresolved::Invalid)?;
    check(&cluster, &operation).map_err(Unresolved::Invalid)?;
    Ok((cluster, operation))
}

model! {
    /// Takes a snapshot now with a backup of an etcd cluster, verifies it, and stores it like a scheduled one. Its name and place appear
    /// among the progress messages. `terraform-provider-ha snapshot` does the same without Terraform.
    pub(crate) struct SnapshotModel {
        /// The `access` attribute of the `ha_etcd_cluster`.
        etcd: Value<EtcdAccessModel> = required().from_resource(),
        /// The `name` of the `ha_etcd_backup`. Required if the cluster has several.
        backup: Value<String> = optional().check(not_empty()),
        /// A new file on the machine that runs Terraform, to which the snapshot is copied. It stays encrypted if the backup encrypts.
        output: Value<String> = optional().check(not_empty()),
        /// Time limit, including the wait for other runs on the cluster.
        timeout: Value<Duration> = optional().default("1h"),
    }
}

pub(crate) struct Snapshot;

impl OperationAction for Snapshot {
    const NAME: &'static str = "ha_etcd_snapshot";
    const SUMMARY: &'static str = "The snapshot did not finish";
    type Model = SnapshotModel;

    fn layers(config: &SnapshotModel) -> Layers {
        Layers { etcd: config.etcd.clone(), ..Layers::default() }
    }

    fn timeout(config: &SnapshotModel) -> Duration {
        config.timeout.or_default()
    }

    fn operation(config: &SnapshotModel, _: &Cluster) -> Result<Operation, Diagnostic> {
        Ok(Operation::Snapshot(SnapshotRequest {
            backup: config.backup.known().cloned(),
            output: config.output.known().map(PathBuf::from),
        }))
    }
}

model! {
    /// Defragments the members of an etcd cluster, one at a time and the leader last. A member does not answer meanwhile, so the action
    /// refuses if the others would have no quorum. `terraform-provider-ha defragment` does the same without Terraform.
    pub(crate) struct DefragmentModel {
        /// The `access` attribute of the `ha_etcd_cluster`.
        etcd: Value<EtcdAccessModel> = required().from_resource(),
        /// Names of the members to defragment. Default: all that are not suspended.
        hosts: Value<BTreeSet<String>> = optional().check(not_empty()),
        /// Time limit, including the wait for other runs on the cluster.
        timeout: Value<Duration> = optional().default("1h"),
    }
}

pub(crate) struct Defragment;

impl OperationAction for Defragment {
    const NAME: &'static str = "ha_etcd_defragment";
    const SUMMARY: &'static str = "The defragmentation did not finish";
    type Model = DefragmentModel;

    fn layers(config: &DefragmentModel) -> Layers {
        Layers { etcd: config.etcd.clone(), ..Layers::default() }
    }

    fn timeout(config: &DefragmentModel) -> Duration {
        config.timeout.or_default()
    }

    fn operation(config: &DefragmentModel, cluster: &Cluster) -> Result<Operation, Diagnostic> {
        Ok(Operation::Defragment(keys(cluster, &config.hosts.or_default())?))
    }
}

model! {
    /// Restarts etcd, the components of a control plane, or a load balancer, one host at a time. Each host first hands over what it
    /// leads, and the next one follows when it serves again. `terraform-provider-ha restart` does the same without Terraform.
    ///
    /// Pass all layers that the cluster has. Their hosts hold the cluster's lock, and the load balancer shows when an API server gets
    /// clients again.
    pub(crate) struct RestartModel {
        /// The layer to restart: `etcd`, `control_plane` or `load_balancer`. The attribute of that name is required.
        layer: Value<String> = required().check(one_of(&["etcd", "control_plane", "load_balancer"])),
        /// Names of the hosts on which to restart it. Default: all that are not suspended.
        hosts: Value<BTreeSet<String>> = optional().check(not_empty()),
        /// The `access` attribute of the `ha_etcd_cluster`.
        etcd: Value<EtcdAccessModel> = optional().from_resource(),
        /// The `access` attribute of the `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = optional().from_resource(),
        /// The `access` attribute of the `ha_load_balancer`.
        load_balancer: Value<BalancerAccessModel> = optional().from_resource(),
        /// Time limit, including the wait for other runs on the cluster.
        timeout: Value<Duration> = optional().default("1h"),
    }
}

pub(crate) struct Restart;

impl OperationAction for Restart {
    const NAME: &'static str = "ha_restart";
    const SUMMARY: &'static str = "The restart did not finish";
    type Model = RestartModel;

    fn layers(config: &RestartModel) -> Layers {
        let RestartModel { etcd, control_plane, load_balancer, .. } = config.clone();
        Layers { etcd, control_plane, load_balancer, ..Layers::default() }
    }

    fn timeout(config: &RestartModel) -> Duration {
        config.timeout.or_default()
    }

    fn operation(config: &RestartModel, cluster: &Cluster) -> Result<Operation, Diagnostic> {
        let role = match config.layer.or_default().as_str() {
            "etcd" => Role::Etcd,
            "control_plane" => Role::ControlPlane,
            _ => Role::LoadBalancer,
        };
        Ok(Operation::Restart { role, hosts: keys(cluster, &config.hosts.or_default())? })
    }
}

model! {
    /// Runs a command on some hosts, reboots them, or both, one host at a time and with the steps of `ha_maintenance`.
    /// `terraform-provider-ha maintain` does the same without Terraform.
    ///
    /// Pass all layers that the cluster has: only their services are handed over and stopped first.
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

/// Validates the attributes `command` and `reboot`. An unknown value may turn out to be work.
pub(crate) fn validate_work(
    command: &Value<Vec<String>>,
    reboot: &Value<bool>,
) -> Option<Diagnostic> {
    let may_have_work = !command.is_null() || reboot.is_unknown() || reboot.or_default();
    check_work(&command.or_default(), may_have_work)
}
