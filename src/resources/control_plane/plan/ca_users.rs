//! The warning about ConfigMaps that a CA rotation does not reach. It is no refusal, because a leaked CA must be able to go.

use std::time::Duration;

use planner::name::List;
use planner::node_pool::objects::ca_users::CaCopies;
use planner::pki::rotation::{MAIN, issuers};
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tokio::time::timeout;

use crate::attributes::control_plane_access::session;
use crate::drivers::node_pool::ca_copies;
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::Client;
use crate::resources::control_plane::ControlPlane;

/// Maximum wait for the Kubernetes API. Without an answer, the plan has no warning.
const LIMIT: Duration = Duration::from_secs(15);
/// The maximum number of ConfigMaps in the warning.
const MAX_NAMED: usize = 20;

/// Warns of the ConfigMaps that lack the newest CA, or that will lack the CA of this plan. A cluster that has never had another CA is
/// not asked.
pub(super) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<ControlPlane>>,
) -> Option<Diagnostic> {
    let prior = &change.prior.as_ref()?.state;
    let trusted = issuers(prior.ca_certificate.known()?);
    let changes_ca = prior.ca_certificate != change.planned.ca_certificate;
    let was_rotated = change.private.cas.get(MAIN).is_some_and(|it| 1 < it.generation);
    if trusted.len() == 1 && !changes_ca && !was_rotated {
        return None;
    }
    let session = session(&prior.access, client).ok()?;
    let copies: CaCopies = timeout(LIMIT, ca_copies(&session)).await.ok()?.ok()?;
    let mut users = copies.outdated(trusted.first()?);
    if trusted.len() == 1 && changes_ca {
        users.extend(copies.unmanaged().filter(|it| !users.contains(it)));
    }
    (!users.is_empty()).then(|| warning(&users))
}

pub(crate) fn warning(users: &[String]) -> Diagnostic {
    let (named, others) = users.split_at(users.len().min(MAX_NAMED));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let detail = format!(
        "These ConfigMaps have only a previous CA: {}{more}. Pods that read them cannot reach the API once the API servers present the new CA, which happens with `trust_previous_ca = false`.",
        List(named)
    );
    Diagnostic::warning("ConfigMaps lack the new CA", detail)
        .hint("Kubernetes updates `kube-root-ca.crt` unless a policy or a webhook refuses that. Allow the update, and restart the pods of that namespace.")
        .hint("A node pool updates `kube-proxy` unless the ConfigMap has lost its annotations, as after `kubectl replace`. In that case, put the new `ca_certificate` into it in base64, and restart the pods of kube-proxy. Or delete the ConfigMap and apply, so that the pool creates it without your edits.")
}
