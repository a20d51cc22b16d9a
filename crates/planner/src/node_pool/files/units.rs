//! The systemd units of containerd and the kubelet.

use formats::service::{
    CLUSTER_DESTINATIONS, render_arguments, render_proxy_exceptions, render_variable,
};

use super::proxy::{cluster_destinations, endpoint_host};
use super::{ClusterSettings, HEADER, HostSettings, Runtime, Settings, paths};
use crate::node_pool::desired::software::{Family, Tool};
use crate::node_pool::observed::kernel::MODULES;

/// The arguments of containerd.
pub(super) const RUNTIME_ARGUMENTS: [&str; 2] = ["--config", paths::RUNTIME_CONFIG];

/// Kubelet flags that the user cannot pass, because they override a setting of the pool or have no effect on a Node object that the
/// pool has created. Each has the attribute to use instead, if there is one.
pub const RESERVED_FLAGS: [(&str, Option<&str>); 22] = [
    ("anonymous-auth", None),
    ("authentication-token-webhook", None),
    ("authorization-mode", None),
    ("bootstrap-kubeconfig", None),
    ("cert-dir", None),
    ("cgroup-driver", Some("`kubelet.cgroup_driver`")),
    ("client-ca-file", None),
    ("cloud-provider", Some("`cloud_provider`")),
    ("config", Some("`kubelet.config`")),
    ("container-runtime-endpoint", None),
    ("hostname-override", Some("the node's key in `nodes`")),
    ("kubeconfig", None),
    ("node-ip", Some("the node's `address`")),
    ("node-labels", Some("`labels`")),
    ("provider-id", Some("the node's `provider_id`")),
    ("register-node", None),
    ("register-with-taints", Some("`taints` or `startup_taints`")),
    ("root-dir", None),
    ("rotate-certificates", None),
    ("rotate-server-certificates", None),
    ("tls-cert-file", None),
    ("tls-private-key-file", None),
];

/// The reserved flags as hardening guides list them. Every kubelet has these settings.
pub const DEFAULT_FLAGS: [&str; 5] = [
    "--anonymous-auth=false",
    "--authentication-token-webhook=true",
    "--authorization-mode=Webhook",
    "--rotate-certificates=true",
    "--rotate-server-certificates=true",
];

/// The search path that systemd gives to services.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Kernel modules whose absence containerd would not notice, each with a file that exists if the module is loaded or built in.
const NETWORK_MODULES: [(&str, &str); 2] = [
    ("br_netfilter", "/proc/sys/net/bridge/bridge-nf-call-iptables"),
    ("nf_conntrack", "/proc/sys/net/netfilter/nf_conntrack_max"),
];

/// Renders the containerd unit. It copies the CNI reference plugins to `/opt/cni/bin`, where network add-ons expect them.
/// `KillMode=process` lets containers survive a restart.
pub(super) fn runtime(
    runtime: &Runtime,
    cluster: &ClusterSettings,
    host: &HostSettings,
    family: Family,
) -> String {
    let release = runtime.version.as_ref().map(|it| format!("{}/containerd/{it}", host.binaries));
    let mut lines = vec!["Type=notify".to_owned()];
    if let Some(release) = &release {
        // containerd looks for its shim in PATH before it looks next to itself, and the shim of another version may start no pod.
        let runc = runtime.tools.directory(Tool::Runc, &host.binaries);
        lines.push(render_variable("PATH", &format!("{release}:{runc}:{SYSTEM_PATH}")));
    }
    for (name, value) in runtime.proxy.iter().flat_map(|it| it.variables(cluster, host)) {
        lines.push(render_variable(name, &value));
    }
    lines.extend(load_modules());
    lines.push(format!("ExecStartPre=-/lib/systemd/systemd-sysctl {}", paths::SYSCTL));
    lines.push("ExecStartPre=mkdir -p /opt/cni/bin".to_owned());
    lines.push("ExecStartPre=-cp -ru /usr/lib/cni/. /usr/libexec/cni/. /opt/cni/bin".to_owned());
    if release.is_some() || !family.offers(Tool::CniPlugins) {
        // The release comes last and ignores the age of the files, so it wins over a package, also after a downgrade.
        let plugins = runtime.tools.directory(Tool::CniPlugins, &host.binaries) + "/.";
        lines.push(format!("ExecStartPre=-cp -rfL {} /opt/cni/bin", render_arguments(&[plugins])));
    }
    let program = release
        .map_or_else(|| "containerd".to_owned(), |it| render_arguments(&[it + "/containerd"]));
    lines.push(format!(
        "\
ExecStart={program} {}
Delegate=yes
KillMode=process
TasksMax=infinity
LimitNOFILE=1048576
OOMScoreAdjust=-999",
        RUNTIME_ARGUMENTS.join(" ")
    ));
    if runtime.proxy.is_none() {
        let direct = cluster_destinations(cluster, host).join(",");
        lines.push(render_proxy_exceptions("containerd", &direct));
    }
    unit("containerd", "network-online.target", &lines.join("\n"))
}

