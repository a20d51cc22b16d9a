//! Planning of the `recovery_bundle` attribute, and of a recovery from `recover_from` or from the bundle in etcd.

use std::collections::{BTreeMap, BTreeSet};

use formats::recovery::{Bundle, Identity, OpenError, open};
use planner::control_plane::{Desired, Encryption, Node, Refusal, StoredBundle};
use planner::health::{About, Findings};
use planner::name::Name;
use planner::pki::rotation::CaSpecs;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use crate::drivers::control_plane::{
    EtcdRecovery, HostObservation, LastApplied, Recovery, RecoveryError,
};
use crate::engine::FleetKey;
use crate::lifecycle::host_resource::instances::gone_machines;
use crate::provider::{Client, Unknown, Unresolved};
use crate::resources::control_plane::model::rotations::generations;
use crate::resources::control_plane::model::{ControlPlaneModel, migration, nodes};
use crate::resources::control_plane::{ControlPlane, PrivateState, spec};

const SUMMARY: &str = "The keys of the control plane cannot be recovered";

/// Returns true if the last refresh found no node that has the keys.
///
/// If `recover_from` is set, an unreachable node counts as having no keys, because a rebuilt machine is unreachable until its new host
/// key is configured. So does a node whose machine is assumed to be gone. An identity may be set permanently, so for the bundle in etcd
/// the configuration must also give up the unreachable machine. The apply checks again, and uses no bundle while a host may still have
/// the keys.
pub(crate) fn is_lost(
    client: &Client,
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
    private: &PrivateState,
) -> bool {
    let replaced = gone_machines::<ControlPlane>(Some(prior), planned);
    let is_bare = |key: &String| {
        if private.bare.contains(key) {
            return true;
        }
        let is_unreachable = private.unreachable.contains(key);
        if !planned.recover_from.is_null() {
            return is_unreachable || replaced.contains(key);
        }
        let is_gone = replaced.contains(key) || is_unreachable && is_given_up(prior, planned, key);
        is_gone && can_open_etcd_bundle(client, prior)
    };
    let mut keys = nodes(prior).map(|(key, _)| key).peekable();
    keys.peek().is_some() && keys.all(is_bare)
}

/// Returns true if the plan removes a node, gives it another host key, or lists it in `lost_hosts`.
fn is_given_up(prior: &ControlPlaneModel, planned: &ControlPlaneModel, key: &String) -> bool {
    let host_key = |model: &ControlPlaneModel| {
        model.nodes.known()?.get(key).map(|node| node.host.or_default().host_key)
    };
    host_key(prior) != host_key(planned) || planned.lost_hosts.or_default().contains(key)
}

/// Returns true if the control plane keeps a bundle in etcd, and the provider may have an identity.
fn can_open_etcd_bundle(client: &Client, model: &ControlPlaneModel) -> bool {
    let lacks_identity = matches!(client.recovery_identity(), Err(Unresolved::Invalid(_)));
    !lacks_identity && !recipients(model).is_empty()
}

/// Returns true if the plan expects the keys to come from a bundle. Only the apply sees the bundle in etcd, so the plan of a creation
/// expects one if etcd was restored.
pub(crate) fn is_expected(
    client: &Client,
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    is_lost: bool,
) -> bool {
    let has_bundle = !planned.recover_from.is_null();
    if let Some(prior) = prior {
        return is_lost && (has_bundle || can_open_etcd_bundle(client, prior));
    }
    let etcd = planned.etcd.or_default();
    let is_restored = 0 < etcd.generation.or_default() && etcd.clone_of.is_null();
    let has_restored_bundle = is_restored && can_open_etcd_bundle(client, planned);
    has_bundle || has_restored_bundle
}

/// Marks the CAs as unknown for a recovery: a bundle may be from another phase of a CA rotation than the state.
pub(crate) fn plan_cas(planned: &mut ControlPlaneModel, recovers: bool) {
    if recovers && planned.cas().is_managed() {
        planned.ca_certificate = Value::Unknown;
    }
}

