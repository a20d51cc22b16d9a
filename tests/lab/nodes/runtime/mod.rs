//! Tests of registries, a proxy, the container runtime and the settings of single nodes. They share one cluster, because creating it
//! takes longer than most of them.

mod registries;
mod rollout;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::paths;
use harness::run::Run;
use harness::versions::KUBERNETES;
use serde_json::{Value, json};

use super::lifecycle::is_clean;
use super::{NodesEnv, pool};
use crate::examples::example;

/// The configuration, relative to the repository.
pub(super) const DIRECTORY: &str = "tests/lab/nodes/runtime";
const WORKERS: [(&str, usize); 2] = [("w1", 1), ("w2", 2)];
const STARTUP_TAINT: &str = "example.test/starting";

mod soak {
    use super::*;

    #[test]
    fn pulls_images_and_changes_runtime() {
        let Some(lab) = Lab::with_services(3) else { return };
        let on = Cluster::in_lab(lab, Engine::Tofu);
        on.offer_of("node", KUBERNETES.as_str());
        let mut env =
            NodesEnv { on: &on, example: example(&on, DIRECTORY, &[("a", 0)]), pool: pool() };
        configure(&mut env);

        // A failed check does not end the test, so that one run reports all of them.
        let (began, mut failed) = (Instant::now(), Vec::new());
        let mut check = |name: &'static str, body: &mut dyn FnMut()| {
            eprintln!("{:.0?}: {name}", began.elapsed());
            if catch_unwind(AssertUnwindSafe(body)).is_err() {
                failed.push(name);
            }
        };
        check("missing address", &mut || refuses_missing_address(&mut env));
        env.example.variables.remove("addresses");
        check("start of ufw", &mut || enable_ufw(&on.lab));
        let created = env.example().run_on_state("apply", &["-auto-approve"]).succeeds();
        on.lab.ssh(2, "ufw disable");
        check("firewall warning", &mut || warns_of_firewall(&created));
        check("registration", &mut || registers_each_node(&env));
        start_application(&env);

        check("registries", &mut || registries::pulls_without_restart(&mut env));
        check("containerd release", &mut || rollout::moves_to_release(&mut env));
        check("broken runtime", &mut || rollout::stops_at_broken_runtime(&mut env));
        check("start-up taint", &mut || assert!(!taints(&env, "w1").contains(STARTUP_TAINT)));
        if failed.is_empty() {
            removes_last_workers(&mut env);
        }
        assert!(failed.is_empty(), "failed checks: {failed:?}");
        eprintln!("{:.0?}: done", began.elapsed());
    }

    #[test]
    fn warns_of_missing_sandbox_image() {
        let Some(lab) = Lab::with_nodes(2) else { return };
        let on = Cluster::in_lab(lab, Engine::Tofu);
        on.offer_of("node", KUBERNETES.as_str());
        let mut env =
            NodesEnv { on: &on, example: example(&on, DIRECTORY, &[("a", 0)]), pool: pool() };
        let nodes = json!({ "w1": { "address": on.lab.address(1) } });
        env.example.variables.insert("nodes", nodes.to_string());
        // Nothing listens on this port of the worker.
        (env.pool["registry"], env.pool["image_archives"]) = ("127.0.0.1:1".into(), Value::Null);
        env.example().run_on_state("apply", &["-auto-approve"]).succeeds();
        // Only a restart is followed by a test sandbox.
        env.pool["kubelet"]["config"]["maxPods"] = 50.into();
        let restarted = env.example().run_on_state("apply", &["-auto-approve"]).succeeds();
        restarted.prints("Nodes cannot pull the sandbox image");
    }
}

fn configure(env: &mut NodesEnv<'_>) {
    let lab = &env.on.lab;
    let nodes = json!({
        "w1": { "address": lab.address(1), "labels": { "disk": "ssd" }, "provider_id": "lab://1" },
        "w2": { "address": lab.address(2), "taints": [{ "key": "spare", "effect": "PreferNoSchedule" }] },
    });
    env.example.variables.insert("nodes", nodes.to_string());
    env.pool["labels"] = json!({ "disk": "hdd" });
    env.pool["startup_taints"] = json!([{ "key": STARTUP_TAINT, "effect": "NoSchedule" }]);
    env.pool["drain"] = json!({ "timeout": "2m" });
    env.pool["timeouts"] = json!({ "create": "8m", "update": "6m", "delete": "4m" });
    // The proxy is set from the start, because changing it drains the nodes.
    env.pool["container_runtime"]["proxy"] =
        json!({ "url": format!("http://{}:8888", lab.address(0)) });
}

