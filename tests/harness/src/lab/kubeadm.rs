//! A cluster that the real kubeadm builds on hosts of a lab. Its endpoint is the lab's virtual IP.

use std::path::PathBuf;
use std::{fs, thread};

use serde_json::{Value, json};

use crate::binaries::binaries;
use crate::lab::Lab;
use crate::lab::program::run;
use crate::paths;
use crate::versions::{ETCD, KUBERNETES};

/// The unit from the kubeadm packages, with the additional flags that a lab host needs.
const KUBELET: &str = "[Service]
Restart=always
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf \
--config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS --cgroup-driver=cgroupfs --fail-cgroupv1=false --eviction-hard= --image-gc-high-threshold=100
";

const CONTAINERD: &str = r#"version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.k8s.io/pause:3.10.1"
restrict_oom_score_adj = true
cni.bin_dir = "/opt/cni/bin"
"#;

/// The option that skips kubeadm's check of the kernel and the cgroups, which are those of this machine.
pub const UNCHECKED: &str = "--ignore-preflight-errors=SystemVerification";
const TOKEN: &str = "lab000.0123456789abcdef";

/// Installs containerd, the kubelet, kubeadm and the images of pods on a host of [`Lab::with_nodes`]. The image of kube-proxy has the
/// version of the control plane, which may be newer than the kubelet.
pub fn install(lab: &Lab, host: usize, control_plane_version: &str) {
    let (root, node) = (lab.hosts[host].root(), binaries("node", KUBERNETES.as_str()).unwrap());
    for binary in ["kubelet", "kubeadm"] {
        fs::copy(node.join(binary), root.join("usr/bin").join(binary)).unwrap();
    }
    fs::write(root.join("etc/systemd/system/kubelet.service"), KUBELET).unwrap();
    lab.ssh(host, "apt-get update && apt-get install -y --no-install-recommends containerd containernetworking-plugins");
    fs::write(root.join("etc/containerd/config.toml"), CONTAINERD).unwrap();
    lab.ssh(host, "mkdir -p /opt/cni/bin && cp -u /usr/lib/cni/* /opt/cni/bin && sysctl net.ipv4.ip_forward=1 && systemctl restart containerd");
    import(lab, host, "lab/pod-images", &[control_plane_version]);
}

/// Imports the archive whose path a script prints.
fn import(lab: &Lab, host: usize, script: &str, arguments: &[&str]) {
    let archive = run(&paths::script(script), arguments).unwrap();
    fs::copy(archive.trim(), lab.hosts[host].root().join("images.tar")).unwrap();
    lab.ssh(host, "ctr -n k8s.io images import /images.tar && rm /images.tar");
}

/// A kubeadm cluster.
pub struct Kubeadm<'a> {
    lab: &'a Lab,
    kubectl: PathBuf,
    /// The port of the load balancers that have the virtual IP, if there are any from the start.
    balancer_port: Option<u16>,
}

impl<'a> Kubeadm<'a> {
    /// Creates the handle without changing any host. [`Self::init`] will add the virtual IP to `h0`, as a second address.
    pub fn new(lab: &'a Lab) -> Self {
        let kubectl = binaries("kubernetes", KUBERNETES.as_str()).unwrap().join("kubectl");
        Self { lab, kubectl, balancer_port: None }
    }

    /// Like [`Self::new`], for load balancers that listen on this port of the virtual IP.
    pub fn behind_balancers(lab: &'a Lab, port: u16) -> Self {
        Self { balancer_port: Some(port), ..Self::new(lab) }
    }

    fn endpoint_with_port(&self) -> String {
        format!("{}:{}", self.lab.virtual_ip(), self.balancer_port.unwrap_or(6443))
    }

    /// Installs the software of control plane hosts, on all of them at once.
    pub fn install(&self, hosts: &[usize]) {
        thread::scope(|scope| {
            for &host in hosts {
                scope.spawn(move || {
                    install(self.lab, host, KUBERNETES.as_str());
                    import(self.lab, host, "lab/kubeadm-images", &[KUBERNETES.as_str(), ETCD]);
                });
            }
        });
    }

    /// Runs `kubeadm init` on `h0`. `fields` are further fields of the `ClusterConfiguration`, and `options` further options.
    pub fn init(&self, fields: &Value, options: &str) {
        let (lab, version) = (self.lab, "kubeadm.k8s.io/v1beta4");
        let mut documents = [
            json!({
                "apiVersion": version, "kind": "InitConfiguration",
                "bootstrapTokens": [{ "token": TOKEN }], "certificateKey": certificate_key(),
            }),
            json!({
                "apiVersion": version, "kind": "ClusterConfiguration", "kubernetesVersion": KUBERNETES.as_str(),
                "controlPlaneEndpoint": lab.virtual_ip(), "networking": { "podSubnet": "10.244.0.0/16" }, "dns": { "imageTag": "v1.13.1" },
                "etcd": { "local": { "imageTag": ETCD } },
            }),
            json!({ "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "conntrack": { "maxPerCore": 0 } }),
        ];
        if self.balancer_port.is_some() {
            documents[1]["controlPlaneEndpoint"] = self.endpoint_with_port().into();
        }
        documents[1].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        fs::write(
            lab.hosts[0].root().join("kubeadm.yaml"),
            documents.map(|it| it.to_string()).join("\n---\n"),
        )
        .unwrap();
        if self.balancer_port.is_none() {
            self.endpoint("add");
        }
        lab.ssh(
            0,
            &format!("kubeadm init --config /kubeadm.yaml --upload-certs {UNCHECKED} {options}"),
        );
        fs::copy(lab.hosts[0].root().join("etc/kubernetes/admin.conf"), self.kubeconfig()).unwrap();
    }

    /// Runs `ip address` with a verb such as `add` or `delete` for the endpoint's address on `h0`.
    pub fn endpoint(&self, verb: &str) {
        self.lab.ssh(0, &format!("ip address {verb} {}/24 dev host0", self.lab.virtual_ip()));
    }

    /// Joins a host as a control plane node.
    pub fn join_control_plane(&self, host: usize) {
        self.join(host, &format!("--control-plane --certificate-key {}", certificate_key()));
    }

    /// Runs `kubeadm join` with further options. Without any, the host becomes a worker.
    pub fn join(&self, host: usize, options: &str) {
        let endpoint = self.endpoint_with_port();
        self.lab.ssh(host, &format!("kubeadm join {endpoint} --token {TOKEN} --discovery-token-unsafe-skip-ca-verification {UNCHECKED} {options}"));
    }

    /// Returns the path of a copy of `admin.conf`.
    pub fn kubeconfig(&self) -> PathBuf {
        self.lab.directory().join("admin.conf")
    }

    /// Runs kubectl with `admin.conf`. The arguments are separated by spaces.
    pub fn try_kubectl(&self, line: &str) -> Result<String, String> {
        let kubeconfig = format!("--kubeconfig={}", self.kubeconfig().display());
        let cache = format!("--cache-dir={}/cache", self.lab.directory().display());
        let arguments: Vec<_> =
            [kubeconfig.as_str(), &cache].into_iter().chain(line.split(' ')).collect();
        run(self.kubectl.to_str().unwrap(), &arguments)
    }

    /// Like [`Self::try_kubectl`], for a command that must succeed.
    #[track_caller]
    pub fn kubectl(&self, line: &str) -> String {
        self.try_kubectl(line).unwrap()
    }
}

fn certificate_key() -> String {
    "ab".repeat(32)
}
