//! A test of the Nginx engine, for which the agent starts Nginx and checks the backends.

use std::fs;

use harness::backend::{Client, ask, wait_until};
use harness::engine::Engine;
use harness::local_hosts::processes_of;
use rustix::process::{Signal, kill_process};

use crate::load_balancer::lifecycle::serves;
use crate::load_balancer::workspace::Workspace;

const BOTH: [&str; 2] = ["lb1", "lb2"];
const NGINX: &str = "engine = \"nginx\"";

mod ci {
    use super::*;

    #[test]
    fn replaces_haproxy_and_checks_backends() {
        let Some(on) = Workspace::with_nginx(Engine::Tofu) else { return };
        on.spec(&BOTH, &["cp1", "cp2"], "");
        on.apply_until_clean();
        on.spec(&BOTH, &["cp1", "cp2"], NGINX);
        let plan = on.plan().prints("replace HAProxy with Nginx on lb1");
        plan.prints("replace HAProxy with Nginx on lb2");
        on.apply_until_clean();
        for node in BOTH {
            serves(&on, node, &["cp1", "cp2"]);
            assert_eq!(on.processes(node), [], "HAProxy");
            assert!(!on.root(node).join("etc/balancer-api/haproxy.cfg").exists());
        }
        takes_failing_backends_out(&on);

        // A configuration change keeps the open connections.
        let mut client = Client::connect(on.front("lb1"), &on.trust).unwrap();
        let name = client.ask();
        assert!(name.is_some());
        on.spec(&BOTH, &["cp1", "cp2", "cp3"], NGINX);
        on.apply_until_clean();
        assert_eq!(client.ask(), name, "the connection was cut");
        wait_until("the new backend is asked", || {
            ask(on.front("lb1"), &on.trust).is_some_and(|it| it == "cp3")
        });

        // A killed Nginx leaves its socket file behind, and must restart nevertheless.
        let running = on.root("lb1").join("run/haproxy-api/nginx.conf");
        for (process, _) in processes_of(&running.display().to_string()) {
            let _ = kill_process(process, Signal::KILL);
        }
        serves(&on, "lb1", &["cp1", "cp2", "cp3"]);
        on.destroy();
        for node in BOTH {
            assert!(!on.root(node).join("etc/balancer-api").exists());
            assert!(ask(on.front(node), &on.trust).is_none());
        }
    }
}

fn takes_failing_backends_out(on: &Workspace) {
    let front = on.front("lb1");
    on.servers["cp1"].set_ready(false);
    let running = on.root("lb1").join("run/haproxy-api/nginx.conf");
    let failing = || fs::read_to_string(&running).unwrap().matches(" down\\n").count();
    wait_until("cp1 fails", || failing() == 1);
    wait_until("Nginx stops using cp1", || {
        (0..4).all(|_| ask(front, &on.trust).is_some_and(|it| it == "cp2"))
    });
    // If all backends fail, they stay in use, because removing them would not help any client.
    on.servers["cp2"].set_ready(false);
    wait_until("both fail", || failing() == 2);
    assert!(ask(front, &on.trust).is_some());
    for server in ["cp1", "cp2"] {
        on.servers[server].set_ready(true);
    }
    wait_until("both are back", || failing() == 0);
}
