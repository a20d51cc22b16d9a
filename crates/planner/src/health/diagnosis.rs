//! The separation of causes from their effects. One failed host gives problems on every host that connects to it, and in every layer
//! above. A diagnosis names that host once, and lists the other problems as its effects.

#[cfg(test)]
mod tests;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use self::wording::Machine;
use super::{CommonCause, Fault, Health, Peer, Problem, Unusable};
use crate::name::List;

/// The health of one resource, as the input of a diagnosis.
#[derive(Clone, Copy, Debug)]
pub struct Layer<'a> {
    /// The result of the check.
    pub health: &'a Health,
    /// True if the resource uses the API at an endpoint that does not answer.
    pub lacks_api: bool,
}

/// The condition of a host in one layer, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostState {
    /// The host has no problem.
    Ok,
    /// The host's services work, but one has a problem that will lead to an outage.
    Warning,
    /// The host's services work, but cannot reach a host that has failed.
    LacksPeer,
    /// A service of the host does not work, because another one has failed.
    Affected,
    /// The host could not be checked.
    Unknown,
    /// The cause of a problem is on this host.
    Failed,
}

/// A problem that no other one explains.
#[derive(Clone, Debug, Default)]
pub struct Cause {
    /// The problem and its hosts, in a few words.
    pub title: String,
    /// The measurements, errors and log lines. Empty if the title says everything.
    pub details: Vec<String>,
    /// The next action.
    pub action: String,
    is_outage: bool,
    effects: Vec<Problem>,
}

/// The causes of all problems of some layers.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// The causes of outages from the bottom layer up, and then those of warnings.
    pub causes: Vec<Cause>,
    /// The hosts that have a problem, by the position of their layer and their name.
    states: BTreeMap<(usize, String), HostState>,
}

/// A diagnosis in progress. Causes are referred to by their position.
struct Builder<'a> {
    layers: &'a [Layer<'a>],
    found: Diagnosis,
    /// The cause for each machine that is down or cut off.
    machines: BTreeMap<IpAddr, usize>,
    /// The cause for each server that does not work.
    servers: BTreeMap<SocketAddr, usize>,
    /// The causes for hosts that are cut off, each with the host and the ports of the failed connections.
    cut_off: BTreeMap<usize, (String, BTreeSet<u16>)>,
}

/// Finds the causes. Each layer must come after those that it depends on.
pub fn diagnose(layers: &[Layer<'_>]) -> Diagnosis {
    let mut builder = Builder {
        layers,
        found: Diagnosis::default(),
        machines: BTreeMap::new(),
        servers: BTreeMap::new(),
        cut_off: BTreeMap::new(),
    };
    builder.add_unchecked_hosts();
    for layer in 0..layers.len() {
        builder.add_connections(layer);
        builder.add_services(layer);
        builder.add_alarms_and_expiries(layer);
    }
    for (at, (host, ports)) in builder.cut_off {
        let cause = &mut builder.found.causes[at];
        cause.action = wording::open_ports(&host, ports, cause);
    }
    builder.found.causes.sort_by_key(|it| !it.is_outage);
    builder.found
}

impl Diagnosis {
    /// Returns the condition of a host in the layer at this position.
    pub fn state(&self, layer: usize, host: &str) -> HostState {
        self.states.get(&(layer, host.to_owned())).copied().unwrap_or(HostState::Ok)
    }
}

impl Cause {
    /// Returns one cause for each kind of problem, with all hosts that have it.
    pub fn of_each<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Self> {
        alike(problems).iter().map(|it| Self::of(it)).collect()
    }

    /// Describes the effects, each with all hosts that have it.
    pub fn effects(&self) -> Vec<String> {
        Self::of_each(&self.effects).into_iter().map(|it| it.title).collect()
    }

    fn of(problems: &[&Problem]) -> Self {
        let Some(Problem { service, fault, .. }) = problems.first() else { return Self::default() };
        let mut hosts: Vec<_> = problems.iter().map(|it| &it.host).collect();
        hosts.dedup();
        let detailed =
            problems.iter().filter(|it| it.log.is_some() || it.fault.measurement().is_some());
        Self {
            title: format!("{service} on {} {}", List(&hosts), fault.headline()),
            details: detailed.map(ToString::to_string).collect(),
            action: fault.advice(service),
            is_outage: fault.is_outage(),
            effects: Vec::new(),
        }
    }
}

/// Groups the problems of one service that have the same headline, in the order of their first occurrence.
fn alike<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Vec<&'a Problem>> {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    for problem in problems {
        let is_alike = |it: &&Problem| {
            it.service == problem.service && it.fault.headline() == problem.fault.headline()
        };
        match groups.iter_mut().find(|it| it.iter().any(is_alike)) {
            Some(group) => group.push(problem),
            None => groups.push(vec![problem]),
        }
    }
    groups
}

