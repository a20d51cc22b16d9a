//! The keepalived configuration, following keepalived.conf(5): the virtual IP and the nodes that may hold it.

use std::fmt::Write as _;

use super::haproxy::HEADER;
use super::units::Files;
use crate::load_balancer::desired::value_types::{Interface, Network};
use crate::load_balancer::desired::{Desired, VirtualIp};
use crate::load_balancer::observed::versions::Versions;
use crate::name::Name;

/// The directive that stops a node without peers from advertising to the whole network.
const FAULT: &str = "    unicast_fault_no_peer\n";

/// Returns the file whose number keepalived adds to its priority. It is not in keepalived's runtime directory, because the check of a
/// configuration needs the file's directory before the first start.
pub(crate) fn bonus_file(desired: &Desired) -> String {
    format!("/run/keepalived-{}.bonus", desired.name)
}

/// The network interfaces of a node that keepalived depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interfaces {
    /// The interface on which the node holds the virtual IP.
    pub virtual_ip: Interface,
    /// The interface that has the node's own address, if that is another one.
    pub own: Option<Interface>,
    /// The form of each virtual IP on these interfaces. One that is missing has its configured form.
    pub bindings: Vec<Network>,
}

impl Interfaces {
    /// Renders the directives that make the node give up the virtual IP when one of the interfaces fails.
    ///
    /// VRRP uses the interface that has its source address, because a strict reverse path filter drops its packets on any other.
    /// keepalived 2.2.7 does not start without an interface.
    fn directives(&self) -> String {
        let Self { virtual_ip, own, .. } = self;
        match own {
            None => format!("interface {virtual_ip}"),
            Some(own) => {
                format!("interface {own}\n    track_interface {{\n        {virtual_ip}\n    }}")
            }
        }
    }
}

/// Returns the interface that VRRP uses in this keepalived configuration.
pub fn vrrp_interface(config: &str) -> Option<Interface> {
    config.lines().find_map(|line| line.trim().strip_prefix("interface ")?.parse().ok())
}

/// Returns true if this keepalived configuration advertises another router id or address than the desired one. Nodes that differ in
/// either ignore each other.
pub fn is_other_router(config: &str, desired: &Desired) -> bool {
    let Some(virtual_ip) = &desired.virtual_ip else { return false };
    let after = |words: &str| config.split_once(words)?.1.split_whitespace().next();
    let address = after("virtual_ipaddress {").and_then(|text| text.parse::<Network>().ok());
    after("virtual_router_id").is_some_and(|id| id != virtual_ip.router_id.to_string())
        || address.is_some_and(|it| it.address() != virtual_ip.address.address())
}

/// Renders a node's keepalived configuration, or returns `None` if the spec has no virtual IP.
///
/// The holder announces the address every few seconds. Two nodes that lose contact both hold the address, and afterwards the winner may
/// never learn that there was a second holder. Without the announcements, clients would keep using the other node until their neighbour
/// caches expire, for up to a minute.
///
/// The holder is never preempted, so a returning node causes no failover. A node whose proxy is down cannot hold the address. When two
/// holders meet, the one with the clients wins, because its monitor has raised its priority. The other advertises once more, so that
/// the winner is the last to announce the address.
///
/// A new holder announces the address again after one second, instead of keepalived's default of five. If a firewall blocks the VRRP
/// packets that the former holder sends, that node can make the last announcement before it yields, and clients would stay with it.
/// A former holder that returns from a pause can do the same. `garp_lower_prio_delay` sets the delay for that case.
///
/// keepalived locks its memory. On a host that runs out of memory it would otherwise stall for seconds, and announce the address again
/// after another node has taken it.
///
/// A virtual IPv6 address is marked deprecated from the start, which needs keepalived 2.0.20 or newer. Otherwise the host would use it
/// as a source address, and etcd rejects peers that connect from an address that is not in their certificate.
pub fn vrrp(
    desired: &Desired,
    key: &Name,
    interfaces: &Interfaces,
    versions: Versions,
    files: &Files,
) -> Option<String> {
    let VirtualIp { address, router_id, advertisement, additional, .. } =
        desired.virtual_ip.as_ref()?;
    let placement = desired.nodes.get(key)?;
    let name = &desired.name;
    let interface = &interfaces.virtual_ip;
    let mut text = format!(
        "\
{HEADER}global_defs {{
    router_id {name}-{key}
    enable_script_security
    script_user nobody
    vrrp_version 3
    vrrp_check_unicast_src
    vrrp_no_swap
}}

