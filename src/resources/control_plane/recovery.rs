//! The recovery bundle of a control plane, and the way back with one.

use std::collections::{BTreeMap, BTreeSet};

use formats::recovery::{Identity, OpenError, open};
use planner::kubernetes::{Desired, Encryption};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::PrivateState;
use super::model::{ControlPlaneModel, nodes};
use super::rotations::generations;
use crate::actions::kubernetes::{HostObservation, Recovery, RecoveryError};
use crate::resources::provider::{Client, Unresolved};

const SUMMARY: &str = "The keys of the control plane cannot be recovered";

/// Whether no node has the keys any more, as far as the last read could determine. With a bundle at hand a node that did not
/// answer has none either: a machine that was built again does not until the plan agrees to its key. An apply looks again,
/// and takes nothing from a bundle while a host may have the keys.
pub(super) fn is_lost(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
    private: &PrivateState,
) -> bool {
    let has_bundle = !planned.recover_from.is_null();
    let is_bare = |key: &String| {
        private.bare.contains(key) || has_bundle && private.unreachable.contains(key)
    };
    let mut keys = nodes(prior).map(|(key, _)| key).peekable();
    keys.peek().is_some() && keys.all(is_bare)
}

/// It is random, so it is made only when it has to be another one.
pub(super) fn plan_bundle(
    prior: Option<&ControlPlaneModel>,
    planned: &mut ControlPlaneModel,
    is_lost: bool,
) {
    let set = |it: &ControlPlaneModel| -> BTreeSet<String> {
        it.recovery_recipients.known().into_iter().flatten().cloned().collect()
    };
    let wanted = set(planned);
    let before =
        prior.filter(|it| !is_lost && set(it) == wanted && generations(it) == generations(planned));
    planned.recovery_bundle = match before.map(|it| &it.recovery_bundle) {
        _ if planned.recovery_recipients.is_unknown() => Value::Unknown,
        _ if wanted.is_empty() => Value::Null,
        Some(Value::Known(text)) => Value::Known(text.clone()),
        _ => Value::Unknown,
    };
}

/// The bundle that the hosts keep, where the state does not have it. Once the hosts have lost the keys too, the state may
/// be the last to have it.
pub(super) fn read_bundle(
    state: &mut ControlPlaneModel,
    observations: &BTreeMap<String, HostObservation>,
    are_all: bool,
) {
    let mut bundles = observations.values().filter_map(HostObservation::bundle).peekable();
    let first = bundles.peek().map(|it| (*it).to_owned());
    if state.recovery_bundle.known().is_some_and(|it| bundles.any(|bundles| bundles == it)) {
        return;
    }
    if let Some(text) = first {
        state.recovery_bundle = Value::Known(text);
    } else if are_all && observations.values().all(HostObservation::has_keys) {
        state.recovery_bundle = Value::Null;
    }
}

/// Remembers which nodes have answered, and which of them have no keys.
pub(super) fn remember_keys(
    private: &mut PrivateState,
    observations: &BTreeMap<String, HostObservation>,
) {
    for (key, observation) in observations {
        private.unreachable.remove(key);
        if observation.has_keys() {
            private.bare.remove(key);
        } else {
            private.bare.insert(key.clone());
        }
    }
}

