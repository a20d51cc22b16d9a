//! Schema of `ha_node_pool`.

pub(super) mod runtime;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::control_plane::Version;
use planner::name::ClusterName;
use tfplugin::model;
use tfplugin::model::{Timeouts, same_duration};
use tfplugin::value::{Datum, Set, Value};

use self::runtime::{RegistryModel, RuntimeModel};
use super::spec::checks::{is_label_key, is_label_value, is_provider_id, is_registry};
use crate::attributes::control_plane_access::ControlPlaneAccessModel;
use crate::drivers::node_pool::DrainPolicy;
use crate::provider::host_model::HostModel;

pub(super) const ROLLING_RESTART: &str =
    "nodes are drained and restarted, `max_unavailable` at a time";
const DEFAULT_PROXY_PORT: u16 = 7445;
const NODE_OBJECT: &str = "the Node object is updated, without a drain";

model! {
    /// Kubernetes nodes on existing hosts: containerd and the kubelet on each host, and kube-proxy and CoreDNS in the cluster. Control
    /// plane hosts can be nodes too. The pool does not install a pod network: nodes become Ready once you install one.
    ///
    /// New nodes join in parallel. A node is drained before it is upgraded, reconfigured or removed, respecting the disruption budgets
    /// of its pods. An unreachable host does not block other hosts. Nodes connect to the `endpoint` of the control plane, so make the
    /// pool depend on the load balancer and the DNS record.
    ///
    /// A destroy stops all pods, ignoring their disruption budgets. To move the pods first, set `drain_on_destroy`.
    pub(crate) struct NodePoolModel {
        /// ID of the pool. It is assigned at creation and stored on the hosts.
        id: Value<String> = computed(),
        /// Name of the pool, unique in the cluster. Each node has it in the label `node-restriction.kubernetes.io/ha-pool`.
        name: Value<String> = required().changes("the pool is renamed, and no pod is evicted").check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at the start or end", |it| it.parse::<ClusterName>().is_ok())),
        /// The control plane to join: the `access` attribute of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource().changes("if the CA changes, nodes are drained and restarted; a new endpoint restarts the kubelets without a drain; after an etcd restore, Node objects and add-ons are repaired"),
        /// Version of the kubelets. Its minor version must be that of the control plane, or at most three older. While the
        /// control plane has `emulated_version`, that version counts.
        version: Value<String> = required().changes(ROLLING_RESTART).check(text("a version such as `1.34.4`, with a minor version that `ha_control_plane` supports", |value| value.parse::<Version>().is_ok_and(|it| it.check_known().is_ok()))),
        /// The nodes, keyed by their names in Kubernetes.
        nodes: Value<BTreeMap<String, PoolNodeModel>> = required().changes("added nodes join first, then removed nodes are drained and deleted"),
        /// Labels to set on each node. Labels from other sources are kept.
        labels: Value<BTreeMap<String, String>> = optional(),
        /// Taints to set on each node. Taints from other sources are kept.
        taints: Value<Vec<TaintModel>> = optional(),
        /// Taints that a node gets once, when it joins, and that a controller removes, such as `node.cilium.io/agent-not-ready`. The pool
        /// never puts them back. A change affects only nodes that join later, and drains none.
        startup_taints: Value<Vec<TaintModel>> = optional().records_change(),
        /// Set to `external` if a cloud controller manager initialises the nodes. A new node then keeps the taint
        /// `node.cloudprovider.kubernetes.io/uninitialized` until that controller has run. The cloud must know the node's `address`.
        cloud_provider: Value<String> = optional().changes(ROLLING_RESTART).check(one_of(&["external"])),
        /// Maximum number of nodes that the pool drains at the same time.
        max_unavailable: Value<i64> = optional().default(1).records_change().check(between(1, 1000)),
        /// Settings for draining nodes. DaemonSet pods are not evicted. Data in `emptyDir` volumes is lost.
        drain: Value<DrainModel> = optional().default(Datum::Map(BTreeMap::new())).records_change(),
        /// If `true`, a destroy first drains the nodes, `max_unavailable` at a time and as `drain` specifies. Default: a destroy stops all
        /// pods at once, ignoring their disruption budgets.
        drain_on_destroy: Value<bool> = optional().records_change(),
        /// Runs a proxy for the API on each node, which the kubelet uses in place of the endpoint. It checks the API servers, and moves its
        /// clients when one fails. A pod network such as Cilium can use it too. `certificates.extra_sans` of the control plane must have
        /// `127.0.0.1`. Default: no proxy, unless `api_proxy_by_default` is set.
        api_proxy: Value<ApiProxyModel> = optional().or_computed().changes(ROLLING_RESTART),
        /// If `true`, a new pool gets a proxy although `api_proxy` is omitted, and a pool that has one keeps it. Any other pool stays as it
        /// is. Set it if the endpoint is not a virtual IP.
        api_proxy_by_default: Value<bool> = optional().records_change(),
        /// Settings of the kubelets.
        kubelet: Value<KubeletModel> = optional().changes(ROLLING_RESTART),
        /// Version and configuration of containerd. Default: the distribution's package, or `default_containerd_version`.
        container_runtime: Value<RuntimeModel> = optional().changes("nodes are drained and restarted, `max_unavailable` at a time, unless only `registries` changes"),
        /// The containerd release that the pool uses while neither `container_runtime.version` nor `packages` is set. The provider chooses
        /// it when it creates the pool, if the distribution's package is too old for `version`, no host runs Docker, and the release can
        /// be had. Otherwise it is null.
        default_containerd_version: Value<String> = optional().or_computed().changes(ROLLING_RESTART).check(text("a version such as `2.3.4`", runtime::is_version)),
        /// Distribution packages to install on each host. Set `[]` if the hosts already have everything. Default: `containerd` and the
        /// CNI reference plugins. With `container_runtime.version`, runc and the plugins come from their releases too.
        packages: Value<Vec<String>> = optional(),
        /// Registry from which the images `pause`, `kube-proxy` and `coredns/coredns` are pulled.
        registry: Value<String> = optional().default("registry.k8s.io").changes(ROLLING_RESTART).check(text("a host with an optional port and path, without `https://`", is_registry)),
        /// Uncompressed image archives that each node imports. Each key is a path on the machine that runs Terraform, and each value is
        /// the archive's SHA-256.
        image_archives: Value<BTreeMap<String, String>> = optional(),
        /// If `true`, the pool installs CoreDNS, and kube-proxy in the version of the control plane. With several pools, the first one
        /// installs them.
        network_addons: Value<bool> = optional().default(true).changes("`false` deletes the add-ons that this pool has installed"),
        /// Set to `false` to install CoreDNS without kube-proxy, for a pod network that replaces kube-proxy. Set it on all pools.
        kube_proxy: Value<bool> = optional().default(true),
        /// Version of CoreDNS. Set it alike on all pools. By default, a new cluster gets the version that kubeadm installs, but at least
        /// 1.14.2. An existing cluster keeps its version until this pool is upgraded to a later minor version.
        coredns_version: Value<String> = optional().changes("replaces the pods of CoreDNS one at a time").check(text("a version such as `1.14.6`", runtime::is_version)),
        /// Names of nodes whose machines are gone permanently. A destroy does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// If `true`, destroying the pool is refused.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// Differences from the configuration that an apply would repair, one message each. Empty if there are none.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Timeouts of the operations.
        timeouts: Value<Timeouts> = timeouts(1800, 14400, 60, 14400),
    }
}

