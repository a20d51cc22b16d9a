//! Nodes from bare hosts to bare hosts.

use std::fs;
use std::time::Instant;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use harness::engine::Engine;
use serde_json::json;

use super::{IMAGE, LIMIT, NodesEnv, archives, hosts, join};
use crate::during::{during_command, kill_provider};

const WORKERS: &str = r#"module.control_plane.ha_node_pool.this["workers"]"#;
const NEXT: &str = "1.35.4";

#[test]
fn runs_cluster_example() {
    let Some(on) = hosts(Engine::Tofu, 3) else { return };
    let (lab, mut it) = (on.lab(), NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2)]));
    let began = Instant::now();
    it.example().apply_until_clean();
    eprintln!("from bare hosts: {:?}", began.elapsed());
    it.run_client("w1");
    asks_webhook_in_pod(&it);

    // Drift that needs a drain, which waits for a pod that would be lost.
    lab.ssh(1, "echo >>/etc/kubelet/config.json");
    it.apply_fails("cannot evict default/client from w1: no controller would start them again");
    it.pool["drain"] = json!({ "force": true });
    it.pool["labels"] = json!({ "node-role.kubernetes.io/web": "" });
    it.nodes(&[("w1", 1)]);
    lose_shim(&it, 2, "containerd-lost");
    it.serves_during(0, |it| drop(it.apply_until_clean().prints("drain w1").prints("drain w2")));
    assert_eq!(it.kubectl("get nodes -l node-role.kubernetes.io/web -o name"), "node/w1\n");
    is_clean(&it, 2);

    lab.reboot(2);
    join::joins_by_kubeadm(&mut it, 2);
    lab.ssh(1, "ctr namespaces create moby");
    lose_shim(&it, 1, "shim-of-docker");
    it.example().run_on_state("destroy", &["-auto-approve"]).succeeds();
    is_clean(&it, 0);
    // Next to it those of pods may stay.
    lab.ssh(1, "pkill -x shim-of-docker && (pkill -KILL -x containerd-shim || true)");
    is_clean(&it, 1);
}

#[test]
#[ignore = "minutes: run by `make soak`"]
fn upgrades_and_replaces_nodes() {
    let Some(on) = hosts(Engine::Terraform, 5) else { return };
    let (lab, mut it) =
        (on.lab(), NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2), ("w3", 3)]));
    it.pool["kubelet"]["config"]["failCgroupV1"] = false.into();
    lab.ssh(3, "echo '/swap file 1 0 -2' >>/run/swaps");
    it.apply_fails("w3 cannot be a node: swap is on");
    lab.ssh(3, "echo Filename >/run/swaps");
    it.example().apply_until_clean();
    imports(&mut it);

    it.pool["version"] = NEXT.into();
    it.apply_fails("kubelet 1.35.4 cannot run with a control plane of 1.34.4");
    on.control_plane.offer(NEXT);
    on.control_plane.offer_of("node", NEXT);
    it.example.variables.insert("kubernetes_version", NEXT.to_owned());
    it.pool["image_archives"] = archives(NEXT);
    it.pool["container_runtime"]["version"] = offer_containerd(&it).into();
    it.serves_during(0, |example| {
        let running = during_command(
            &on.control_plane.on.at,
            example.command_on_state("apply", &["-auto-approve"]),
            "drain w1",
        );
        kill_provider(&running);
        assert!(!running.end_within(LIMIT).status.success());
        example.apply_until_clean();
    });
    assert_eq!(it.kubectl("get nodes").matches(NEXT).count(), 4);
    lab.ssh(1, "pgrep -f '^/usr/local/lib/ha/containerd/'");

    let dead = it.kubectl("get pods -l app=hello -o jsonpath={.items[0].spec.nodeName}");
    let mut nodes = [("w1", 1), ("w2", 2), ("w3", 3)];
    let host = std::mem::replace(&mut nodes.iter_mut().find(|it| it.0 == dead).unwrap().1, 4);
    lab.cut_power(host);
    it.until("get pods -l app=hello", "Terminating");
    it.until("get deployment hello", "2/2");
    it.example()
        .run_on_state("plan", &[])
        .succeeds()
        .prints("is not Ready, so Kubernetes moves its pods");
    it.nodes(&nodes);
    it.example().apply_until_clean().prints("still has its kubelet");
    it.until(&format!("get node {dead} -o wide"), lab.address(4));

    lab.rebuild(host);
    join::joins_by_kubeadm(&mut it, host);
    it.nodes(&[&nodes[..], &[("w4", host)]].concat());
    it.apply_fails("w4 cannot be a node: it has a kubelet.service already");
}