fn recipients(model: &ControlPlaneModel) -> BTreeSet<String> {
    model.recovery_recipients.known().into_iter().flatten().cloned().collect()
}

/// Returns true if the plan may make etcd a clone, for which the keyring changes.
fn may_be_cloned(prior: Option<&ControlPlaneModel>, planned: &ControlPlaneModel) -> bool {
    let etcd = planned.etcd.or_default();
    let before = prior.and_then(|it| it.etcd.known()?.clone_number());
    let is_unknown = planned.etcd.is_unknown() || etcd.clone_of.is_unknown();
    is_unknown || etcd.clone_of.is_known() && etcd.clone_number() != before
}

/// Plans `recovery_bundle`. Each sealing gives a different ciphertext, so the value is kept unless the keys or recipients change.
pub(crate) fn plan_bundle(
    prior: Option<&ControlPlaneModel>,
    planned: &mut ControlPlaneModel,
    changes_keys: bool,
    findings: &Findings,
) {
    let is_outdated = changes_keys || findings.has(About::Bundle) || may_be_cloned(prior, planned);
    let inputs = |model: &ControlPlaneModel| {
        let has_previous = generations(model).is_some_and(|it| 1 < it.service_account_key);
        let trusts =
            matches!(model.trust_previous_service_account_key, Value::Null | Value::Known(true));
        let retires = has_previous && !trusts;
        (recipients(model), generations(model), model.encryption_at_rest.clone(), retires)
    };
    let wanted = recipients(planned);
    let before = prior.filter(|it| !is_outdated && inputs(it) == inputs(planned));
    planned.recovery_bundle = match before.map(|it| &it.recovery_bundle) {
        _ if planned.recovery_recipients.is_unknown() => Value::Unknown,
        _ if wanted.is_empty() => Value::Null,
        _ if planned.trust_previous_service_account_key.is_unknown() => Value::Unknown,
        Some(Value::Known(text)) => Value::Known(text.clone()),
        _ => Value::Unknown,
    };
}

/// Updates `recovery_bundle` from the hosts. `are_all` is true if every node answered. The value is cleared only if all nodes have the
/// keys and none has a bundle, because otherwise the state may hold the last copy.
pub(crate) fn read_bundle(
    state: &mut ControlPlaneModel,
    observations: &BTreeMap<FleetKey, HostObservation>,
    are_all: bool,
) {
    let bundles: Vec<_> = observations.values().map(HostObservation::stored_bundle).collect();
    if !take_bundle(state, &bundles, are_all)
        && are_all
        && observations.values().all(HostObservation::has_keys)
    {
        state.recovery_bundle = Value::Null;
    }
}

/// Saves the bundle that a failed apply has left on the nodes: Secrets may already be encrypted with a key that only it contains.
pub(crate) fn keep_bundle(
    state: &mut ControlPlaneModel,
    planned: &ControlPlaneModel,
    nodes: &BTreeMap<Name, Node>,
) {
    if recipients(state) == recipients(planned) {
        let ours = nodes.values().filter_map(Node::seen).filter(|it| it.owner.is_us());
        let bundles: Vec<_> = ours.map(|it| &it.bundle).collect();
        take_bundle(state, &bundles, bundles.len() == nodes.len());
    }
}

/// Copies the latest bundle of the nodes into the state. Returns false if they have none.
///
/// A bundle of an earlier phase counts only if all nodes have answered, because the state may have a later one from another node.
fn take_bundle(state: &mut ControlPlaneModel, bundles: &[&StoredBundle], are_all: bool) -> bool {
    let has_current = bundles.iter().any(|it| matches!(it, StoredBundle::Current(_)));
    let latest = bundles.iter().filter_map(|it| match it {
        StoredBundle::Current(text) => Some(text),
        StoredBundle::Earlier(text) if are_all && !has_current => Some(text),
        _ => None,
    });
    let latest: Vec<_> = latest.collect();
    let Some(first) = latest.first() else { return false };
    if !state.recovery_bundle.known().is_some_and(|it| latest.contains(&it)) {
        state.recovery_bundle = Value::Known((*first).clone());
    }
    true
}

