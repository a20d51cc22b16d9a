//! What is reported of the network between the hosts of an object, when some of them are new.

use std::collections::{BTreeMap, BTreeSet};

use planner::name::Name;
use tfplugin::diagnostics::Diagnostic;

use crate::actions::{OwnedResource, former_key};
use crate::engine::preflight::{NetworkErrors, NetworkNeeds};
use crate::engine::{Fleet, Stopped};

/// Checks the ways from and to hosts that are `added`, or are other machines than before. What runs already may need a repair,
/// so there is a warning for it at most.
///
/// # Errors
/// [`Stopped::Disconnected`]: the object is to be created, and could not work.
pub(super) async fn check_network<HostLayout>(
    fleet: &mut Fleet,
    needs: &NetworkNeeds,
    (own, layouts): (&OwnedResource, &BTreeMap<String, HostLayout>),
    added: &BTreeSet<String>,
) -> Result<Option<Diagnostic>, Stopped> {
    let has_former = |it: Name| layouts.contains_key(&former_key(&it));
    let moved = layouts.keys().filter(|it| it.parse().is_ok_and(has_former));
    let new = added.iter().chain(moved).cloned().collect();
    let errors = fleet.check_network(needs, &new).await;
    let is_new = own.claim.id.is_none();
    match &errors.closed {
        Some(closed) if is_new && closed.is_vital => {
            Err(Stopped::Disconnected(Box::new(closed.clone())))
        }
        _ => Ok(warning(&errors)),
    }
}

/// All in one, or none of nothing.
pub(super) fn warning(errors: &NetworkErrors) -> Option<Diagnostic> {
    let closed = errors.closed.iter().map(ToString::to_string);
    let differences = errors.differences.iter().map(|it| format!("{it}."));
    let detail = closed.chain(differences).collect::<Vec<_>>().join("\n\n");
    let summary = "The network between the hosts needs attention";
    (!detail.is_empty()).then(|| Diagnostic::warning(summary, detail))
}
