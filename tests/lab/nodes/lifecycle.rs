//! The lifecycle of node pools, from bare hosts to their destroy.

use std::fs;
use std::time::Instant;

use harness::engine::Engine;
use harness::versions::{KUBERNETES, KUBERNETES_PREVIOUS_MINOR};
use serde_json::json;

use super::{LIMIT, NodesEnv, hosts, join, webhook};
use crate::running_apply::{during_command, kill_provider};

const WORKERS: &str = r#"module.control_plane.ha_node_pool.this["workers"]"#;

#[test]
fn runs_cluster_example() {
    let Some(on) = hosts(Engine::Tofu, 3) else { return };
    let (lab, mut env) = (&on.lab, NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2)]));
    let began = Instant::now();
    env.example().apply_until_clean();
    eprintln!("from bare hosts: {:?}", began.elapsed());
    env.run_client("w1");
    webhook::install(env.on);
    env.until(webhook::WRITE, webhook::ANSWER);
    names_file_that_stops_forwarding(&mut env);

    // A kubelet that has read an edited file needs a drain, which a pod without a controller blocks.
    lab.ssh(1, "echo >>/etc/kubelet/config.json && systemctl restart kubelet");
    env.apply_fails("cannot evict default/client from w1: these pods have no controller that would recreate them");
    env.pool["drain"] = json!({ "force": true });
    env.pool["labels"] = json!({ "node-role.kubernetes.io/web": "" });
    env.nodes(&[("w1", 1)]);
    lose_shim(&env, 2, "containerd-lost");
    env.serves_during(0, |example| {
        drop(example.apply_until_clean().prints("drain w1").prints("drain w2"));
    });
    assert_eq!(env.kubectl("get nodes -l node-role.kubernetes.io/web -o name"), "node/w1\n");
    is_clean(&env, 2);

    lab.reboot(2);
    join::joins_by_kubeadm(&mut env, 2);
    lab.ssh(1, "ctr namespaces create moby");
    lose_shim(&env, 1, "shim-of-docker");
    lose_races(&env, 1);
    env.example().run_on_state("destroy", &["-auto-approve"]).succeeds();
    lab.ssh(1, "ls /root/lost-umount /root/lost-ctr");
    is_clean(&env, 0);
    // containerd and Docker's shim must survive the destroy. On such a host, the shims of pods may remain too.
    lab.ssh(1, "systemctl is-active containerd && systemctl stop containerd");
    lab.ssh(1, "pkill -x shim-of-docker && (pkill -KILL -x containerd-shim || true)");
    is_clean(&env, 1);
}

fn names_file_that_stops_forwarding(env: &mut NodesEnv<'_>) {
    let (lab, file) = (&env.on.lab, "/etc/sysctl.d/99-cis.conf");
    lab.ssh(1, &format!("echo net.ipv4.ip_forward=0 >{file} && sysctl -p {file}"));
    env.example()
        .run_on_state("plan", &[])
        .succeeds()
        .prints("kubelet.service on w1 cannot route pod traffic without net.ipv4.ip_forward = 1")
        .prints(&format!(
            "Remove the setting from {file}. Then run `sysctl -p /etc/sysctl.d/90-kubelet.conf`"
        ));
    lab.ssh(1, &format!("rm {file} && sysctl -p /etc/sysctl.d/90-kubelet.conf"));
    env.example().run_on_state("plan", &[]).succeeds().never_prints("ip_forward");
}

#[test]
#[ignore = "the end of `make demo`"]
fn shows_pod() {
    let Some(on) = hosts(Engine::Tofu, 3) else { return };
    let mut env = NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2)]);
    eprintln!("$ tofu -chdir=examples/cluster apply");
    env.example().apply_until_clean();
    env.run_client("w1");
    for line in ["get nodes", "get pods", "exec client -- wget -qO- http://hello/hostname"] {
        eprintln!("$ kubectl {line}\n{}", env.kubectl(line));
    }
}

mod soak {
    use super::*;

