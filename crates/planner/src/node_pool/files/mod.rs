//! The units and configuration files of a node.
//!
//! [`Settings::files`] renders the files that containerd and the kubelet read when they start. [`Settings::start_settings`] decides
//! whether they have to restart. The files of [`registries`] are read at each pull, and need no restart.

pub mod api_proxy;
pub mod drop_ins;
pub mod firewall;
mod launches;
mod ports;
mod proxy;
pub mod registries;
#[cfg(test)]
mod tests;
mod top_level_keys;
mod units;
mod unknown_fields;

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Map, Value, json};

pub use self::launches::StartSettings;
pub use self::proxy::Proxy;
use self::registries::Registry;
pub use self::top_level_keys::top_level_keys;
pub use self::units::{
    DEFAULT_FLAGS, RESERVED_FLAGS, release_of_client, with_shims_killed_on_stop,
};
pub use self::unknown_fields::{unknown_to_containerd, unknown_to_kubelet};
use super::desired::software::{Family, ToolVersions};
use crate::control_plane::{Cidr, Version};
use crate::name::Name;

/// Paths of files and directories on a node.
pub mod paths {
    /// Directory for the pool's configuration files, except the units and the sysctl file.
    pub const CONFIG: &str = "/etc/kubelet";
    /// The KubeletConfiguration file.
    pub const KUBELET_CONFIG: &str = "/etc/kubelet/config.json";
    /// The configuration file of containerd.
    pub const RUNTIME_CONFIG: &str = "/etc/kubelet/containerd.toml";
    /// The CA bundle of the cluster.
    pub const CA: &str = "/etc/kubelet/ca.crt";
    /// The bootstrap kubeconfig, with which the kubelet requests its client certificate.
    pub const BOOTSTRAP: &str = "/etc/kubelet/bootstrap.conf";
    /// The kubeconfig that the kubelet writes after bootstrapping.
    pub const KUBECONFIG: &str = "/etc/kubelet/kubelet.conf";
    /// Directory with an empty marker file for each imported image archive, named after the archive's digest.
    pub const IMAGES: &str = "/etc/kubelet/images";
    /// The kubelet's state directory. Storage drivers expect this path.
    pub const STATE: &str = "/var/lib/kubelet";
    /// The files in which a kubelet records the processors and the memory that it has assigned to containers.
    pub const CHECKPOINTS: [&str; 2] =
        ["/var/lib/kubelet/cpu_manager_state", "/var/lib/kubelet/memory_manager_state"];
    /// The entries that a kubelet or the pool creates in [`STATE`].
    pub const STATE_ENTRIES: [&str; 16] = [
        "pki",
        "config.json",
        "actuated_pods_state",
        "allocated_pods_state",
        "checkpoints",
        "cpu_manager_state",
        "device-plugins",
        "dra_manager_state",
        "graceful_node_shutdown_state",
        "image_manager",
        "memory_manager_state",
        "plugins",
        "plugins_registry",
        "pod-resources",
        "pods",
        "pods-api",
    ];
    /// The sysctl settings for pod networking.
    pub const SYSCTL: &str = "/etc/sysctl.d/90-kubelet.conf";
    /// The list of systemd-resolved's upstream name servers. Pods need it because they cannot reach the stub resolver.
    pub const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
    /// The pool's containerd unit, which takes precedence over the unit from a package.
    pub const RUNTIME_UNIT: &str = "/etc/systemd/system/containerd.service";
    /// The settings of the proxy for the API.
    pub const API_PROXY: &str = "/etc/kubelet/api-proxy.json";
    /// The work that the pool has postponed, because Kubernetes has refused writes.
    pub const BACKLOG: &str = "/etc/kubelet/postponed.json";
    /// The DaemonSets whose pods were Ready before the node's last change.
    pub const DAEMON_SETS: &str = "/etc/kubelet/daemon-sets.json";
    /// The kubelet unit.
    pub const KUBELET_UNIT: &str = "/etc/systemd/system/kubelet.service";
    /// Directory in which containerd looks for the settings of each registry.
    pub const REGISTRIES: &str = "/etc/containerd/certs.d";
    /// The registry credentials that the kubelet passes to containerd.
    pub const KUBELET_CREDENTIALS: &str = "/var/lib/kubelet/config.json";
}

