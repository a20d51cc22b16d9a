//! A test that joins a machine with kubeadm, outside any node pool.

use std::fs;

use serde_json::{Value, json};

use super::NodesEnv;

/// The unit from the kubeadm packages, with the additional flags that a lab host needs.
const KUBELET: &str = "[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf \
--config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS --cgroup-driver=cgroupfs --fail-cgroupv1=false --eviction-hard= --image-gc-high-threshold=100
";

/// Joins a host by performing the steps of the user data in place of cloud-init.
pub(super) fn joins_by_kubeadm(env: &mut NodesEnv<'_>, host: usize) {
    let (lab, cluster) = (env.on.lab(), &env.on.control_plane.on);
    let access = &cluster.at.stored_of("ha_control_plane", "this").unwrap()["attributes"]["access"];
    let save = json!({ "command": "printenv DATA >user-data", "environment": { "DATA": "${ephemeral.ha_node_join.this.cloud_init}" } });
    let config = json!({
        "ephemeral": { "ha_node_join": { "this": { "control_plane": access } } },
        "resource": { "terraform_data": { "machine": { "provisioner": { "local-exec": save } } } },
    });
    fs::write(cluster.at.path("join.tf.json"), config.to_string()).unwrap();
    cluster.at.run(&["apply", "-auto-approve", "-state=join.tfstate"]).succeeds();
    let data = fs::read_to_string(cluster.at.path("user-data")).unwrap();
    let data: Value = data.strip_prefix("#cloud-config\n").unwrap().parse().unwrap();

    let root = lab.hosts[host].root();
    for binary in ["kubelet", "kubeadm"] {
        fs::copy(cluster.artifacts().join(binary), root.join("usr/bin").join(binary)).unwrap();
    }
    fs::write(root.join("etc/systemd/system/kubelet.service"), KUBELET).unwrap();
    lab.ssh(host, "apt-get update && apt-get install -y --no-install-recommends containerd containernetworking-plugins");
    fs::copy(
        lab.hosts[0].root().join("etc/kubelet/containerd.toml"),
        root.join("etc/containerd/config.toml"),
    )
    .unwrap();
    fs::copy(
        env.pool["image_archives"].as_object().unwrap().keys().next().unwrap(),
        root.join("images.tar"),
    )
    .unwrap();
    lab.ssh(host, "mkdir -p /opt/cni/bin && cp -u /usr/lib/cni/* /opt/cni/bin && sysctl net.ipv4.ip_forward=1 && systemctl restart containerd && ctr -n k8s.io images import /images.tar");

    let [path, content] =
        ["path", "content"].map(|it| data["write_files"][0][it].as_str().unwrap());
    let command: Vec<_> =
        data["runcmd"][0].as_array().unwrap().iter().map(|it| it.as_str().unwrap()).collect();
    // `SystemVerification` would check the kernel and the cgroups of this machine.
    lab.ssh(
        host,
        &format!(
            "echo '{content}' >{path} && {} --ignore-preflight-errors=SystemVerification",
            command.join(" ")
        ),
    );
    // `kubectl wait` fails at once for a node that has not registered yet.
    env.until("get nodes -o name", &format!("node/h{host}"));
    env.kubectl(&format!("wait node/h{host} --for=condition=Ready --timeout=3m"));
    env.run_client(&format!("h{host}"));
}