model! {
    /// A node.
    pub(crate) struct PoolNodeModel {
        /// The machine that the node runs on. It must be reached by SSH.
        host: Value<HostModel> = required(),
        /// IP address of the node in the cluster. Default: `host.address`, which must then be an IP address.
        address: Value<String> = optional(),
        /// Labels of this node, in addition to those of the pool. They replace the pool's labels with the same key.
        labels: Value<BTreeMap<String, String>> = optional().changes(NODE_OBJECT),
        /// Taints of this node, in addition to those of the pool. They replace the pool's taints with the same key and effect.
        taints: Value<Vec<TaintModel>> = optional().changes(NODE_OBJECT),
        /// ID by which a cloud controller manager finds the machine, such as `aws:///eu-central-1a/i-0abc` or `hcloud://1234`. Default: the
        /// controller looks for the node's name.
        provider_id: Value<String> = optional().changes("it is set without a drain if the Node object has none; Kubernetes does not allow another value later").check(text("an ID such as `hcloud://1234`, without spaces", is_provider_id)),
    }
}

model! {
    /// The part of a node that other resources need. Terraform drops the other attributes when it converts a pool's `nodes`.
    pub(crate) struct NodeHostModel {
        /// The machine that the node runs on. It must be reached by SSH.
        host: Value<HostModel> = required(),
        /// IP address of the node in the cluster. Default: `host.address`, which must then be an IP address.
        address: Value<String> = optional(),
    }
}

