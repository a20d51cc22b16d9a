//! Tests of the computed values and steps that a plan predicts.

use planner::control_plane::Step;
use serde_json::json;

use super::*;

async fn steps(prior: Option<Json>, edit: Json) -> Vec<String> {
    let reported = reported(prior.as_ref(), &edit).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    reported.steps
}

#[tokio::test]
async fn predicts_create() {
    let expected = [
        "issue or renew the keys and certificates on a, b, c",
        "configure the etcd proxy on a, b, c",
        "install Kubernetes 1.34.4 on a, b, c",
        "write the units and files for Kubernetes 1.34.4 on a, b, c",
        "start the first API servers on a, b, c",
        "bind ha:cluster-admins to cluster-admin through the API server on a",
        "start kube-controller-manager, kube-scheduler on a, b, c",
        "seal the keys in a recovery bundle and store it on a, b, c",
        "store the recovery bundle in etcd",
    ];
    assert_eq!(steps(None, json!({})).await, expected);
}

#[tokio::test]
async fn predicts_computed_values() {
    let mut late = nodes("a b");
    late["b"]["host"]["address"] = "?".into();
    let later = etcd(json!({"id": "?", "ca_certificate": "?"}));
    let reported = reported(None, &json!({"nodes": late, "etcd": later, "port": 443})).await;
    assert!(reported.diags.is_empty(), "{:?}", reported.diags);
    let servers = reported.planned.api_servers.known().unwrap();
    let expected = BTreeMap::from([
        ("a".to_owned(), Value::Known("192.0.2.1:443".to_owned())),
        ("b".to_owned(), Value::Unknown),
    ]);
    assert_eq!(*servers, expected);
    let access = reported.planned.access.known().unwrap();
    assert!(access.id.is_unknown() && access.ca_certificate.is_unknown());
    assert_eq!((&access.name, &access.port), (&"prod".into(), &443.into()));
    let hosts = access.hosts.known().unwrap();
    assert!(hosts["b"].address.is_unknown() && hosts["b"].host.is_known());
    let v6 = json!({"x": {"host": {"address": "h"}, "address": "2001:db8::1"}});
    let ranges = json!({
        "nodes": v6, "service_cidrs": ["fd00::/112"], "pod_cidrs": ["fd01::/56"],
    });
    let (state, _) = applied(&ranges);
    assert_eq!(state.api_servers.known().unwrap()["x"], "[2001:db8::1]:6443".into());
}

#[tokio::test]
async fn allows_unknown_nodes() {
    let reported = reported(Some(&json!({})), &json!({"nodes": "?"})).await;
    assert!(reported.planned.api_servers.is_unknown() && reported.planned.access.is_unknown());
    let leave = |host: &str| Step::Decommission { host: host.parse().unwrap(), was_whole: true };
    assert!(reported.approved.allows(&leave("a")) && !reported.approved.allows(&leave("d")));
}

