//! The bridge of a lab, and packet loss on it.
//!
//! Packets are dropped by nftables between the ports of the bridge, so no peer is notified: no FIN, no ICMP. The rules name ports, not
//! addresses, so they also apply to virtual addresses and ARP, and survive the restart of a host.

use crate::lab::claim::Claim;
use crate::lab::program::run;

/// The source or the destination of packets.
#[derive(Clone, Copy)]
pub enum End {
    /// The machine that runs the test.
    Here,
    /// The host with this number.
    Host(usize),
    /// All hosts, and the machine that runs the test.
    Anyone,
}

/// Creates the bridge with its address, and an nftables table without rules.
pub fn create(of: &Claim) -> Result<(), String> {
    let name = of.name();
    // By default, a bridge borrows the MAC address of one of its ports. The test's clients would
    // then change their address when that host loses power.
    run("ip", &["link", "add", &name, "address", "02:00:00:00:00:01", "type", "bridge"])?;
    run("ip", &["address", "add", &format!("{}/24", of.address(1)), "dev", &name])?;
    run("ip", &["link", "set", &name, "up"])?;
    run("nft", &[&table(&name)])?;
    Ok(())
}

fn table(name: &str) -> String {
    let chains = ["forward", "input", "output"]
        .map(|it| format!("chain {it} {{ type filter hook {it} priority 0; }}"))
        .join("\n");
    format!("table bridge {name} {{\n{chains}\n}}")
}

/// Returns the name that systemd-nspawn gives to a machine's port on the bridge.
pub fn port(machine: &str) -> String {
    format!("vb-{machine}")
}

/// Drops `percent` of the packets from `from` to `to`.
pub fn drop_some(lab: &str, percent: u8, from: End, to: End) {
    let share =
        if percent < 100 { format!("numgen random mod 100 < {percent} ") } else { String::new() };
    for (chain, ports) in rules(lab, from, to) {
        run("nft", &[&format!("add rule bridge {lab} {chain} {ports} {share}drop")]).unwrap();
    }
}

/// Drops the packets from `from` to a TCP port of `to`.
pub fn drop_port(lab: &str, port: u16, from: End, to: End) {
    for (chain, ports) in rules(lab, from, to) {
        let rule = format!("{chain} {ports} ether type ip tcp dport {port} drop");
        run("nft", &[&format!("add rule bridge {lab} {rule}")]).unwrap();
    }
}

/// Drops the packets from `from` to `to` that are longer than `mtu` bytes.
pub fn drop_large(lab: &str, mtu: u16, from: End, to: End) {
    for (chain, ports) in rules(lab, from, to) {
        let rule = format!("{chain} {ports} ether type ip ip length > {mtu} drop");
        run("nft", &[&format!("add rule bridge {lab} {rule}")]).unwrap();
    }
}

/// Begins to count the bytes of the connections to a TCP port between any two hosts, in both directions.
pub fn count_port(lab: &str, port: u16) {
    run("nft", &[&format!("add counter bridge {lab} counted")]).unwrap();
    for end in ["sport", "dport"] {
        let rule = format!("forward ether type ip tcp {end} {port} counter name counted");
        run("nft", &[&format!("add rule bridge {lab} {rule}")]).unwrap();
    }
}

/// Returns the number of bytes that hosts have exchanged on the port since [`count_port`] was called.
pub fn counted_bytes(lab: &str) -> u64 {
    let listed = run("nft", &[&format!("list counter bridge {lab} counted")]).unwrap();
    let mut words = listed.split_whitespace().skip_while(|word| *word != "bytes");
    words.nth(1).unwrap().parse().unwrap()
}

/// Returns the chains that packets from `from` to `to` pass, each with the match for these packets.
fn rules(lab: &str, from: End, to: End) -> Vec<(&'static str, String)> {
    let port = |host| port(&format!("{lab}-h{host}"));
    let enters = |host| format!("iifname {}", port(host));
    let leaves = |host| format!("oifname {}", port(host));
    match (from, to) {
        (End::Host(from), End::Host(to)) => {
            vec![("forward", format!("{} {}", enters(from), leaves(to)))]
        }
        (End::Host(from), End::Here) => vec![("input", enters(from))],
        (End::Host(from), End::Anyone) => vec![("forward", enters(from)), ("input", enters(from))],
        (End::Here, End::Host(to)) => vec![("output", leaves(to))],
        (End::Anyone, End::Host(to)) => vec![("forward", leaves(to)), ("output", leaves(to))],
        (End::Here | End::Anyone, End::Here | End::Anyone) => panic!("a way has a host at one end"),
    }
}

/// Removes all rules.
pub fn heal(lab: &str) {
    run("nft", &[&format!("flush table bridge {lab}")]).unwrap();
}

/// Pulls the cable of a machine, or plugs it in again.
pub fn cable(machine: &str, plugged: bool) {
    let state = if plugged { "up" } else { "down" };
    run("ip", &["link", "set", &port(machine), state]).unwrap();
}

/// Deletes a machine's port on the bridge, and with it the machine's network interface.
pub fn remove(machine: &str) {
    run("ip", &["link", "delete", &port(machine)]).unwrap();
}
