//! What only hosts and their network can determine, and what is refused because of it: nothing is left behind then.

use harness::engine::Engine;

use super::front::{Front, LBS};

const BOTH: [usize; 2] = [0, 1];
/// None of the nodes.
const OTHER: usize = 2;

#[test]
fn detects_conflicts_before_any_change() {
    let Some(on) = Front::new(Engine::Tofu, 3) else { return };
    let spec = |more: &str| on.spec(&LBS, &[0, 1], more);
    let refused = |words: &str| {
        on.at.apply_fails().prints(words);
        for host in BOTH {
            on.is_bare(host);
        }
    };
    spec("");

    // It would share the port, and take half of the connections.
    let listens = format!(
        "printf 'defaults\\n timeout client 1s\\nfrontend x\\n mode http\\n bind 0.0.0.0:{}\\n' >/root/x.cfg; \
         systemd-run --quiet --unit=other haproxy -db -f /root/x.cfg; \
         until ss -tln | grep -q ':{} '; do :; done",
        on.to().port(),
        on.to().port(),
    );
    on.lab.ssh(1, &listens);
    refused(&format!("something listens on port {} of 0.0.0.0 already", on.to().port()));
    on.lab.ssh(1, "systemctl stop other");

    let take = |what: &str| {
        on.lab.ssh(OTHER, &format!("ip address {what} {}/24 dev host0", on.virtual_ip()));
    };
    take("add");
    refused("reports that it has this address already: end that, or choose another address");
    take("delete");

    on.lab.ssh(OTHER, &router(&on));
    refused("advertises a virtual router of this number already: choose another one");
    on.lab.ssh(OTHER, "systemctl stop other");

    let other_address = "virtual_ip = { address = \"192.0.2.100/24\", router_id = 71 }";
    on.spec_with(&LBS, &[0, 1], other_address);
    refused("has the address of the node and the network of the virtual IP");
    let virtual_ip = on.virtual_ip();
    let nowhere = format!(
        "virtual_ip = {{ address = \"{virtual_ip}/24\", router_id = 71, interface = \"eth9\" }}"
    );
    on.spec_with(&LBS, &[0, 1], &nowhere);
    refused("or the one that is named is not there");

    spec("");
    on.apply_until_clean("bring-up");
    let (holder, _) = on.settled_on(&BOTH);
    // A host takes it later. Whatever is changed then does not end as if all were well.
    take("add");
    spec("balance = \"roundrobin\"");
    on.at.apply_fails().prints("reports that it has this address, too");
    take("delete");
    on.apply_until_clean("no other host has it");
    assert_eq!(on.settled_on(&BOTH).0, holder);
    on.at.destroy();
    for host in BOTH {
        on.is_bare(host);
    }
}

/// A virtual router of the same number, as others make one: for all of the network to hear.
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