/// Creates the control plane, and fails to create the pool.
fn refuses_missing_address(env: &mut NodesEnv<'_>) {
    let address = env.on.lab.virtual_ip();
    env.example.variables.insert("addresses", json!({ "w2": address }).to_string());
    env.apply_fails(&format!("w2 does not have the address {address}"));
    env.on.lab.ssh(2, "test ! -e /etc/kubelet");
}

/// Enables ufw on w2, with only SSH allowed. IPv6 and logging would need more modules of this machine's kernel.
fn enable_ufw(lab: &Lab) {
    lab.ssh(
        2,
        "sed -i s/^IPV6=yes/IPV6=no/ /etc/default/ufw && ufw logging off && ufw allow 22/tcp && ufw --force enable ||
         { ufw disable; false; }",
    );
}

fn warns_of_firewall(created: &Run) {
    for text in ["ufw is active on w2. With its default rules", "ufw allow 10250/tcp"] {
        assert!(created.has(text), "{text:?} was not printed:\n{}", created.text);
    }
}

fn registers_each_node(env: &NodesEnv<'_>) {
    let [w1, w2] = WORKERS
        .map(|it| env.kubectl(&format!("get node {} -o json", it.0)).parse::<Value>().unwrap());
    assert_eq!(w1["metadata"]["labels"]["disk"], "ssd");
    assert_eq!(w2["metadata"]["labels"]["disk"], "hdd");
    assert_eq!(w1["spec"]["providerID"], "lab://1");
    assert_eq!(w2["spec"]["providerID"], Value::Null);
    let [w1, w2] = WORKERS.map(|it| taints(env, it.0));
    assert!(w1.contains(STARTUP_TAINT) && !w1.contains("spare"), "{w1}");
    assert!(w2.contains(STARTUP_TAINT) && w2.contains("spare"), "{w2}");
}

fn taints(env: &NodesEnv<'_>, node: &str) -> String {
    env.kubectl(&format!("get node {node} -o jsonpath={{.spec.taints[*].key}}"))
}

/// Installs flannel, removes the start-up taint as a network add-on would, and starts the application of `examples/cluster`.
fn start_application(env: &NodesEnv<'_>) {
    let apply = |chart: &str| {
        let templates = format!("examples/cluster/charts/{chart}/templates");
        env.kubectl(&format!("apply -f {}", paths::repository().join(templates).display()));
    };
    apply("flannel");
    env.kubectl("wait nodes --all --for=condition=Ready --timeout=3m");
    // The command fails if a kubelet changes its Node at the same time.
    for (node, _) in WORKERS {
        env.until(&format!("taint node {node} {STARTUP_TAINT}-"), "untainted");
    }
    apply("hello");
    env.kubectl("rollout status deployment/hello --timeout=3m");
}

/// Returns the process ids of the kubelet and of containerd on a host.
fn processes(env: &NodesEnv<'_>, host: usize) -> String {
    env.on.lab.ssh(host, "systemctl show -p Id,MainPID kubelet containerd")
}

/// Returns the uid, the node and the container id of each pod of the application.
fn application_pods(env: &NodesEnv<'_>) -> String {
    let columns =
        "UID:.metadata.uid,NODE:.spec.nodeName,CONTAINER:.status.containerStatuses[0].containerID";
    env.kubectl(&format!("get pods -l app=hello -o custom-columns={columns}"))
}

fn removes_last_workers(env: &mut NodesEnv<'_>) {
    // The application has no other node to go to, so its budget would block the drain.
    env.kubectl("delete deployment,poddisruptionbudget hello");
    env.example.variables.insert("nodes", "{}".to_owned());
    env.example().apply_until_clean();
    assert_eq!(env.kubectl("get nodes -o name"), "");
    for (_, host) in WORKERS {
        is_clean(env, host);
        env.on.lab.ssh(host, "! grep -rs Authorization /etc/containerd");
    }
    env.example().run_on_state("plan", &["-destroy"]).fails().prints("deletion_protection");
}
