//! The chapters with the provider's commands, and with the maintenance of hosts.

use harness::lab::nodes::IMAGE;
use harness::lived_in::webhooks::ON_NODES;
use harness::run::Run;
use serde_json::json;

use super::scene::{SHORT_DRAIN, Scene, WhileDown};

/// Runs a command of the provider, whose arguments are separated by spaces.
pub(super) fn run(scene: &Scene, line: &str) -> Run {
    scene.on.subcommand(&line.split(' ').collect::<Vec<_>>())
}

/// Runs the commands that touch no worker. None of them depends on a webhook.
pub(super) fn runs_commands(scene: &mut Scene) {
    let processes = || {
        ["etcd", "kube-apiserver", "haproxy"]
            .map(|unit| scene.on.shown(scene.server, unit, "MainPID"))
    };
    let before = processes();
    scene.operate(|| {
        run(scene, "status").succeeds();
        run(scene, "kubeconfig").succeeds().prints("client-certificate-data");
        run(scene, "snapshot --yes").succeeds();
        run(scene, "snapshots").succeeds().prints("prod.backup.");
        run(scene, "defragment --yes").succeeds();
        for layer in ["etcd", "control-plane", "load-balancer"] {
            run(scene, &format!("restart {layer} --yes")).succeeds();
        }
        scene.on.plan_is_empty();
    });
    let after = processes();
    assert!(
        after.iter().all(|it| !before.contains(it)),
        "not all restarted: {before:?}, {after:?}"
    );
    scene.assert_settled();
}

/// Maintains all hosts, and suspends and resumes a worker. A worker that cannot be drained is never rebooted.
pub(super) fn maintains_hosts(scene: &mut Scene) {
    let round = |number: u32| {
        json!({ "triggers": { "round": number }, "command": ["touch", "/patched"] }).to_string()
    };
    scene.set("maintenance", &round(1));
    scene.begin(WhileDown::Completes);
    scene.set("maintenance", &round(2));
    scene.apply(WhileDown::StopsAtDrain);
    for host in scene.workers.iter().chain([&scene.server]) {
        scene.on.ssh(*host, "test -e /patched");
    }
    // A round needs every host, which later chapters replace.
    scene.set("maintenance", "null");
    scene.begin(WhileDown::Completes);

    // The round has drained this worker last, so it has few pods.
    let worker = scene.workers[1];
    suspends_and_resumes(scene, worker);
    drains_node_that_administrator_has_cordoned(scene, worker);
}

fn suspends_and_resumes(scene: &Scene, worker: usize) {
    if scene.has_webhooks_down() {
        let before = scene.kubelets();
        // A failed suspension stays recorded until it is repeated, and no maintenance begins meanwhile.
        for verb in ["maintain --reboot", "suspend"] {
            let line = format!("{verb} w{worker} --yes --drain-timeout {SHORT_DRAIN}");
            scene.operate(|| run(scene, &line)).fails().prints(ON_NODES);
        }
        assert_eq!(scene.kubelets(), before);
    }
    run(scene, &format!("suspend w{worker} --yes")).succeeds();
    assert_eq!(scene.on.lab.process(worker, "kubelet"), None);
    run(scene, &format!("resume w{worker} --yes")).succeeds();
    scene.assert_settled();
}

/// Gives up a failed maintenance with `kubectl uncordon`. A later cordon by the administrator must not pass for our drain.
fn drains_node_that_administrator_has_cordoned(scene: &Scene, worker: usize) {
    run(scene, &format!("maintain w{worker} --yes -- false")).fails();
    scene.kubectl(&format!("uncordon w{worker}"));
    let overrides = json!({ "spec": { "nodeName": format!("w{worker}") } });
    scene.kubectl(&format!("run bare --image={IMAGE} --overrides={overrides}"));
    scene.kubectl(&format!("cordon w{worker}"));

    let before = scene.on.lab.boot_id(worker);
    let reboot = run(scene, &format!("maintain w{worker} --yes --reboot"));
    scene.kubectl("delete pod bare --grace-period=1");
    scene.kubectl(&format!("uncordon w{worker}"));
    reboot.fails().prints("default/bare");
    assert_eq!(scene.on.lab.boot_id(worker), before);
    scene.on.plan_is_empty();
    scene.assert_settled();
}
