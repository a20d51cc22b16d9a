//! The causes for the problems of services, unless a dead machine or the layer below explains them.

use super::builder::{Builder, CauseId};
use super::{Cause, HostState, Layer, group_alike, wording};
use crate::health::{Fault, Problem};

impl<'a> Builder<'a> {
    /// Explains each problem of a layer's services by a known cause, or else by a new one.
    pub(super) fn add_services(&mut self, layer: usize) {
        let mut unexplained = self.add_effects_of_known_causes(layer);
        // The members that remain are not the cause of a lost quorum, so they come after the members that have failed.
        unexplained.sort_by_key(|problem| problem.fault == Fault::NoQuorum);
        let mut first_failed_service = None;
        for problems in group_alike(unexplained) {
            let lack_quorum = problems.iter().all(|problem| problem.fault == Fault::NoQuorum);
            if lack_quorum
                && let Some(cause) = first_failed_service.or_else(|| self.blame_dead_members(layer))
            {
                for problem in problems {
                    self.add_effect(layer, problem, cause, HostState::Affected);
                }
                continue;
            }
            let has_failed_host = self.has_failed_host(layer);
            let cause = self.add(Cause::of(&problems));
            for problem in problems {
                if problem.fault.is_repairable()
                    || matches!(problem.fault, Fault::OutOfService { .. })
                {
                    first_failed_service.get_or_insert(cause);
                }
                let state = match &problem.fault {
                    Fault::NoQuorum if has_failed_host => HostState::Affected,
                    fault if fault.is_outage() => HostState::Failed,
                    _ => HostState::Warning,
                };
                self.attribute(layer, problem, cause, state);
            }
        }
    }

    /// Adds the alarms of etcd and the certificates that expire, each as a cause of its own.
    pub(super) fn add_alarms_and_expiries(&mut self, layer: usize) {
        let health = self.layers[layer].health;
        if let Some(cause) = wording::alarms(health) {
            self.add(cause);
        }
        for expiry in &health.expiries {
            self.add(Cause {
                title: expiry.to_string(),
                action: expiry.advice().to_string(),
                ..Cause::default()
            });
        }
    }

    /// Lists problems as effects if a known cause explains them. Returns the other problems, without the failed connections.
    fn add_effects_of_known_causes(&mut self, layer: usize) -> Vec<&'a Problem> {
        let Layer { health, lacks_api } = self.layers[layer];
        let of_layer_below = self.cause_of_layer_below(layer);
        let of_api = if lacks_api { self.first_outage() } else { None };
        let mut unexplained = Vec::new();
        for problem in &health.problems {
            let cause = match &problem.fault {
                Fault::Unreached { .. } => continue,
                // An API server that starts without etcd exits after 20 s.
                Fault::RestartLoop | Fault::Unstable(_) | Fault::NoAnswer => of_layer_below,
                fault if fault.is_about_dependency() => {
                    self.cause_on_host(layer, &problem.host).or(of_layer_below).or(of_api)
                }
                _ => None,
            };
            match cause {
                Some(cause) => self.add_effect(layer, problem, cause, HostState::Affected),
                None => unexplained.push(problem),
            }
        }
        unexplained
    }

    /// Returns the most fundamental cause if none of the servers that a layer uses works.
    fn cause_of_layer_below(&self, layer: usize) -> Option<CauseId> {
        let servers = &self.layers[layer].health.topology.upstream;
        let causes: Option<Vec<CauseId>> =
            servers.iter().map(|server| self.cause_of_server(*server)).collect();
        causes?.into_iter().min()
    }

    /// Returns the cause for the dead hosts of a layer, if the others have no majority, and adapts its next action to that.
    fn blame_dead_members(&mut self, layer: usize) -> Option<CauseId> {
        let health = self.layers[layer].health;
        let mut dead = Vec::new();
        for (host, checked) in &health.hosts {
            if checked.is_err() && self.cause_on_host(layer, host).is_some() {
                dead.push(host);
            }
        }
        let members = health.topology.addresses.len();
        if 2 * dead.len() < members {
            return None;
        }
        let cause = self.cause_on_host(layer, dead.first()?)?;
        self.cause_mut(cause).action = wording::regain_quorum(&dead);
        Some(cause)
    }
}
