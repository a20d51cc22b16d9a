//! Tests of invalid configurations, rollbacks, foreign files and unready backends.

use std::fs;
use std::net::{SocketAddr, TcpListener};

use harness::backend::{ask, wait_until};

use crate::engines::for_each_engine;
use crate::load_balancer::workspace::{PORT, Spec, Workspace};

for_each_engine! {
    with Workspace::new;
    names_attribute_of_each_refusal: terraform in ci, tofu in soak;
    rolls_back_failed_node: terraform in ci, tofu in soak;
    keeps_foreign_files: terraform in soak, tofu in soak;
    works_without_ready_backends: terraform in ci, tofu in soak;
}

fn names_attribute_of_each_refusal(on: &Workspace) {
    let both = ["lb1", "lb2"];
    for (more, sentence) in [
        (
            "bind_address = \"0.0.0.0\"",
            "`bind_address` must not be an unspecified, multicast or broadcast address",
        ),
        ("metrics_port = 6443", "`metrics_port` must not be 0 or equal to `port`"),
        ("virtual_ip = { address = \"10.0.0.9/24\", router_id = 7 }", "lb1 is a local host"),
        (
            "proxy_timeouts = { connect = \"1500us\" }",
            "the duration must be a whole number of milliseconds",
        ),
    ] {
        on.spec(&both, &["cp1"], more);
        on.plan_fails().prints(sentence);
    }
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    let text = text.replace("proxy_timeouts = { connect = \"1500us\" }", "");
    for hostile in ["a\\n b", "a\\\"b", "a#b", "a%%b", "a{}", "a b", "$${a}"] {
        for (from, to, path) in [
            ("name = \"api\"", format!("name = \"{hostile}\""), "name"),
            ("    cp1 = \"", format!("    \"{hostile}\" = \""), "backends["),
            (
                "health_check = {",
                format!("health_check = {{ path = \"/{hostile}\","),
                "health_check.path",
            ),
            (
                "health_check = {",
                format!("health_check = {{ server_name = \"{hostile}\","),
                "health_check.server_name",
            ),
        ] {
            assert!(text.contains(from));
            fs::write(on.path("main.tf"), text.replace(from, &to)).unwrap();
            on.plan_fails().prints(path);
        }
    }
    assert!(!on.root("lb1").exists(), "nothing was made");
}

fn rolls_back_failed_node(on: &Workspace) {
    let both = ["lb1", "lb2"];
    on.spec(&both, &["cp1"], "");
    on.apply_until_clean();
    // The configuration file is valid, but its port is in use.
    let port = PORT + 1;
    let taken = TcpListener::bind(SocketAddr::new(on.address("lb1"), port)).unwrap();
    let spec = Spec { port, more: String::new() };
    on.spec_for(&both, &["cp1"], &spec);
    on.apply_fails()
        .prints("the proxy on lb1 did not become ready with this configuration, so the rollout was stopped")
        .prints("The changes made so far are saved in the state.");
    for node in both {
        assert_eq!(ask(on.front(node), &on.trust).as_deref(), Some("cp1"), "{node}");
        let config = on.root(node).join("etc/balancer-api/haproxy.cfg");
        let text = fs::read_to_string(config).unwrap();
        assert!(text.contains(&format!("bind {}:{PORT}\n", on.address(node))), "{text}");
    }
    drop(taken);
    on.apply_until_clean();
    for node in both {
        let front = SocketAddr::new(on.address(node), port);
        assert_eq!(ask(front, &on.trust).as_deref(), Some("cp1"), "{node}");
    }
    on.destroy();
}

fn keeps_foreign_files(on: &Workspace) {
    let config = on.root("lb1").join("etc/balancer-api/haproxy.cfg");
    fs::create_dir_all(config.parent().unwrap()).unwrap();
    fs::write(&config, "# mine\n").unwrap();
    on.spec(&["lb1", "lb2"], &["cp1"], "");
    on.apply_fails().prints("/etc/balancer-api/haproxy.cfg on lb1 already exists");
    assert_eq!(fs::read_to_string(&config).unwrap(), "# mine\n");
    fs::remove_file(&config).unwrap();
    on.apply_until_clean();
    on.destroy();
}

fn works_without_ready_backends(on: &Workspace) {
    on.servers["cp1"].set_ready(false);
    on.spec(&["lb1"], &["cp1"], "");
    on.apply_until_clean();
    // HAProxy treats a new backend as up until its health checks have failed.
    wait_until("the checks fail", || ask(on.front("lb1"), &on.trust).is_none());
    on.servers["cp1"].set_ready(true);
    on.spec(&["lb1"], &["cp1"], "max_connections = 1000");
    on.apply_until_clean();
    assert_eq!(ask(on.front("lb1"), &on.trust).as_deref(), Some("cp1"));
    on.destroy();
}
