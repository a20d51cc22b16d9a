//! Faults of a load balancer and of its backends, while clients send 50 requests a second.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use harness::backend::Client;
use harness::engine::Engine;
use harness::load::{Lap, Load};
use harness::processes::until;

use super::front::{Front, LBS};
use super::moves::Moves;

const BOTH: [usize; 2] = [0, 1];

/// The time limit to detect a failed backend. The monitor needs 1.7 s; the rest is a margin for a machine that two labs share.
pub(crate) const DETECTION: Duration = Duration::from_millis(2500);

/// The time limit of a failover. Another node takes over after 1 s on an idle machine.
pub(crate) const FAILOVER: Duration = Duration::from_secs(4);

/// The time limit for systemd to clean up after keepalived. With cgroup v1, systemd is not notified when all processes of a service have
/// exited, and waits for the stop timeout twice. With cgroup v2, it is notified at once.
const RESTARTED: Duration = Duration::from_secs(5);

/// The time limit for clients to return from another node to the holder, which announces the virtual IP every 5 s.
const REFRESHED: Duration = Duration::from_secs(12);

#[test]
fn survives_faults_of_hosts() {
    let Some(on) = Front::new(Engine::Tofu, 3) else { return };
    on.spec(&LBS, &[0, 1, 2], "");
    on.apply_until_clean("bring-up");
    on.settled_on(&BOTH);
    on.lab.assert_confined(0, &["haproxy-api", "keepalived-api", "backend-monitor-api"]);
    let load = Load::start(on.to(), &on.trust);
    load.runs_on();

    etcd_pauses(&on, &load);
    a_server_freezes(&on, &load);
    a_server_dies(&on, &load);
    the_proxy_dies(&on, &load);
    the_proxy_hangs(&on, &load);
    keepalived_dies(&on, &load);
    advertisements_are_lost(&on, &load);
    power_is_lost(&on, &load);

    drop(load);
    on.at.plan_is_empty();
    on.at.destroy();
    for host in BOTH {
        on.is_bare(host);
    }
}

/// Causes a fault and returns its effect on clients.
pub(crate) fn during(load: &Load, what: &str, fault: impl FnOnce()) -> Lap {
    let began = load.begin();
    fault();
    load.runs_on();
    load.runs_on();
    let lap = load.lap(&began);
    eprintln!("{what}: {lap:?}");
    assert!(0 < lap.answered);
    lap
}

/// Waits until a backend receives connections. Those to other backends stay open meanwhile, because the proxy prefers the backend with
/// the fewest.
pub(super) fn is_back(on: &Front, server: usize) {
    let name = format!("cp{server}");
    let open = RefCell::new(Vec::new());
    until("it is given connections", || {
        let mut client = Client::connect(on.to(), &on.trust)?;
        let answer = client.ask()?;
        open.borrow_mut().push(client);
        (answer == name).then_some(())
    });
}

/// Asserts that no request fails while all backends report that etcd is unavailable.
pub(crate) fn etcd_pauses(on: &Front, load: &Load) {
    let lap = during(load, "no server reaches etcd", || on.servers.pause_etcd(&on.lab, &[0, 1, 2]));
    assert_eq!(lap.failed, 0, "{lap:?}");
    let (holder, _) = on.settled_on(&BOTH);
    on.until_all_backends_fail(holder);
    on.servers.resume_etcd(&on.lab);
    // Until each backend has passed a check after the others, the monitor takes a new failure for a part of this one, and waits longer.
    on.until_all_backends_pass(holder);
    load.runs_on();
}

fn a_server_freezes(on: &Front, load: &Load) {
    is_back(on, 0);
    // The lap begins before the SSH login that sends the signal.
    let (began, mut login) = (Instant::now(), Duration::ZERO);
    let lap = during(load, "a server is frozen", || {
        on.servers.freeze(&on.lab, 0);
        login = began.elapsed();
    });
    assert!(lap.failed <= 6 && !lap.has_waited() && lap.until < login + DETECTION, "{lap:?}");
    on.servers.thaw(&on.lab, 0);
    is_back(on, 0);
}