/// KubeletConfiguration fields that the pool depends on, so the user cannot override them.
pub const RESERVED_FIELDS: [&str; 7] = [
    "apiVersion",
    "kind",
    "authentication",
    "authorization",
    "containerRuntimeEndpoint",
    "rotateCertificates",
    "serverTLSBootstrap",
];

const HEADER: &str = "# Written by terraform-provider-ha. The next apply undoes changes.";

/// The values that a kubelet sets when it starts. With `protectKernelDefaults` it exits instead, unless the kernel has them already
/// (`setupKernelTunables` in `pkg/kubelet/cm/container_manager_linux.go`).
const KERNEL_DEFAULTS: &str = "\
vm.overcommit_memory = 1
vm.panic_on_oom = 0
kernel.panic = 10
kernel.panic_on_oops = 1
kernel.keys.root_maxkeys = 1000000
kernel.keys.root_maxbytes = 25000000
";

/// The control plane settings that nodes depend on.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Name of the control plane.
    pub name: String,
    /// Version of the API servers.
    pub version: Version,
    /// The earlier minor version that the API servers emulate.
    pub emulated: Option<u16>,
    /// Endpoint of the Kubernetes API, as `host:port`.
    pub endpoint: String,
    /// CA bundle of the cluster, in PEM.
    pub ca: String,
    /// Address ranges of Services. Never empty.
    pub service_cidrs: Vec<Cidr>,
    /// Address ranges of pods. Never empty.
    pub pod_cidrs: Vec<Cidr>,
    /// DNS domain of Services.
    pub domain: String,
    /// The `extra_args` of the controller managers.
    pub controller_arguments: Vec<String>,
}

impl ClusterSettings {
    /// Returns the address of the cluster DNS Service, which is in the first Service range.
    pub(super) fn dns_address(&self) -> Option<IpAddr> {
        self.service_cidrs.first().map(|it| it.dns_address())
    }

    /// Returns the maximum number of nodes that can be assigned a pod address range.
    pub fn max_nodes(&self) -> usize {
        let flag = |name: &str| {
            self.controller_arguments.iter().rev().find_map(|it| it.strip_prefix(name))
        };
        let ranges =
            self.pod_cidrs.iter().filter(|_| flag("--allocate-node-cidrs=") != Some("false"));
        let counts = ranges.filter_map(|range| {
            let (family, usual) = if range.is_v6() { (6, 64) } else { (4, 24) };
            let size = flag(&format!("--node-cidr-mask-size-ipv{family}="))
                .or(flag("--node-cidr-mask-size="));
            let size: u8 = size.and_then(|it| it.parse().ok()).unwrap_or(usual);
            1_usize.checked_shl(size.saturating_sub(range.length()).into())
        });
        counts.min().unwrap_or(usize::MAX)
    }

    /// Returns the base KubeletConfiguration for a kubelet whose CA bundle is at the path `ca`.
    pub(super) fn kubelet_configuration(&self, ca: &str) -> Value {
        json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {
                "anonymous": { "enabled": false },
                "webhook": { "enabled": true },
                "x509": { "clientCAFile": ca },
            },
            "authorization": { "mode": "Webhook" },
            "cgroupDriver": "systemd",
            "clusterDNS": [self.dns_address()],
            "clusterDomain": self.domain,
            "rotateCertificates": true,
            "serverTLSBootstrap": true,
        })
    }
}

/// Settings that all nodes of a pool share.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Version of the kubelets.
    pub version: Version,
    /// KubeletConfiguration fields that the user has set.
    pub kubelet: Map<String, Value>,
    /// Further command-line arguments of the kubelet.
    pub kubelet_arguments: Vec<String>,
    /// True if an external cloud controller manager initialises the nodes.
    pub has_cloud_provider: bool,
    /// Version and configuration of containerd.
    pub runtime: Runtime,
    /// The port of the node's proxy for the API. `None` if the kubelet connects to the endpoint.
    pub api_proxy: Option<u16>,
    /// Registry prefix of all image names.
    pub registry: String,
}

/// Version and configuration of containerd.
#[derive(Clone, Debug, Default)]
pub struct Runtime {
    /// Version of the upstream release to install. `None` selects the distribution's package.
    pub version: Option<String>,
    /// The versions of runc and the CNI plugins that the user has set.
    pub tools: ToolVersions,
    /// TOML that is appended to the table of the CRI plugin.
    pub config: String,
    /// The HTTP proxy through which images are pulled.
    pub proxy: Option<Proxy>,
    /// Mirrors, CAs and credentials, by the registry's name in image references.
    pub registries: BTreeMap<String, Registry>,
}

