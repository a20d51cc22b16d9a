//! Helpers for the hosts of a fleet that several resource types share: keys of former hosts, and filters for the results of calls.

use std::collections::BTreeMap;

use host::HostError;
use planner::health::Unusable;
use planner::host::MachineId;
use planner::name::Name;

use crate::engine::{Answers, chain, unusable};

/// The facts that the observation of a host provides for every resource type.
pub trait SeenHost {
    /// Returns true if the host holds any part of this resource.
    fn is_ours(&self) -> bool;
    /// Returns the machine ID of the host.
    fn machine(&self) -> &MachineId;
}

/// The prefix of the fleet keys of hosts that are no longer configured. It cannot occur in the key of a member or node.
const FORMER_PREFIX: &str = "former/";

/// Returns the fleet key for the previous host of the member or node `name`.
pub fn former_key(name: &Name) -> String {
    format!("{FORMER_PREFIX}{name}")
}

/// Returns true if the fleet key belongs to a host that is no longer configured.
pub fn is_former(key: &str) -> bool {
    key.starts_with(FORMER_PREFIX)
}

/// Returns the name of a host in messages, given its fleet key.
pub fn shown_key(key: &str) -> String {
    key.strip_prefix(FORMER_PREFIX)
        .map_or_else(|| key.to_owned(), |it| format!("the previous host of {it}"))
}

/// Returns the successful results by key, and drops the errors. The fleet has already logged the unreachable hosts.
pub fn seen<T>(answers: Answers<T>) -> BTreeMap<String, T> {
    let observation = |(key, answer): (String, Result<T, HostError>)| match answer {
        Ok(observation) => Some((key, observation)),
        Err(HostError::Unreachable { .. }) => None,
        Err(error) => {
            tracing::debug!(host = key, error = %chain(&error), "ignoring a host whose observation failed");
            None
        }
    };
    answers.into_iter().filter_map(observation).collect()
}

/// Splits the results into the successful ones and the failures of the others, both by key.
pub fn split_answers<T>(answers: Answers<T>) -> (BTreeMap<String, T>, BTreeMap<String, Unusable>) {
    let unreachable = unreachable(&answers);
    (seen(answers), unreachable)
}

/// Returns the failure of each host on which the call failed, by key.
pub fn unreachable<T>(answers: &Answers<T>) -> BTreeMap<String, Unusable> {
    let unreachable = answers.iter().filter_map(|(key, it)| {
        let error = it.as_ref().err()?;
        Some((key.clone(), unusable(error)))
    });
    unreachable.collect()
}