/// Remembers which nodes have answered, and which of them have no keys.
pub(crate) fn remember_keys(
    private: &mut PrivateState,
    observations: &BTreeMap<FleetKey, HostObservation>,
) {
    for (key, observation) in observations {
        private.unreachable.remove(key.as_str());
        if observation.has_keys() {
            private.bare.remove(key.as_str());
        } else {
            private.bare.insert(key.to_string());
        }
    }
}

/// Decrypts and validates `recover_from`. Returns `None` if it is not set.
pub(crate) fn keys(
    client: &Client,
    planned: &ControlPlaneModel,
    prior: Option<&ControlPlaneModel>,
    desired: &Desired,
) -> Result<Option<Recovery>, Unresolved> {
    let at = Path::root("recover_from");
    let error = |why: String, hint: &str| {
        Unresolved::Invalid(Diagnostic::error(SUMMARY, why).at(at.clone()).hint(hint))
    };
    if planned.recover_from.is_null() {
        return Ok(None);
    }
    let Some(text) = planned.recover_from.known() else {
        return Err(Unresolved::Unknown(Unknown::Attribute(at)));
    };
    let identity = client.recovery_identity().map_err(|unresolved| match unresolved {
        Unresolved::Invalid(error) => Unresolved::Invalid(error.at(at.clone())),
        unknown @ Unresolved::Unknown(_) => unknown,
    })?;
    let bundle = unseal(text, identity).map_err(|why| {
        let hint = match why {
            OpenError::Identity => "Set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the complete line with the private key.",
            OpenError::OtherRecipients => "Set `recovery_identity` of the provider to the private key of one of `recovery_recipients`.",
            OpenError::Malformed | OpenError::Damaged | OpenError::OtherContent => "Set `recover_from` to the complete, unmodified text of `recovery_bundle`. Try another copy if you have one.",
        };
        error(why.to_string(), hint)
    })?;
    let bundle =
        migration::converted(bundle, planned, prior.is_some()).map_err(Unresolved::Invalid)?;
    let (specs, last) = expectations(Some(identity), planned, prior, desired)?;
    let recovery = Recovery::new(bundle, desired, &specs, last.as_ref());
    recovery.map(Some).map_err(|why| Unresolved::Invalid(explain(&why, prior.is_some())))
}

/// Returns the inputs with which the apply opens the bundle in etcd. Returns `None` if `recover_from` takes precedence.
pub(crate) fn from_etcd(
    client: &Client,
    planned: &ControlPlaneModel,
    prior: Option<&ControlPlaneModel>,
    desired: &Desired,
) -> Result<Option<EtcdRecovery>, Unresolved> {
    if !planned.recover_from.is_null() {
        return Ok(None);
    }
    let identity = client.recovery_identity().ok();
    let (cas, last) = expectations(identity, planned, prior, desired)?;
    Ok(Some(EtcdRecovery { cas, last }))
}

fn unseal(text: &str, identity: &Secret<String>) -> Result<Bundle, OpenError> {
    open(text, &identity.expose().parse::<Identity>()?)
}

/// Returns the configured CAs and the control plane in the state, with which a bundle is compared.
fn expectations(
    identity: Option<&Secret<String>>,
    planned: &ControlPlaneModel,
    prior: Option<&ControlPlaneModel>,
    desired: &Desired,
) -> Result<(CaSpecs, Option<LastApplied>), Unresolved> {
    let cas = planned.cas();
    if cas.generations.iter().any(|it| it.1.is_unknown())
        || cas.trusts_previous.is_unknown()
        || cas.own.is_unknown()
        || cas.own.or_default().certificate.is_unknown()
    {
        return Err(Unresolved::Unknown(Unknown::Attribute(Path::root("rotations"))));
    }
    let specs = cas.specs(None).map_err(Unresolved::Invalid)?;
    let last = prior.and_then(|state| {
        Some(LastApplied {
            desired: spec::desired(state)?.ok()?,
            cas: state.cas().specs(None).ok()?,
            ca_certificate: state.ca_certificate.or_default(),
            bundle: state
                .recovery_bundle
                .known()
                .zip(identity)
                .and_then(|(text, identity)| unseal(text, identity).ok()),
        })
    });
    let used_kms = last.as_ref().is_some_and(|it| it.desired.encryption == Encryption::Kms);
    if used_kms && desired.kms.is_none() {
        return Err(Unresolved::Invalid(spec::explain(&Refusal::NoKms)));
    }
    Ok((specs, last))
}