#[tokio::test]
async fn restarts_only_readers_of_change() {
    let check = async |edit: Json, expected: &[&str]| {
        let one = json!({"nodes": nodes("a")});
        let mut with = one.clone();
        for (key, value) in edit.as_object().unwrap() {
            with[key] = value.clone();
        }
        let steps = steps(Some(one), with).await;
        assert_eq!(steps, expected, "{edit}");
    };
    let server = |reason: &str| format!("restart kube-apiserver on a: {reason}");
    let both =
        |reason: &str| format!("restart kube-controller-manager, kube-scheduler on a: {reason}");
    check(json!({}), &[]).await;
    let args = |flag: &str| json!({"extra_args": [flag]});
    check(json!({"api_server": args("--v=2")}), &[&server("`api_server` changed")]).await;
    let scheduler = "restart kube-scheduler on a: `scheduler` changed";
    check(json!({"scheduler": args("--v=2")}), &[scheduler]).await;
    check(json!({"audit_log": false}), &[&server("`audit_log` changed")]).await;
    check(json!({"shutdown_delay": "6s"}), &[&server("`shutdown_delay` changed")]).await;
    check(json!({"anonymous_paths": ["/readyz"]}), &[&server("`anonymous_paths` changed")]).await;
    let triggers = "`restart_triggers` changed";
    check(json!({"restart_triggers": {"reason": "1"}}), &[&server(triggers), &both(triggers)])
        .await;
    check(json!({"restart_triggers": {}}), &[]).await;
    let gates = "`feature_gates` changed";
    check(json!({"feature_gates": {"AllBeta": true}}), &[&server(gates), &both(gates)]).await;
    let files = "update the control plane's files on a";
    let fewer = etcd(json!({"endpoints": ["https://198.51.100.1:2379"]}));
    let proxy = "configure the etcd proxy on a";
    check(json!({"etcd": fewer}), &[proxy]).await;
    // No refresh has seen that the API server uses its proxy.
    let others = etcd(json!({"endpoints": ["https://198.51.100.3:2379"]}));
    check(json!({"etcd": others}), &[proxy, &server("etcd endpoints changed")]).await;
    // The restore itself restarts the components. It may bring back an older bundle.
    let store = "store the recovery bundle in etcd";
    check(json!({"etcd": etcd(json!({"generation": 1}))}), &[files, store]).await;
    let issue_certificates = "issue or renew the keys and certificates on a";
    check(json!({"endpoint": "other.example.test:6443"}), &[issue_certificates]).await;
    check(json!({"certificates": {"extra_sans": ["vip.example.test"]}}), &[issue_certificates])
        .await;
    check(authorizer(json!({})), &[&server("`authorization` changed")]).await;
    let webhook = json!({"kubeconfig_wo": "kind: Config", "kubeconfig_wo_version": 1});
    check(json!({"audit": {"webhook": webhook}}), &[&server("`audit` changed")]).await;
    let limits = "apiVersion: eventratelimit.admission.k8s.io/v1alpha1\nkind: Configuration\nlimits: [{type: Server, qps: 1, burst: 1}]";
    let limits = json!({"plugins": {"EventRateLimit": limits}});
    let admission = server("`admission` changed");
    check(json!({"admission": limits}), &[&admission]).await;
    check(json!({"admission": {"pod_security": {"warn": "baseline"}}}), &[&admission]).await;
    check(json!({"admission": {}, "authorization": {"webhooks": []}}), &[]).await;
    // API servers reload the authentication configuration without a restart.
    check(login(json!({})), &[files]).await;
    for edit in [
        json!({"deletion_protection": false}),
        json!({"on_destroy": "purge"}),
        json!({"lost_hosts": ["a"]}),
        json!({"etcd": etcd(json!({"hosts": {"x": {"host": {"address": "h"}, "address": "h"}}}))}),
    ] {
        check(edit, &[]).await;
    }
}

#[tokio::test]
async fn keeps_only_server_running_when_etcd_grows() {
    let members = |names: &str| {
        let endpoint = |it: &str| format!("https://192.0.2.{}:2379", it.as_bytes()[0] - b'a' + 1);
        let endpoints: Vec<_> = names.split(' ').map(endpoint).collect();
        json!({"nodes": nodes(names), "etcd": etcd(json!({"endpoints": endpoints}))})
    };
    // Load balancers learn of the new nodes after this apply.
    let steps = steps(Some(members("a")), members("a b c")).await;
    assert!(steps.contains(&"start the API servers of the new nodes b, c".to_owned()), "{steps:?}");
    assert!(!steps.iter().any(|it| it.starts_with("restart")), "{steps:?}");
    assert!(steps.contains(&"configure the etcd proxy on a".to_owned()), "{steps:?}");
}

#[tokio::test]
async fn upgrades_leader_last() {
    let steps = steps(Some(json!({})), json!({"version": "1.35.1"})).await;
    assert_eq!(steps[0], "install Kubernetes 1.35.1 on a, b, c");
    let at = |what: &str, host: &str| {
        let text = format!("restart {what} on {host}: upgrade to 1.35.1");
        steps.iter().position(|it| *it == text).unwrap_or_else(|| panic!("{text}: {steps:?}"))
    };
    let both = "kube-controller-manager, kube-scheduler";
    assert!(at("kube-apiserver", "b") < at(both, "b"));
    assert!(at(both, "b") < at("kube-apiserver", "c"));
    assert!(at(both, "c") < at("kube-apiserver", "a"));
}

