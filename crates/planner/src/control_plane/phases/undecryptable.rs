//! The rule for a cluster with a Secret that the API servers cannot decrypt. One that starts never becomes ready, so those that are ready
//! must keep running.

use crate::control_plane::observed::view::View;
use crate::control_plane::{Component, Facts, Phase, Refusal, Step};
use crate::name::Name;

impl Step {
    /// Returns true if the step stops an API server, or begins a rotation that will.
    pub fn stops_api_server(&self) -> bool {
        match self {
            Self::Restart { component, .. } => *component == Component::ApiServer,
            Self::Reconfigure { components, .. } => components.contains(&Component::ApiServer),
            Self::Rollback { .. }
            | Self::Decommission { .. }
            | Self::RotateKeys { phase: Phase::Add, .. } => true,
            _ => false,
        }
    }
}

/// Refuses a step that would cost a ready API server, and the mere restart of one that is not ready, which cannot help.
pub(crate) fn refuse(view: &View, step: &Step) -> Option<Refusal> {
    let in_cluster = &view.observed.in_cluster;
    let secret = in_cluster.undecryptable.as_ref()?;
    if !step.stops_api_server() || in_cluster.had_invalid_certificates {
        return None;
    }
    let on = |host: &Name, is_it: fn(&Facts) -> bool| view.names_of(is_it).contains(host);
    let is_allowed = match step {
        Step::Reconfigure { host, .. } => on(host, |it| !it.serves() || it.lacks_keys),
        Step::Rollback { host, .. } => on(host, |it| !it.serves()),
        Step::Decommission { host, .. } => {
            view.leaving().any(|(name, facts)| name == host && !facts.serves())
        }
        Step::RotateKeys { .. } => view.seen().any(|(_, facts)| loads_earlier_keys(view, facts)),
        _ => false,
    };
    if is_allowed {
        return None;
    }
    Some(Refusal::Undecryptable(secret.clone()))
}

/// Returns true if a new rotation gives the API server keys that it has lost in an earlier one.
fn loads_earlier_keys(view: &View, facts: &Facts) -> bool {
    let rotates_key = facts.rotation.newest.encryption_key < view.desired.rotations.encryption_key;
    let has_earlier_keys = 1 < facts.rotation.active.encryption_key;
    facts.lacks_keys || (rotates_key && has_earlier_keys)
}
