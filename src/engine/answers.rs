//! The results of one call on several hosts.

use std::collections::BTreeMap;

use host::HostError;

use super::FleetKey;

/// The result of a call on each host, indexed by the host's key in the configuration.
pub type Answers<T> = BTreeMap<FleetKey, Result<T, HostError>>;

/// Returns the results of all hosts if the call succeeded on every host.
///
/// # Errors
/// Returns the most severe error among the hosts: `Interrupted`, then `Failed`, then `Unreachable`.
pub fn most_severe<T>(answers: Answers<T>) -> Result<BTreeMap<FleetKey, T>, HostError> {
    let mut done = BTreeMap::new();
    let mut worst = None;
    for (key, answer) in answers {
        match answer {
            Ok(answer) => {
                done.insert(key, answer);
            }
            Err(error) if worst.as_ref().is_none_or(|it| severity(it) < severity(&error)) => {
                worst = Some(error);
            }
            Err(_) => {}
        }
    }
    worst.map_or(Ok(done), Err)
}

fn severity(error: &HostError) -> u8 {
    match error {
        HostError::Unreachable { .. } => 0,
        HostError::Failed { .. } | HostError::Damaged { .. } => 1,
        HostError::Interrupted { .. } => 2,
    }
}
