//! The units and configuration files of a node.

use std::net::IpAddr;

use serde_json::{Map, Value, json};

use crate::control_plane::{Cidr, Version};
use crate::name::Name;

/// Paths of files and directories on a node.
pub mod paths {
    /// Directory for the pool's configuration files, except the units and the sysctl file.
    pub const CONFIG: &str = "/etc/kubelet";
    /// The KubeletConfiguration file.
    pub const KUBELET_CONFIG: &str = "/etc/kubelet/config.json";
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
    /// The sysctl settings for pod networking.
    pub const SYSCTL: &str = "/etc/sysctl.d/90-kubelet.conf";
    /// The list of systemd-resolved's upstream name servers. Pods need it because they cannot reach the stub resolver.
    pub const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
    /// The pool's containerd unit, which takes precedence over the unit from a package.
    pub const RUNTIME_UNIT: &str = "/etc/systemd/system/containerd.service";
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

/// The control plane settings that nodes depend on.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Name of the control plane.
    pub name: String,
    /// Version of the API servers.
    pub version: Version,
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
    /// Returns the address of the cluster DNS Service: by convention, the tenth address of the first Service range.
    pub(super) fn dns_address(&self) -> Option<IpAddr> {
        self.service_cidrs.first().map(|it| it.at(10))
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
    /// Version and configuration of containerd.
    pub runtime: Runtime,
    /// Registry prefix of all image names.
    pub registry: String,
}

/// Version and configuration of containerd.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// Version of the upstream release to install. `None` selects the distribution's package.
    pub version: Option<String>,
    /// TOML that is appended to the table of the CRI plugin.
    pub config: String,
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
    /// Returns the directory of the containerd release's binaries, or `None` if the distribution's package is used.
    fn runtime_directory(&self, host: &HostSettings) -> Option<String> {
        Some(format!("{}/containerd/{}", host.binaries, self.runtime.version.as_ref()?))
    }

    /// Returns true unless the user has disabled this startup check of the kubelet, such as `failSwapOn`.
    pub fn is_check_enabled(&self, field: &str) -> bool {
        self.kubelet.get(field) != Some(&Value::Bool(false))
    }

    /// Renders the path and content of each file of a node. The paths do not depend on the settings.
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

    /// Renders the containerd configuration in format version 2, which both containerd 1 and 2 read.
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

    /// Renders the containerd unit. It copies the CNI reference plugins to `/opt/cni/bin`, where network add-ons expect them.
    /// `KillMode=process` lets containers survive a restart.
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

    /// Renders the kubelet unit. The description contains the API endpoint, so that changing the endpoint restarts the kubelet.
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

/// Rewrites the containerd unit so that stopping the service also kills its shims. Used on a host that leaves the pool.
#[must_use]
pub fn with_shims_killed_on_stop(runtime_unit: &str) -> String {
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
