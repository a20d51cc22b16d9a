//! The causes for failed connections between hosts. As few machines as possible are blamed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::builder::{Builder, CutOffHost};
use super::{Cause, HostState};
use crate::health::Evidence;
use crate::health::{Fault, Health, Peer, Problem};
use crate::name::List;

/// A connection from the host of `problem` to the server `peer`.
#[derive(Clone, Copy)]
pub(super) struct FailedConnection<'a> {
    problem: &'a Problem,
    pub(super) peer: &'a Peer,
    pub(super) evidence: Evidence,
}

/// The machine that is blamed for some connections.
#[derive(Clone, Copy)]
struct Suspect<'a> {
    name: &'a String,
    address: Option<IpAddr>,
}

/// Lists the failed connections of a layer to single servers.
pub(super) fn failed_connections(health: &Health) -> impl Iterator<Item = FailedConnection<'_>> {
    health.problems.iter().filter_map(|problem| match &problem.fault {
        Fault::Unreached { peer, evidence, .. } => {
            Some(FailedConnection { problem, peer, evidence: *evidence })
        }
        _ => None,
    })
}

impl<'a> Builder<'a> {
    /// Explains each failed connection of a layer by a known cause, or else by a new one.
    pub(super) fn add_connections(&mut self, layer: usize) {
        let mut unexplained = Vec::new();
        for failed in failed_connections(self.layers[layer].health) {
            let of_server = self.cause_of_server(failed.peer.address);
            match of_server.or(self.cause_on_host(layer, &failed.problem.host)) {
                Some(cause) => self.add_effect(layer, failed.problem, cause, HostState::LacksPeer),
                None => unexplained.push(failed),
            }
        }
        while let Some(suspect) = self.next_suspect(layer, &unexplained) {
            let leads_to_suspect = |failed: &mut FailedConnection<'_>| {
                Some(failed.peer.address.ip()) == suspect.address
            };
            let incoming: Vec<_> = unexplained.extract_if(.., leads_to_suspect).collect();
            let is_fault_of_suspect = |failed: &mut FailedConnection<'_>| {
                self.is_suspect(layer, &failed.problem.host, suspect)
                    && self.is_reached(layer, failed.peer)
            };
            let outgoing: Vec<_> = unexplained.extract_if(.., is_fault_of_suspect).collect();
            self.blame(layer, suspect, &incoming, &outgoing);
        }
    }

    /// Returns a server that no host reaches, or else the host that lacks the most servers.
    fn next_suspect(
        &self,
        layer: usize,
        unexplained: &[FailedConnection<'a>],
    ) -> Option<Suspect<'a>> {
        if let Some(failed) = unexplained.iter().find(|failed| !self.is_reached(layer, failed.peer))
        {
            return Some(Suspect {
                name: &failed.peer.name,
                address: Some(failed.peer.address.ip()),
            });
        }
        let sources = || unexplained.iter().map(|failed| &failed.problem.host);
        // Of equal hosts `max_by_key` takes the last, and the first is wanted.
        let name =
            sources().rev().max_by_key(|host| sources().filter(|other| other == host).count())?;
        Some(Suspect { name, address: self.address(layer, name) })
    }

    /// Returns true if any host of the layer reaches the machine of this server.
    fn is_reached(&self, layer: usize, peer: &Peer) -> bool {
        self.layers[layer].health.topology.reached.contains(&peer.address.ip())
    }

    fn is_suspect(&self, layer: usize, host: &String, suspect: Suspect<'_>) -> bool {
        match suspect.address {
            Some(address) => self.address(layer, host) == Some(address),
            None => host == suspect.name,
        }
    }

    /// Adds one cause for the failed connections to and from a machine.
    fn blame(
        &mut self,
        layer: usize,
        suspect: Suspect<'_>,
        incoming: &[FailedConnection<'_>],
        outgoing: &[FailedConnection<'_>],
    ) {
        let name = suspect.name;
        let all = || outgoing.iter().chain(incoming);
        let problems: Vec<&Problem> = all().map(|failed| failed.problem).collect();
        let targets = outgoing.iter().map(|failed| &failed.peer.name);
        let sources = incoming.iter().map(|failed| &failed.problem.host);
        let others: BTreeSet<&String> =
            targets.chain(sources).filter(|other| *other != name).collect();
        let others = Vec::from_iter(others);
        // Between only two machines, the fault may be on either one.
        let is_guilty = 1 < others.len();
        let is_network = all().all(|failed| failed.evidence.points_at_network());
        let is_isolated = is_network && is_guilty && !outgoing.is_empty();

        let mut cause = Cause::of(&problems);
        if is_isolated {
            cause.title = format!("{name} is cut off from {}", List(&others));
        } else if is_network && !outgoing.is_empty() && !incoming.is_empty() && !others.is_empty() {
            cause.title = format!("{name} and {} cannot reach each other", List(&others));
        }
        let cause = self.add(cause);
        if is_isolated {
            self.machines.extend(suspect.address.map(|address| (address, cause)));
            let ports = all().map(|failed| failed.peer.address.port()).collect();
            self.cut_off.push(CutOffHost { cause, host: name.clone(), ports });
        }
        for problem in problems {
            let is_victim = is_guilty && problem.host != *name;
            let state = if is_victim { HostState::LacksPeer } else { HostState::Failed };
            self.attribute(layer, problem, cause, state);
        }
        if is_guilty && let Some(first) = incoming.first() {
            let port = first.peer.address.port();
            for (position, other) in self.layers.iter().enumerate() {
                let serves_port = other.health.topology.port == port;
                if serves_port || position == layer && is_isolated {
                    self.mark_machine_as_failed(position, suspect.address);
                }
            }
        }
    }

    fn mark_machine_as_failed(&mut self, layer: usize, machine: Option<IpAddr>) {
        for (host, address) in &self.layers[layer].health.topology.addresses {
            if Some(*address) == machine {
                self.mark(layer, host, HostState::Failed);
            }
        }
    }
}
