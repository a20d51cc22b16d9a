//! Tests of the rule that clients are moved if, and only if, there is a better place for them.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::backend::{Caller, Client};
use harness::engine::Engine;
use harness::lab::network::End;
use harness::load::Load;
use harness::processes::until;
use harness::relay;

use super::faults::{FAILOVER, during, is_back};
use super::front::{Front, LBS, SERVERS};

const BOTH: [usize; 2] = [0, 1];
const BACKENDS: End = End::Host(2);

/// The port on which the nodes with the router ID 71 answer each other.
pub(super) const PEER_PORT: u16 = 18_471;

/// Longer than the monitor waits after a common failure before it cuts connections.
const PATIENCE: Duration = Duration::from_secs(8);

/// Clients that only listen, as watches do, each with the name of its backend.
pub(super) struct Listeners(Vec<(String, Client)>);

impl Listeners {
    /// Connects until `count` backends have a client.
    pub(super) fn open(to: SocketAddr, caller: &Caller, count: usize) -> Self {
        let (mut all, began) = (Vec::new(), Instant::now());
        while all.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() < count {
            assert!(began.elapsed() < 2 * PATIENCE, "a backend gets no clients");
            all.extend(Client::connect(to, caller).and_then(|mut it| Some((it.ask()?, it))));
            sleep(Duration::from_millis(20));
        }
        // The other nodes learn of new clients several times a second.
        sleep(Duration::from_secs(1));
        Self(all)
    }

    pub(super) fn of(on: &Front) -> Self {
        Self::open(on.to(), &on.trust, SERVERS)
    }

    /// Waits until all clients of these backends know that their connections have ended, and asserts that the others are connected.
    #[track_caller]
    pub(super) fn assert_cut(&self, backends: &[&str], within: Duration) {
        let (began, is_meant) = (Instant::now(), |name: &String| backends.contains(&name.as_str()));
        until("the clients notice", || {
            self.0.iter().all(|it| !is_meant(&it.0) || it.1.is_over()).then_some(())
        });
        eprintln!("the clients of {backends:?} noticed after {:?}", began.elapsed());
        assert!(backends.is_empty() || began.elapsed() < within);
        for (name, client) in &self.0 {
            assert_eq!(client.is_over(), is_meant(name), "a client of {name}");
        }
    }
}

#[test]
fn moves_clients_of_haproxy() {
    let Some(on) = Front::new(Engine::Tofu, 3) else { return };
    moves_clients(&on, "haproxy");
    leaves_checks_to_haproxy(&on);
}

mod soak {
    use super::*;

    #[test]
    fn moves_clients_of_nginx() {
        let Some(on) = Front::bare(Engine::Tofu, 3) else { return };
        moves_clients(&on, "nginx");
    }
}

fn moves_clients(on: &Front, engine: &str) {
    let engine = format!("engine = \"{engine}\"");
    on.spec(&LBS, &[0, 1, 2], &engine);
    on.apply_until_clean("bring-up");
    on.settled_on(&BOTH);

    let listeners = Listeners::of(on);
    keeps_clients_during_common_pause(on, &listeners);
    // After a reload, the clients stay with a process that takes no commands.
    on.spec(&LBS, &[0, 1, 2], &format!("{engine}\n  proxy_timeouts = {{ connect = \"900ms\" }}"));
    on.apply_until_clean("reload");
    cuts_clients_of_backends_that_are_left_behind(on, &listeners);
    serves_clients_that_connect_during_cut(on);
    moves_address_to_node_with_backend(on);
    wakes_clients_of_lost_holder(on);
    fails_over_without_list_of_clients(on);
    serves_from_distant_backend(on);
}

fn keeps_clients_during_common_pause(on: &Front, listeners: &Listeners) {
    let load = Load::start(on.to(), &on.trust);
    load.runs_on();
    let lap = during(&load, "all backends pause", || on.servers.pause_all(&on.lab));
    assert_eq!(lap.failed, 0, "{lap:?}");
    let (holder, _) = on.settled_on(&BOTH);
    on.servers.pause_etcd(&on.lab, &[0, 1, 2]);
    on.until_all_backends_fail(holder);
    sleep(PATIENCE);
    on.servers.resume_etcd(&on.lab);
    listeners.assert_cut(&[], FAILOVER);
}

fn cuts_clients_of_backends_that_are_left_behind(on: &Front, listeners: &Listeners) {
    on.servers.freeze(&on.lab, 0);
    listeners.assert_cut(&["cp0"], FAILOVER);
    on.servers.thaw(&on.lab, 0);
    is_back(on, 0);

    let listeners = Listeners::of(on);
    on.servers.pause_etcd(&on.lab, &[1]);
    listeners.assert_cut(&["cp1"], PATIENCE);
    on.servers.resume_etcd(&on.lab);
    is_back(on, 1);
}

