//! A test of an IPv6 virtual IP on hosts that SSH reaches over IPv4.

use std::net::SocketAddr;

use harness::backend::ask;
use harness::engine::Engine;
use harness::lab::program::run;
use harness::processes::until;

use super::clients::Listeners;
use super::faults::FAILOVER;
use super::front::{Front, LBS};

const BOTH: [usize; 2] = [0, 1];
/// A host that is not a node.
const OTHER: usize = 2;
const VIRTUAL_IP: &str = "fd77::200";

fn address(host: usize) -> String {
    format!("fd77::{}", 10 + host)
}

/// Adds IPv6 addresses to all hosts and to this machine's lab bridge. A host keeps them until it is powered off.
fn address_all(on: &Front) {
    for host in [0, 1, OTHER] {
        address_one(on, host);
    }
    run("ip", &["-6", "address", "add", "fd77::1/64", "dev", on.lab.name(), "nodad"]).unwrap();
}

fn address_one(on: &Front, host: usize) {
    let link = format!("fe80::{}", 10 + host);
    for it in [link, address(host)] {
        on.lab.ssh(host, &format!("ip -6 address add {it}/64 dev host0 nodad"));
    }
}

fn spec(on: &Front) {
    let node = |(key, host): (&str, usize)| {
        let (route, own) = (on.lab.address(host), address(host));
        format!("    {key} = {{ host = {{ address = \"{route}\" }}, address = \"{own}\" }}\n")
    };
    let nodes: String = LBS.map(node).concat();
    let server = on.servers.address(&on.lab, 0);
    on.at.config(&format!(
        "resource \"ha_load_balancer\" \"this\" {{\n  name = \"api\"\n  port = {}\n  \
         virtual_ip = {{ address = \"{VIRTUAL_IP}/64\", router_id = 71 }}\n  nodes = {{\n{nodes}  }}\n  \
         backends = {{ cp0 = \"{server}\" }}\n  health_check = {{ ca_certificate = file(\"ca.crt\") }}\n}}\n",
        on.to().port(),
    ));
}

#[test]
fn finds_and_moves_ipv6_virtual_ip() {
    let Some(on) = Front::new(Engine::Tofu, 3) else { return };
    address_all(&on);
    spec(&on);
    let take = |what: &str| {
        on.lab.ssh(OTHER, &format!("ip -6 address {what} {VIRTUAL_IP}/64 dev host0 nodad"));
    };
    take("add");
    on.at.apply_fails().prints("the virtual IP is already in use by MAC address");
    for host in BOTH {
        on.is_bare(host);
    }
    take("delete");

    on.apply_until_clean("bring-up");
    let to: SocketAddr = format!("[{VIRTUAL_IP}]:{}", on.to().port()).parse().unwrap();
    let holder = |hosts: &[usize]| {
        until("an answer", || ask(to, &on.trust));
        until("one holder", || match on.lab.holders(VIRTUAL_IP, hosts)[..] {
            [one] => Some(one),
            _ => None,
        })
    };
    let first = holder(&BOTH);
    let standby = 1 - first;
    let listeners = Listeners::open(to, &on.trust, 1);
    on.lab.cut_power(first);
    listeners.assert_cut(&["cp0"], FAILOVER);
    assert_eq!(holder(&[standby]), standby);
    on.lab.start(first);
    address_one(&on, first);
    until("its proxy runs", || (on.pid(first, "haproxy-api") != "0").then_some(()));
    on.at.plan_is_empty();
    assert_eq!(holder(&BOTH), standby, "who comes back moves nothing");
    on.at.destroy();
    for host in BOTH {
        on.is_bare(host);
        assert_eq!(on.lab.holders(VIRTUAL_IP, &[host]), [0; 0], "h{host}");
    }
}
