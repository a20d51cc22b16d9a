//! The units and configuration files of a node.

use std::net::IpAddr;

use serde_json::{Map, Value, json};

use crate::kubernetes::{Cidr, Version};
use crate::name::Name;

/// Where things are on a node.
pub mod paths {
    /// All that the pool writes, but for units.
    pub const CONFIG: &str = "/etc/kubelet";
    /// The KubeletConfiguration.
    pub const KUBELET_CONFIG: &str = "/etc/kubelet/config.json";
    /// The CAs of the cluster.
    pub const CA: &str = "/etc/kubelet/ca.crt";
    /// What the kubelet asks for its certificate with.
    pub const BOOTSTRAP: &str = "/etc/kubelet/bootstrap.conf";
    /// Written by the kubelet.
    pub const KUBECONFIG: &str = "/etc/kubelet/kubelet.conf";
    /// An empty file for each archive that was imported, by its digest.
    pub const IMAGES: &str = "/etc/kubelet/images";
    /// Storage drivers expect it here.
    pub const STATE: &str = "/var/lib/kubelet";
    /// Settings of the kernel.
    pub const SYSCTL: &str = "/etc/sysctl.d/90-kubelet.conf";
    /// The name servers behind the stub of systemd-resolved, which pods cannot reach.
    pub const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
    /// Takes precedence over the unit of a package.
    pub const RUNTIME_UNIT: &str = "/etc/systemd/system/containerd.service";
}

/// Fields of a KubeletConfiguration that the pool depends on.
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

/// What nodes have to know of their control plane.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Of the control plane.
    pub name: String,
    /// Of its API servers.
    pub version: Version,
    /// `host:port`
    pub endpoint: String,
    /// Its CAs in PEM.
    pub ca: String,
    /// One at least.
    pub service_cidrs: Vec<Cidr>,
    /// Likewise.
    pub pod_cidrs: Vec<Cidr>,
    /// Of services.
    pub domain: String,
    /// `extra_args` of its controller managers.
    pub controller_arguments: Vec<String>,
}

impl ClusterSettings {
    /// The tenth address of services, by convention.
    pub(super) fn dns_address(&self) -> Option<IpAddr> {
        self.service_cidrs.first().map(|it| it.at(10))
    }

    /// How many nodes can have a range of pod addresses.
    pub fn most_nodes(&self) -> usize {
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

    /// What every kubelet has that finds the CAs at this path.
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

/// What all nodes of a pool run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Of the kubelets.
    pub version: Version,
    /// Fields of the KubeletConfiguration.
    pub kubelet: Map<String, Value>,
    /// Of containerd.
    pub runtime: Runtime,
    /// Stands before the name of each image.
    pub registry: String,
}

/// Which containerd, and how it is configured.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// Of a release. None: that of the distribution.
    pub version: Option<String>,
    /// TOML that continues the table of the CRI plugin.
    pub config: String,
}

/// What differs between the nodes.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// Of the Node object.
    pub name: Name,
    /// Where the cluster reaches it.
    pub address: IpAddr,
    /// Where the host keeps binaries.
    pub binaries: String,
}

impl Settings {
    /// Where the binaries of containerd are. None: in the directories of the system.
    fn runtime_directory(&self, host: &HostSettings) -> Option<String> {
        Some(format!("{}/containerd/{}", host.binaries, self.runtime.version.as_ref()?))
    }

    /// Whether a check of the kubelet, such as `failSwapOn`, is left on.
    pub fn checks(&self, field: &str) -> bool {
        self.kubelet.get(field) != Some(&Value::Bool(false))
    }