/// The keys in `recover_from`, for this control plane. None: it is not set.
pub(super) fn keys(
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
        return Err(Unresolved::Unknown(crate::resources::provider::Unknown::Attribute(at)));
    };
    let identity = client.recovery_identity().map_err(|unresolved| match unresolved {
        Unresolved::Invalid(error) => Unresolved::Invalid(error.at(at.clone())),
        unknown @ Unresolved::Unknown(_) => unknown,
    })?;
    let opened = identity.expose().parse::<Identity>().and_then(|it| open(text, &it));
    let bundle = opened.map_err(|why| {
        let hint = match why {
            OpenError::Identity => "Set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the whole line.",
            OpenError::OtherRecipients => "Set `recovery_identity` of the provider to the private key of one of `recovery_recipients`.",
            OpenError::Malformed | OpenError::Damaged | OpenError::OtherContent => "Use the whole text of `recovery_bundle` as it was, from another copy if there is one.",
        };
        error(why.to_string(), hint)
    })?;
    let recovery = Recovery::new(bundle, desired).map_err(|why| match why {
        RecoveryError::WithSecrets | RecoveryError::WithoutSecrets => {
            let why = format!("The bundle does not fit: {why}");
            Unresolved::Invalid(
                Diagnostic::error(SUMMARY, why).at(Path::root("encryption_at_rest")),
            )
        }
        why => error(why.to_string(), "Use the bundle of this control plane."),
    })?;
    let before = prior.and_then(|it| it.ca_certificate.known());
    if before.is_some_and(|it| it.trim() != recovery.ca().trim()) {
        let why = "its CA is another one than the `ca_certificate` of this control plane";
        return Err(error(why.to_owned(), "Use the bundle of this control plane."));
    }
    Ok(Some(recovery))
}

/// Warns if the keys that encrypt Secrets exist on the nodes alone.
pub(super) fn no_recipients(desired: &Desired) -> Option<Diagnostic> {
    (desired.recipients.is_empty() && desired.encryption != Encryption::None).then(|| {
        let summary = format!("control plane {:?}: its keys have no backup", desired.name.as_str());
        let detail = "`recovery_recipients` is empty, so the key that encrypts Secrets exists only on the nodes. If all nodes are lost, the Secrets in snapshots of etcd cannot be read.";
        Diagnostic::warning(summary, detail)
            .at(Path::root("recovery_recipients"))
            .hint("Add an age public key to it, and keep a copy of the attribute `recovery_bundle`.")
    })
}

#[cfg(test)]
mod tests {
    use formats::recovery::{Bundle, Share, seal};
    use rcgen::KeyPair;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::resources::control_plane::spec;
    use crate::resources::control_plane::tests::planned_model;
    use crate::resources::planned::edited;
    use crate::resources::provider::tests::{USUAL, client};

    /// Of [`identity`].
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

    /// What comes of a bundle: the path of the error and its words, or nothing.
    fn opened(text: &str, secret: Option<&str>, more: &Json, before: Option<&str>) -> String {
        let config = secret.map_or(json!({}), |it| json!({"recovery_identity": it}));
        let more = edited(more.clone(), &json!({"recover_from": text}));
        let planned = planned_model(&more);
        let desired = spec::desired(&planned).unwrap().unwrap();
        let prior =
            before.map(|it| ControlPlaneModel { ca_certificate: it.into(), ..planned.clone() });
        match keys(&client(config, USUAL), &planned, prior.as_ref(), &desired) {
            Ok(Some(found)) => format!("{} bytes", found.ca().len()),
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
        let of_this = format!("{} bytes", CA.len());
        check(opened(&good, Some(SECRET), &json!({}), None), &of_this);
        check(opened(&good, Some(SECRET), &json!({}), Some(CA)), &of_this);
        let other = "recover_from: its CA is another one than the `ca_certificate`";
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
            "recover_from: it is not a recovery bundle",
        );
        let theirs = "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
        let not_ours = "recover_from: it is not encrypted to this identity";
        check(opened(&good, Some(theirs), &json!({}), None), not_ours);
        let of_other = "recover_from: it is of the control_plane \"test\"";
        check(opened(&bundle("test", &json!({})), Some(SECRET), &json!({}), None), of_other);
        let lacks = bundle("prod", &json!({"sa.key": null}));
        let lacking = "recover_from: its sa.key is not what it should be";
        check(opened(&lacks, Some(SECRET), &json!({}), None), lacking);
        let without = json!({"encryption_at_rest": "none"});
        let had = "encryption_at_rest: The bundle does not fit: it holds a key for Secrets";
        check(opened(&good, Some(SECRET), &without, None), had);
        let bare = bundle("prod", &json!({"secretbox.key": null}));
        check(opened(&bare, Some(SECRET), &without, None), &of_this);
        let lacked = "encryption_at_rest: The bundle does not fit: it holds no key for Secrets";
        check(opened(&bare, Some(SECRET), &json!({}), None), lacked);
    }
}
