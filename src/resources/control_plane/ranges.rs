//! Validation of changes to the address ranges. Kubernetes can go from single-stack to dual-stack, but not back.

use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;

use super::model::ControlPlaneModel;
use crate::shared::explain::refused;

/// Returns an error for each list that does not begin with its previous ranges.
pub(super) fn check_change(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Diagnostics {
    let lists = [
        ("service_cidrs", &prior.service_cidrs, &planned.service_cidrs),
        ("pod_cidrs", &prior.pod_cidrs, &planned.pod_cidrs),
    ];
    let errors = lists.into_iter().filter_map(|(name, before, after)| {
        let (before, after) = (before.known()?, after.known()?);
        let why = format!(
            "`{name}` is {} and cannot become {}: only a range of the other address family can be appended. Restore the previous value, or create a second control plane and migrate to it.",
            before.join(", "),
            after.join(", "),
        );
        let title = "Existing address ranges are immutable";
        (!after.starts_with(before)).then(|| refused(title, Some(Path::root(name)), why))
    });
    errors.collect()
}