    /// Paths and contents. The paths are always the same.
    pub fn files(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
        has_resolved: bool,
    ) -> [(&'static str, String); 6] {
        let mut kubelet = cluster.kubelet_configuration(paths::CA);
        if has_resolved {
            kubelet["resolvConf"] = paths::RESOLVED.into();
        }
        for (field, value) in &self.kubelet {
            kubelet[field] = value.clone();
        }
        let has_v6 = cluster.pod_cidrs.iter().any(|it| it.is_v6());
        let v6 = if has_v6 {
            "net.ipv6.conf.all.forwarding = 1\n-net.bridge.bridge-nf-call-ip6tables = 1\n"
        } else {
            ""
        };
        [
            (paths::CA, cluster.ca.clone()),
            (
                paths::SYSCTL,
                format!(
                    "{HEADER}\nnet.ipv4.ip_forward = 1\n-net.bridge.bridge-nf-call-iptables = 1\n{v6}"
                ),
            ),
            (paths::KUBELET_CONFIG, format!("{kubelet:#}\n")),
            (
                "/etc/kubelet/containerd.toml",
                self.runtime_config(kubelet["cgroupDriver"] == "systemd"),
            ),
            (paths::RUNTIME_UNIT, self.runtime_unit(host)),
            ("/etc/systemd/system/kubelet.service", self.kubelet_unit(cluster, host)),
        ]
    }

    /// containerd 2 reads version 2 as well.
    fn runtime_config(&self, uses_systemd: bool) -> String {
        let (cri, registry, more) =
            (r#"plugins."io.containerd.grpc.v1.cri""#, &self.registry, &self.runtime.config);
        format!(
            r#"{HEADER}
version = 2

[{cri}.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[{cri}.containerd.runtimes.runc.options]
SystemdCgroup = {uses_systemd}

[{cri}.cni]
bin_dir = "/opt/cni/bin"

[{cri}.registry]
config_path = "/etc/containerd/certs.d"

[{cri}]
sandbox_image = "{registry}/pause:3.10.1"
{more}
"#
        )
    }

    /// Network add-ons expect the reference plugins next to their own. With `KillMode=process` containers outlive a restart.
    fn runtime_unit(&self, host: &HostSettings) -> String {
        let directory = self.runtime_directory(host).map(|it| it + "/").unwrap_or_default();
        let service = format!(
            "\
Type=notify
ExecStartPre=-modprobe -a overlay br_netfilter
ExecStartPre=-/lib/systemd/systemd-sysctl {}
ExecStartPre=mkdir -p /opt/cni/bin
ExecStartPre=-cp -ru /usr/lib/cni/. /usr/libexec/cni/. /opt/cni/bin
ExecStart={directory}containerd --config /etc/kubelet/containerd.toml
Delegate=yes
KillMode=process
TasksMax=infinity
LimitNOFILE=1048576
OOMScoreAdjust=-999",
            paths::SYSCTL
        );
        unit("containerd", "network-online.target", &service)
    }

    /// The endpoint is in its description, so that another one restarts it.
    fn kubelet_unit(
        &self,
        cluster: &ClusterSettings,
        HostSettings { name, address, binaries }: &HostSettings,
    ) -> String {
        let (version, bootstrap, kubeconfig) = (self.version, paths::BOOTSTRAP, paths::KUBECONFIG);
        let service = format!(
            "ExecStart=\"{binaries}/kubernetes/{version}/kubelet\" --config=/etc/kubelet/config.json \
             --bootstrap-kubeconfig={bootstrap} --kubeconfig={kubeconfig} --hostname-override={name} --node-ip={address}\nLimitCORE=0"
        );
        unit(&format!("kubelet of {}", cluster.endpoint), "containerd.service", &service)
    }
}

/// The unit of containerd on a host that leaves: whatever the runtime has started ends with it.
#[must_use]
pub fn ending_shims(runtime_unit: &str) -> String {
    runtime_unit.replace("\nKillMode=process\n", "\nKillMode=mixed\n")
}

fn unit(description: &str, after: &str, service: &str) -> String {
    format!(
        "{HEADER}
[Unit]
Description={description}
After={after}
Wants={after}
StartLimitIntervalSec=0

[Service]
{service}
Restart=always
RestartSec=2s

[Install]
WantedBy=multi-user.target
"
    )
}
