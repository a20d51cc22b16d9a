//! Tests of conflicts that only the hosts and their network reveal. A refused create must leave nothing behind.

use harness::engine::Engine;

use super::front::{Front, LBS};

const BOTH: [usize; 2] = [0, 1];
/// A host that is not a node.
const OTHER: usize = 2;

#[test]
fn detects_conflicts_before_any_change() {
    let Some(on) = Front::new(Engine::Tofu, 3) else { return };
    let spec = |more: &str| on.spec(&LBS, &[0, 1], more);
    let refused = |sentences: &[&str]| {
        let run = on.at.apply_fails();
        for sentence in sentences {
            assert!(run.has(sentence), "{sentence:?} was not printed:\n{}", run.text);
        }
        for host in BOTH {
            on.is_bare(host);
        }
    };
    spec("");

    // Another HAProxy would share the port and take half of the connections.
    let listens = format!(
        "printf 'defaults\\n timeout client 1s\\nfrontend x\\n mode http\\n bind 0.0.0.0:{}\\n' >/root/x.cfg; \
         systemd-run --quiet --unit=other haproxy -db -f /root/x.cfg; \
         until ss -tln | grep -q ':{} '; do :; done",
        on.to().port(),
        on.to().port(),
    );
    on.lab.ssh(1, &listens);
    refused(&[&format!("port {} of 0.0.0.0 is already in use", on.to().port())]);
    on.lab.ssh(1, "systemctl stop other");

    let take = |what: &str| {
        on.lab.ssh(OTHER, &format!("ip address {what} {}/24 dev host0", on.virtual_ip()));
    };
    take("add");
    refused(&[
        "the virtual IP is already in use by MAC address",
        "remove the IP from that machine, or change `virtual_ip.address`",
    ]);
    take("delete");

    on.lab.ssh(OTHER, &router(&on));
    refused(&["the same VRRP router ID is already advertised by", "change `virtual_ip.router_id`"]);
    on.lab.ssh(OTHER, "systemctl stop other");

    let other_address = "virtual_ip = { address = \"192.0.2.100/24\", router_id = 71 }";
    on.spec_with(&LBS, &[0, 1], other_address);
    refused(&["has the node's address and is in the virtual IP's network"]);
    let virtual_ip = on.virtual_ip();
    let nowhere = format!(
        "virtual_ip = {{ address = \"{virtual_ip}/24\", router_id = 71, interface = \"eth9\" }}"
    );
    on.spec_with(&LBS, &[0, 1], &nowhere);
    refused(&["or the configured interface does not exist"]);

    spec("");
    on.apply_until_clean("bring-up");
    let (holder, _) = on.settled_on(&BOTH);
    // If another host takes the virtual IP later, the next change must fail.
    take("add");
    spec("balance = \"roundrobin\"");
    on.at.apply_fails().prints("the virtual IP is also in use by MAC address");
    take("delete");
    on.apply_until_clean("no other host has it");
    assert_eq!(on.settled_on(&BOTH).0, holder);
    on.at.destroy();
    for host in BOTH {
        on.is_bare(host);
    }
}

/// Returns a command that starts a foreign VRRP router with the same ID, which advertises by multicast.
fn router(on: &Front) -> String {
    let (network, _) = on.lab.address(0).rsplit_once('.').unwrap();
    let text = format!(
        "vrrp_instance other {{\n state BACKUP\n interface host0\n virtual_router_id 71\n priority 50\n advert_int 1\n \
         virtual_ipaddress {{\n  {network}.210/24\n }}\n}}\n"
    );
    format!(
        "printf '{}' >/root/other.conf; systemd-run --quiet --unit=other keepalived --dont-fork --vrrp \
         --use-file=/root/other.conf --pid=/run/other.pid --vrrp_pid=/run/other-vrrp.pid; \
         until ip -brief address show | grep -q {network}.210/; do :; done",
        text.replace('\n', "\\n")
    )
}
