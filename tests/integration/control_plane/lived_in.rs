//! Tests of a control plane whose real API server has webhooks, policies, large Secrets, throttling, or a Secret that it cannot decrypt.

use std::fs;
use std::time::Duration;

use harness::engine::Engine;
use harness::lived_in::webhooks::{ON_LEASES, ON_SECRETS, State};
use harness::lived_in::{Kubectl, LARGE_SECRET_BYTES, NAMESPACE, Webhooks, objects};
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::until;
use harness::run::Run;
use serde_json::json;

use crate::control_plane::recovery::RECIPIENT;

const POSTPONED: &str = "Some Secrets are not encrypted again yet";
const ROTATION: &str = "rotations = { encryption_key = 2 }";

fn configure(on: &ControlPlaneEnv, more: &str) {
    on.spec(&["a"], &format!("shutdown_delay = \"0s\"\n{more}"), "");
}

/// Applies the configuration, and adds the namespace of the users.
fn create(on: &ControlPlaneEnv) -> Kubectl {
    on.apply();
    let kubectl = Kubectl::new(&on.path("kubeconfig"));
    objects::create_namespace(&kubectl);
    kubectl
}

fn status(on: &ControlPlaneEnv) -> Run {
    on.subcommand(&["status"])
}

fn key_in_etcd(secret: &str) -> String {
    format!("/registry/secrets/{NAMESPACE}/{secret}")
}

#[track_caller]
fn assert_encrypted(on: &ControlPlaneEnv, secret: &str, key: &str) {
    let stored = on.raw(&key_in_etcd(secret));
    let start = String::from_utf8_lossy(&stored[..30]);
    assert!(start.starts_with(&format!("k8s:enc:secretbox:v1:{key}:")), "{secret}: {start}");
}

mod soak {
    use super::*;

