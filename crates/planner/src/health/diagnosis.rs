//! The separation of causes from their effects. One failed host gives problems on every host that connects to it, and in every layer
//! above. A diagnosis names that host once, and lists the other problems as its effects.
//!
//! The causes are found from the most fundamental one up: hosts that could not be checked (`unchecked`), and then for each layer its
//! failed `connections` and its `services`. `builder` remembers which cause explains which machine and server.

mod builder;
mod connections;
mod services;
#[cfg(test)]
mod tests;
mod unchecked;
mod wording;

use std::collections::BTreeMap;

use self::builder::Builder;
use super::{Health, Problem};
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
    /// The hosts that have a problem.
    states: BTreeMap<HostInLayer, HostState>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HostInLayer {
    /// The position of the layer in the input.
    layer: usize,
    host: String,
}

/// Finds the causes. Each layer must come after those that it depends on.
pub fn diagnose(layers: &[Layer<'_>]) -> Diagnosis {
    let mut builder = Builder::new(layers);
    builder.add_unchecked_hosts();
    for layer in 0..layers.len() {
        builder.add_connections(layer);
        builder.add_services(layer);
        builder.add_alarms_and_expiries(layer);
    }
    builder.finish()
}

impl Diagnosis {
    /// Returns the condition of a host in the layer at this position.
    pub fn state(&self, layer: usize, host: &str) -> HostState {
        let key = HostInLayer { layer, host: host.to_owned() };
        self.states.get(&key).copied().unwrap_or(HostState::Ok)
    }
}

impl Cause {
    /// Returns one cause for each kind of problem, with all hosts that have it.
    pub fn of_each<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Self> {
        group_alike(problems).iter().map(|group| Self::of(group)).collect()
    }

    /// Describes the effects, each with all hosts that have it.
    pub fn effects(&self) -> Vec<String> {
        Self::of_each(&self.effects).into_iter().map(|effect| effect.title).collect()
    }

    /// Returns the cause for problems of one kind. The first problem gives the title and the next action.
    fn of(problems: &[&Problem]) -> Self {
        let Some(Problem { service, fault, .. }) = problems.first() else { return Self::default() };
        let mut hosts: Vec<_> = problems.iter().map(|problem| &problem.host).collect();
        hosts.dedup();
        let has_details =
            |problem: &&&Problem| problem.log.is_some() || problem.fault.measurement().is_some();
        Self {
            title: format!("{service} on {} {}", List(&hosts), fault.headline()),
            details: problems.iter().filter(has_details).map(ToString::to_string).collect(),
            action: fault.advice(service),
            is_outage: fault.is_outage(),
            effects: Vec::new(),
        }
    }
}

/// Groups the problems of one service that have the same headline, in the order of their first occurrence.
fn group_alike<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Vec<&'a Problem>> {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    for problem in problems {
        let is_alike = |other: &&Problem| {
            other.service == problem.service && other.fault.headline() == problem.fault.headline()
        };
        match groups.iter_mut().find(|group| group.iter().any(is_alike)) {
            Some(group) => group.push(problem),
            None => groups.push(vec![problem]),
        }
    }
    groups
}