vrrp_script alive {{
    script \"{probe} probe --socket {socket}\"
    interval 1
    timeout 1
    fall 2
    rise 2
}}

{tracker} clients {{
    file {bonus}
}}

vrrp_instance {name} {{
    state BACKUP
    nopreempt
    {directives}
    virtual_router_id {router_id}
    priority {priority}
    advert_int {advertisement}
    garp_master_delay 1
    garp_lower_prio_delay 1
    garp_master_refresh 5
    higher_prio_send_advert
    unicast_src_ip {own}
{fault}    unicast_peer {{
",
        directives = interfaces.directives(),
        probe = files.probe(),
        socket = files.alive(),
        tracker = versions.file_tracker(),
        bonus = bonus_file(desired),
        priority = desired.priority(key),
        own = placement.address,
        fault = if versions.supports_fault_no_peer() { FAULT } else { "" },
    );
    let line = |address: Network, interface: &Interface| {
        let binding = interfaces.bindings.iter().find(|it| it.address() == address.address());
        let address = binding.copied().unwrap_or(address);
        let lifetime = if address.address().is_ipv6() { " preferred_lft 0" } else { "" };
        format!("        {address} dev {interface}{lifetime}\n")
    };
    for (_, peer) in desired.nodes.iter().filter(|(other, _)| *other != key) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "        {}", peer.address);
    }
    let _ = write!(
        text,
        "    }}
    track_script {{
        alive
    }}
    track_file {{
        clients weight 1
    }}
    virtual_ipaddress {{
{}    }}
",
        line(*address, interface)
    );
    if !additional.is_empty() {
        // Excluded addresses are not advertised, so they may belong to another address family.
        let lines = additional.values();
        let lines = lines.map(|it| line(it.address, it.interface.as_ref().unwrap_or(interface)));
        let _ = write!(
            text,
            "    virtual_ipaddress_excluded {{\n{}    }}\n",
            lines.collect::<String>()
        );
    }
    text.push_str("}\n");
    Some(text)
}

