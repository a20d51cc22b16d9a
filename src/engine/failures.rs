//! The reasons why a run could not use hosts, collected for its diagnostics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use host::{ConnectError, HostError};
use planner::health::{CommonCause, Unusable};

use super::FleetKey;

/// The latest failure of each host that is currently unusable. Clones share their entries.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// The text that follows a host's key in the entries, if the host belongs to another resource.
    suffix: String,
    entries: Arc<Mutex<BTreeMap<String, Unusable>>>,
}

impl Failures {
    /// Returns a clone for the hosts of another resource, such as `the control plane "prod"`, whose keys may repeat those of this one.
    #[must_use]
    pub fn of(&self, resource: &str) -> Self {
        Self { suffix: format!(" of {resource}"), entries: Arc::clone(&self.entries) }
    }

    /// Returns the failures by the words that a message uses for the host.
    pub fn all(&self) -> BTreeMap<String, Unusable> {
        self.entries().clone()
    }

    /// Stores the error of the latest attempt to use a host, or forgets the host's failure if there was no error.
    pub(super) fn note(&self, key: &FleetKey, error: Option<&HostError>) {
        let key = format!("{}{}", key.in_words(), self.suffix);
        match error {
            Some(error) => self.entries().insert(key, unusable(error)),
            None => self.entries().remove(&key),
        };
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Unusable>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Describes the error of a call without naming its host.
pub fn unusable(error: &HostError) -> Unusable {
    match error {
        HostError::Unreachable { source, .. } => {
            if let Some(remembered) = source.downcast_ref::<Unusable>() {
                return remembered.clone();
            }
            let failure: Option<&ConnectError> = source.downcast_ref();
            let is_silent = failure.is_some_and(ConnectError::is_silence);
            match failure.and_then(ConnectError::login) {
                Some((login, cause)) => {
                    Unusable { login: Some(login.to_owned()), cause: chain(cause), is_silent }
                }
                None => Unusable { login: None, cause: chain(&**source), is_silent },
            }
        }
        HostError::Failed { call, reason, .. } | HostError::Damaged { call, reason, .. } => {
            format!("cannot {call}: {reason}").into()
        }
        HostError::Interrupted { call, source, .. } => {
            format!("could not confirm the request to {call}: {}", chain(&**source)).into()
        }
    }
}

/// Converts the errors of several hosts with [`unusable`].
pub fn all_unusable(errors: &BTreeMap<FleetKey, HostError>) -> BTreeMap<FleetKey, Unusable> {
    errors.iter().map(|(key, error)| (key.clone(), unusable(error))).collect()
}

/// Describes the errors of several hosts on one line, with each distinct cause once.
pub fn causes(errors: &BTreeMap<FleetKey, HostError>) -> String {
    CommonCause::clauses(&all_unusable(errors))
}

/// The errors of several hosts, as the source of one error about their resource.
#[derive(Debug, thiserror::Error)]
#[error("{}", causes(.0))]
pub struct AllFailed(pub BTreeMap<FleetKey, HostError>);

/// Returns the causes that the message of this error states.
pub fn stated_causes(error: &HostError) -> Vec<String> {
    if let HostError::Unreachable { source, .. } = error
        && let Some(AllFailed(errors)) = source.downcast_ref()
    {
        return errors.values().flat_map(stated_causes).collect();
    }
    vec![unusable(error).cause]
}

/// Formats an error and its sources on one line, separated by colons.
pub fn chain(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(Some(error), |it| (*it).source());
    sources.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