model! {
    /// A taint, which keeps pods off the node unless they tolerate it.
    pub(crate) struct TaintModel {
        /// Key of the taint, such as `dedicated`.
        key: Value<String> = required().check(text("a label key, such as `example.com/tier`", is_label_key)),
        /// Value of the taint. Default: no value.
        value: Value<String> = optional().check(text("up to 63 letters, digits, `-`, `_` and `.`", is_label_value)),
        /// Effect on pods that do not tolerate the taint.
        effect: Value<String> = required().check(one_of(&["NoSchedule", "PreferNoSchedule", "NoExecute"])),
    }
}

model! {
    /// A proxy for the API on each node.
    pub(crate) struct ApiProxyModel {
        /// Port on which the proxy listens, at the address `127.0.0.1`.
        port: Value<u16> = optional().default(i64::from(DEFAULT_PROXY_PORT)).check(between(1024, 65_535)),
    }
}

model! {
    /// Settings for draining nodes.
    pub(crate) struct DrainModel {
        /// Maximum time for the pods of one node to be evicted. After that the apply fails, and the node stays cordoned.
        timeout: Value<Duration> = optional().default("10m").same_when(same_duration),
        /// If `true`, also evicts pods that have no controller, and after `timeout` deletes the remaining pods, ignoring their
        /// disruption budgets.
        force: Value<bool> = optional().default(false),
    }
}

impl DrainModel {
    pub(crate) fn policy(&self) -> DrainPolicy {
        DrainPolicy {
            timeout: self.timeout.or_default(),
            force: self.force.or_default(),
            ..DrainPolicy::default()
        }
    }
}

model! {
    /// Fields of a KubeletConfiguration. Unset fields have the Kubernetes defaults.
    pub(crate) struct KubeletModel {
        /// Maximum number of pods on one node.
        max_pods: Value<i64> = optional().check(between(1, 65_535)),
        /// The cgroup driver of the kubelet and containerd. Default: `systemd`.
        cgroup_driver: Value<String> = optional().check(one_of(&["systemd", "cgroupfs"])),
        /// Resources that are reserved for the system and not available to pods, such as `{ memory = "2Gi" }`.
        system_reserved: Value<BTreeMap<String, String>> = optional(),
        /// Thresholds below which the kubelet evicts pods, such as `{ "memory.available" = "500Mi" }`. The other thresholds keep their
        /// defaults, unless `config` has `mergeDefaultEvictionSettings = false`.
        eviction_hard: Value<BTreeMap<String, String>> = optional(),
        /// Other KubeletConfiguration fields under their Kubernetes names, such as `{ failSwapOn = false }`.
        config: Value<Datum> = optional(),
        /// Further command-line flags, each as one item such as `--v=2`. Flags that the pool sets are refused. Every user of the host
        /// can read them.
        extra_args: Value<Vec<String>> = optional(),
    }
}