fn a_server_dies(on: &Front, load: &Load) {
    let lap = during(load, "a server is killed", || on.servers.kill(&on.lab, 1));
    assert!(lap.failed <= 4 && lap.until < DETECTION, "{lap:?}");
    on.servers.revive(&on.lab, 1);
    is_back(on, 1);
}

/// Kills HAProxy. Either systemd restarts it or another node takes over, whichever is faster.
fn the_proxy_dies(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&BOTH);
    let before = on.pid(holder, "haproxy-api");
    let lap = during(load, "HAProxy is killed", || {
        on.lab.ssh(holder, &format!("kill -KILL {before}"));
        on.settled_on(&BOTH);
    });
    assert!(lap.outage < FAILOVER, "{lap:?}");
    until("the service is restarted", || {
        let now = on.pid(holder, "haproxy-api");
        (now != "0" && now != before).then_some(())
    });
}

/// Freezes HAProxy. systemd does not restart it, so the virtual IP must move.
fn the_proxy_hangs(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&BOTH);
    let workers = on.workers(holder).join(" ");
    let lap = during(load, "HAProxy hangs", || {
        on.lab.ssh(holder, &format!("kill -STOP {workers}"));
        until("the other node holds the virtual IP", || {
            (on.holders(&BOTH) == [1 - holder]).then_some(())
        });
    });
    assert!(lap.outage < 2 * FAILOVER, "{lap:?}");
    on.lab.ssh(holder, &format!("kill -CONT {workers}"));
    assert_eq!(on.settled_on(&BOTH).0, 1 - holder, "it does not come back automatically");
}

/// Kills keepalived. Two nodes may hold the virtual IP only until systemd notices and removes it.
fn keepalived_dies(on: &Front, load: &Load) {
    for (what, which) in
        [("all of keepalived", "keepalived"), ("a part of keepalived", "-n keepalived")]
    {
        let (holder, _) = on.settled_on(&BOTH);
        let before = on.pid(holder, "keepalived-api");
        let moves = Moves::watch(&on.lab, &BOTH, on.virtual_ip());
        let lap = during(load, &format!("{what} is killed"), || {
            on.lab.ssh(holder, &format!("pkill -KILL -x {which}"));
            until("the service is restarted", || {
                let now = on.pid(holder, "keepalived-api");
                (now != "0" && now != before).then_some(())
            });
            on.settled_on(&BOTH);
        });
        let (both, gained) = moves.since(holder);
        eprintln!("two holders for {both:?}, gained {gained} times");
        assert!(both < RESTARTED, "{both:?}");
        assert!(lap.outage < FAILOVER, "{lap:?}");
    }
}

/// Partitions the nodes, so that both take the virtual IP. One must release it once the network heals.
fn advertisements_are_lost(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&BOTH);
    let moves = Moves::watch(&on.lab, &BOTH, on.virtual_ip());
    on.lab.partition(&[0], &[1]);
    until("both have it", || (on.holders(&BOTH) == BOTH).then_some(()));
    let lap = during(load, "advertisements are lost and found again", || {
        on.lab.heal();
        until("one holder", || (on.holders(&BOTH).len() == 1).then_some(()));
    });
    let (both, _) = moves.since(holder);
    eprintln!("two holders for {both:?}");
    assert!(lap.outage < REFRESHED, "{lap:?}");
}

fn power_is_lost(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&BOTH);
    let standby = 1 - holder;
    let lap = during(load, "the power of the holder is cut", || {
        on.lab.cut_power(holder);
        on.settled_on(&[standby]);
    });
    assert!(lap.outage < FAILOVER, "{lap:?}");
    on.at.plan().run.prints("cannot be checked");
    on.lab.start(holder);
    until("its proxy runs", || (on.pid(holder, "haproxy-api") != "0").then_some(()));
    let lap = during(load, "it is back", || on.at.plan_is_empty());
    assert_eq!(lap.failed, 0, "{lap:?}");
    assert_eq!(on.settled_on(&BOTH).0, standby, "who comes back moves nothing");
}