/// Lists the failed connections of a layer to single servers.
fn connections(health: &Health) -> impl Iterator<Item = (&Problem, &Peer)> {
    health.problems.iter().filter_map(|it| match &it.fault {
        Fault::Unreached { peer, .. } => Some((it, peer)),
        _ => None,
    })
}

impl Builder<'_> {
    fn add(&mut self, cause: Cause) -> usize {
        self.found.causes.push(cause);
        self.found.causes.len() - 1
    }

    fn mark(&mut self, layer: usize, host: &str, state: HostState) {
        let known = self.found.states.entry((layer, host.to_owned())).or_insert(state);
        *known = state.max(*known);
    }

    fn address(&self, layer: usize, host: &str) -> Option<IpAddr> {
        self.layers[layer].health.topology.addresses.get(host).copied()
    }

    fn cause_on_host(&self, layer: usize, host: &str) -> Option<usize> {
        self.machines.get(&self.address(layer, host)?).copied()
    }

    fn cause_of_server(&self, server: SocketAddr) -> Option<usize> {
        self.machines.get(&server.ip()).or(self.servers.get(&server)).copied()
    }

    /// Records a problem as a part or an effect of a cause. If its host does not work, that cause explains the layer above too.
    fn attribute(&mut self, layer: usize, problem: &Problem, cause: usize, state: HostState) {
        self.mark(layer, &problem.host, state);
        let topology = &self.layers[layer].health.topology;
        if let Some(address) = self.address(layer, &problem.host)
            && problem.fault.is_outage()
            && !topology.working.contains(&problem.host)
        {
            self.servers.entry(SocketAddr::new(address, topology.port)).or_insert(cause);
        }
    }

    fn add_effect(&mut self, layer: usize, problem: &Problem, cause: usize, state: HostState) {
        self.found.causes[cause].effects.push(problem.clone());
        self.attribute(layer, problem, cause, state);
    }

    fn add_unchecked_hosts(&mut self) {
        let layers = self.layers;
        let unchecked: Vec<(usize, &String, &Unusable)> = (0..layers.len())
            .flat_map(|layer| {
                layers[layer]
                    .health
                    .hosts
                    .iter()
                    .filter_map(move |(host, it)| Some((layer, host, it.as_ref().err()?)))
            })
            .collect();
        // A layer may know a host only by its SSH address, so the addresses of all layers count.
        let addresses = |host: &String, reason: &Unusable| -> Vec<IpAddr> {
            let same = unchecked.iter().filter(|it| (it.1, it.2) == (host, reason));
            same.filter_map(|it| layers[it.0].health.topology.addresses.get(host).copied())
                .collect()
        };
        let reached: BTreeSet<_> =
            layers.iter().flat_map(|it| it.health.topology.reached.iter().copied()).collect();
        let missed: BTreeSet<_> = layers
            .iter()
            .flat_map(|it| connections(it.health))
            .map(|it| it.1.address.ip())
            .collect();
        let judge = |host, reason| match addresses(host, reason) {
            all if all.iter().any(|it| reached.contains(it)) => Machine::Running,
            all if all.iter().any(|it| missed.contains(it)) => Machine::Down,
            _ => Machine::Unknown,
        };
        for machine in [Machine::Down, Machine::Unknown, Machine::Running] {
            let mut hosts = Vec::new();
            for (layer, host, reason) in
                unchecked.iter().copied().filter(|it| judge(it.1, it.2) == machine)
            {
                self.mark(
                    layer,
                    host,
                    if machine == Machine::Down { HostState::Failed } else { HostState::Unknown },
                );
                if !hosts.contains(&(host, reason)) {
                    hosts.push((host, reason));
                }
            }
            let groups = CommonCause::group(hosts.iter().copied());
            if machine != Machine::Down {
                self.found.causes.extend(groups.chunks(1).map(|it| machine.cause(it)));
            } else if !groups.is_empty() {
                // The error of a connection to a dead machine varies, so all of them are one cause.
                let cause = self.add(machine.cause(&groups));
                let all = hosts.iter().flat_map(|it| addresses(it.0, it.1));
                self.machines.extend(all.map(|it| (it, cause)));
            }
        }
    }

    /// Blames as few machines as possible for the failed connections: first the servers that no host reaches, and then the hosts that
    /// lack the most servers.
    fn add_connections(&mut self, layer: usize) {
        let health = self.layers[layer].health;
        let is_reached = |peer: &Peer| health.topology.reached.contains(&peer.address.ip());
        let mut open = Vec::new();
        for (problem, peer) in connections(health) {
            match self.cause_of_server(peer.address).or(self.cause_on_host(layer, &problem.host)) {
                Some(cause) => self.add_effect(layer, problem, cause, HostState::LacksPeer),
                None => open.push((problem, peer)),
            }
        }
        loop {
            let lacks = |host: &String| open.iter().filter(|it| it.0.host == *host).count();
            let server = open
                .iter()
                .find(|it| !is_reached(it.1))
                .map(|it| (&it.1.name, Some(it.1.address.ip())));
            let source = open.iter().rev().map(|it| &it.0.host).max_by_key(|it| lacks(it));
            let Some((name, address)) = server.or(source.map(|it| (it, self.address(layer, it))))
            else {
                return;
            };
            let incoming: Vec<_> =
                open.extract_if(.., |it| Some(it.1.address.ip()) == address).collect();
            let is_from = |host: &String| {
                address.map_or(host == name, |it| self.address(layer, host) == Some(it))
            };
            let outgoing: Vec<_> =
                open.extract_if(.., |it| is_from(&it.0.host) && is_reached(it.1)).collect();
            self.blame(layer, (name, address), &incoming, &outgoing);
        }
    }

    /// Adds one cause for the failed connections to and from a machine.
    fn blame(
        &mut self,
        layer: usize,
        (name, address): (&String, Option<IpAddr>),
        incoming: &[(&Problem, &Peer)],
        outgoing: &[(&Problem, &Peer)],
    ) {
        let problems: Vec<_> = outgoing.iter().chain(incoming).map(|it| it.0).collect();
        let others =
            outgoing.iter().map(|it| &it.1.name).chain(incoming.iter().map(|it| &it.0.host));
        let others = Vec::from_iter(others.filter(|it| *it != name).collect::<BTreeSet<_>>());
        let is_isolated = !outgoing.is_empty() && 1 < others.len();
        let mut cause = Cause::of(&problems);
        if is_isolated {
            cause.title = format!("{name} is cut off from {}", List(&others));
        } else if !outgoing.is_empty() && !incoming.is_empty() && !others.is_empty() {
            cause.title = format!("{name} and {} cannot reach each other", List(&others));
        }
        let cause = self.add(cause);
        self.machines.extend(address.filter(|_| is_isolated).map(|it| (it, cause)));
        let ports = outgoing.iter().chain(incoming).map(|it| it.1.address.port());
        self.cut_off.extend(is_isolated.then(|| (cause, (name.clone(), ports.collect()))));
        // Between two machines, the fault may be on either one.
        let is_clear = 1 < others.len();
        for problem in problems {
            let is_blamed = !is_clear || problem.host == *name;
            self.attribute(
                layer,
                problem,
                cause,
                if is_blamed { HostState::Failed } else { HostState::LacksPeer },
            );
        }
        let Some((_, peer)) = incoming.first().filter(|_| is_clear) else { return };
        for (at, Layer { health, .. }) in self.layers.iter().enumerate() {
            if at == layer && !outgoing.is_empty() || health.topology.port == peer.address.port() {
                let hosts = health.topology.addresses.iter().filter(|it| Some(*it.1) == address);
                hosts.for_each(|it| self.mark(at, it.0, HostState::Failed));
            }
        }
    }

    fn add_services(&mut self, layer: usize) {
        let Layer { health, lacks_api } = self.layers[layer];
        let upstream: Option<Vec<_>> =
            health.topology.upstream.iter().map(|it| self.cause_of_server(*it)).collect();
        let upstream = upstream.and_then(|it| it.into_iter().min());
        let api = self.found.causes.iter().position(|it| it.is_outage).filter(|_| lacks_api);
        let mut own = Vec::new();
        for problem in &health.problems {
            let cause = match &problem.fault {
                Fault::Unreached { .. } => continue,
                // An API server that starts without etcd exits after 20 s.
                Fault::RestartLoop | Fault::NoAnswer => upstream,
                it if it.is_about_dependency() => {
                    self.cause_on_host(layer, &problem.host).or(upstream).or(api)
                }
                _ => None,
            };
            match cause {
                Some(cause) => self.add_effect(layer, problem, cause, HostState::Affected),
                None => own.push(problem),
            }
        }
        // The members that remain are not the cause of a lost quorum.
        own.sort_by_key(|it| it.fault == Fault::NoQuorum);
        let mut failed_service = None;
        for problems in alike(own) {
            if problems.iter().all(|it| it.fault == Fault::NoQuorum)
                && let Some(cause) = failed_service.or_else(|| self.blame_dead_members(layer))
            {
                for problem in problems {
                    self.add_effect(layer, problem, cause, HostState::Affected);
                }
                continue;
            }
            let is_explained =
                self.found.states.iter().any(|(at, it)| at.0 == layer && HostState::Unknown <= *it);
            let cause = self.add(Cause::of(&problems));
            for problem in problems {
                failed_service = failed_service.or(problem.fault.is_repairable().then_some(cause));
                let state = match &problem.fault {
                    Fault::NoQuorum if is_explained => HostState::Affected,
                    it if it.is_outage() => HostState::Failed,
                    _ => HostState::Warning,
                };
                self.attribute(layer, problem, cause, state);
            }
        }
    }

    /// Returns the cause for the dead hosts of a layer, if the others have no majority, and adapts its next action to that.
    fn blame_dead_members(&mut self, layer: usize) -> Option<usize> {
        let hosts = &self.layers[layer].health.hosts;
        let unchecked = hosts.iter().filter(|it| it.1.is_err()).map(|it| it.0);
        let dead: Vec<_> = unchecked.filter(|it| self.cause_on_host(layer, it).is_some()).collect();
        let members = self.layers[layer].health.topology.addresses.len();
        let cause =
            self.cause_on_host(layer, dead.first()?).filter(|_| members <= 2 * dead.len())?;
        self.found.causes[cause].action = wording::regain_quorum(&dead);
        Some(cause)
    }

    fn add_alarms_and_expiries(&mut self, layer: usize) {
        let health = self.layers[layer].health;
        self.found.causes.extend(wording::alarms(health));
        for expiry in &health.expiries {
            self.add(Cause {
                title: expiry.to_string(),
                action: expiry.advice().to_string(),
                ..Cause::default()
            });
        }
    }
}
