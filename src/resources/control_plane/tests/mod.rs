//! Table-driven tests of plans from a configuration and a state, and their helpers. No host is contacted.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod access;
mod account_issuers;
pub(crate) mod fault_injection;
mod predicted;
mod ranges;
mod refusals;
mod removal;
mod rotations;
mod service_route;
pub(crate) mod settings;
pub(crate) mod shared_ca;

use planner::control_plane::ClusterWork;
use planner::control_plane::Refusal;
use planner::control_plane::rewrite::{Interruption, LeftSecrets};
use planner::health::Space;
use serde_json::{Value as Json, json};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::value::{Datum, Value};

use super::model::{authentication, complete, webhooks};
use super::plan::{postponement, upgrade};
use super::*;
use crate::drivers::control_plane::PostponedWork;
use crate::engine::ApprovedChanges;
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::tests::{USUAL, client};
use crate::tests::plans::{self, edited, expect, planned};

const PEM: &str = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";

/// A public age key for recovery bundles.
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
/// A second public age key.
const OTHER_RECIPIENT: &str = "age1d38cm6gvu37dqpfgahsq82m5fzprrffrdprjlyt50nwr0dl6yyfsj6pcfg";
const BUNDLE: &str = "-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n-----END AGE ENCRYPTED FILE-----\n";

/// Returns a `nodes` attribute with one node per letter, each on its own machine.
fn nodes(names: &str) -> Json {
    let node = |name: &str| {
        let number = name.as_bytes()[0] - b'a' + 1;
        (name.to_owned(), json!({"host": {"address": format!("192.0.2.{number}")}}))
    };
    Json::Object(names.split_whitespace().map(node).collect())
}

/// Returns an `etcd` attribute with the overrides in `edit`.
pub(crate) fn etcd(edit: Json) -> Json {
    let host = |address: &str| json!({"host": {"address": address}, "address": address});
    let etcd = json!({
        "id": "7", "name": "prod", "ca_certificate": PEM, "generation": 0,
        "endpoints": ["https://198.51.100.1:2379", "https://198.51.100.2:2379"],
        "hosts": {"x": host("198.51.100.1"), "y": host("198.51.100.2")},
    });
    edited(etcd, &edit)
}

/// Returns an `authentication` attribute with one issuer, with the overrides in `edit`.
pub(crate) fn login(edit: Json) -> Json {
    let usual = json!({
        "issuer": {"url": "https://login.example.test", "audiences": ["kubernetes"]},
        "claim_mappings": {"username": {"claim": "email", "prefix": ""}},
    });
    json!({"authentication": {"jwt": [edited(usual, &edit)]}})
}

/// Returns one issuer of tokens with this mapping of groups.
pub(crate) fn login_with_groups(groups: Json) -> Json {
    let username = json!({"claim": "email", "prefix": ""});
    login(json!({"claim_mappings": {"username": username, "groups": groups}}))
}

/// Returns an `authorization` attribute with one webhook, with the overrides in `edit`.
pub(crate) fn authorizer(edit: Json) -> Json {
    let usual = json!({
        "name": "policy", "kubeconfig_wo": "kind: Config", "kubeconfig_wo_version": 1,
    });
    json!({"authorization": {"webhooks": [edited(usual, &edit)]}})
}

/// Returns the error for an issuer whose CA certificates have expired.
pub(crate) fn expired_issuer() -> Diagnostic {
    let expired = Some((0, time::OffsetDateTime::UNIX_EPOCH));
    authentication::check_expiry(expired).err().unwrap().into_error()
}

/// Returns the warning about an issuer whose discovery document names it with a trailing slash.
pub(crate) fn mismatched_issuer() -> Diagnostic {
    let found = crate::drivers::control_plane::IssuerMismatch {
        index: 0,
        configured: "https://login.example.test".to_owned(),
        document: "https://login.example.test/.well-known/openid-configuration".to_owned(),
        published: "https://login.example.test/".to_owned(),
    };
    authentication::mismatch(&found)
}

/// Returns the warning of an apply that postpones work, and the error for a node that moves again before the next apply.
pub(crate) fn postponements() -> [Diagnostic; 2] {
    let [restarts, removals, unknown] =
        ["cp-1", "cp-2", "cp-4"].map(|it| vec![it.parse().unwrap()]);
    let work = planner::control_plane::Postponed { restarts, removals, unknown };
    [postponement::warning(&work), postponement::moves_again("cp-2")]
}