impl NodePoolModel {
    /// Returns `api_proxy` for a configuration that omits it. An existing pool gets none, because that would drain its nodes.
    pub(super) fn default_api_proxy(&self, prior: Option<&Self>) -> Value<ApiProxyModel> {
        match (&self.api_proxy_by_default, prior) {
            (Value::Null | Value::Known(false), _) => Value::Null,
            (_, Some(prior)) if prior.api_proxy.is_null() => Value::Null,
            (Value::Unknown, _) => Value::Unknown,
            (_, Some(prior)) => prior.api_proxy.clone(),
            (_, None) => ApiProxyModel { port: DEFAULT_PROXY_PORT.into() }.into(),
        }
    }

    /// Returns `default_containerd_version` for a configuration that omits it. It is unknown if the creation of the pool will choose it.
    pub(super) fn plan_default_containerd(&self, prior: Option<&Self>) -> Value<String> {
        let is_configured =
            self.packages.is_known() || self.container_runtime.or_default().version.is_known();
        match prior {
            Some(prior) => prior.default_containerd_version.clone(),
            None if is_configured => Value::Null,
            None => Value::Unknown,
        }
    }

    /// Returns `container_runtime` with its default version.
    pub(super) fn runtime(&self) -> Value<RuntimeModel> {
        let mut runtime = or_empty(&self.container_runtime);
        let has_default = self.packages.is_null() && self.default_containerd_version.is_known();
        if let Some(it) = runtime.known_mut()
            && it.version.is_null()
            && has_default
        {
            it.version = self.default_containerd_version.clone();
        }
        runtime
    }

    /// Returns the settings of the kubelet and containerd whose change needs a drain. An unset object equals an empty one.
    pub(super) fn restart_settings(
        &self,
    ) -> (Value<KubeletModel>, Value<RuntimeModel>, Value<String>, Value<ApiProxyModel>) {
        let (mut kubelet, mut runtime) = (or_empty(&self.kubelet), self.runtime());
        if let Some(it) = kubelet.known_mut() {
            it.extra_args = or_empty(&it.extra_args);
        }
        if let Some(it) = runtime.known_mut() {
            it.registries = Value::Null;
            if let Some(proxy) = it.proxy.known_mut() {
                proxy.no_proxy = or_empty(&proxy.no_proxy);
            }
        }
        (kubelet, runtime, self.cloud_provider.clone(), self.api_proxy.clone())
    }

    /// Returns the port and the addresses of the API servers, if the nodes have a proxy that needs them.
    pub(super) fn proxied_servers(&self) -> Option<impl PartialEq + use<>> {
        let access = self.control_plane.or_default();
        let addresses: Option<Vec<_>> =
            access.hosts.known().map(|all| all.values().map(|it| it.address.clone()).collect());
        (!self.api_proxy.is_null()).then_some((access.port, addresses))
    }

    /// Returns the versions of the releases of containerd, runc and the CNI plugins.
    pub(super) fn releases(&self) -> [Value<String>; 3] {
        match self.runtime() {
            Value::Known(it) => [it.version, it.runc_version, it.cni_plugins_version],
            _ => [Value::Unknown, Value::Unknown, Value::Unknown],
        }
    }

    /// Returns the registries, whose change needs no drain.
    pub(super) fn registries(&self) -> Value<BTreeMap<String, RegistryModel>> {
        or_empty(&self.container_runtime)
            .known()
            .map_or(Value::Unknown, |it| or_empty(&it.registries))
    }
}

/// Replaces null with the empty value, and keeps an unknown value unknown.
fn or_empty<T: Clone + Default>(value: &Value<T>) -> Value<T> {
    if value.is_null() { Value::Known(T::default()) } else { value.clone() }
}

/// Returns the nodes, or nothing while `nodes` is unknown.
pub(super) fn nodes(model: &NodePoolModel) -> impl Iterator<Item = (&String, &PoolNodeModel)> {
    model.nodes.known().into_iter().flatten()
}