/// Returns the lines that load the kernel modules and verify the result. The status of `modprobe` says nothing where the modules are
/// built in, or where a container has no `modprobe`.
///
/// A start fails if a module is missing that an earlier start has found, for example after a kernel update without the package of
/// extra modules. The node would otherwise be Ready with a broken network. A node that has always run without the module keeps starting.
fn load_modules() -> Vec<String> {
    let mut lines = vec![format!("ExecStartPre=-modprobe -a {}", MODULES.join(" "))];
    for (module, proof) in NETWORK_MODULES {
        let marker = format!("{}/needs-{module}", paths::CONFIG);
        lines.push(format!("ExecStartPre=test -e {proof} -o ! -e {marker}"));
        lines.push(format!("ExecStartPre=-cp {proof} {marker}"));
    }
    lines
}

/// Returns the arguments of the kubelet. `--node-ip` is also set with a cloud provider: the kubelet then reports that address, and can
/// request its serving certificate, before a cloud controller manager runs. That controller in turn keeps the address as the node's first
/// one.
pub(super) fn kubelet_arguments(settings: &Settings, host: &HostSettings) -> Vec<String> {
    [own_arguments(settings, host), settings.kubelet_arguments.clone()].concat()
}

/// Returns the arguments that the pool sets. They need no quotes in a unit.
fn own_arguments(settings: &Settings, host: &HostSettings) -> Vec<String> {
    let mut words = vec![
        format!("--config={}", paths::KUBELET_CONFIG),
        format!("--bootstrap-kubeconfig={}", paths::BOOTSTRAP),
        format!("--kubeconfig={}", paths::KUBECONFIG),
        format!("--hostname-override={}", host.name),
        format!("--node-ip={}", host.address),
    ];
    if settings.has_cloud_provider {
        words.push("--cloud-provider=external".to_owned());
    }
    words
}

/// Renders the kubelet unit.
pub(super) fn kubelet(
    settings: &Settings,
    cluster: &ClusterSettings,
    host: &HostSettings,
) -> String {
    let program = format!("{}/kubernetes/{}/kubelet", host.binaries, settings.version);
    let mut words = vec![render_arguments(&[program])];
    words.extend(own_arguments(settings, host));
    if !settings.kubelet_arguments.is_empty() {
        words.push(render_arguments(&settings.kubelet_arguments));
    }
    let direct = format!("{CLUSTER_DESTINATIONS},{}", endpoint_host(cluster));
    let exceptions = render_proxy_exceptions("kubelet", &direct);
    let service = format!("ExecStart={}\nLimitCORE=0\n{exceptions}", words.join(" "));
    unit(&format!("kubelet of {}", cluster.endpoint), "containerd.service", &service)
}

/// Chooses the installed release whose `ctr` fits the containerd that this unit starts. `None` stands for the distribution's package.
/// The `ctr` of containerd 2 cannot import images into containerd 1.6.
///
/// If the unit is missing or names none of the releases, the configured release is chosen, or else any other.
#[must_use]
pub fn release_of_client<'a>(
    runtime_unit: &str,
    installed: &'a [String],
    configured: Option<&str>,
) -> Option<&'a str> {
    let command =
        runtime_unit.lines().find_map(|it| it.strip_prefix("ExecStart=")).unwrap_or_default();
    if command.starts_with("containerd ") {
        return None;
    }
    let releases = || installed.iter().map(String::as_str);
    releases()
        .find(|it| command.contains(&format!("/containerd/{it}/containerd")))
        .or_else(|| releases().find(|it| Some(*it) == configured))
        .or_else(|| releases().next_back())
}

/// Rewrites the containerd unit so that stopping the service also kills its shims. Used on a host that leaves the pool.
///
/// Also shortens the stop timeout. In a container with cgroup v1, systemd may not notice that a killed shim has exited, and then waits
/// until the timeout expires.
#[must_use]
pub fn with_shims_killed_on_stop(runtime_unit: &str) -> String {
    runtime_unit.replace("\nKillMode=process\n", "\nKillMode=mixed\nTimeoutStopSec=10s\n")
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