#[tokio::test]
async fn adds_before_removing() {
    let reported = reported(Some(&json!({})), &json!({"nodes": nodes("a b d")})).await;
    let at = |text: &str| reported.steps.iter().position(|it| it == text).unwrap();
    let leaves = at(
        "stop the control plane on c permanently and wipe its keys there: the node was removed from `nodes` or moved to another host",
    );
    assert!(at("start the API server of the new node d") < leaves, "{:?}", reported.steps);
    let leave = |host: &str| Step::Decommission { host: host.parse().unwrap(), was_whole: true };
    assert!(reported.approved.allows(&leave("c")) && !reported.approved.allows(&leave("a")));
}

/// A plan cannot tell whether a new address leads to the same machine, so it approves the removal.
#[tokio::test]
async fn treats_edited_host_as_other_machine() {
    let leave = |host: &str| Step::Decommission { host: host.parse().unwrap(), was_whole: true };
    let mut moved = nodes("a b c");
    moved["b"] = json!({"host": {"address": "b.example.test"}, "address": "192.0.2.2"});
    let reported = reported(Some(&json!({})), &json!({"nodes": moved})).await;
    assert!(reported.approved.allows(&leave("b")) && !reported.approved.allows(&leave("a")));
}

#[test]
fn reads_old_private_state() {
    let text = r#"{"announced":{},"pins":{},"last":{"a":{"version":"1.34.4","is_current":true}}}"#;
    let private: PrivateState = serde_json::from_str(text).unwrap();
    assert!(private.last["a"].is_current && private.bare.is_empty());
}

/// Each sealing gives a different ciphertext, so the value must stay unless the keys or recipients change.
#[tokio::test]
async fn keeps_bundle_until_changed() {
    let bundle = async |prior: Option<Json>, edit: Json| {
        let reported = reported(prior.as_ref(), &edit).await;
        assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
        reported.planned.recovery_bundle
    };
    let with = |them: &[&str]| json!({"recovery_recipients": them});
    assert_eq!(bundle(None, json!({})).await, Value::Unknown);
    assert_eq!(bundle(None, with(&[])).await, Value::Null);
    assert_eq!(bundle(None, json!({"recovery_recipients": "?"})).await, Value::Unknown);
    let same = json!({"version": "1.34.5"});
    assert_eq!(bundle(Some(json!({})), same).await, BUNDLE.into());
    assert_eq!(bundle(Some(json!({})), with(&[])).await, Value::Null);
    assert_eq!(bundle(Some(with(&[])), json!({})).await, Value::Unknown);
    let two = [RECIPIENT, OTHER_RECIPIENT];
    assert_eq!(bundle(Some(json!({})), with(&two)).await, Value::Unknown);
    // The order of the recipients does not matter.
    let turned = [OTHER_RECIPIENT, RECIPIENT];
    assert_eq!(bundle(Some(with(&two)), with(&turned)).await, BUNDLE.into());
    let seal = "seal the keys in a recovery bundle and store it on a, b, c";
    let (store, snapshot) =
        ("store the recovery bundle in etcd", crate::drivers::control_plane::SNAPSHOT_STEP);
    assert_eq!(steps(Some(json!({})), with(&two)).await, [seal, store, snapshot]);
    let from_etcd = "remove the recovery bundle from etcd: `recovery_recipients` is empty";
    let remove = "remove the recovery bundle from a, b, c: `recovery_recipients` is empty";
    assert_eq!(steps(Some(json!({})), with(&[])).await, [from_etcd, remove]);
    let joins = steps(Some(json!({"nodes": nodes("a b")})), json!({})).await;
    assert!(joins.contains(&"copy the recovery bundle from a to c".to_owned()), "{joins:?}");
}