/// Returns the warnings about work that an apply leaves because of something inside the cluster.
pub(crate) fn postponed_work() -> Vec<Diagnostic> {
    let refusal = r#"failed calling webhook "guard.example.test": connection refused"#;
    let mut left = LeftSecrets::default();
    left.refuse("shop", "db", refusal);
    left.refuse("shop", "tls", refusal);
    let interruptions = [
        Interruption::NoProgress(None),
        Interruption::NoProgress(Some("429 Too Many Requests".to_owned())),
        Interruption::NoRoom(Space { file: 97 << 20, in_use: 95 << 20, quota: 128 << 20 }),
        Interruption::SpaceUnknown("a: connection refused".to_owned()),
        Interruption::NotListed("403 Forbidden".to_owned()),
        Interruption::EndpointDown,
        Interruption::NoTime,
    ];
    let mut causes = vec![(ClusterWork::Rewrite, left.lines().concat())];
    causes.extend(interruptions.map(|it| (ClusterWork::Rewrite, it.to_string())));
    for work in [ClusterWork::Bindings, ClusterWork::Election, ClusterWork::RetiredCas] {
        causes.push((work, format!("Kubernetes refused a request: {refusal}")));
    }
    let full =
        "a: cannot update the recovery bundle in etcd: etcdserver: mvcc: database space exceeded";
    causes.push((ClusterWork::EtcdBundle, format!("The request to etcd failed: {full}")));
    let failed = "the backup prod_nightly failed: a: no space left on device";
    causes.push((ClusterWork::Snapshot, format!("A snapshot could not be taken: {failed}")));
    let all = causes.into_iter().map(|(work, cause)| PostponedWork::new(work, cause));
    all.map(|it| postponement::warning_of_work(&it)).collect()
}

/// Returns the diagnostics of plans that change the minor version.
pub(crate) fn upgrade_diagnostics() -> Vec<Diagnostic> {
    let gate = json!({"version": "1.35.4", "emulated_version": "1.34", "feature_gates": {"HPAScaleToZero": true}});
    let [old, emulating, new] =
        [json!({}), gate, json!({"version": "1.35.4"})].map(|it| applied(&it).0);
    let api = r#"apiserver_requested_deprecated_apis{group="networking.k8s.io",removed_release="1.37",resource="servicecidrs",version="v1beta1"} 1"#;
    let usage = crate::drivers::control_plane::Usage {
        deprecated_apis: vec![api.to_owned()],
        kubelets: [("w1".to_owned(), "v1.33.9".to_owned())].into(),
        silent: vec!["cp-2".to_owned()],
    };
    let plans = [(&old, &emulating), (&old, &new)].map(|it| upgrade::warnings(Some(it.0), it.1));
    let found = plans.into_iter().chain([upgrade::in_use(&usage, 37)]).flatten();
    found.chain([upgrade::no_way_back(36), upgrade::other_snapshot(36)]).collect()
}

/// Returns the warning of a plan that rotates the service account key.
pub(crate) fn rotation_warning() -> Option<Diagnostic> {
    let recipients = json!([RECIPIENT]);
    let [before, after] = [1, 2].map(|generation| {
        let rotations = json!({"service_account_key": generation});
        applied(&json!({"rotations": rotations, "recovery_recipients": recipients})).0
    });
    plan::key_advice::after_rotation(&before, &after)
}

/// Returns the warning of a plan that changes `auto_renew` like this.
pub(crate) fn renewal_warning(before: bool, after: bool) -> Option<Diagnostic> {
    let [before, after] =
        [before, after].map(|it| applied(&json!({"certificates": {"auto_renew": it}})).0);
    plan::without_renewal(Some(&before), &after)
}

#[test]
fn warns_once_that_leases_need_renewal_service() {
    assert!(renewal_warning(true, false).is_some());
    assert!(renewal_warning(false, false).is_none() && renewal_warning(false, true).is_none());
}

/// Returns the configuration of a three-node control plane, with the overrides in `edit`.
fn control_plane(edit: &Json) -> Json {
    let it = json!({
        "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
        "etcd": etcd(json!({})), "nodes": nodes("a b c"), "recovery_recipients": [RECIPIENT],
    });
    edited(it, edit)
}

