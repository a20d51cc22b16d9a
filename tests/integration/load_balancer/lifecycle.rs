//! The lifecycle of a load balancer: create, change, repair, import and destroy.

use std::fs;

use harness::backend::{Client, ask, wait_until};
use rustix::process::{Signal, kill_process};

use crate::engines::for_each_engine;
use crate::load_balancer::workspace::Workspace;

for_each_engine! {
    with Workspace::new;
    creates_changes_repairs_and_destroys: terraform in test, tofu in soak;
    adds_and_removes_nodes: terraform in soak, tofu in soak;
    imports_after_lost_state: terraform in ci, tofu in soak;
    reads_status_without_failing: terraform in soak, tofu in soak;
}

pub(super) fn serves(on: &Workspace, node: &str, names: &[&str]) {
    let front = on.front(node);
    wait_until(&format!("{node} leads to {names:?}"), || {
        ask(front, &on.trust).is_some_and(|it| names.contains(&it.as_str()))
    });
}

fn creates_changes_repairs_and_destroys(on: &Workspace) {
    on.spec(&["lb1", "lb2"], &["cp1", "cp2"], "");
    on.plan().prints("start HAProxy on lb1").prints("start HAProxy on lb2");
    on.apply_until_clean();
    for node in ["lb1", "lb2"] {
        serves(on, node, &["cp1", "cp2"]);
    }
    let state = on.attributes();
    assert_eq!(state["addresses"].as_array().unwrap().len(), 2);
    assert_eq!(state["addresses"][0], on.address("lb1").to_string());
    assert_eq!(state["access"]["id"], state["id"]);

    // A backend is added without a reload.
    let mut client = Client::connect(on.front("lb1"), &on.trust).unwrap();
    let first = client.ask().unwrap();
    let before = on.processes("lb1");
    on.spec(&["lb1", "lb2"], &["cp1", "cp2", "cp3"], "");
    on.apply_until_clean();
    assert_eq!(on.processes("lb1"), before, "nothing was started");
    on.servers["cp1"].set_ready(false);
    on.servers["cp2"].set_ready(false);
    serves(on, "lb2", &["cp3"]);
    on.servers["cp1"].set_ready(true);
    on.servers["cp2"].set_ready(true);
    serves(on, "lb2", &["cp1", "cp2"]);

    // A removed backend keeps its open connections.
    let mut client = if client.ask().is_some() {
        client
    } else {
        Client::connect(on.front("lb1"), &on.trust).unwrap()
    };
    let retained = client.ask().unwrap_or(first);
    let rest: Vec<_> = ["cp1", "cp2", "cp3"].into_iter().filter(|it| *it != retained).collect();
    on.spec(&["lb1", "lb2"], &rest, "");
    on.apply_until_clean();
    assert_eq!(client.ask().as_deref(), Some(retained.as_str()), "the connection was cut");
    for _ in 0..6 {
        assert_ne!(
            ask(on.front("lb1"), &on.trust),
            Some(retained.clone()),
            "it still gets new ones"
        );
    }

    // Other changes cause a reload, which also keeps the open connections.
    let mut client = Client::connect(on.front("lb1"), &on.trust).unwrap();
    let name = client.ask();
    assert!(name.is_some());
    on.spec(&["lb1", "lb2"], &rest, "max_connections = 1000\n  balance = \"roundrobin\"");
    on.apply_until_clean();
    assert_eq!(client.ask(), name, "the connection was cut");
    serves(on, "lb1", &rest);

    // An edited configuration file is reported and repaired.
    let config = on.root("lb2").join("etc/balancer-api/haproxy.cfg");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("retries 2", "retries 3")).unwrap();
    on.plan().prints("lb2: /etc/balancer-api/haproxy.cfg does not match the configuration");
    on.apply_until_clean();
    assert_eq!(fs::read_to_string(&config).unwrap(), text);

    // A killed proxy is restarted automatically.
    for process in on.processes("lb1") {
        // A worker may have exited with its main process.
        let _ = kill_process(process, Signal::KILL);
    }
    serves(on, "lb1", &rest);

    on.destroy();
    for node in ["lb1", "lb2"] {
        assert_eq!(on.processes(node), []);
        assert!(!on.root(node).join("etc/balancer-api").exists());
        assert!(ask(on.front(node), &on.trust).is_none());
    }
}

fn adds_and_removes_nodes(on: &Workspace) {
    on.spec(&["lb1", "lb2"], &["cp1"], "");
    on.apply_until_clean();
    on.spec(&["lb2", "lb3"], &["cp1"], "");
    on.plan().prints("start HAProxy on lb3").prints("remove the load balancer from lb1");
    on.apply_until_clean();
    serves(on, "lb2", &["cp1"]);
    serves(on, "lb3", &["cp1"]);
    assert_eq!(on.processes("lb1"), []);
    assert!(!on.root("lb1").join("etc/balancer-api").exists());
    on.destroy();
}

fn imports_after_lost_state(on: &Workspace) {
    on.spec(&["lb1", "lb2"], &["cp1", "cp2"], "metrics_port = 8404");
    on.apply_until_clean();
    let id = on.attributes()["id"].clone();
    fs::remove_file(on.path("terraform.tfstate")).unwrap();
    on.apply_fails()
        .prints("belongs to the load_balancer \"api\" with the id")
        .prints("terraform import");
    on.import(&format!("api@local:{}", on.root("lb2").display()));
    assert_eq!(on.attributes()["id"], id);
    on.plan_is_empty();
    on.destroy();
}

fn reads_status_without_failing(on: &Workspace) {
    on.spec(&["lb1", "lb2"], &["cp1", "cp2"], "");
    on.apply_until_clean();
    let status = "data \"ha_load_balancer_status\" \"this\" {\n  load_balancer = ha_load_balancer.this.access\n}\n\
        output \"nodes\" {\n  value = { for name, it in data.ha_load_balancer_status.this.nodes : name => it.serving }\n}\n\
        output \"backends\" {\n  value = keys(data.ha_load_balancer_status.this.backends)\n}\n\
        output \"holder\" {\n  value = data.ha_load_balancer_status.this.virtual_ip_holder\n}\n";
    fs::write(on.path("status.tf"), status).unwrap();
    on.apply_until_clean();
    let outputs = on.outputs();
    assert_eq!(outputs["nodes"]["value"], serde_json::json!({"lb1": true, "lb2": true}));
    assert_eq!(outputs["backends"]["value"], serde_json::json!(["cp1", "cp2"]));
    fs::remove_file(on.path("status.tf")).unwrap();
    on.destroy();
}