/// The last refresh found no host that has the keys.
#[tokio::test]
async fn predicts_recovery() {
    let bare = |names: &[&str]| PrivateState {
        bare: names.iter().map(|it| (*it).to_owned()).collect(),
        ..PrivateState::default()
    };
    let from = json!({"recover_from": BUNDLE});
    let reported = reported_with(Some(&json!({})), &from, bare(&["a", "b", "c"])).await;
    // No identity is set in this test.
    expect(&reported.diags, &from, "recover_from", "Neither `recovery_identity`");
    let begin = [
        "stop the control plane on a, b, c and rename its files to `*.aside-*`: its keys are lost",
        "restore the keys from the recovery bundle on a, b, c",
        "issue or renew the keys and certificates on a, b, c",
    ];
    assert_eq!(reported.steps[..3], begin, "{:?}", reported.steps);
    assert!(reported.planned.recovery_bundle.is_unknown());
    let hosts = || ["a", "b", "c"].map(|it| it.parse().unwrap()).to_vec();
    assert!(reported.approved.allows(&Step::Reset { hosts: hosts() }));
    assert!(reported.approved.allows(&Step::Recover { hosts: hosts() }));
    // While a node may still have the keys, the bundle is ignored and no identity is needed.
    let reported = reported_with(Some(&json!({})), &from, bare(&["a", "b"])).await;
    assert!(reported.diags.is_empty() && reported.steps.is_empty(), "{reported:?}");
    assert_eq!(reported.planned.recovery_bundle, BUNDLE.into());
    assert!(!reported.approved.allows(&Step::Reset { hosts: hosts() }));
    // Rebuilt machines are unreachable until the user configures their new host keys.
    let unreachable = |names: &[&str]| PrivateState {
        unreachable: names.iter().map(|it| (*it).to_owned()).collect(),
        ..bare(&["a"])
    };
    let reported = reported_with(Some(&json!({})), &from, unreachable(&["b", "c"])).await;
    assert_eq!(reported.steps[..3], begin, "{:?}", reported.steps);
    assert!(reported.approved.allows(&Step::Reset { hosts: hosts() }));
    // A node that answers and has the keys prevents the recovery, even if it is in `lost_hosts`.
    let lost = json!({"recover_from": BUNDLE, "lost_hosts": ["c"]});
    let reported = reported_with(Some(&lost), &lost, bare(&["a", "b"])).await;
    assert!(reported.diags.is_empty() && reported.steps.is_empty(), "{reported:?}");
    // Without a bundle only a destroy is possible, so the plan must not fail.
    let reported = reported_with(Some(&json!({})), &json!({}), bare(&["a", "b", "c"])).await;
    assert!(!reported.diags.has_errors() && reported.steps.is_empty(), "{reported:?}");
    let hint = "With `recovery_identity` of the provider set";
    let printed: Vec<_> = reported.diags.iter().map(Diagnostic::detail).collect();
    assert!(printed.iter().any(|it| it.contains(hint)), "{printed:?}");
    let reported = reported_with(Some(&json!({})), &json!({}), unreachable(&["b", "c"])).await;
    assert!(!reported.diags.has_errors() && reported.steps.is_empty(), "{reported:?}");
    assert!(reported.diags.iter().all(|it| it.detail().contains("cannot reach b, c")));
    // A create restores the keys regardless of the content of etcd.
    let reported = reported_with(None, &from, PrivateState::default()).await;
    assert_eq!(reported.steps[..2], begin[1..], "{:?}", reported.steps);
}

#[tokio::test]
async fn refuses_plan_with_added_encryption_key() {
    let unmanaged = || {
        let path = "/etc/kubernetes-prod/encryption.yaml".to_owned();
        let found =
            UnmanagedEncryption::Keys { path, found: vec!["aescbc key \"old\"".to_owned()] };
        PrivateState { unmanaged: [("b".to_owned(), found)].into(), ..PrivateState::default() }
    };
    let (none, open) = (json!({}), json!({"deletion_protection": false}));
    let reported = reported_with(Some(&none), &none, unmanaged()).await;
    expect(&reported.diags, &none, "nodes[\"b\"]", "has aescbc key \"old\"");
    // Terraform makes a normal plan before a destroy, so an unprotected control plane gets only a warning.
    let reported = reported_with(Some(&none), &open, unmanaged()).await;
    assert!(!reported.diags.has_errors() && !reported.diags.is_empty(), "{reported:?}");
}