/// Settings that are specific to one node.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// Name of the Node object.
    pub name: Name,
    /// IP address at which the cluster reaches the node.
    pub address: IpAddr,
    /// Directory in which the host keeps binaries.
    pub binaries: String,
}

impl Settings {
    /// Returns true unless the user has disabled this startup check of the kubelet, such as `failSwapOn`.
    pub fn is_check_enabled(&self, field: &str) -> bool {
        self.kubelet.get(field) != Some(&Value::Bool(false))
    }

    /// Returns true if the kubelet and containerd use the cgroup driver `systemd`.
    pub fn uses_systemd_cgroups(&self) -> bool {
        self.kubelet.get("cgroupDriver").is_none_or(|it| it == "systemd")
    }

    /// Returns true if the kubelet may refuse to set the kernel's values itself.
    fn protects_kernel_defaults(&self) -> bool {
        let is_flag = |it: &String| it.replace('_', "-").starts_with("--protect-kernel-defaults");
        self.kubelet.get("protectKernelDefaults") == Some(&Value::Bool(true))
            || self.kubelet_arguments.iter().any(is_flag)
    }

    /// Renders the path and content of each file of a node. The paths do not depend on the settings.
    ///
    /// A changed rendering is written to running nodes without a restart, so it must also work for a node that reboots before its next
    /// rollout.
    pub fn files(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
        has_resolved: bool,
        family: Family,
    ) -> [(&'static str, String); 6] {
        [
            (paths::CA, cluster.ca.clone()),
            (paths::SYSCTL, sysctl(cluster, self.protects_kernel_defaults())),
            (paths::KUBELET_CONFIG, self.kubelet_config(cluster, has_resolved)),
            (paths::RUNTIME_CONFIG, self.runtime_config()),
            (paths::RUNTIME_UNIT, units::runtime(&self.runtime, cluster, host, family)),
            (paths::KUBELET_UNIT, units::kubelet(self, cluster, host)),
        ]
    }

    fn kubelet_config(&self, cluster: &ClusterSettings, has_resolved: bool) -> String {
        let mut kubelet = cluster.kubelet_configuration(paths::CA);
        if has_resolved {
            kubelet["resolvConf"] = paths::RESOLVED.into();
        }
        // Otherwise one threshold would turn off all others, such as those for a full disk.
        if self.kubelet.contains_key("evictionHard") {
            kubelet["mergeDefaultEvictionSettings"] = true.into();
        }
        for (field, value) in &self.kubelet {
            kubelet[field] = value.clone();
        }
        format!("{kubelet:#}\n")
    }

    /// Renders the containerd configuration in format version 2, which both containerd 1 and 2 read. Without `required_plugins`,
    /// containerd would only log a mistake in the CRI settings, and run without serving the kubelet.
    fn runtime_config(&self) -> String {
        let (cri, registry, more) =
            (r#"plugins."io.containerd.grpc.v1.cri""#, &self.registry, &self.runtime.config);
        let (uses_systemd, registries) = (self.uses_systemd_cgroups(), paths::REGISTRIES);
        format!(
            r#"{HEADER}
version = 2
required_plugins = ["io.containerd.grpc.v1.cri"]

[{cri}.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[{cri}.containerd.runtimes.runc.options]
SystemdCgroup = {uses_systemd}

[{cri}.cni]
bin_dir = "/opt/cni/bin"

[{cri}.registry]
config_path = "{registries}"

[{cri}]
sandbox_image = "{registry}/pause:3.10.1"
{more}
"#
        )
    }
}

/// Renders the sysctl file. It leaves `accept_ra` alone: the value for all interfaces has no effect, and the default for new ones would
/// let pods advertise routes to their node.
fn sysctl(cluster: &ClusterSettings, has_kernel_defaults: bool) -> String {
    let v6 = if cluster.pod_cidrs.iter().any(|it| it.is_v6()) {
        "net.ipv6.conf.all.forwarding = 1\n-net.bridge.bridge-nf-call-ip6tables = 1\n"
    } else {
        ""
    };
    let defaults = if has_kernel_defaults { KERNEL_DEFAULTS } else { "" };
    format!(
        "{HEADER}\nnet.ipv4.ip_forward = 1\n-net.bridge.bridge-nf-call-iptables = 1\n{v6}{defaults}"
    )
}
