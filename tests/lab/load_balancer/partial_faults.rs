//! Tests that one node that half works does not take the virtual IP from the clients.

use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::backend::Client;
use harness::engine::Engine;
use harness::lab::network::End;
use harness::processes::{until, until_within};

use super::clients::{Listeners, PEER_PORT};
use super::faults::FAILOVER;
use super::front::{Front, LBS};

const BOTH: [usize; 2] = [0, 1];
const BACKENDS: usize = 2;

/// The time limit for a node to gather evidence against itself and to give up the virtual IP.
const INSIGHT: Duration = Duration::from_secs(15);

/// The rules of `ufw enable`, with SSH allowed.
const FIREWALL: &str = "nft 'table inet wall { chain input { type filter hook input priority 0; policy drop; \
                        iif lo accept; meta l4proto tcp ct state established accept; tcp dport 22 accept; }; }'";

fn front() -> Option<Front> {
    let on = Front::new(Engine::Tofu, 3)?;
    on.spec(&LBS, &[0, 1, 2], "");
    on.apply_until_clean("bring-up");
    on.settled_on(&BOTH);
    Some(on)
}

fn is_answered(on: &Front) -> bool {
    let client = Client::connect_within(Duration::from_secs(1), on.to(), &on.trust);
    client.and_then(|mut it| it.ask()).is_some()
}

/// Waits until only this host has the virtual IP, and then asserts that it stays there and that every request is answered.
#[track_caller]
fn serves_from(on: &Front, host: usize, fault: &str) {
    let began = Instant::now();
    // The fault takes a moment to show.
    sleep(Duration::from_secs(2));
    let is_settled = || (on.holders(&BOTH) == [host] && is_answered(on)).then_some(());
    until_within(INSIGHT, fault, is_settled);
    eprintln!("{fault}: settled after {:?}", began.elapsed());
    for _ in 0..10 {
        assert!(is_settled().is_some(), "{fault}");
        sleep(Duration::from_millis(300));
    }
}

#[track_caller]
fn recovers_without_apply(on: &Front) {
    until("the load balancer is healthy", || {
        let status = on.at.status();
        (status.code == Some(0) && !status.has("gets no answer from the monitor")).then_some(())
    });
}

/// Asserts that keepalived on this host has given up the virtual IP before its own check failed, which takes up to two seconds.
#[track_caller]
fn assert_yielded_at_once(on: &Front, host: usize) {
    let log = until("keepalived's check fails", || {
        let log = on.lab.ssh(host, "journalctl -o cat -u keepalived-api");
        let (_, as_holder) = log.rsplit_once("Entering MASTER STATE")?;
        as_holder.split_once("VRRP_Script(alive) failed").map(|(before, _)| before.to_owned())
    });
    assert!(log.contains("Entering FAULT STATE"), "{log}");
}

#[test]
fn leaves_address_to_node_without_firewall() {
    let Some(on) = &front() else { return };
    // The first node has the higher priority. It is the holder in the second round, and the standby in the third.
    for walled in [1, 0, 0] {
        let was_holder = on.holders(&BOTH) == [walled];
        on.lab.ssh(walled, FIREWALL);
        serves_from(on, 1 - walled, &format!("a firewall on h{walled}, holder: {was_holder}"));
        on.until_reported(walled, "the node behind the firewall yields", |report| report.yields);
        assert_eq!(on.holders(&BOTH), [1 - walled]);
        if was_holder {
            assert_yielded_at_once(on, walled);
        }
        on.lab.ssh(walled, "nft delete table inet wall");
        recovers_without_apply(on);
    }
    let (holder, _) = on.settled_on(&BOTH);
    for host in BOTH {
        on.lab.block_port(PEER_PORT, End::Anyone, End::Host(host));
    }
    let listeners = Listeners::of(on);
    serves_from(on, holder, "the monitors' port is blocked on all nodes");
    listeners.assert_cut(&[], FAILOVER);
}

#[test]
fn leaves_address_to_node_that_is_not_cut_off() {
    let Some(on) = &front() else { return };
    let (holder, _) = on.settled_on(&BOTH);
    let (survivor, listeners) = (1 - holder, Listeners::of(on));
    // The second time, the node is the standby.
    for fault in ["the holder is cut off", "the standby is cut off"] {
        on.lab.partition(&[holder], &[survivor, BACKENDS]);
        serves_from(on, survivor, fault);
        on.until_reported(holder, "the isolated node yields", |report| report.yields);
        assert_eq!(on.holders(&BOTH), [survivor], "{fault}");
        on.lab.heal();
        recovers_without_apply(on);
    }
    listeners.assert_cut(&["cp0", "cp1", "cp2"], FAILOVER);
    let leftovers = format!("ss -Htn state established src {}", on.to());
    until("the former holder has no clients", || {
        on.lab.ssh(holder, &leftovers).trim().is_empty().then_some(())
    });

    on.lab.cut_power(holder);
    // A node would count as isolated if it lost its backends within 5 s of its peers. A peer is reported after that time.
    on.until_reported(survivor, "the peer is silent", |report| !report.silent_peers.is_empty());
    sleep(Duration::from_secs(1));
    on.servers.pause_etcd(&on.lab, &[0, 1, 2]);
    on.until_all_backends_fail(survivor);
    sleep(Duration::from_secs(8));
    assert_eq!(on.holders(&[survivor]), [survivor], "the last node never yields");
}