    #[test]
    fn upgrades_and_replaces_nodes() {
        let Some(on) = hosts(Engine::Terraform, 5) else { return };
        let (lab, mut env) =
            (&on.lab, NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2), ("w3", 3)]));
        env.use_version(KUBERNETES_PREVIOUS_MINOR);
        lab.ssh(3, "echo '/swap file 1 0 -2' >>/run/swaps");
        env.apply_fails("w3 cannot be a node: swap is enabled");
        lab.ssh(3, "echo Filename >/run/swaps");
        env.example().apply_until_clean();
        imports(&mut env);

        env.pool["version"] = KUBERNETES.as_str().into();
        env.apply_fails(&format!("kubelet {KUBERNETES} is not compatible with control plane version {KUBERNETES_PREVIOUS_MINOR}"));
        env.use_version(KUBERNETES.as_str());
        env.use_runtime_releases();
        env.serves_during(0, |example| {
            let running = during_command(
                &on.at,
                example.command_on_state("apply", &["-auto-approve"]),
                "drain w1",
            );
            kill_provider(&running);
            assert!(!running.end_within(LIMIT).status.success());
            example.apply_until_clean();
        });
        assert_eq!(env.kubectl("get nodes").matches(KUBERNETES.as_str()).count(), 4);
        lab.ssh(1, "pgrep -f '^/usr/local/lib/ha/containerd/'");

        let dead = env.kubectl("get pods -l app=hello -o jsonpath={.items[0].spec.nodeName}");
        let mut nodes = [("w1", 1), ("w2", 2), ("w3", 3)];
        let host = std::mem::replace(&mut nodes.iter_mut().find(|it| it.0 == dead).unwrap().1, 4);
        lab.cut_power(host);
        env.until("get pods -l app=hello", "Terminating");
        env.until("get deployment hello", "2/2");
        env.example()
            .run_on_state("plan", &[])
            .succeeds()
            .prints("is not Ready, so Kubernetes reschedules its pods");
        env.nodes(&nodes);
        env.example()
            .apply_until_clean()
            .prints(&format!("The machine of {dead} was not cleaned up"));
        env.until(&format!("get node {dead} -o wide"), lab.address(4));

        lab.rebuild(host);
        join::joins_by_kubeadm(&mut env, host);
        env.nodes(&[&nodes[..], &[("w4", host)]].concat());
        env.apply_fails("w4 cannot be a node: the host already has a kubelet.service");
    }

    #[test]
    fn maintains_one_host_at_a_time() {
        let Some(on) = hosts(Engine::Tofu, 5) else { return };
        let (lab, all) = (&on.lab, [0, 1, 2, 3, 4]);
        let mut env = NodesEnv::new(&on, &[("a", 0), ("b", 1), ("c", 2)], &[("w1", 3), ("w2", 4)]);
        let script =
            "! pgrep -x 'etcd|kube-apiserver|sample' &&\n! cat /broken && date +%s >>\"/root/$0\"";
        let maintenance = |round: &str| {
            json!({ "triggers": { "round": round }, "command": ["sh", "-c", script, "ran"], "reboot": true }).to_string()
        };
        env.example.variables.insert("maintenance", maintenance("1"));
        env.example().apply_until_clean();
        let before = all.map(|it| lab.boot_id(it));

        // If the unit of the command cannot be written, the error names it, and no service stops.
        let unit = "/run/systemd/system/ha-maintenance.service";
        let etcd = lab.ssh(0, &format!("mkdir {unit} && pgrep -x etcd"));
        env.example.variables.insert("maintenance", maintenance("2"));
        env.apply_fails(unit);
        assert_eq!(lab.ssh(0, &format!("rmdir {unit} && pgrep -x etcd")), etcd);

        // A host that refuses to reboot gets its services back.
        lab.ssh(0, "systemctl mask reboot.target");
        env.apply_fails("Call to Reboot failed");
        lab.ssh(0, "systemctl unmask reboot.target && rm /root/ran");
        lab.ssh(0, "systemctl is-active etcd-cluster");

        lab.ssh(1, "echo disk is full >/broken");
        env.apply_fails("disk is full");
        lab.ssh(1, "rm /broken && systemctl is-active etcd-cluster");
        env.serves_during(0, |example| drop(example.apply_until_clean()));
        let ran = all
            .map(|it| lab.ssh(it, "cat /root/ran").trim().parse::<u64>().expect("it has run once"));
        assert!(ran.is_sorted() && all.iter().all(|it| lab.boot_id(*it) != before[*it]), "{ran:?}");
        assert!(!env.kubectl("get nodes").contains("SchedulingDisabled"));
    }
}

fn imports(env: &mut NodesEnv<'_>) {
    let (at, id) = (&env.on.at, format!("workers@{}", env.on.lab.address(1)));
    let mut state = at.state();
    for resource in state["resources"].as_array_mut().unwrap() {
        resource["instances"].as_array_mut().unwrap().retain(|it| it["index_key"] != "workers");
    }
    fs::write(at.path("terraform.tfstate"), state.to_string()).unwrap();
    env.apply_fails("terraform import");
    env.example().run_on_state("import", &[WORKERS, &id]).succeeds();
    env.example().plan_is_empty();
}

/// Simulates a shim that containerd does not list, by starting a process with this name in containerd's control group.
fn lose_shim(env: &NodesEnv<'_>, host: usize, name: &str) {
    let script = format!(
        "cp /bin/sleep /root/{name} && (/root/{name} infinity <&- >&- 2>&- &
         find /sys/fs/cgroup -path '*/containerd.service/cgroup.procs' | while read -r group; do echo $! >$group; done)"
    );
    env.on.lab.ssh(host, &script);
    let members = env.on.lab.ssh(host, "systemctl status --lines=0 containerd");
    assert!(members.contains(name), "{members}");
}

/// Simulates a containerd that removes each mount and container before the provider does. Wrappers of `umount` and `ctr` run each
/// removal twice, so the provider sees the second attempt fail. They create `/root/lost-umount` and `/root/lost-ctr` as proof.
fn lose_races(env: &NodesEnv<'_>, host: usize) {
    for (program, removal) in [("umount", "--*"), ("ctr", "*containers?delete*")] {
        let real = format!(r#"/usr/bin/{program} "$@""#);
        let race = format!("{real} && touch /root/lost-{program}");
        let script = format!("#!/bin/sh\ncase $* in {removal}) {race} ;; esac\nexec {real}");
        let path = format!("/usr/local/sbin/{program}");
        env.on.lab.ssh(host, &format!("echo '{script}' >{path} && chmod +x {path}"));
    }
}

#[track_caller]
pub(super) fn is_clean(env: &NodesEnv<'_>, host: usize) {
    let left = "pgrep -l 'kube|containerd|flanneld|coredns|sample|sleep'; ls /var/lib/kubelet /etc/kubelet/* 2>/dev/null | grep -v :; true";
    harness::processes::until("nothing of the node is left", || {
        let left = env.on.lab.ssh(host, left);
        eprint!("{left}");
        left.is_empty().then_some(())
    });
}
