//! What several kinds of objects have in common about their hosts in a fleet.

use std::collections::BTreeMap;

use planner::host::MachineId;
use planner::name::Name;

use crate::engine::{Answers, chain};

/// What an observation at a host reports whatever is to run there.
pub trait SeenHost {
    /// Whether something of the object is there.
    fn is_ours(&self) -> bool;
    /// Which machine it is.
    fn machine(&self) -> &MachineId;
}

/// Before the keys of hosts that are not wanted any more. No key of a member or node has it.
const FORMER: &str = "former/";

/// The key in the fleet of a host that this member or node had.
pub fn former_key(name: &Name) -> String {
    format!("{FORMER}{name}")
}

/// Whether a key in the fleet is that of a host that is not wanted any more.
pub fn is_former(key: &str) -> bool {
    key.starts_with(FORMER)
}

/// What was seen, by key. What was not is logged.
pub fn seen<T>(answers: Answers<T>) -> BTreeMap<String, T> {
    let observation = |(key, answer): (String, Result<T, _>)| match answer {
        Ok(observation) => Some((key, observation)),
        Err(error) => {
            tracing::warn!(host = key, error = %chain(&error), "the host is not seen");
            None
        }
    };
    answers.into_iter().filter_map(observation).collect()
}

/// Those who answered, and why the others did not.
pub fn parted<T>(answers: Answers<T>) -> (BTreeMap<String, T>, BTreeMap<String, String>) {
    let unreachable = unreachable(&answers);
    (seen(answers), unreachable)
}

/// What did not answer, and why.
pub fn unreachable<T>(answers: &Answers<T>) -> BTreeMap<String, String> {
    let unreachable = answers.iter().filter_map(|(key, it)| {
        let error = it.as_ref().err()?;
        Some((key.clone(), chain(error)))
    });
    unreachable.collect()
}