/// Returns the model and the state after an apply of the configuration with these overrides.
pub(crate) fn applied(edit: &Json) -> (ControlPlaneModel, Datum) {
    plans::applied(&control_plane(edit), |model: &mut ControlPlaneModel| {
        (model.id, model.ca_certificate) = ("1".into(), PEM.into());
        let has_any = model.recovery_recipients.known().is_some_and(|it| !it.is_empty());
        model.recovery_bundle = if has_any { BUNDLE.into() } else { Value::Null };
        keep_direct_route(model);
        complete(model);
    })
}

fn keep_direct_route(model: &mut ControlPlaneModel) {
    if model.service_endpoints.is_unknown() {
        model.service_endpoints = Value::Null;
    }
}

/// Returns the planned model of the configuration with these overrides.
pub(super) fn planned_model(edit: &Json) -> ControlPlaneModel {
    plans::applied(&control_plane(edit), keep_direct_route).0
}

/// Returns the flags and the files of a component on the node `a`, or `None` if the configuration is refused.
fn launch(
    component: planner::control_plane::Component,
    edit: &Json,
) -> Option<(Vec<String>, Vec<planner::control_plane::ConfigFile>)> {
    use planner::control_plane::{Keyring, Layout, files, flags};
    let desired = spec::desired(&checked_model(edit)?)?.ok()?;
    let (layout, placement) =
        (Layout::new(&desired.name, "").ok()?, *desired.nodes.values().next()?);
    let files = files(&desired, component, placement, &layout, &Keyring::default());
    Some((flags(&desired, component, placement, &layout), files))
}

/// Returns the contents of the API server's files, or `None` if the configuration is refused.
pub(crate) fn rendered(edit: &Json) -> Option<Vec<String>> {
    let (_, files) = launch(planner::control_plane::Component::ApiServer, edit)?;
    Some(files.into_iter().map(|it| it.content).collect())
}

/// Returns the user's CA, or `None` if there is none or it is refused.
pub(crate) fn signer(edit: &Json) -> Option<planner::pki::rotation::Signer> {
    checked_model(edit)?.cas().specs(None).ok()?.remove(planner::pki::rotation::MAIN)?.own
}

/// Returns the planned model with its write-only values, or `None` if the schema refuses the configuration.
fn checked_model(edit: &Json) -> Option<ControlPlaneModel> {
    let config = plans::checked(&control_plane(edit))?;
    Some(<ControlPlane as crate::lifecycle::host_resource::Converges>::with_secrets(
        &planned_model(edit),
        &config,
    ))
}

/// The results of a plan.
#[derive(Debug, Default)]
struct Reported {
    diags: Diagnostics,
    steps: Vec<String>,
    approved: ApprovedChanges,
    planned: ControlPlaneModel,
}

/// Validates and plans a configuration as Terraform does, and returns the diagnostics.
pub(crate) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    reported(prior, edit).await.diags
}

async fn reported(prior: Option<&Json>, edit: &Json) -> Reported {
    reported_with(prior, edit, PrivateState::default()).await
}

async fn reported_with(prior: Option<&Json>, edit: &Json, private: PrivateState) -> Reported {
    let (config, prior) = (control_plane(edit), prior.map(applied));
    let (diags, change) = Box::pin(planned(&OnHosts(ControlPlane), &config, prior, private)).await;
    let Some(change) = change else { return Reported { diags, ..Reported::default() } };
    let approved = change.private.common.approved;
    Reported { diags, steps: change.steps, approved, planned: change.planned }
}

/// Returns the diagnostic that a plan shows for a refusal.
pub(crate) fn refused(refusal: &Refusal) -> Diagnostic {
    spec::explain_early(refusal, false)
}

/// Returns the error for an identity that cannot decrypt the recovery bundle.
pub(crate) fn unrecoverable(identity: &str) -> Diagnostic {
    let model = applied(&json!({"recover_from": BUNDLE})).0;
    let desired = spec::desired(&model).unwrap().unwrap();
    let client = client(json!({"recovery_identity": identity}), USUAL);
    recovery::keys(&client, &model, None, &desired).err().unwrap().into_error()
}

/// Returns samples of the diagnostics for a bundle that is older or newer than the configuration.
pub(crate) fn bundles_of_other_times() -> [Diagnostic; 5] {
    use crate::drivers::control_plane::RecoveryError;
    [
        recovery::explain(&RecoveryError::Newer("encryption_key".to_owned(), 2), true),
        recovery::explain(&RecoveryError::OutdatedCa("ca".to_owned(), 2), false),
        recovery::explain(&RecoveryError::OtherCa("ca_certificate"), true),
        recovery::explain(&RecoveryError::Original, false),
        recovery::without_kms(),
    ]
}
