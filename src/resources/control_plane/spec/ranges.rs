//! Validation of the address ranges that cannot be corrected later. Kubernetes can go from single-stack to dual-stack, but not back.

use planner::control_plane::{Cidr, Desired, check_node_masks};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use crate::reports::explain::refused;
use crate::resources::control_plane::model::ControlPlaneModel;

/// Refuses a new cluster whose pods could not get an address of the family of its nodes and Services. Do not call it for a cluster that
/// is recovered or migrated, which has to keep its ranges.
pub(crate) fn check_new(planned: &ControlPlaneModel) -> Option<Diagnostic> {
    let services: Cidr = planned.service_cidrs.known()?.first()?.parse().ok()?;
    let [pods] = &planned.pod_cidrs.known()?[..] else { return None };
    let (family, example) =
        if services.is_v6() { ("IPv6", "fd00:10:244::/56") } else { ("IPv4", "10.244.0.0/16") };
    let why = format!(
        "The cluster uses {family}, because `service_cidrs` begins with {services}, but `pod_cidrs` has only {pods}. A range \
         cannot be removed once the cluster exists. Set an {family} range, such as `pod_cidrs = [\"{example}\"]`."
    );
    let title = "The pod range is of another IP family";
    (pods.parse::<Cidr>().ok()?.is_v6() != services.is_v6())
        .then(|| refused(title, Some(Path::root("pod_cidrs")), why))
}

/// Refuses pod ranges with which no controller manager would work.
pub(crate) fn check_masks(desired: &Desired) -> Option<Diagnostic> {
    let error =
        check_node_masks(&desired.pod_cidrs, &desired.controller_manager.arguments).err()?;
    let title = "The controller managers would exit with these pod ranges";
    Some(refused(title, Some(Path::root("pod_cidrs")), &error))
}

/// Returns an error for each list that does not begin with its previous ranges.
pub(crate) fn check_change(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Diagnostics {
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
