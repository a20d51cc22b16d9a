//! Tests of a virtual IP on another interface than the addresses of the nodes.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::cgroup;
use harness::lab::program::run;
use harness::load::{Load, NoAnswer};
use harness::processes::until;

use super::faults::{self, FAILOVER};
use super::front::{Front, LBS};
use crate::running_apply::{during, kill_provider};

const NODES: [(&str, usize); 3] = [("a", 0), ("b", 1), ("c", 2)];
const VIRTUAL_IP: &str = "192.0.2.100";

/// The host that has the backends, the bridge of the second network, and a client in it.
const SWITCH: usize = 3;

/// Returns a process in the network namespace of a host.
fn process(on: &Front, host: usize) -> String {
    let payload = format!("{}/payload", on.lab.hosts[host].machine);
    let is_journal = |id: &String| {
        std::fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|it| it.contains("journal"))
    };
    cgroup::processes(&payload).iter().map(ToString::to_string).find(is_journal).unwrap()
}

/// Runs a script in the network namespace of a host, which works while SSH does not.
fn inside(on: &Front, host: usize, script: &str) -> String {
    run("nsenter", &["--net", "--target", &process(on, host), "sh", "-ec", script]).unwrap()
}

/// Starts nodes with the interface `host1` and this mode of the reverse path filter.
fn front(filter: u8) -> Option<Front> {
    let on = Front::new(Engine::Tofu, 4)?;
    inside(
        &on,
        SWITCH,
        "ip link add second up type bridge; ip address add 192.0.2.1/24 dev second",
    );
    for (_, host) in NODES {
        let peer = format!("type veth peer name host1 netns {}", process(&on, host));
        inside(&on, SWITCH, &format!("ip link add port{host} master second up {peer}"));
        let script = format!(
            "ip address add 192.0.2.1{host}/24 dev host1; ip link set host1 up
             for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo {filter} >$file; done"
        );
        inside(&on, host, &script);
    }
    let address = format!(r#"address = "{VIRTUAL_IP}/24", router_id = 71, interface = "host1""#);
    on.spec_with(&NODES, &[0], &format!("virtual_ip = {{ {address} }}"));
    Some(on)
}

fn holders(on: &Front) -> Vec<usize> {
    (0..NODES.len()).filter(|host| inside(on, *host, "ip address").contains(VIRTUAL_IP)).collect()
}

/// Waits until one node other than `failed` holds the address and serves the client, and returns that node.
#[track_caller]
fn settled(on: &Front, failed: Option<usize>) -> usize {
    let request = format!("curl -fsk -m 2 https://{VIRTUAL_IP}:6443/readyz");
    until("one node serves", || match holders(on)[..] {
        [holder] if Some(holder) != failed => {
            on.lab.ssh_as("root", SWITCH, &request).status.success().then_some(holder)
        }
        _ => None,
    })
}

#[test]
fn moves_address_when_either_interface_fails() {
    let Some(on) = &front(1) else { return };
    on.apply_until_clean("bring-up");
    let first = settled(on, None);
    on.at.status().succeeds();
    inside(on, SWITCH, &format!("ip link set port{first} down"));
    let second = settled(on, Some(first));
    inside(on, SWITCH, &format!("ip link set port{first} up"));
    on.lab.unplug(second);
    let third = settled(on, Some(second));
    on.lab.plug(second);
    until("the load balancer is healthy", || (on.at.status().code == Some(0)).then_some(()));
    assert_eq!(holders(on), [third]);
}

mod soak {
    use super::*;

    #[test]
    fn moves_vrrp_without_second_holder() {
        let Some(on) = front(2) else { return };
        on.at.apply();
        // All nodes send VRRP through the interface of the virtual IP.
        for (_, host) in NODES {
            let edit = "s/interface host0/interface host1/; /track_interface/,+2d";
            on.lab.ssh(host, &format!("sed -i '{edit}' /etc/balancer-api/keepalived.conf"));
            on.lab.ssh(host, "systemctl stop keepalived-api");
        }
        for (_, host) in NODES {
            on.lab.ssh(host, "systemctl start keepalived-api");
        }
        settled(&on, None);
        sleep(FAILOVER);
        let holder = settled(&on, None);

        let standby = (holder + 1) % NODES.len();
        let config = || on.lab.ssh(holder, "cat /etc/balancer-api/keepalived.conf");
        scope(|scope| {
            let update = scope.spawn(|| {
                // This standby keeps running, but cannot be updated.
                inside(&on, standby, "nft 'table ip wall { chain input { type filter hook input priority 0; tcp dport 22 reject; }; }'");
                on.at.apply_fails().prints("a node that misses this change of VRRP");
                assert!(config().contains("interface host1"));
                inside(&on, standby, "nft delete table ip wall");

                // The update is killed before it reaches the holder. Then both standbys start their units, as they would after a reboot.
                on.lab.ssh(standby, "systemctl stop keepalived-api");
                let running = during(&on.at, &format!("write the configuration on {}", NODES[holder].0));
                kill_provider(&running);
                running.end();
                for host in (0..NODES.len()).filter(|host| *host != holder) {
                    on.lab.ssh(host, "grep track_interface /etc/balancer-api/keepalived.conf");
                    on.lab.ssh(host, "systemctl start multi-user.target");
                }
                sleep(FAILOVER);

                on.apply_until_clean("update");
                sleep(Duration::from_secs(3));
            });
            let mut held = Instant::now();
            while !update.is_finished() {
                // The holder drops the address for a moment when its VRRP moves.
                match holders(&on)[..] {
                    [] => assert!(held.elapsed() < FAILOVER),
                    [_] => held = Instant::now(),
                    ref several => panic!("{several:?} hold the address"),
                }
                sleep(Duration::from_millis(50));
            }
        });
        assert!(config().contains("track_interface"));
        assert_eq!(holders(&on), [holder]);
        on.lab.unplug(holder);
        settled(&on, Some(holder));
    }

    #[test]
    fn corrects_prefix_on_holder_without_failed_request() {
        let Some(on) = Front::new(Engine::Tofu, 3) else { return };
        on.spec(&LBS, &[2], "");
        on.at.apply();
        for host in [0, 1] {
            let edit = "sed -i 's,/32 dev,/25 dev,' /etc/balancer-api/keepalived.conf";
            on.lab.ssh(host, &format!("{edit} && systemctl reload keepalived-api"));
        }
        let has_prefix = |length: u8| {
            let (holder, _) = on.settled_on(&[0, 1]);
            on.lab.ssh(holder, "ip address").contains(&format!("{}/{length}", on.virtual_ip()))
        };
        until("the holder has the other prefix", || has_prefix(25).then_some(()));
        let mut watches = NoAnswer::open(on.to(), &on.trust, 10);
        let load = Load::start(on.to(), &on.trust);
        let lap = faults::during(&load, "the repair", || drop(on.apply_until_clean("repair")));
        assert!(has_prefix(32));
        assert_eq!((lap.failed, watches.cut()), (0, 0), "{lap:?}");
    }
}