/// Returns the reason why keepalived cannot hold the virtual IP, or `None` if the last state in its log is not FAULT.
///
/// If keepalived starts in the FAULT state, the line about the state includes the reason. Otherwise the reason is on the previous line.
pub fn fault(log: &str) -> Option<String> {
    let message = |line: &str| line.split_once("]: ").map_or(line, |it| it.1).trim().to_owned();
    // Ignore faults from before the last start.
    let log = log.rsplit_once("Starting VRRP child process").map_or(log, |it| it.1);
    let lines: Vec<_> = log.lines().map(message).collect();
    let at = lines.iter().rposition(|it| it.to_lowercase().contains("entering "))?;
    let (before, entered) = (at.checked_sub(1).and_then(|it| lines.get(it)), lines.get(at)?);
    if !entered.to_lowercase().contains("fault state") {
        return None;
    }
    let has_reason = entered.contains("FAULT state ");
    Some(before.filter(|_| !has_reason).unwrap_or(entered).clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load_balancer::tests::samples::{files, spec, with_virtual_ip};
    use crate::load_balancer::{AdditionalIp, Version};

    const WHOLE: &str = "\
# Written by terraform-provider-ha. The next apply undoes changes.
global_defs {
    router_id api-lb2
    enable_script_security
    script_user nobody
    vrrp_version 3
    vrrp_check_unicast_src
    vrrp_no_swap
}

vrrp_script alive {
    script \"/usr/local/lib/ha/probe-api/ha-agent probe --socket /run/haproxy-api/alive.sock\"
    interval 1
    timeout 1
    fall 2
    rise 2
}

track_file clients {
    file /run/keepalived-api.bonus
}

vrrp_instance api {
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 71
    priority 199
    advert_int 0.30
    garp_master_delay 1
    garp_lower_prio_delay 1
    garp_master_refresh 5
    higher_prio_send_advert
    unicast_src_ip 10.0.0.12
    unicast_fault_no_peer
    unicast_peer {
        10.0.0.11
    }
    track_script {
        alive
    }
    track_file {
        clients weight 1
    }
    virtual_ipaddress {
        10.0.0.100/24 dev eth0
    }
}
";

    fn eth0() -> Interfaces {
        Interfaces { virtual_ip: "eth0".parse().unwrap(), own: None, bindings: Vec::new() }
    }

    #[test]
    fn advertises_on_network_of_own_address() {
        let desired = Desired::new(with_virtual_ip()).unwrap();
        let interfaces = Interfaces { own: "eth1".parse().ok(), ..eth0() };
        let key = "lb2".parse().unwrap();
        let found =
            vrrp(&desired, &key, &interfaces, Versions::default(), &files(&desired)).unwrap();
        let tracked = "interface eth1\n    track_interface {\n        eth0\n    }";
        assert_eq!(found, WHOLE.replace("interface eth0", tracked));
        assert_eq!(vrrp_interface(&found), interfaces.own);
    }

    #[test]
    fn deprecates_virtual_ipv6_address() {
        let mut spec = with_virtual_ip();
        for (at, placement) in (1_u16..).zip(spec.nodes.values_mut()) {
            placement.address = [0x2001, 0xdb8, 0, 0, 0, 0, 0, at].into();
        }
        spec.virtual_ip.as_mut().unwrap().address = "2001:db8::100/64".parse().unwrap();
        let desired = Desired::new(spec).unwrap();
        let (key, interface) = ("lb1".parse().unwrap(), eth0());
        let found =
            vrrp(&desired, &key, &interface, Versions::default(), &files(&desired)).unwrap();
        assert!(found.contains("\n        2001:db8::100/64 dev eth0 preferred_lft 0\n"), "{found}");
    }

    #[test]
    fn moves_additional_addresses_too() {
        let mut spec = with_virtual_ip();
        let additional = [("v6", "fd00::100/64", None), ("wan", "192.0.2.100/24", Some("eth1"))];
        spec.virtual_ip.as_mut().unwrap().additional = additional
            .map(|(name, address, interface)| {
                let interface = interface.map(|it| it.parse().unwrap());
                let address = address.parse().unwrap();
                (name.parse().unwrap(), AdditionalIp { address, interface })
            })
            .into();
        let desired = Desired::new(spec).unwrap();
        let (key, interface) = ("lb2".parse().unwrap(), eth0());
        let found = vrrp(&desired, &key, &interface, Versions::default(), &files(&desired));
        let more = "    virtual_ipaddress_excluded {
        fd00::100/64 dev eth0 preferred_lft 0
        192.0.2.100/24 dev eth1
    }
}
";
        assert_eq!(found, WHOLE.strip_suffix("}\n").map(|it| format!("{it}{more}")));
    }

    #[test]
    fn renders_readable_keepalived_file() {
        let (key, interface) = ("lb2".parse().unwrap(), eth0());
        let desired = Desired::new(with_virtual_ip()).unwrap();
        let found = vrrp(&desired, &key, &interface, Versions::default(), &files(&desired));
        assert_eq!(found.as_deref(), Some(WHOLE));
        let versions =
            Versions { keepalived: Version::of_package("1:2.1.5-0.2"), ..Versions::default() };
        let found = vrrp(&desired, &key, &interface, versions, &files(&desired));
        assert_eq!(found, Some(WHOLE.replace("    unicast_fault_no_peer\n", "")));
        let desired = Desired::new(spec()).unwrap();
        assert_eq!(vrrp(&desired, &key, &interface, Versions::default(), &files(&desired)), None);
    }

    #[test]
    fn finds_reason_of_fault() {
        let log = |lines: &[&str]| {
            let line = |it: &&str| format!("2026-12-21T16:00:00+0000 lb1 keepalived[7]: {it}\n");
            lines.iter().map(line).collect::<String>()
        };
        let down = ["Netlink reports eth0 down", "(api) Entering FAULT STATE"];
        assert_eq!(fault(&log(&down)).as_deref(), Some(down[0]));
        let late = "(api): entering FAULT state (src address not configured)";
        assert_eq!(
            fault(&log(&["bind unicast_src 10.0.0.11 failed 99", late])).as_deref(),
            Some(late)
        );
        let back = [down[0], down[1], "Netlink reports eth0 up", "(api) Entering BACKUP STATE"];
        assert_eq!(fault(&log(&back)), None);
        assert_eq!(fault(&log(&[down[1]])).as_deref(), Some(down[1]));
        let again = [down[0], down[1], "Starting VRRP child process, pid=8"];
        assert_eq!(fault(&log(&again)), None);
        assert_eq!(fault(""), None);
    }
}
