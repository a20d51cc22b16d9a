//! Workers that have had another life: with kubeadm, K3s, Docker, systemd-resolved, or their data on another disk.

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::processes::until;
use harness::versions::KUBERNETES;
use serde_json::json;

use super::{IMAGE, NodesEnv};
use crate::chapters::run_all;

const BOTH: [(&str, usize); 2] = [("w1", 1), ("w2", 2)];
const DROP_IN: &str = "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf";

/// Gives a host the disk `/data`. The lab mounts the two directories, because containers cannot run on its overlay.
const MOUNT_DISK: &str =
    "mkdir /data && mount --bind /var/lib/kubelet /data && mount --make-private /data &&
    umount /var/lib/kubelet /var/lib/containerd && rmdir /var/lib/kubelet";

/// The commands of the guide "containerd and registries".
const MOVE_CONTAINERD: &str = "systemctl stop containerd
mv /var/lib/containerd /data/containerd
ln -s /data/containerd /var/lib/containerd";

/// Starts Docker without its network, and a container from the host's busybox.
const START_DOCKER: &str = r#"echo '{"bridge": "none", "iptables": false, "storage-driver": "vfs"}' >/etc/docker/daemon.json &&
    systemctl start containerd docker && tar -C /bin -c busybox | docker import - busybox &&
    docker run --detach --name=old --network=none busybox /busybox sleep 1d"#;

fn runs_pod(env: &NodesEnv<'_>, name: &str, node: &str) {
    let overrides = json!({ "spec": { "nodeName": node, "terminationGracePeriodSeconds": 0 } });
    env.kubectl(&format!("run {name} --image={IMAGE} --overrides={overrides}"));
    env.until(&format!("get pod {name}"), "Running");
}

/// Asserts that a leftover on w2 stops the apply with this message, before a kubelet starts.
fn refuses(env: &mut NodesEnv<'_>, [create, remove]: [&str; 2], message: &str) {
    env.on.ssh(2, create);
    let run = env.example().run_on_state("apply", &["-auto-approve"]);
    env.on.ssh(2, remove);
    run.fails().prints(&format!("w2 cannot be a node: {message}"));
}

fn names_taken_port(env: &mut NodesEnv<'_>) {
    let listen =
        "systemd-run --unit=k3s nc -lk 10250 && until ss -ltn | grep -q 10250; do sleep 0.1; done";
    refuses(env, [listen, "systemctl stop k3s"], "its port 10250 is already in use");
}

fn names_drop_in(env: &mut NodesEnv<'_>) {
    let create = format!(
        "mkdir -p $(dirname {DROP_IN}) && printf '[Service]\\nExecStart=\\nExecStart=/usr/bin/kubelet\\n' >{DROP_IN} && systemctl daemon-reload"
    );
    let remove = format!("rm {DROP_IN} && systemctl daemon-reload");
    refuses(env, [&create, &remove], &format!("{DROP_IN} replaces the command of kubelet.service"));
}

fn joins(env: &mut NodesEnv<'_>) {
    env.example().apply_until_clean();
    runs_pod(env, "on-disk", "w2");
    env.on.ssh(
        2,
        "test -n \"$(ls /data/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots)\"",
    );
}

/// w1 has run the service until its join, and w2 runs it until after its join.
fn outlives_resolved(env: &mut NodesEnv<'_>) {
    let (on, config) = (env.on, "cat /etc/kubelet/config.json");
    assert!(on.ssh(2, config).contains("resolvConf"));
    let kubelet = on.ssh(2, "systemctl disable --now systemd-resolved && pgrep -x kubelet");
    env.example().apply_until_clean().never_prints("drain w");
    assert_eq!(on.ssh(2, "pgrep -x kubelet"), kubelet);

    on.lab.reboot(1);
    runs_pod(env, "after-reboot", "w1");
    assert!(!on.ssh(2, config).contains("resolvConf"));
    // A reboot would remove this file, and also the mounts of w2.
    on.ssh(2, "rm -r /run/systemd/resolve && systemctl restart kubelet");
    runs_pod(env, "without-list", "w2");
    env.example().apply_until_clean().never_prints("drain w");
}

fn leaves(env: &mut NodesEnv<'_>) {
    let volume = "/data/node/plugins/csi/volume";
    env.on.ssh(
        2,
        &format!("mkdir -p {volume} /data/node/theirs /srv/volume && touch /srv/volume/data"),
    );
    env.on.ssh(
        2,
        &format!("mount --bind /srv/volume {volume} && mount -t tmpfs lab /data/node/theirs"),
    );
    env.pool["drain"] = json!({ "force": true });
    env.nodes(&BOTH[..1]);
    env.on.ssh(
        2,
        &format!(
            "systemd-run --unit=reader --service-type=exec --working-directory={volume} sleep 1d"
        ),
    );
    env.apply_fails(&format!("{volume}: target is busy"));
    env.on.ssh(2, "systemctl stop reader");
    env.example().apply_until_clean();
}

fn keeps_link(env: &mut NodesEnv<'_>) {
    assert_eq!(env.on.ssh(2, "ls /data/node"), "theirs\n");
    env.on
        .ssh(2, "test -L /var/lib/kubelet -a -e /srv/volume/data && mountpoint /data/node/theirs");
}

fn keeps_docker(env: &mut NodesEnv<'_>) {
    env.on.ssh(2, "systemctl is-active containerd && ! pgrep -a -x containerd | grep kubelet");
    let works =
        "docker exec old /busybox true && docker run --rm --network=none busybox /busybox true";
    until("Docker works", || env.on.lab.ssh_as("root", 2, works).status.success().then_some(()));
}

mod soak {
    use super::*;

    #[test]
    fn takes_over_used_hosts_and_gives_them_back() {
        let Some(lab) = Lab::with_used_hosts(3) else { return };
        let on = Cluster::in_lab(lab, Engine::Tofu);
        on.offer_of("node", KUBERNETES.as_str());
        if !on.at.with_provider("hashicorp/helm") {
            return;
        }
        for host in [1, 2] {
            on.ssh(host, "systemctl enable --now systemd-resolved");
        }
        on.ssh(
            1,
            "systemctl disable --now systemd-resolved && test -e /run/systemd/resolve/resolv.conf",
        );
        on.ssh(2, MOUNT_DISK);
        assert!(
            include_str!("../../../docs/guides/container-runtime.md").contains(MOVE_CONTAINERD)
        );
        on.ssh(2, MOVE_CONTAINERD);
        on.ssh(2, "mkdir /data/node && ln -s ../../data/node /var/lib/kubelet");
        on.ssh(2, START_DOCKER);
        run_all(
            &mut NodesEnv::new(&on, &[("a", 0)], &BOTH),
            &[
                ("names_taken_port", names_taken_port),
                ("names_drop_in", names_drop_in),
                ("joins", joins),
                ("outlives_resolved", outlives_resolved),
                ("leaves", leaves),
                ("keeps_link", keeps_link),
                ("keeps_docker", keeps_docker),
            ],
        );
    }
}