/// Drops the packets to one backend while new clients arrive. Those that the proxy is connecting to it must get another backend.
fn serves_clients_that_connect_during_cut(on: &Front) {
    let lost: SocketAddr = on.servers.address(&on.lab, 2).parse().unwrap();
    let (listeners, to, caller) = (Listeners::of(on), on.to(), &on.trust);
    on.lab.block_port(lost.port(), End::Anyone, BACKENDS);
    let unserved = thread::scope(|scope| {
        let start_client = |_| {
            sleep(Duration::from_millis(20));
            scope.spawn(move || Client::connect_within(PATIENCE, to, caller)?.ask())
        };
        let clients: Vec<_> = (0..150).map(start_client).collect();
        clients.into_iter().map(|it| it.join().unwrap()).filter(Option::is_none).count()
    });
    assert_eq!(unserved, 0);
    listeners.assert_cut(&["cp2"], FAILOVER);
    on.lab.heal();
    is_back(on, 2);
}

fn moves_address_to_node_with_backend(on: &Front) {
    let ((holder, _), listeners) = (on.settled_on(&BOTH), Listeners::of(on));
    on.lab.block(End::Anyone, BACKENDS);
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        assert_eq!(on.holders(&BOTH), [holder], "no node has a backend");
        sleep(Duration::from_millis(200));
    }
    for host in BOTH {
        on.until_all_backends_fail(host);
    }
    assert_eq!(on.holders(&BOTH), [holder], "no node has a backend");
    listeners.assert_cut(&[], FAILOVER);
    on.lab.heal();

    let listeners = Listeners::of(on);
    on.lab.block(End::Host(holder), BACKENDS);
    listeners.assert_cut(&["cp0", "cp1", "cp2"], PATIENCE);
    assert_eq!(on.settled_on(&BOTH).0, 1 - holder);
    on.lab.heal();
    until("the former holder has its backends", || (on.at.status().code == Some(0)).then_some(()));
    assert_eq!(on.holders(&BOTH), [1 - holder], "the address does not move back");
}

fn wakes_clients_of_lost_holder(on: &Front) {
    let ((holder, _), listeners) = (on.settled_on(&BOTH), Listeners::of(on));
    on.lab.cut_power(holder);
    listeners.assert_cut(&["cp0", "cp1", "cp2"], FAILOVER);
    on.lab.start(holder);
    until("its services run", || (on.at.status().code == Some(0)).then_some(()));
}

fn fails_over_without_list_of_clients(on: &Front) {
    let (holder, _) = on.settled_on(&BOTH);
    for host in BOTH {
        on.lab.block_port(PEER_PORT, End::Anyone, End::Host(host));
    }
    let advice = until("advice", || {
        Some(on.at.status()).filter(|it| it.has("gets no answer from the monitor on"))
    });
    advice.succeeds().prints(&format!(":{PEER_PORT}"));
    let mut check = on.at.command(&["plan", "-detailed-exitcode"]);
    check.env("HA_REQUIRE_HEALTHY", "1");
    on.at.output("plan", check).succeeds().prints("Allow that TCP port between the load balancers");

    on.lab.cut_power(holder);
    let (_, took) = on.settled_on(&[1 - holder]);
    assert!(took < FAILOVER, "{took:?}");
    on.lab.heal();
    on.lab.start(holder);
}

/// Replaces the backends with one that is 150 ms away, and keeps the default checks.
fn serves_from_distant_backend(on: &Front) {
    let near = on.servers.address(&on.lab, 0);
    let far = relay::listen(on.lab.gateway(), near.parse().unwrap(), Duration::from_millis(150));
    let path = on.at.path("main.tf");
    let config = fs::read_to_string(&path).unwrap().replace(&near, &far.to_string());
    let lines: Vec<_> =
        config.lines().filter(|it| !it.contains("cp1 =") && !it.contains("cp2 =")).collect();
    fs::write(path, lines.join("\n")).unwrap();
    on.apply_until_clean("distant backend");
    let listeners = Listeners::open(on.to(), &on.trust, 1);
    for _ in 0..5 {
        assert_eq!(on.answers().as_deref(), Some("cp0"));
    }
    on.at.status().succeeds();
    listeners.assert_cut(&[], FAILOVER);
}

/// Stops the monitor that has taken over the checks of the distant backend.
fn leaves_checks_to_haproxy(on: &Front) {
    let script = r#"$s = IO::Socket::UNIX->new("/run/haproxy-api/admin.sock"); print $s "show stat back 4 -1\n"; print <$s>"#;
    let is_checked =
        || !on.lab.ssh(0, &format!("perl -MIO::Socket::UNIX -e '{script}'")).contains("no check");
    until("the monitor checks in place of HAProxy", || (!is_checked()).then_some(()));
    on.lab.ssh(0, "systemctl stop backend-monitor-api");
    assert!(is_checked());
}
