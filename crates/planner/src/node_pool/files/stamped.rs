//! The text from which the restart stamp of a node is computed. It is never written to a host.
//!
//! Do not correct or share this code: any change of its output drains every node of every existing pool. It renders the files of the
//! release that introduced pools, whose stamps are on the hosts. A new setting that needs a restart goes into `later_settings`, and must
//! add nothing while it is unset.

use serde_json::{Value, json};

use super::{ClusterSettings, HostSettings, Settings};

const HEADER: &str = "# Written by terraform-provider-ha. The next apply undoes changes.";

impl Settings {
    /// Returns names and texts that change exactly when a setting changes that needs a drain and a restart.
    pub fn stamped_files(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
        has_resolved: bool,
    ) -> Vec<(&'static str, String)> {
        let kubelet = kubelet_config(self, cluster, has_resolved);
        let v6 = if cluster.pod_cidrs.iter().any(|it| it.is_v6()) {
            "net.ipv6.conf.all.forwarding = 1\n-net.bridge.bridge-nf-call-ip6tables = 1\n"
        } else {
            ""
        };
        let sysctl = format!(
            "{HEADER}\nnet.ipv4.ip_forward = 1\n-net.bridge.bridge-nf-call-iptables = 1\n{v6}"
        );
        let uses_systemd = kubelet["cgroupDriver"] == "systemd";
        let mut files = vec![
            ("/etc/kubelet/ca.crt", cluster.ca.clone()),
            ("/etc/sysctl.d/90-kubelet.conf", sysctl),
            ("/etc/kubelet/config.json", format!("{kubelet:#}\n")),
            ("/etc/kubelet/containerd.toml", runtime_config(self, uses_systemd)),
            ("/etc/systemd/system/containerd.service", runtime_unit(self, host)),
            ("/etc/systemd/system/kubelet.service", kubelet_unit(self, cluster, host)),
        ];
        files.extend(later_settings(self));
        files
    }
}

/// Returns one entry for each later setting that is set. Default versions are left out, because they change with the provider.
fn later_settings(settings: &Settings) -> impl Iterator<Item = (&'static str, String)> {
    let (arguments, runtime) = (&settings.kubelet_arguments, &settings.runtime);
    let all = [
        ("extra_args", (!arguments.is_empty()).then(|| json!(arguments).to_string())),
        ("cloud_provider", settings.has_cloud_provider.then(|| "external".to_owned())),
        ("proxy", runtime.proxy.as_ref().map(|it| json!([it.url, it.no_proxy]).to_string())),
        ("api_proxy", settings.api_proxy.map(|it| it.to_string())),
        ("runc_version", runtime.tools.runc.clone()),
        ("cni_plugins_version", runtime.tools.cni_plugins.clone()),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

fn kubelet_config(settings: &Settings, cluster: &ClusterSettings, has_resolved: bool) -> Value {
    let mut kubelet = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": { "enabled": false },
            "webhook": { "enabled": true },
            "x509": { "clientCAFile": "/etc/kubelet/ca.crt" },
        },
        "authorization": { "mode": "Webhook" },
        "cgroupDriver": "systemd",
        "clusterDNS": [cluster.dns_address()],
        "clusterDomain": cluster.domain,
        "rotateCertificates": true,
        "serverTLSBootstrap": true,
    });
    if has_resolved {
        kubelet["resolvConf"] = "/run/systemd/resolve/resolv.conf".into();
    }
    for (field, value) in &settings.kubelet {
        kubelet[field] = value.clone();
    }
    kubelet
}

fn runtime_config(settings: &Settings, uses_systemd: bool) -> String {
    let (cri, registry, more) =
        (r#"plugins."io.containerd.grpc.v1.cri""#, &settings.registry, &settings.runtime.config);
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

fn runtime_unit(settings: &Settings, host: &HostSettings) -> String {
    let directory = match &settings.runtime.version {
        Some(version) => format!("{}/containerd/{version}/", host.binaries),
        None => String::new(),
    };
    let service = format!(
        "\
Type=notify
ExecStartPre=-modprobe -a overlay br_netfilter
ExecStartPre=-/lib/systemd/systemd-sysctl /etc/sysctl.d/90-kubelet.conf
ExecStartPre=mkdir -p /opt/cni/bin
ExecStartPre=-cp -ru /usr/lib/cni/. /usr/libexec/cni/. /opt/cni/bin
ExecStart={directory}containerd --config /etc/kubelet/containerd.toml
Delegate=yes
KillMode=process
TasksMax=infinity
LimitNOFILE=1048576
OOMScoreAdjust=-999"
    );
    unit("containerd", "network-online.target", &service)
}

fn kubelet_unit(settings: &Settings, cluster: &ClusterSettings, host: &HostSettings) -> String {
    let (version, HostSettings { name, address, binaries }) = (settings.version, host);
    let service = format!(
        "ExecStart=\"{binaries}/kubernetes/{version}/kubelet\" --config=/etc/kubelet/config.json \
         --bootstrap-kubeconfig=/etc/kubelet/bootstrap.conf --kubeconfig=/etc/kubelet/kubelet.conf \
         --hostname-override={name} --node-ip={address}\nLimitCORE=0"
    );
    unit(&format!("kubelet of {}", cluster.endpoint), "containerd.service", &service)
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