    #[test]
    fn postpones_rotation_for_policy_and_hanging_webhook() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "");
        let kubectl = create(&on);
        objects::create_secrets(&kubectl, "app", 0..3, 10);
        for number in 0..4 {
            kubectl.run(&format!("-n {NAMESPACE} create secret generic old-{number}"));
        }
        objects::demand_labels(&kubectl);

        configure(&on, ROTATION);
        let refused = "team/old-0, team/old-1, team/old-2, team/old-3: ValidatingAdmissionPolicy 'demand-labels'";
        on.apply().prints(POSTPONED).prints(refused).never_prints("\"kind\"");
        assert_encrypted(&on, "app-0", "k2");
        assert_encrypted(&on, "old-0", "k1");
        let shown = status(&on).succeeds().prints("not encrypted again").prints(objects::POLICY);
        assert_eq!(shown.text.matches("not encrypted again").count(), 1, "{}", shown.text);
        on.run(&["plan", "-detailed-exitcode"]).exits_with(2);

        kubectl.run(&format!("-n {NAMESPACE} label secrets --all --overwrite owner=team"));
        let webhooks = Webhooks::start("127.0.0.1");
        webhooks.guard_secrets(&kubectl, "Fail");
        webhooks.set(State::Slow(Duration::from_mins(1)));
        on.apply().prints(POSTPONED).prints(&format!("failed calling webhook \"{ON_SECRETS}\""));

        let ignore = json!({ "webhooks": [{ "name": ON_SECRETS, "failurePolicy": "Ignore" }] });
        kubectl
            .try_patch(&format!("validatingwebhookconfiguration/{ON_SECRETS}"), &ignore)
            .unwrap();
        on.apply_until_clean().never_prints(POSTPONED);
        status(&on).succeeds().never_prints("not encrypted again");
    }

    /// The write of a Lease passes after the webhook's 10 s, but a controller has given up by then.
    #[test]
    fn names_ignored_webhook_that_prevents_elections() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "");
        let kubectl = create(&on);
        let webhooks = Webhooks::start("127.0.0.1");
        webhooks.watch_leases(&kubectl);
        webhooks.set(State::Slow(Duration::from_mins(1)));
        until("the leaders are gone", || status(&on).text.contains("has no leader").then_some(()));

        on.end("a");
        on.apply().prints("The controllers cannot elect a leader").prints(ON_LEASES);
        webhooks.set(State::Up);
        until("the leaders are back", || {
            (!status(&on).text.contains("has no leader")).then_some(())
        });
        on.apply_until_clean();
    }

    /// The API server compacts every few seconds, because each pause would otherwise take up to ten minutes.
    #[test]
    fn rotates_large_secrets_below_quota() {
        const SECRETS: usize = 85;
        const COMPACTION: &str =
            "api_server = { extra_args = [\"--etcd-compaction-interval=5s\"] }";
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let quota = "resource \"ha_etcd_cluster\" \"this\" { quota_backend_bytes = 134217728 }";
        fs::write(on.path("etcd_override.tf"), quota).unwrap();
        configure(&on, COMPACTION);
        let kubectl = create(&on);
        objects::create_secrets(&kubectl, "release", 0..SECRETS, LARGE_SECRET_BYTES);
        status(&on).succeeds();

        configure(&on, &format!("{COMPACTION}\n{ROTATION}"));
        on.apply_until_clean().never_prints(POSTPONED);
        for number in 0..SECRETS {
            assert_encrypted(&on, &format!("release-{number}"), "k2");
        }
        assert_eq!(on.etcdctl(&["alarm", "list"], b""), b"");
        kubectl.run("create configmap still-writable");
        // The file keeps the size that it had during the rotation.
        on.subcommand(&["defragment", "--yes", "--cluster", "store"]).succeeds();
        status(&on).succeeds();
    }

    /// A priority level without seats stands for a flood: each of the provider's requests waits in a queue, and is then rejected.
    #[test]
    fn leaves_throttling_api_server_running() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "");
        let kubectl = create(&on);
        let object = |kind: &str, spec| json!({ "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind, "metadata": { "name": "full" }, "spec": spec });
        let limited = json!({ "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": { "type": "Queue", "queuing": {} } });
        let rule = json!({
            "subjects": [{ "kind": "User", "user": { "name": "terraform-provider-ha" } }],
            "resourceRules": [{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true }],
        });
        kubectl.create(&[
            object("PriorityLevelConfiguration", json!({ "type": "Limited", "limited": limited })),
            object("FlowSchema", json!({ "priorityLevelConfiguration": { "name": "full" }, "matchingPrecedence": 500, "rules": [rule] })),
        ]);
        kubectl.run("wait flowschema/full --for=condition=Dangling=False");
        let before = on.components("a");

        configure(&on, &format!("recovery_recipients = [\"{RECIPIENT}\"]"));
        on.apply();
        status(&on).succeeds();
        assert_eq!(on.components("a"), before);
        let metrics = kubectl.run("get --raw /metrics");
        let is_rejection = |line: &str| {
            line.starts_with("apiserver_flowcontrol_rejected_requests_total{flow_schema=\"full\"")
        };
        assert!(metrics.lines().any(is_rejection), "the provider was not throttled");
    }

    /// Follows both pieces of advice: a higher generation for an earlier key, and `etcdctl del` for a lost one.
    #[test]
    fn names_undecryptable_secret_and_keeps_api_server() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "");
        let kubectl = create(&on);
        objects::create_secrets(&kubectl, "app", 0..1, 10);
        let key = key_in_etcd("app-0");
        let mut with_first_key = on.raw(&key);
        assert_eq!(with_first_key.pop(), Some(b'\n'));
        configure(&on, ROTATION);
        on.apply();

        let named = "cannot decrypt the Secret team/app-0";
        on.etcdctl(&["put", &key], &with_first_key);
        status(&on).fails().prints(named);
        let before = on.components("a");
        configure(&on, &format!("{ROTATION}\ntls_min_version = \"1.3\""));
        on.apply_fails().prints("none would become ready after a restart");
        assert_eq!(on.components("a"), before);
        configure(&on, "rotations = { encryption_key = 3 }");
        on.apply_until_clean();
        assert_encrypted(&on, "app-0", "k3");

        on.etcdctl(&["put", &key], b"k8s:enc:secretbox:v1:lost:0123456789");
        on.end("a");
        on.apply_fails().prints(&format!("a: kube-apiserver-prod.service {named}"));
        status(&on).fails().prints(named).prints(&format!("etcdctl del {key}"));
        on.etcdctl(&["del", &key], b"");
        until("the API server is ready", || kubectl.try_run("get --raw /readyz").ok());
        on.apply_until_clean();
        status(&on).succeeds();
    }
}
