//! How the ranges of a running control plane may change: Kubernetes goes from one address family to two, and not back.

use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;

use super::model::ControlPlaneModel;
use super::spec::WHAT;
use crate::resources::refused;

/// An error for each list that does not begin with the ranges that it had.
pub(super) fn check_change(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Diagnostics {
    let lists = [
        ("service_cidrs", &prior.service_cidrs, &planned.service_cidrs),
        ("pod_cidrs", &prior.pod_cidrs, &planned.pod_cidrs),
    ];
    let errors = lists.into_iter().filter_map(|(name, before, after)| {
        let (before, after) = (before.known()?, after.known()?);
        let why = format!(
            "`{name}` is {} and cannot become {}: only a range of the other address family can be appended. Set it back, or create a second resource next to this one and move over.",
            before.join(", "),
            after.join(", "),
        );
        (!after.starts_with(before)).then(|| refused(WHAT, Some(Path::root(name)), why))
    });
    errors.collect()
}
