//! Planning of the `recovery_bundle` attribute, and validation of a recovery from `recover_from`.

use std::collections::{BTreeMap, BTreeSet};

use formats::recovery::{Identity, OpenError, open};
use planner::control_plane::{Desired, Encryption, Node, Refusal, StoredBundle};
use planner::health::{About, Findings};
use planner::name::Name;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::drivers::control_plane::{HostObservation, LastApplied, Recovery, RecoveryError};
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
/// key is configured. So does a node whose machine is assumed to be gone. The apply checks again, and does not use the bundle while a host
/// may still have the keys.
pub(crate) fn is_lost(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
    private: &PrivateState,
) -> bool {
    let has_bundle = !planned.recover_from.is_null();
    let replaced = gone_machines::<ControlPlane>(Some(prior), planned);
    let is_bare = |key: &String| {
        private.bare.contains(key)
            || has_bundle && (private.unreachable.contains(key) || replaced.contains(key))
    };
    let mut keys = nodes(prior).map(|(key, _)| key).peekable();
    keys.peek().is_some() && keys.all(is_bare)
}

/// Marks the CAs as unknown for a recovery: a bundle may be from another phase of a CA rotation than the state.
pub(crate) fn plan_cas(planned: &mut ControlPlaneModel, is_lost: bool) {
    if is_lost && !planned.recover_from.is_null() && planned.cas().is_managed() {
        planned.ca_certificate = Value::Unknown;
    }
}

fn recipients(model: &ControlPlaneModel) -> BTreeSet<String> {
    model.recovery_recipients.known().into_iter().flatten().cloned().collect()
}

/// Plans `recovery_bundle`. Each sealing gives a different ciphertext, so the value is kept unless the keys or recipients change.
pub(crate) fn plan_bundle(
    prior: Option<&ControlPlaneModel>,
    planned: &mut ControlPlaneModel,
    changes_keys: bool,
    findings: &Findings,
) {
    let is_outdated = changes_keys || findings.may_have(About::Bundle);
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
    let unseal = |text: &str| identity.expose().parse::<Identity>().and_then(|it| open(text, &it));
    let bundle = unseal(text).map_err(|why| {
        let hint = match why {
            OpenError::Identity => "Set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the complete line with the private key.",
            OpenError::OtherRecipients => "Set `recovery_identity` of the provider to the private key of one of `recovery_recipients`.",
            OpenError::Malformed | OpenError::Damaged | OpenError::OtherContent => "Set `recover_from` to the complete, unmodified text of `recovery_bundle`. Try another copy if you have one.",
        };
        error(why.to_string(), hint)
    })?;
    let bundle =
        migration::converted(bundle, planned, prior.is_some()).map_err(Unresolved::Invalid)?;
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
            bundle: state.recovery_bundle.known().and_then(|it| unseal(it).ok()),
        })
    });
    let used_kms = last.as_ref().is_some_and(|it| it.desired.encryption == Encryption::Kms);
    if used_kms && desired.kms.is_none() {
        return Err(Unresolved::Invalid(spec::explain(&Refusal::NoKms)));
    }
    let recovery = Recovery::new(bundle, desired, &specs, last.as_ref());
    recovery.map(Some).map_err(|why| Unresolved::Invalid(explain(&why, prior.is_some())))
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

/// Refuses a configuration that omits `recovery_recipients`.
///
/// Terraform precedes a destroy with an ordinary plan, so a control plane that may be destroyed only gets a warning. It keeps the
/// recipients that it has.
pub(crate) fn require_recipients(
    config: &ControlPlaneModel,
    has_state: bool,
) -> Option<Diagnostic> {
    if !config.recovery_recipients.is_null() {
        return None;
    }
    let summary = "`recovery_recipients` is not set";
    let detail = "The CAs and the key that encrypts Secrets are created on the hosts. If those hosts are lost, a snapshot of etcd can be read only with a copy of these keys, which is encrypted to `recovery_recipients`.";
    let may_be_destroyed = has_state && config.deletion_protection.known() == Some(&false);
    let found = if may_be_destroyed {
        Diagnostic::warning(summary, detail)
    } else {
        Diagnostic::error(summary, detail)
    };
    let hint = r#"Create a key, and keep key.txt away from the hosts and the state:

    age-keygen -o key.txt && age-keygen -y key.txt >recovery.pub

Then add this line to the module or the resource:

    recovery_recipients = [trimspace(file("recovery.pub"))]

For a cluster that you can afford to lose, set `recovery_recipients = []` instead."#;
    Some(found.at(Path::root("recovery_recipients")).hint(hint))
}

/// Names the work that a rotation of keys leaves to the user.
pub(crate) fn after_rotation(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
) -> Option<Diagnostic> {
    let (before, after) = (generations(prior)?, generations(planned)?);
    let has_new_signing_key = before.service_account_key < after.service_account_key;
    let has_new_key = has_new_signing_key || before.encryption_key < after.encryption_key;
    let mut tasks = Vec::new();
    if has_new_key && !recipients(planned).is_empty() {
        tasks.push("Copy `recovery_bundle` to a safe place again, because an older copy lacks the new keys.");
    }
    if has_new_signing_key {
        tasks.push("Tokens of the previous service account key stay valid. To end that, wait a day, set `trust_previous_service_account_key = false`, and apply.");
    }
    let warning = Diagnostic::warning("Your steps after the key rotation", tasks.join("\n\n"));
    (!tasks.is_empty()).then(|| warning.at(Path::root("rotations")))
}

#[cfg(test)]
mod tests {
    use formats::recovery::{Bundle, Share, seal};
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
