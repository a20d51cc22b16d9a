//! The check that the API and etcd have separate CAs.

use planner::control_plane::{is_new_ca, shares_ca};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::resources::control_plane::model::ControlPlaneModel;

/// Refuses a new `ca` that etcd trusts, and warns about a shared CA that is already in use. `is_lost` is true if no node has the keys.
///
/// A recovery is never refused, because it restores the CA that the cluster had. A new CA of etcd is refused by `ha_etcd_cluster`:
/// etcd trusts it before the control plane learns of it.
pub(crate) fn check(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    is_lost: bool,
) -> Option<Diagnostic> {
    let etcd = planned.etcd.known()?.ca_certificate.known()?;
    let wanted = planned.ca.or_default().certificate.or_default();
    let present = prior.map(|it| it.ca_certificate.or_default()).unwrap_or_default();
    let is_recovery = (prior.is_none() || is_lost) && !planned.recover_from.is_null();
    let is_shared = shares_ca(etcd, &wanted);
    let found = if is_shared && is_new_ca(&wanted, &present) && !is_recovery {
        let detail = "etcd trusts `ca.certificate` or a CA above it. Every kubeconfig could read and write all data in etcd, regardless of RBAC.";
        Diagnostic::error("The control plane and etcd cannot share a CA", detail)
            .hint("Set `ca` to a CA that signs only for the API, or leave it out.")
    } else if is_shared || shares_ca(etcd, &present) {
        let name = planned.name.or_default();
        let summary = format!("control plane {name:?}: it shares a CA with etcd");
        let detail = "etcd trusts the CA of the API or a CA above it. Every kubeconfig can read and write all data in etcd, regardless of RBAC.";
        Diagnostic::warning(summary, detail).hint(
            "Rotate one of the two CAs: remove its `ca`, raise its `rotations.ca` and apply. Then apply `trust_previous_ca = false`.",
        )
    } else {
        return None;
    };
    Some(found.at(Path::root("ca")))
}
