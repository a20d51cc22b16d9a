//! Plans as an engine makes them, from a configuration and a state, in tables. No host is asked.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod access;
mod predicted;
mod refusals;
mod rotations;
pub(in crate::resources) mod shared_ca;

use planner::kubernetes::Refusal;
use serde_json::{Value as Json, json};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::value::{Datum, Value};

use super::model::complete;
use super::*;
use crate::resources::host_resource::OnHosts;
use crate::resources::planned::{self, edited, expect, planned};
use crate::resources::provider::tests::{USUAL, client};

const PEM: &str = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";

/// A recipient who can open a recovery bundle.
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
/// One of them.
const OTHER_RECIPIENT: &str = "age1d38cm6gvu37dqpfgahsq82m5fzprrffrdprjlyt50nwr0dl6yyfsj6pcfg";
const BUNDLE: &str = "-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n-----END AGE ENCRYPTED FILE-----\n";

/// Nodes by letters, each on a machine of its own.
fn nodes(names: &str) -> Json {
    let node = |name: &str| {
        let number = name.as_bytes()[0] - b'a' + 1;
        (name.to_owned(), json!({"host": {"address": format!("192.0.2.{number}")}}))
    };
    Json::Object(names.split_whitespace().map(node).collect())
}

/// The etcd cluster, with these attributes instead.
pub(in crate::resources) fn etcd(edit: Json) -> Json {
    let host = |address: &str| json!({"host": {"address": address}, "address": address});
    let etcd = json!({
        "id": "7", "name": "prod", "ca_certificate": PEM, "generation": 0,
        "endpoints": ["https://198.51.100.1:2379", "https://198.51.100.2:2379"],
        "hosts": {"x": host("198.51.100.1"), "y": host("198.51.100.2")},
    });
    edited(etcd, &edit)
}

/// One issuer of tokens, with these attributes instead.
pub(in crate::resources) fn login(edit: Json) -> Json {
    let usual = json!({
        "issuer": {"url": "https://login.example.test", "audiences": ["kubernetes"]},
        "claim_mappings": {"username": {"claim": "email", "prefix": ""}},
    });
    json!({"authentication": {"jwt": [edited(usual, &edit)]}})
}

/// Returns one issuer of tokens with this mapping of groups.
pub(in crate::resources) fn login_with_groups(groups: Json) -> Json {
    let username = json!({"claim": "email", "prefix": ""});
    login(json!({"claim_mappings": {"username": username, "groups": groups}}))
}

/// One webhook that decides what users may do, with these attributes instead.
pub(in crate::resources) fn authorizer(edit: Json) -> Json {
    let usual = json!({
        "name": "policy", "kubeconfig_wo": "kind: Config", "kubeconfig_wo_version": 1,
    });
    json!({"authorization": {"webhooks": [edited(usual, &edit)]}})
}

/// Why an issuer is not applied whose CAs have expired.
pub(in crate::resources) fn expired_issuer() -> Diagnostic {
    let expired = Some((0, time::OffsetDateTime::UNIX_EPOCH));
    authentication::check_expiry(expired).err().unwrap().into_error()
}

/// Returns the warning about an issuer whose discovery document names it with a trailing slash.
pub(in crate::resources) fn mismatched_issuer() -> Diagnostic {
    let found = crate::actions::kubernetes::IssuerMismatch {
        index: 0,
        configured: "https://login.example.test".to_owned(),
        document: "https://login.example.test/.well-known/openid-configuration".to_owned(),
        published: "https://login.example.test/".to_owned(),
    };
    authentication::mismatch(&found)
}

/// A control plane of three, with these attributes instead.
fn control_plane(edit: &Json) -> Json {
    let it = json!({
        "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
        "etcd": etcd(json!({})), "nodes": nodes("a b c"), "recovery_recipients": [RECIPIENT],
    });
    edited(it, edit)
}

/// What was planned for such a configuration, and its state once that was applied.
pub(in crate::resources) fn applied(edit: &Json) -> (ControlPlaneModel, Datum) {
    planned::applied(&control_plane(edit), |model: &mut ControlPlaneModel| {
        (model.id, model.ca_certificate) = ("1".into(), PEM.into());
        let has_any = model.recovery_recipients.known().is_some_and(|it| !it.is_empty());
        model.recovery_bundle = if has_any { BUNDLE.into() } else { Value::Null };
        complete(model);
    })
}

/// What was planned for such a configuration.
pub(super) fn planned_model(edit: &Json) -> ControlPlaneModel {
    planned::applied(&control_plane(edit), |_| ()).0
}

/// What a plan reports.
#[derive(Debug, Default)]
struct Reported {
    diags: Diagnostics,
    steps: Vec<String>,
    approved: ApprovedChanges,
    planned: ControlPlaneModel,
}

/// As an engine validates and plans it.
pub(in crate::resources) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    reported(prior, edit).await.diags
}

async fn reported(prior: Option<&Json>, edit: &Json) -> Reported {
    reported_with(prior, edit, PrivateState::default()).await
}

async fn reported_with(prior: Option<&Json>, edit: &Json, private: PrivateState) -> Reported {
    let (config, prior) = (control_plane(edit), prior.map(applied));
    let (diags, change) = planned(&OnHosts(ControlPlane), &config, prior, private).await;
    let Some(change) = change else { return Reported { diags, ..Reported::default() } };
    let approved = change.private.approved;
    Reported { diags, steps: change.steps, approved, planned: change.planned }
}

/// A refusal as a plan shows it.
pub(in crate::resources) fn refused(refusal: &Refusal) -> Diagnostic {
    spec::explain_early(refusal, false)
}

/// Why this identity opens no recovery bundle.
pub(in crate::resources) fn unrecoverable(identity: &str) -> Diagnostic {
    let model = applied(&json!({"recover_from": BUNDLE})).0;
    let desired = spec::desired(&model).unwrap().unwrap();
    let client = client(json!({"recovery_identity": identity}), USUAL);
    recovery::keys(&client, &model, None, &desired).err().unwrap().into_error()
}

/// Returns samples of the diagnostics for a bundle that is older or newer than the configuration.
pub(in crate::resources) fn bundles_of_other_times() -> [Diagnostic; 4] {
    use crate::actions::kubernetes::RecoveryError;
    [
        recovery::explain(&RecoveryError::Newer("encryption_key".to_owned(), 2), true),
        recovery::explain(&RecoveryError::OutdatedCa("ca".to_owned(), 2), false),
        recovery::explain(&RecoveryError::OtherCa("ca_certificate"), true),
        recovery::without_kms(),
    ]
}
