//! The causes for hosts that could not be checked: a zone that is down, dead machines, or failed logins.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::HostState;
use super::builder::{Builder, CauseId};
use super::connections::failed_connections;
use super::wording::{self, Machine};
use crate::health::{CommonCause, Unusable};

/// A host that one layer could not check.
#[derive(Clone)]
struct Unchecked<'a> {
    layer: usize,
    host: &'a String,
    reason: &'a Unusable,
    zone: Option<&'a String>,
    /// The addresses of the host in all layers. One layer may know it only by its SSH address.
    addresses: Vec<IpAddr>,
    /// What the other hosts know about the machine.
    machine: Machine,
}

impl<'a> Builder<'a> {
    /// Adds the causes for all hosts that could not be checked.
    pub(super) fn add_unchecked_hosts(&mut self) {
        let mut unchecked = self.unchecked_hosts();
        for zone in self.zones_that_are_down(&unchecked) {
            let hosts: Vec<_> = unchecked.extract_if(.., |host| host.zone == Some(zone)).collect();
            let cause = self.add(wording::zone_is_down(zone, &by_reason(&hosts)));
            self.record_dead(&hosts, cause);
        }
        // The error of a connection to a dead machine varies, so all of them are one cause.
        let dead: Vec<_> = unchecked.extract_if(.., |host| host.machine == Machine::Down).collect();
        if !dead.is_empty() {
            let cause = self.add(Machine::Down.cause(&by_reason(&dead)));
            self.record_dead(&dead, cause);
        }
        for machine in [Machine::Unknown, Machine::Running] {
            let hosts: Vec<_> = unchecked.extract_if(.., |host| host.machine == machine).collect();
            for host in &hosts {
                self.mark(host.layer, host.host, HostState::Unknown);
            }
            for group in by_reason(&hosts) {
                self.add(machine.cause(&[group]));
            }
        }
    }

    fn record_dead(&mut self, hosts: &[Unchecked<'_>], cause: CauseId) {
        for host in hosts {
            self.mark(host.layer, host.host, HostState::Failed);
            self.machines.extend(host.addresses.iter().map(|address| (*address, cause)));
        }
    }

    fn unchecked_hosts(&self) -> Vec<Unchecked<'a>> {
        let all = || self.layers.iter().map(|layer| layer.health);
        let reached: BTreeSet<IpAddr> =
            all().flat_map(|health| &health.topology.reached).copied().collect();
        let missed: BTreeSet<IpAddr> =
            all().flat_map(failed_connections).map(|failed| failed.peer.address.ip()).collect();
        let mut unchecked = Vec::new();
        for (layer, health) in all().enumerate() {
            for (host, checked) in &health.hosts {
                let Err(reason) = checked else { continue };
                // Layers may use one name for different machines, but those would fail with different reasons.
                let addresses: Vec<IpAddr> = all()
                    .filter(|other| other.hosts.get(host) == Some(checked))
                    .filter_map(|other| other.topology.addresses.get(host).copied())
                    .collect();
                let machine = if addresses.iter().any(|address| reached.contains(address)) {
                    Machine::Running
                } else if reason.is_silent
                    && addresses.iter().any(|address| missed.contains(address))
                {
                    Machine::Down
                } else {
                    Machine::Unknown
                };
                let zone = health.topology.zones.get(host);
                unchecked.push(Unchecked { layer, host, reason, zone, addresses, machine });
            }
        }
        unchecked
    }

    /// Returns the zones in which no host shows a sign of life. If no host at all was checked, the fault is more likely on this side.
    fn zones_that_are_down(&self, unchecked: &[Unchecked<'a>]) -> BTreeSet<&'a String> {
        let mut down: BTreeSet<&String> = unchecked.iter().filter_map(|host| host.zone).collect();
        let mut has_contact = false;
        for health in self.layers.iter().map(|layer| layer.health) {
            for (host, _) in health.hosts.iter().filter(|(_, checked)| checked.is_ok()) {
                has_contact = true;
                down.retain(|zone| health.topology.zones.get(host) != Some(*zone));
            }
        }
        for running in unchecked
            .iter()
            .filter(|host| host.machine == Machine::Running || !host.reason.is_silent)
        {
            down.retain(|zone| running.zone != Some(*zone));
        }
        if has_contact { down } else { BTreeSet::new() }
    }
}

/// Groups hosts by the reason for which they could not be checked. A host of several layers appears once.
fn by_reason(hosts: &[Unchecked<'_>]) -> Vec<CommonCause> {
    let mut distinct = Vec::new();
    for Unchecked { host, reason, .. } in hosts {
        if !distinct.contains(&(*host, *reason)) {
            distinct.push((*host, *reason));
        }
    }
    CommonCause::group(distinct)
}