/// Turns the reason why a bundle does not fit into an error with the next action.
pub(crate) fn explain(why: &RecoveryError, has_state: bool) -> Diagnostic {
    let error = Diagnostic::error(SUMMARY, why.to_string()).at(Path::root("recover_from"));
    let latest =
        |it: Diagnostic| it.hint("Use the latest `recovery_bundle` of this control plane.");
    match why {
        RecoveryError::WithSecrets | RecoveryError::WithoutSecrets => {
            let why = format!("`encryption_at_rest` does not match `recover_from`: {why}");
            Diagnostic::error(SUMMARY, why).at(Path::root("encryption_at_rest"))
        }
        RecoveryError::Original => error.hint("Remove `recover_from`. A clone finds the keys of its Secrets in the snapshot."),
        RecoveryError::Newer(key, sealed) => {
            error.hint(&format!("Set `rotations.{key}` to {sealed}."))
        }
        // With a state, the plan refuses to go back to an earlier CA.
        RecoveryError::OutdatedCa(..) if has_state => latest(error),
        RecoveryError::OutdatedCa(..) | RecoveryError::OtherCa("ca.certificate") => latest(error).hint(
            "If there is no later bundle, set `ca` and `rotations` as they were when this bundle was sealed, and give all clients the resulting `ca_certificate`.",
        ),
        _ => latest(error),
    }
}

/// Checks `recover_from` for a plan that creates or recovers the control plane.
pub(crate) fn check(
    client: &Client,
    planned: &ControlPlaneModel,
    prior: Option<&ControlPlaneModel>,
    desired: &Desired,
) -> Option<Diagnostic> {
    match keys(client, planned, prior, desired) {
        Ok(recovery) => recovery.is_some_and(|it| it.lacks_kms()).then(without_kms),
        Err(Unresolved::Invalid(error)) => Some(error),
        Err(Unresolved::Unknown(_)) => None,
    }
}

/// Warns about a recovery without the KMS plugin. This is not an error, because the Secrets may have been migrated since the sealing.
pub(crate) fn without_kms() -> Diagnostic {
    let detail = "The bundle was sealed while Secrets needed a KMS plugin, and `kms` is not set. If etcd still holds Secrets that the plugin encrypted, the API servers will not become ready.";
    Diagnostic::warning("The control plane is recovered without its KMS plugin", detail)
        .at(Path::root("kms"))
        .hint("Set `kms.socket`, unless the Secrets have been moved to `secretbox` since.")
}

#[cfg(test)]
mod tests {
    use formats::recovery::{Share, seal};
    use rcgen::KeyPair;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::provider::tests::{USUAL, client};
    use crate::resources::control_plane::tests::planned_model;
    use crate::tests::plans::edited;

    /// The private age key for the bundles in these tests.
    const SECRET: &str =
        "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
    const CA: &str = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";

    fn files(edit: &Json) -> Json {
        let key = || KeyPair::generate().unwrap().serialize_pem();
        let files = json!({
            "ca/ca.key": key(), "ca/ca.crt": CA, "front-proxy-ca/ca.key": key(),
            "front-proxy-ca/ca.crt": CA, "sa.key": key(),
            "secretbox.key": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n",
        });
        edited(files, edit)
    }