#[test]
fn restarts_frozen_services() {
    let Some(on) = &front() else { return };
    let ((holder, _), listeners) = (on.settled_on(&BOTH), Listeners::of(on));
    on.lab.ssh(holder, "pkill -STOP -x keepalived");
    listeners.assert_cut(&["cp0", "cp1", "cp2"], INSIGHT);
    serves_from(on, 1 - holder, "keepalived is frozen");
    for (signal, limit) in [("KILL", 3), ("STOP", 30)] {
        let before = on.pid(holder, "backend-monitor-api");
        on.lab.ssh(holder, &format!("kill -{signal} {before}"));
        until_within(Duration::from_secs(limit), "the monitor is restarted", || {
            let now = on.pid(holder, "backend-monitor-api");
            (now != "0" && now != before).then_some(())
        });
        sleep(Duration::from_secs(1));
    }
    recovers_without_apply(on);
}

#[test]
fn wakes_live_client_among_dead_ones() {
    let Some(on) = &front() else { return };
    let (holder, _) = on.settled_on(&BOTH);
    let virtual_ip = on.virtual_ip();
    let (network, _) = virtual_ip.rsplit_once('.').unwrap();
    // The clients connect from these last octets, and exit when their first connection ends.
    let start_clients = |host: usize, octets: &str, connections: usize| {
        let script = format!(
            "@all = map {{ $own = \"{network}.$_\"; system qw(ip address add dev lo), $own; \
             map {{ IO::Socket::INET->new(LocalAddr => $own, PeerAddr => \"{}\") or die }} 1..{connections} }} {octets}; \
             system qw(touch /root/connected); sysread $all[0], $_, 1",
            on.to()
        );
        std::fs::write(on.lab.hosts[host].root().join("root/clients.pl"), script).unwrap();
        on.lab.ssh(
            host,
            "systemd-run --quiet --unit=clients perl -MIO::Socket::INET /root/clients.pl",
        );
        let connected = on.lab.hosts[host].root().join("root/connected");
        until("the clients are connected", || connected.exists().then_some(()));
    };
    start_clients(holder, "130..189", 10);
    // Clients are woken in the order of their addresses.
    start_clients(BACKENDS, "240", 1);
    sleep(Duration::from_secs(1));

    on.lab.cut_power(holder);
    let began = Instant::now();
    on.lab.ssh(
        BACKENDS,
        "while systemctl -q is-active clients && [ $SECONDS -lt 60 ]; do sleep 0.1; done",
    );
    eprintln!("the live client noticed after {:?}", began.elapsed());
    assert!(began.elapsed() < FAILOVER);
}

#[test]
fn wakes_client_that_has_reused_its_port() {
    let Some(on) = &front() else { return };
    let (first, _) = on.settled_on(&BOTH);
    // The client connects twice from one port, and waits for the end of each connection.
    let script = format!(
        "for $round (1, 2) {{ $socket = IO::Socket::INET->new(LocalPort => 20000, PeerAddr => \"{}\") or die; \
         system \"touch /root/connected-$round\"; sysread $socket, $byte, 1; close $socket }}",
        on.to()
    );
    let home = on.lab.hosts[BACKENDS].root().join("root");
    std::fs::write(home.join("client.pl"), script).unwrap();
    let await_connection = |round: u8| {
        let connected = home.join(format!("connected-{round}"));
        until("the client is connected", || connected.exists().then_some(()));
        // The other node learns of the client, and a keepalived that has just started passes its check.
        sleep(Duration::from_secs(2));
    };
    on.lab
        .ssh(BACKENDS, "systemd-run --quiet --unit=client perl -MIO::Socket::INET /root/client.pl");
    await_connection(1);
    on.lab.ssh(first, "systemctl restart keepalived-api");
    await_connection(2);
    assert_eq!(on.holders(&BOTH), [1 - first]);
    let leftover = on.lab.ssh(first, "ss -Htn state established dport 20000");
    assert!(!leftover.trim().is_empty(), "the first holder has already closed its connection");

    on.lab.ssh(1 - first, "systemctl stop keepalived-api");
    until_within(FAILOVER, "the client notices", || {
        let state = on.lab.ssh(BACKENDS, "systemctl show --value -p ActiveState client");
        (state.trim() == "inactive").then_some(())
    });
}
