//! The result of a run in which Kubernetes has refused writes.

use std::collections::BTreeSet;

use planner::node_pool::postponement::{PostponedWrite, describe};
use planner::node_pool::{Action, Observed};
use tfplugin::diagnostics::Diagnostic;

/// Returns the warning of an apply that has postponed work.
pub(crate) fn warning(postponed: &[PostponedWrite]) -> Option<Diagnostic> {
    let hint = "The rest of the apply is done, but a node that awaits a drain keeps its settings. Repair the webhook, or let the policy accept these writes. Then apply again.";
    let summary = "Kubernetes has refused writes of the node pool";
    Some(Diagnostic::warning(summary, lines(postponed)?).hint(hint))
}

/// Returns the warning of a destroy that has left objects in the cluster.
pub(crate) fn destroy_warning(postponed: &[PostponedWrite]) -> Option<Diagnostic> {
    let hint = "If the cluster stays, delete these Node objects with `kubectl delete node`. Another pool takes over an add-on once you remove the annotation `terraform-ha.io/pool` from its objects.";
    let summary = "Objects of the node pool remain in the cluster";
    Some(Diagnostic::warning(summary, lines(postponed)?).hint(hint))
}

fn lines(postponed: &[PostponedWrite]) -> Option<String> {
    (!postponed.is_empty()).then(|| describe(postponed).join("\n"))
}

/// Updates the names of the removed nodes that still have a Node object.
pub(super) fn update_undeleted(undeleted: &mut BTreeSet<String>, observed: &Observed) {
    let refused = observed.former.keys().filter(|it| observed.is_postponed(Action::Delete, it));
    undeleted.extend(refused.map(ToString::to_string));
    undeleted.retain(|name| {
        name.parse()
            .is_ok_and(|it| observed.node(&it).is_some() && !observed.hosts.contains_key(&it))
    });
}
