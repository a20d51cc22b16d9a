//! Tests of the plans that change the issuers of service account tokens.

use super::refusals::{check, check_change, passes};
use super::*;

const SIGNER: &str = "service_account_issuer";
const ADDITIONAL: &str = "additional_service_account_issuers";
const OLD: &str = "https://kubernetes.default.svc.cluster.local";
const NEW: &str = "https://oidc.example.test";

fn issuers(signer: &str, additional: &[&str]) -> Json {
    json!({SIGNER: signer, ADDITIONAL: additional})
}

/// Returns the restarts of a plan that must have no errors.
async fn restarts(prior: &Json, edit: &Json) -> Vec<String> {
    let Reported { diags, mut steps, .. } = reported(Some(prior), edit).await;
    assert!(!diags.has_errors(), "{prior} to {edit}: {diags:?}");
    steps.retain(|it| it.starts_with("restart "));
    steps.sort();
    steps
}

#[tokio::test]
async fn moves_to_another_issuer_and_back() {
    let stages = [json!({}), json!({ADDITIONAL: [NEW]}), issuers(NEW, &[OLD]), issuers(NEW, &[])];
    let expected = ["a", "b", "c"]
        .map(|it| format!("restart kube-apiserver on {it}: service account issuers changed"));
    for (one, other) in stages.iter().zip(&stages[1..]) {
        assert_eq!(restarts(one, other).await, expected);
        assert_eq!(restarts(other, one).await, expected);
    }
}

#[tokio::test]
async fn restarts_nothing_for_same_issuers() {
    for edit in [json!({ADDITIONAL: []}), json!({SIGNER: OLD}), issuers(OLD, &[OLD])] {
        assert!(restarts(&json!({}), &edit).await.is_empty(), "{edit}");
    }
}

#[tokio::test]
async fn refuses_change_that_rejects_tokens() {
    check_change(json!({}), issuers(NEW, &[OLD]), SIGNER, "in a second apply").await;
    check_change(issuers(NEW, &[]), json!({}), SIGNER, "in a second apply").await;
    check_change(issuers(OLD, &[NEW]), issuers(NEW, &[]), ADDITIONAL, "all pods").await;
    // The refusal does not wait for values that have no effect on the issuers.
    let late = edited(issuers(NEW, &[OLD]), &json!({"nodes": "?", "deletion_protection": false}));
    check_change(json!({}), late, SIGNER, "in a second apply").await;
}

#[tokio::test]
async fn requires_common_audience() {
    let with = |config: Json, audiences: &str| {
        let flag = format!("--api_audiences={audiences}");
        edited(config, &json!({"api_server": {"extra_args": [flag]}}))
    };
    let (before, after) = (with(issuers(OLD, &[NEW]), OLD), issuers(NEW, &[OLD]));
    let at = "api_server.extra_args";
    check_change(before.clone(), with(after.clone(), NEW), at, "--api-audiences=").await;
    for edit in [with(after.clone(), OLD), with(after.clone(), &format!("{NEW},{OLD}")), after] {
        assert_eq!(restarts(&before, &edit).await.len(), 3);
    }
    // Audiences alone may change freely.
    assert_eq!(restarts(&json!({}), &with(json!({}), "other")).await.len(), 3);
}

#[tokio::test]
async fn warns_of_removed_issuer() {
    let found = plan_of(Some(&issuers(NEW, &[OLD])), &issuers(NEW, &[])).await;
    let titles: Vec<_> = found.iter().map(Diagnostic::summary).collect();
    assert_eq!(titles, [format!("Service account tokens of {OLD} will be rejected")]);
}

#[tokio::test]
async fn validates_additional_issuers() {
    passes(None, issuers(NEW, &[OLD])).await;
    for url in ["http://a.test", "https://a.test,b", "https://a b", ""] {
        check(json!({ADDITIONAL: [url]}), ADDITIONAL, "URLs that begin with `https://`").await;
    }
    let shared = edited(login(json!({})), &json!({ADDITIONAL: ["https://login.example.test"]}));
    check(shared, ADDITIONAL, "`authentication.jwt`").await;
}

#[tokio::test]
async fn allows_unknown_issuers() {
    for edit in [issuers("?", &[OLD]), issuers(NEW, &["?"]), json!({SIGNER: NEW, ADDITIONAL: "?"})]
    {
        passes(None, edit.clone()).await;
        let Reported { diags, steps, .. } = reported(Some(&issuers(OLD, &[NEW])), &edit).await;
        assert!(diags.is_empty() && steps.is_empty(), "{edit}: {diags:?} {steps:?}");
    }
}

#[test]
fn imports_issuers() {
    let recorded = crate::lifecycle::recorded_config::applied(&applied(&issuers(NEW, &[OLD])).0);
    let state = plans::imported::<ControlPlane>("prod@192.0.2.1", &Json::Object(recorded)).unwrap();
    let desired = spec::desired(&state).unwrap().unwrap();
    assert_eq!(desired.issuer, Some(NEW.parse().unwrap()));
    assert_eq!(desired.additional_issuers, BTreeSet::from([OLD.parse().unwrap()]));
}
