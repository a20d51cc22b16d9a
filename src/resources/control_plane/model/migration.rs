//! The attribute `migrate_from`, and the bundle that `terraform-provider-ha migrate` writes for `recover_from`.

use formats::recovery::Bundle;
use host::Target;
use planner::control_plane::Refusal;
use planner::pki::Certificate;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use super::ControlPlaneModel;
use crate::drivers::control_plane::{KIND, KUBEADM_BUNDLE};
use crate::drivers::kubeadm::stopped_hosts;
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::host_model::target;
use crate::provider::{Client, Unknown, Unresolved};
use crate::reports::explain::refused;
use crate::resources::control_plane::ControlPlane;
use crate::validation::pem;

fn at() -> Path {
    Path::root("migrate_from")
}

/// Refuses a migration without the keys of the old cluster: its kubelets and tokens would stop working.
pub(crate) fn check(config: &ControlPlaneModel) -> Option<Diagnostic> {
    let why = "`migrate_from` is set, but `recover_from` is not. Set it to the file `kubeadm.age` of `terraform-provider-ha migrate`. If the migration is finished, remove `migrate_from` too.";
    (config.migrate_from.is_known() && config.recover_from.is_null())
        .then(|| refused("The migration lacks the keys of the kubeadm cluster", Some(at()), why))
}

/// Resolves the hosts in `migrate_from`. Returns `None` if it is not set.
pub(crate) fn old_hosts(
    client: &Client,
    model: &ControlPlaneModel,
) -> Result<Option<Vec<Target>>, Unresolved> {
    if model.migrate_from.is_unknown() {
        return Err(Unresolved::Unknown(Unknown::Attribute(at())));
    }
    let Some(hosts) = model.migrate_from.known() else { return Ok(None) };
    let targets = hosts.iter().map(|(key, it)| target(it, key, &at().key(key), client, None));
    targets.collect::<Result<_, _>>().map(Some)
}

/// Warns in the plan of a creation if the apply would be refused because of an old host.
pub(crate) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<ControlPlane>>,
) -> Option<Diagnostic> {
    let targets = old_hosts(client, &change.planned).ok()?.filter(|_| change.prior.is_none())?;
    let refusal = Refusal::Cutover(stopped_hosts(&client.hosts, &targets).await.err()?);
    Some(Diagnostic::warning(refusal.title(), &refusal).at(at()))
}

/// Converts a bundle from a kubeadm host into a bundle of the control plane. Any other bundle is returned unchanged.
pub(crate) fn converted(
    mut bundle: Bundle,
    planned: &ControlPlaneModel,
    has_state: bool,
) -> Result<Bundle, Diagnostic> {
    if bundle.kind != KUBEADM_BUNDLE {
        return Ok(bundle);
    }
    if !has_state && planned.migrate_from.is_null() {
        let why = "`recover_from` has the keys of a kubeadm cluster, whose API servers may still run. List its control plane hosts in `migrate_from`. If all of them are gone for good, set `migrate_from = {}`.";
        return Err(refused("The hosts of the kubeadm cluster are not listed", Some(at()), why));
    }
    for name in ["ca/ca", "front-proxy-ca/ca", "sa"] {
        let unusable = |why: &str| {
            let why = format!(
                "{name}.key in the bundle {why}. Replace the key in the kubeadm cluster, and run `terraform-provider-ha migrate` again."
            );
            refused(
                "A key of the kubeadm cluster cannot be used",
                Some(Path::root("recover_from")),
                why,
            )
        };
        let file = |extension| {
            bundle
                .files
                .get(&format!("{name}.{extension}"))
                .map(|it| planner::pki::standard_pem(it))
        };
        let key = file("key").and_then(|it| pem::signing_key(&it)).ok_or_else(|| {
            unusable(
                "is not an ECDSA P-256 or P-384 key, or an RSA key with 2048, 3072 or 4096 bits",
            )
        })?;
        if let Some(text) = file("crt") {
            let certificate = Certificate::parse(text.as_bytes())
                .ok()
                .filter(|it| pem::check_key(&key, it).is_ok());
            let certificate =
                certificate.ok_or_else(|| unusable("does not match its certificate"))?;
            bundle.files.insert(format!("{name}.crt"), certificate.pem());
        }
        bundle.files.insert(format!("{name}.key"), key);
    }
    KIND.clone_into(&mut bundle.kind);
    Ok(bundle)
}

#[cfg(test)]
mod tests {
    use formats::recovery::open;

    use super::*;

    #[test]
    fn converts_kubeadm_bundle_of_release() {
        let sealed =
            include_str!("../../../../tests/fixtures/released/1ea2cf97/kubeadm/kubeadm.age");
        let identity =
            include_str!("../../../../tests/fixtures/released/1ea2cf97/kubeadm/identity");
        let stored = open(sealed, &identity.trim().parse().unwrap()).unwrap();
        assert_eq!(stored.kind, KUBEADM_BUNDLE);
        let names: Vec<_> = stored.files.keys().cloned().collect();
        let bundle = converted(stored, &ControlPlaneModel::default(), true).unwrap();
        assert_eq!(bundle.kind, KIND);
        assert!(bundle.files.keys().eq(&names), "{names:?}");
    }
}