#[test]
#[ignore = "minutes: run by `make soak`"]
fn maintains_one_host_at_a_time() {
    let Some(on) = hosts(Engine::Tofu, 5) else { return };
    let (lab, all) = (on.lab(), [0, 1, 2, 3, 4]);
    let mut it = NodesEnv::new(&on, &[("a", 0), ("b", 1), ("c", 2)], &[("w1", 3), ("w2", 4)]);
    let script =
        "! pgrep -x 'etcd|kube-apiserver|sample' &&\n! cat /broken && date +%s >>\"/root/$0\"";
    let maintenance = |round: &str| {
        json!({ "triggers": { "round": round }, "command": ["sh", "-c", script, "ran"], "reboot": true }).to_string()
    };
    it.example.variables.insert("maintenance", maintenance("1"));
    it.example().apply_until_clean();
    let before = all.map(|it| lab.boot_id(it));

    lab.ssh(1, "echo disk is full >/broken");
    it.example.variables.insert("maintenance", maintenance("2"));
    it.apply_fails("disk is full");
    lab.ssh(1, "rm /broken && systemctl is-active etcd-cluster");
    it.serves_during(0, |it| drop(it.apply_until_clean()));
    let ran =
        all.map(|it| lab.ssh(it, "cat /root/ran").trim().parse::<u64>().expect("it has run once"));
    assert!(ran.is_sorted() && all.iter().all(|it| lab.boot_id(*it) != before[*it]), "{ran:?}");
    assert!(!it.kubectl("get nodes").contains("SchedulingDisabled"));
}

#[test]
#[ignore = "the end of `make demo`"]
fn shows_pod() {
    let Some(on) = hosts(Engine::Tofu, 3) else { return };
    let mut it = NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2)]);
    eprintln!("$ tofu -chdir=examples/cluster apply");
    it.example().apply_until_clean();
    it.run_client("w1");
    for line in ["get nodes", "get pods", "exec client -- wget -qO- http://hello/hostname"] {
        eprintln!("$ kubectl {line}\n{}", it.kubectl(line));
    }
}

fn imports(it: &mut NodesEnv<'_>) {
    let (at, id) = (&it.on.control_plane.on.at, format!("workers@{}", it.on.lab().address(1)));
    let mut state = at.state();
    for resource in state["resources"].as_array_mut().unwrap() {
        resource["instances"].as_array_mut().unwrap().retain(|it| it["index_key"] != "workers");
    }
    fs::write(at.path("terraform.tfstate"), state.to_string()).unwrap();
    it.apply_fails("terraform import");
    it.example().run_on_state("import", &[WORKERS, &id]).succeeds();
    it.example().plan_is_empty();
}

/// The binaries of Debian, packed as a release. Its version.
fn offer_containerd(it: &NodesEnv<'_>) -> &'static str {
    let script = "cd $1; file=containerd-static-1.6.20-linux-$(dpkg --print-architecture).tar.gz
        tar -I 'gzip -1' -cf $file -C $2/usr bin/containerd bin/containerd-shim-runc-v2 bin/ctr; sha256sum $file >$file.sha256sum";
    let [artifacts, root] = [it.on.control_plane.on.artifacts(), it.on.lab().hosts[1].root()]
        .map(|it| it.display().to_string());
    harness::lab::program::run("sh", &["-ec", script, "sh", &artifacts, &root]).unwrap();
    "1.6.20"
}

fn asks_webhook_in_pod(it: &NodesEnv<'_>) {
    let pair = rcgen::generate_simple_self_signed(["webhook.default.svc".to_owned()]).unwrap();
    let [certificate, key] =
        [pair.cert.pem(), pair.signing_key.serialize_pem()].map(|it| BASE64_STANDARD.encode(it));
    let file = it.on.control_plane.on.at.path("webhook.yaml");
    fs::write(
        &file,
        include_str!("webhook.yaml")
            .replace("$IMAGE", IMAGE)
            .replace("$CERTIFICATE", &certificate)
            .replace("$KEY", &key),
    )
    .unwrap();
    it.kubectl(&format!("apply -f {}", file.display()));
    it.until("create quota asked --dry-run=server", "denied by a pod");
}

/// A stand-in with this name for a shim that containerd does not list: a process in the control group of its service.
fn lose_shim(it: &NodesEnv<'_>, host: usize, name: &str) {
    let script = format!(
        "cp /bin/sleep /root/{name} && (/root/{name} infinity <&- >&- 2>&- &
         find /sys/fs/cgroup -path '*/containerd.service/cgroup.procs' | while read -r group; do echo $! >$group; done)"
    );
    it.on.lab().ssh(host, &script);
    let members = it.on.lab().ssh(host, "systemctl status --lines=0 containerd");
    assert!(members.contains(name), "{members}");
}

#[track_caller]
fn is_clean(it: &NodesEnv<'_>, host: usize) {
    let left = "pgrep -l 'kube|containerd|flanneld|coredns|sample|sleep'; ls /var/lib/kubelet /etc/kubelet/* 2>/dev/null | grep -v :; true";
    harness::processes::until("nothing of the node is left", || {
        let left = it.on.lab().ssh(host, left);
        eprint!("{left}");
        left.is_empty().then_some(())
    });
}
