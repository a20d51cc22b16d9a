//! A diagnosis in progress, with the causes that explain each machine and server so far.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::{Cause, Diagnosis, HostInLayer, HostState, Layer, wording};
use crate::health::Problem;

/// The position of a cause in the diagnosis. Earlier causes are more fundamental.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CauseId(usize);

/// A host that cannot reach several others. Its next action names all blocked ports, so it is written when all effects are known.
pub(super) struct CutOffHost {
    pub(super) cause: CauseId,
    pub(super) host: String,
    pub(super) ports: BTreeSet<u16>,
}

pub(super) struct Builder<'a> {
    pub(super) layers: &'a [Layer<'a>],
    /// The cause for each machine that is down or cut off.
    pub(super) machines: BTreeMap<IpAddr, CauseId>,
    pub(super) cut_off: Vec<CutOffHost>,
    /// The cause for each server that does not work.
    servers: BTreeMap<SocketAddr, CauseId>,
    found: Diagnosis,
}

impl<'a> Builder<'a> {
    pub(super) fn new(layers: &'a [Layer<'a>]) -> Self {
        Self {
            layers,
            machines: BTreeMap::new(),
            cut_off: Vec::new(),
            servers: BTreeMap::new(),
            found: Diagnosis::default(),
        }
    }

    /// Completes the next actions, and puts the causes of outages first.
    pub(super) fn finish(mut self) -> Diagnosis {
        for CutOffHost { cause, host, ports } in std::mem::take(&mut self.cut_off) {
            let cause = self.cause_mut(cause);
            cause.action = wording::open_ports(&host, ports, cause);
        }
        self.found.causes.sort_by_key(|cause| !cause.is_outage);
        self.found
    }

    pub(super) fn add(&mut self, cause: Cause) -> CauseId {
        self.found.causes.push(cause);
        CauseId(self.found.causes.len() - 1)
    }

    pub(super) fn cause_mut(&mut self, CauseId(position): CauseId) -> &mut Cause {
        &mut self.found.causes[position]
    }

    pub(super) fn first_outage(&self) -> Option<CauseId> {
        self.found.causes.iter().position(|cause| cause.is_outage).map(CauseId)
    }

    /// Sets the condition of a host, unless it already has a worse one.
    pub(super) fn mark(&mut self, layer: usize, host: &str, state: HostState) {
        let key = HostInLayer { layer, host: host.to_owned() };
        let known = self.found.states.entry(key).or_insert(state);
        *known = state.max(*known);
    }

    /// Returns true if a host of the layer has failed or could not be checked.
    pub(super) fn has_failed_host(&self, layer: usize) -> bool {
        self.found
            .states
            .iter()
            .any(|(key, state)| key.layer == layer && HostState::Unknown <= *state)
    }

    pub(super) fn address(&self, layer: usize, host: &str) -> Option<IpAddr> {
        self.layers[layer].health.topology.addresses.get(host).copied()
    }

    /// Returns the cause if the machine of this host is down or cut off.
    pub(super) fn cause_on_host(&self, layer: usize, host: &str) -> Option<CauseId> {
        self.machines.get(&self.address(layer, host)?).copied()
    }

    /// Returns the cause if this server, or its whole machine, does not work.
    pub(super) fn cause_of_server(&self, server: SocketAddr) -> Option<CauseId> {
        self.machines.get(&server.ip()).or(self.servers.get(&server)).copied()
    }

    /// Records a problem as a part of a cause. If its host does not work, that cause explains the layer above too.
    pub(super) fn attribute(
        &mut self,
        layer: usize,
        problem: &Problem,
        cause: CauseId,
        state: HostState,
    ) {
        self.mark(layer, &problem.host, state);
        let topology = &self.layers[layer].health.topology;
        if let Some(address) = self.address(layer, &problem.host)
            && problem.fault.is_outage()
            && !topology.working.contains(&problem.host)
        {
            self.servers.entry(SocketAddr::new(address, topology.port)).or_insert(cause);
        }
    }

    /// Records a problem like [`Self::attribute`], and lists it among the effects of the cause.
    pub(super) fn add_effect(
        &mut self,
        layer: usize,
        problem: &Problem,
        cause: CauseId,
        state: HostState,
    ) {
        self.cause_mut(cause).effects.push(problem.clone());
        self.attribute(layer, problem, cause, state);
    }
}
