//! What is written about a node pool.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::artifacts;
use planner::kubernetes::Version;
use planner::name::ClusterName;
use tfplugin::model;
use tfplugin::model::{Timeouts, same_duration};
use tfplugin::value::{Datum, Set, Value};

use super::checks::{is_label_key, is_label_value, is_registry};
use crate::actions::pool::DrainPolicy;
use crate::resources::checks::document_size;
use crate::resources::control_plane_access::ControlPlaneAccessModel;
use crate::resources::host::HostModel;

const ROLLS: &str = "nodes are drained and restarted, `max_unavailable` at a time";

model! {
    /// Kubernetes nodes on hosts that exist already: containerd and the kubelet on each, kube-proxy and CoreDNS in the cluster. Hosts of
    /// the control plane can be nodes too. The pod network is not part of it: nodes become Ready once you install one.
    ///
    /// New nodes join at once. A node is drained before it is upgraded, reconfigured or removed, within the disruption budgets of its
    /// pods. A host that does not answer holds up no other. Nodes need the `endpoint` of the control plane: let the pool depend on the
    /// load balancer and the DNS record.
    ///
    /// A destroy stops all pods without regard to their budgets. To move them first, apply `nodes = {}`.
    pub(crate) struct NodePoolModel {
        /// Assigned at create, and kept on the hosts.
        id: Value<String> = computed(),
        /// Unique in the cluster. Nodes have it in the label `node-restriction.kubernetes.io/ha-pool`.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, none at the ends", |it| it.parse::<ClusterName>().is_ok())),
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource().changes("for another endpoint or CA, nodes are drained and restarted; after a restore, Node objects and add-ons are repaired"),
        /// Version of the kubelets: of the minor of the control plane, or of one of the three before.
        version: Value<String> = required().changes(ROLLS).check(text("a version such as `1.34.4`, of a minor that `ha_control_plane` knows", |it| it.parse::<Version>().is_ok_and(|it| it.check_known().is_ok()))),
        /// Nodes by their names in Kubernetes.
        nodes: Value<BTreeMap<String, PoolNodeModel>> = required().changes("new nodes join, then others are drained and removed"),
        /// Labels of each node. Those that others set are kept.
        labels: Value<BTreeMap<String, String>> = optional(),
        /// Taints of each node. Those that others set are kept.
        taints: Value<Vec<TaintModel>> = optional(),
        /// How many nodes the pool drains at once.
        max_unavailable: Value<i64> = optional().default(1).records_change().check(between(1, 1000)),
        /// How nodes are drained. Pods of DaemonSets stay; data in `emptyDir` volumes is lost.
        drain: Value<DrainModel> = optional().default(Datum::Map(BTreeMap::new())).records_change(),
        /// Settings of the kubelets.
        kubelet: Value<KubeletModel> = optional().changes(ROLLS),
        /// Which containerd nodes run. Default: that of their distribution.
        container_runtime: Value<RuntimeModel> = optional().changes(ROLLS),
        /// Packages that hosts install; `[]` where they have all. Default: `containerd`, or `runc` for a release of it, and the CNI
        /// reference plugins.
        packages: Value<Vec<String>> = optional(),
        /// Where the images `pause`, `kube-proxy` and `coredns/coredns` come from.
        registry: Value<String> = optional().default("registry.k8s.io").changes(ROLLS).check(text("a host with an optional port and path, without `https://`", is_registry)),
        /// Uncompressed archives of images that each node imports: the SHA-256 of each, by its path on this machine.
        image_archives: Value<BTreeMap<String, String>> = optional(),
        /// Whether the pool installs CoreDNS, and kube-proxy in the version of the control plane. Of several pools the first one does.
        network_addons: Value<bool> = optional().default(true).changes("`false` deletes what this pool has installed"),
        /// `false` leaves out kube-proxy alone, for a pod network that replaces it. Set it on all pools.
        kube_proxy: Value<bool> = optional().default(true),
        /// Nodes whose machines are gone permanently: a destroy does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Refuses to destroy the pool.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(1800, 14400, 60, 900),
    }
}

model! {
    /// A node.
    pub(crate) struct PoolNodeModel {
        /// The machine that it runs on, reached by SSH.
        host: Value<HostModel> = required(),
        /// Its address in the cluster. Default: `host.address`, which must be an IP address then.
        address: Value<String> = optional(),
    }
}

model! {
    /// Keeps pods away that do not tolerate it.
    pub(crate) struct TaintModel {
        /// Such as `dedicated`.
        key: Value<String> = required().check(text("a label key, such as `example.com/tier`", is_label_key)),
        /// Default: none.
        value: Value<String> = optional().check(text("up to 63 letters, digits, `-`, `_` and `.`", is_label_value)),
        /// What happens to other pods.
        effect: Value<String> = required().check(one_of(&["NoSchedule", "PreferNoSchedule", "NoExecute"])),
    }
}

model! {
    /// How nodes are drained.
    pub(crate) struct DrainModel {
        /// How long the pods of one node may take to leave. Then the apply fails, and the node stays cordoned.
        timeout: Value<Duration> = optional().default("10m").same_when(same_duration),
        /// Also evicts pods that have no controller, and after `timeout` deletes pods against their budgets.
        force: Value<bool> = optional().default(false),
    }
}

impl DrainModel {
    pub(in crate::resources) fn policy(&self) -> DrainPolicy {
        DrainPolicy { timeout: self.timeout.or_default(), force: self.force.or_default() }
    }
}

model! {
    /// Fields of a KubeletConfiguration. Defaults are those of Kubernetes.
    pub(crate) struct KubeletModel {
        /// Pods on one node.
        max_pods: Value<i64> = optional().check(between(1, 65_535)),
        /// Of kubelet and containerd. Default: `systemd`.
        cgroup_driver: Value<String> = optional().check(one_of(&["systemd", "cgroupfs"])),
        /// Kept from pods for the system, such as `{ memory = "2Gi" }`.
        system_reserved: Value<BTreeMap<String, String>> = optional(),
        /// Below what pods are evicted, such as `{ "memory.available" = "500Mi" }`.
        eviction_hard: Value<BTreeMap<String, String>> = optional(),
        /// Other fields, named as Kubernetes does: `{ failSwapOn = false }`.
        config: Value<Datum> = optional(),
    }
}

model! {
    /// containerd.
    pub(crate) struct RuntimeModel {
        /// A static release instead of the package, such as `2.1.4`. It comes as `artifacts` of the provider specifies, and is verified by
        /// its published checksum or the one in `artifacts.checksums`.
        version: Value<String> = optional().check(text("a version such as `2.1.4`", |it| it.parse::<artifacts::Version>().is_ok())),
        /// TOML of configuration version 2 that continues the table `plugins."io.containerd.grpc.v1.cri"`, and may begin others.
        config: Value<String> = optional().check(document_size()),
    }
}

/// The nodes, as far as they are known.
pub(super) fn nodes(model: &NodePoolModel) -> impl Iterator<Item = (&String, &PoolNodeModel)> {
    model.nodes.known().into_iter().flatten()
}
