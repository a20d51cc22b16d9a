//! Tests that overload and failing backends do not make the agent's services add to the trouble.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use formats::balancer::{REPORT, Report};
use harness::backend::{Client, Server, Trust, ask, wait_until};
use harness::engine::Engine;
use harness::local_hosts::processes_of;
use harness::processes::Daemon;
use serde_json::json;

use crate::load_balancer::workspace::Workspace;

fn is_alive(on: &Workspace) -> bool {
    let mut probe = Command::new(harness::agents::agent());
    probe.args(["probe", "--socket", "./alive.sock"]);
    probe.current_dir(on.root("lb1").join("run/haproxy-api")).status().unwrap().success()
}

/// Connects more clients than `max_connections` allows, and returns them.
fn fill(on: &Workspace, engine: &str) -> (Client, Vec<TcpStream>) {
    on.spec(&["lb1"], &["cp1", "cp2"], &format!("engine = \"{engine}\"\n  max_connections = 100"));
    on.apply_until_clean();
    let mut first = Client::connect(on.front("lb1"), &on.trust).unwrap();
    assert!(first.ask().is_some());
    let others = (0..170).map(|_| TcpStream::connect(on.front("lb1")).unwrap()).collect();
    let report = on.root("lb1").join("run/haproxy-api").join(REPORT);
    wait_until("the proxy is full", || {
        let text = fs::read_to_string(&report).unwrap_or_default();
        serde_json::from_str::<Report>(&text).is_ok_and(|it| it.nearly_full.is_some())
    });
    assert!(is_alive(on), "keepalived would give up the virtual IP");
    assert!(first.ask().is_some());
    on.plan().prints("is close to its limit of connections").prints("Raise `max_connections`");
    (first, others)
}

mod ci {
    use super::*;

    #[test]
    fn makes_clients_of_full_haproxy_wait() {
        let Some(on) = Workspace::new(Engine::Tofu) else { return };
        let clients = fill(&on, "haproxy");
        let mut waiting = Client::connect(on.front("lb1"), &on.trust).unwrap();
        drop(clients);
        assert!(waiting.ask().is_some());
    }

    #[test]
    fn keeps_full_nginx_alive() {
        let Some(on) = Workspace::with_nginx(Engine::Tofu) else { return };
        drop(fill(&on, "nginx"));
        wait_until("new clients are served", || ask(on.front("lb1"), &on.trust).is_some());
    }

    #[test]
    fn admits_new_clients_while_all_backends_are_slow() {
        let Some(on) = Workspace::new(Engine::Tofu) else { return };
        on.spec(&["lb1"], &["cp1", "cp2"], "");
        on.apply_until_clean();
        // HAProxy has not seen a client yet, like a new holder of the virtual IP.
        on.servers.values().for_each(|it| it.set_delay(Duration::from_millis(700)));
        // Each check of HAProxy opens a connection, and two failed ones would mark the backend as down.
        let before = ["cp1", "cp2"].map(|it| (it, on.servers[it].connections()));
        wait_until("HAProxy has checked the slow backends repeatedly", || {
            before.iter().all(|(name, count)| on.servers[*name].connections() >= count + 10)
        });
        assert!(ask(on.front("lb1"), &on.trust).is_some());
    }

    #[test]
    fn limits_workers_of_nginx_for_flapping_backend() {
        let Some(on) = Workspace::with_nginx(Engine::Tofu) else { return };
        on.spec(&["lb1"], &["cp1", "cp2"], "engine = \"nginx\"");
        on.apply_until_clean();
        let config = on.root("lb1").join("run/haproxy-api/nginx.conf").display().to_string();
        let master = processes_of(&config)[0].0.as_raw_nonzero();
        let mut clients = Vec::new();
        for is_ready in [false, true].repeat(8) {
            // A client keeps the current worker alive after the next reload.
            wait_until("a client has reached the stable backend", || {
                clients.extend(Client::connect(on.front("lb1"), &on.trust));
                clients.last_mut().and_then(Client::ask).is_some_and(|it| it == "cp2")
            });
            on.servers["cp1"].set_ready(is_ready);
            sleep(Duration::from_millis(1500));
        }
        let output = Command::new("pgrep").args(["-P", &master.to_string()]).output().unwrap();
        let workers = String::from_utf8(output.stdout).unwrap().lines().count();
        assert!((2..=13).contains(&workers), "{workers} workers");
        // The backend in reserve counts as healthy, and takes over if it is the only one.
        wait_until("the load balancer is healthy", || !on.plan().has("cannot reach"));
        on.servers["cp2"].set_ready(false);
        wait_until("cp1 serves", || ask(on.front("lb1"), &on.trust).is_some_and(|it| it == "cp1"));
    }

    #[test]
    fn keeps_connection_of_node_proxy_to_unready_server() {
        let free = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (trust, directory) = (Trust::new(), tempfile::tempdir().unwrap());
        let server = Server::start("cp1", free(), &trust);
        let [ca, settings] = ["ca.crt", "settings.json"].map(|it| directory.path().join(it));
        fs::write(&ca, &trust.pem).unwrap();
        let content = json!({"servers": [server.address], "endpoint": server.address, "ca": ca});
        fs::write(&settings, content.to_string()).unwrap();
        let proxy: SocketAddr = free();
        let mut command = Command::new(harness::agents::agent());
        let _proxy =
            Daemon::start(command.arg("api-proxy").arg(settings).arg(proxy.port().to_string()));
        wait_until("the proxy listens", || TcpStream::connect(proxy).is_ok());
        let mut kubelet = Client::connect(proxy, &trust).unwrap();
        assert!(kubelet.ask().is_some());

        server.set_ready(false);
        let (before, began) = (server.connections(), Instant::now());
        wait_until("the proxy has seen eight checks fail", || server.failed_checks() >= 8);
        let opened = server.connections() - before;
        assert!(opened <= 2, "{opened} connections in {:?}", began.elapsed());
        assert!(kubelet.ask().is_some());
    }
}