    fn bundle(name: &str, edit: &Json) -> String {
        let files = files(edit);
        let texts = files.as_object().unwrap().iter();
        let texts = texts.filter_map(|(name, it)| Some((name.clone(), it.as_str()?.to_owned())));
        let (kind, id) = ("control_plane".to_owned(), "1".to_owned());
        let plain = Bundle::new(kind, name.to_owned(), id, texts).print().unwrap();
        let (own, theirs) = (Identity::of([7; 32]).unwrap(), SECRET.parse::<Identity>().unwrap());
        let to = theirs.recipient();
        let secret = own.agree(to.bytes()).unwrap();
        let shares = [Share::new(to, *own.recipient().bytes(), &secret)];
        seal(&plain, &[1; 16], &[2; 16], &shares).unwrap()
    }

    /// Opens a bundle, and returns "accepted", "none", the unknown attribute, or the path and detail of the error.
    fn opened(text: &str, secret: Option<&str>, more: &Json, before: Option<&str>) -> String {
        let config = secret.map_or(json!({}), |it| json!({"recovery_identity": it}));
        let more = edited(more.clone(), &json!({"recover_from": text}));
        let planned = planned_model(&more);
        let desired = spec::desired(&planned).unwrap().unwrap();
        let prior =
            before.map(|it| ControlPlaneModel { ca_certificate: it.into(), ..planned.clone() });
        match keys(&client(config, USUAL), &planned, prior.as_ref(), &desired) {
            Ok(Some(_)) => "accepted".to_owned(),
            Ok(None) => "none".to_owned(),
            Err(Unresolved::Unknown(unknown)) => unknown.to_string(),
            Err(Unresolved::Invalid(error)) => format!("{}: {}", error.path(), error.detail()),
        }
    }

    #[test]
    fn opens_bundle_of_same_control_plane() {
        let good = bundle("prod", &json!({}));
        let check = |found: String, expected: &str| {
            assert!(found.starts_with(expected), "{found}");
        };
        let of_this = "accepted";
        check(opened(&good, Some(SECRET), &json!({}), None), of_this);
        check(opened(&good, Some(SECRET), &json!({}), Some(CA)), of_this);
        let other = "recover_from: the CA in the bundle differs from the `ca_certificate`";
        check(opened(&good, Some(SECRET), &json!({}), Some("x")), other);
        let unset = "recover_from: Neither `recovery_identity` of the provider block nor";
        check(opened(&good, None, &json!({}), None), unset);
        let malformed = "recover_from: the identity is not an age private key";
        check(opened(&good, Some("AGE-SECRET-KEY-1X"), &json!({}), None), malformed);
        let later = "`recovery_identity` of the provider block";
        check(opened(&good, Some("?"), &json!({}), None), later);
        let cut = &good[..good.len() / 2];
        check(
            opened(cut, Some(SECRET), &json!({}), None),
            "recover_from: the text is not a recovery bundle",
        );
        let theirs = "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
        let not_ours = "recover_from: the bundle is not encrypted to this identity";
        check(opened(&good, Some(theirs), &json!({}), None), not_ours);
        let of_other = "recover_from: the bundle belongs to the control_plane \"test\"";
        check(opened(&bundle("test", &json!({})), Some(SECRET), &json!({}), None), of_other);
        let lacks = bundle("prod", &json!({"sa.key": null}));
        let lacking = "recover_from: the file sa.key in the bundle is missing or malformed";
        check(opened(&lacks, Some(SECRET), &json!({}), None), lacking);
        let without = json!({"encryption_at_rest": "none"});
        let had = "encryption_at_rest: `encryption_at_rest` does not match `recover_from`: the recovery bundle has an encryption key";
        check(opened(&good, Some(SECRET), &without, None), had);
        let bare = bundle("prod", &json!({"secretbox.key": null}));
        check(opened(&bare, Some(SECRET), &without, None), of_this);
        let lacked = "encryption_at_rest: `encryption_at_rest` does not match `recover_from`: the bundle has no encryption key";
        check(opened(&bare, Some(SECRET), &json!({}), None), lacked);
    }
}
