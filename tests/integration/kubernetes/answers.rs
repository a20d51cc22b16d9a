//! The answers of an API server on which the provider depends (ADR 0040). Each is provoked on the oldest and on the newest minor.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clients::kubernetes::{
    Api, CallError, Request, SecretList, is_blocked_write, lease_key, names_admission,
    with_deadline,
};
use formats::kubernetes::Collection;
use futures_util::future::join_all;
use harness::hand_made_api_server::HandMadeApiServer as Server;
use harness::lived_in::webhooks::State;
use harness::lived_in::{NAMESPACE, Webhooks, objects};
use harness::processes::until;
use harness::versions::minor;
use k8s_openapi::api::core::v1 as core;
use planner::control_plane::rewrite::LeftSecrets;
use planner::control_plane::{Component, Verdict, verdict};
use planner::kubernetes::{ConfigMap, Status};
use planner::node_pool::eviction::{Answer, Blocker, DrainPolicy, Removal};
use planner::undecryptable::UndecryptableSecret;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use crate::kubernetes::local::Local;

const ADMISSION: &str = "admissionregistration.k8s.io/v1";

fn start(version: &str, flags: &[&str]) -> Option<Server> {
    Server::start(version, Local::placement("a").address, flags)
}

/// Repeats a call until it fails, because a new webhook or policy takes a moment to apply.
async fn first_error<T>(call: impl AsyncFn() -> Result<T, CallError>) -> CallError {
    let by = Instant::now() + Duration::from_mins(1);
    loop {
        if let Err(error) = call().await {
            return error;
        }
        assert!(Instant::now() < by, "the call keeps succeeding");
        sleep(Duration::from_millis(100)).await;
    }
}

#[track_caller]
fn assert_refused_by(error: &CallError, name: &str) {
    let is_named = |it: &str| names_admission(it) && it.contains(name);
    assert!(error.refusal().is_some_and(is_named), "{error}");
}

/// Returns a policy of this kind and its binding. It matches new and changed objects of one resource.
fn policy(api_version: &str, kind: &str, resource: &str, mut spec: Value) -> [Value; 2] {
    let rule = json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": [resource] });
    spec["matchConstraints"] = json!({ "resourceRules": [rule] });
    let binding = json!({ "policyName": "house-rule", "validationActions": ["Deny"] });
    [(kind.to_owned(), spec), (format!("{kind}Binding"), binding)].map(|(kind, spec)| {
        json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": "house-rule" }, "spec": spec })
    })
}

async fn tells_admission_from_other_errors(version: &str) {
    // Mutating policies are stable since 1.36.
    let is_beta = minor(version) < "1.36";
    let beta = "admissionregistration.k8s.io/v1beta1";
    let enabled = format!("--runtime-config={beta}=true");
    let flags = ["--feature-gates=MutatingAdmissionPolicy=true", &enabled];
    let Some(server) = start(version, if is_beta { &flags } else { &[] }) else { return };
    let (api, kubectl) = (server.connect().await, &server.kubectl);
    assert_eq!(minor(&api.version().await.unwrap()), minor(version));

    let name = "cert-manager-webhook-ca";
    kubectl.run(&format!("create secret generic {name}"));
    let stale = json!({ "metadata": { "resourceVersion": "1" } });
    let secret = Collection::within::<core::Secret>("default").object(name);
    let conflict = api.request(Request::Patch(&stale), &secret).await.unwrap_err();
    assert_eq!((conflict.status(), conflict.refusal()), (Some(409), None), "{conflict}");

    let rewrite = async || api.rewrite_secret("default", name).await;
    let webhooks = Webhooks::start("127.0.0.1");
    webhooks.guard_secrets(kubectl, "Fail");
    for state in [State::Down, State::Denying] {
        webhooks.set(state);
        assert_refused_by(&rewrite().await.unwrap_err(), "secrets.example.test");
    }
    webhooks.set(State::Up);

    let never = json!({ "validations": [{ "expression": "false" }] });
    kubectl.create(&policy(ADMISSION, "ValidatingAdmissionPolicy", "secrets", never));
    let refused = first_error(rewrite).await;
    assert_refused_by(&refused, "house-rule");
    let mut left = LeftSecrets::default();
    left.refuse("default", name, refused.refusal().unwrap());
    assert_eq!(left.lines().concat().matches(name).count(), 1, "{:?}", left.lines());

    let expression = "[JSONPatch{op: 'replace', path: '/data/absent', value: object.data.absent}]";
    let mutation = json!({ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } });
    let failing = json!({ "reinvocationPolicy": "Never", "mutations": [mutation] });
    let api_version = if is_beta { beta } else { ADMISSION };
    kubectl.create(&policy(api_version, "MutatingAdmissionPolicy", "configmaps", failing));
    assert_refused_by(&first_error(async || api.try_admission().await).await, "house-rule");
}

/// Provokes the two answers that take long: the server's own timeout, and throttling.
async fn ends_hanging_and_throttled_requests(version: &str) {
    let Some(server) = start(version, &[]) else { return };
    let kubectl = &server.kubectl;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // An API server calls mutating webhooks in turn, and waits 10 s for each.
    let webhooks = (0..5).map(|number| json!({
        "name": format!("hook{number}.example.test"),
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Ignore",
        "clientConfig": { "url": format!("https://{}/", silent.local_addr().unwrap()) },
        "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"] }],
    }));
    // A priority level without a share serves one request at a time.
    let flow_control = "flowcontrol.apiserver.k8s.io/v1";
    let no_share = json!({ "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": { "type": "Reject" } });
    let everything = json!({ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true });
    let rule = json!({ "subjects": [{ "kind": "User", "user": { "name": "crowd" } }], "resourceRules": [everything] });
    kubectl.run("create clusterrolebinding crowd --clusterrole=cluster-admin --user=crowd");
    kubectl.create(&[
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": "leader", "namespace": "kube-system" } }),
        json!({ "apiVersion": flow_control, "kind": "PriorityLevelConfiguration", "metadata": { "name": "full" }, "spec": { "type": "Limited", "limited": no_share } }),
        json!({ "apiVersion": flow_control, "kind": "FlowSchema", "metadata": { "name": "full" }, "spec": { "priorityLevelConfiguration": { "name": "full" }, "rules": [rule] } }),
    ]);
    kubectl.run("wait flowschema/full --for=condition=Dangling=False");
    let crowd = server.connect_as("crowd", "users").await;
    let configuration = json!({ "apiVersion": ADMISSION, "kind": "MutatingWebhookConfiguration", "metadata": { "name": "silent" }, "webhooks": webhooks.collect::<Value>() });
    kubectl.create(&[configuration]);

    let hang = async {
        let began = Instant::now();
        let late = first_error(async || crowd.try_lease_write("leader").await).await;
        assert_eq!(late.status(), Some(504), "{late}");
        assert!(late.refusal().is_some() && is_blocked_write(&late.to_string()), "{late}");
        assert!((34..50).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        // No webhook sees the test write.
        server.connect().await.try_write().await.unwrap();
    };
    let throttle = async {
        let _hanging_call = silent.accept().await.unwrap();
        let throttled = crowd.try_write().await.unwrap_err();
        assert_eq!((throttled.status(), throttled.refusal()), (Some(429), None), "{throttled}");
        assert!(crowd.is_ready().await.unwrap());
        assert_eq!(crowd.check_secrets().await.unwrap_err().internal_error(), None);
        // The answer asks for a pause, so the request is repeated until its time is up.
        let began = Instant::now();
        let repeated =
            with_deadline(began, crowd.request(Request::Get, &lease_key("leader"))).await;
        assert_eq!(repeated.unwrap_err().status(), Some(429));
        assert!(Duration::from_secs(10) <= began.elapsed());
    };
    tokio::join!(hang, throttle);
}

/// Returns the server's answer to the eviction of the pod `web`, and its meaning for a drain.
async fn evict(api: &Api, namespace: &str) -> (Answer, String) {
    let pod = Collection::within::<core::Pod>(namespace).object("web");
    let answer = api.request(Request::Evict { uid: None }, &pod).await;
    let Err(CallError::Status { status, reported, causes, .. }) = answer else {
        panic!("{answer:?}")
    };
    let status = Status { code: status.as_u16(), message: reported, causes };
    (DrainPolicy::default().interpret(Removal::Evict, &status), status.message)
}

async fn explains_refused_evictions(version: &str) {
    let Some(server) = start(version, &[]) else { return };
    let (api, kubectl) = (server.connect().await, &server.kubectl);
    kubectl.run("create namespace shop");
    kubectl.run("-n shop run web --image=web --labels=app=web");
    let running = json!({ "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] } });
    kubectl.try_patch("-n shop pod/web --subresource=status", &running).unwrap();

    kubectl.run("-n shop create poddisruptionbudget first --selector=app=web --min-available=1");
    let began = Instant::now();
    let (answer, message) = evict(&api, "shop").await;
    assert!(answer == Answer::Postponed && message.contains("budget first"), "{message}");
    assert!(began.elapsed() < Duration::from_secs(10), "the eviction was repeated");

    kubectl.run("-n shop create poddisruptionbudget second --selector=app=web --min-available=1");
    assert_eq!(evict(&api, "shop").await.0, Answer::Blocked(Blocker::SeveralBudgets));

    kubectl.run("delete namespace shop --wait=false");
    until("the namespace admits nothing", || {
        kubectl.try_run("-n shop create configmap new --dry-run=server").err()
    });
    let (answer, message) = evict(&api, "shop").await;
    assert!(answer == Answer::Postponed && message.contains("forbidden"), "{message}");
}

async fn names_undecryptable_secret_and_lost_etcd(version: &str) {
    const KEY: &str = "/registry/secrets/default/foreign";
    let Some(mut server) = start(version, &[]) else { return };
    let api = server.connect().await;
    let etcd = server.etcd.as_ref().unwrap();
    etcd.etcdctl(&["put", KEY, "k8s:enc:secretbox:v1:lost-key:data"]);
    let named = Some(UndecryptableSecret::Named(KEY.to_owned()));
    let error = first_error(async || api.check_secrets().await).await;
    assert_eq!(UndecryptableSecret::named_in(&error.to_string()), named, "{error}");
    assert!(api.is_ready().await.unwrap() && api.reads_namespaces().await);

    server.restart();
    let logged = until("the log names the Secret", || {
        server.log().lines().find_map(UndecryptableSecret::named_in)
    });
    assert_eq!(Some(logged), named);
    let api = server.connect().await;
    assert!(!api.is_ready().await.unwrap());

    server.etcd = None;
    let lacks_etcd = async || {
        let failed = api.failed_checks("/readyz").await.unwrap().unwrap();
        failed.iter().any(|it| it.starts_with("etcd"))
    };
    let by = Instant::now() + Duration::from_secs(30);
    while !lacks_etcd().await {
        assert!(Instant::now() < by, "no check of etcd fails");
        sleep(Duration::from_millis(200)).await;
    }
}

async fn outlasts_ended_connections(version: &str) {
    let Some(server) = start(version, &["--goaway-chance=0.02"]) else { return };
    server.kubectl.run(&format!("create namespace {NAMESPACE}"));
    assert_creates_each_object_once(&server).await;
    assert_resumes_list(&server).await;
}

/// Creates objects, eight at a time, until the server has ended five connections. A repeated create would fail as a conflict.
async fn assert_creates_each_object_once(server: &Server) {
    let reconnects = Arc::new(AtomicUsize::new(0));
    let api = server.connect_lastingly(Arc::clone(&reconnects)).await;
    let create = async |name: String| {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let key = Collection::within::<core::ConfigMap>(NAMESPACE).object(&name);
        assert!(api.request(Request::Create(&object), &key).await.unwrap());
    };
    for round in 0..300 {
        join_all((0..8).map(|number| create(format!("object-{round}-{number}")))).await;
        if 5 <= reconnects.load(Ordering::Relaxed) {
            return;
        }
    }
    panic!("the server ends no connections");
}

async fn assert_resumes_list(server: &Server) {
    const SECRETS: usize = 250;
    objects::create_secrets(&server.kubectl, "many", 0..SECRETS, 1);
    let (mut api, mut has_resumed) = (server.connect().await, false);
    while !has_resumed {
        let (mut list, mut pages) = (SecretList::default(), 0);
        loop {
            match list.read_page(&api).await {
                Ok(true) => break,
                Ok(false) => pages += 1,
                Err(CallError::Broken(..)) => {
                    has_resumed |= 0 < pages;
                    api = server.connect().await;
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!((pages, list.into_names().len()), (2, SECRETS));
    }
}

async fn reports_result_of_dry_run_and_changes(version: &str) {
    let Some(server) = start(version, &[]) else { return };
    assert_eq!(verdict(Component::ApiServer, None, &server.log()), Verdict::Fine);
    for (flag, expected) in [
        ("--unheard-of", "unknown flag: --unheard-of"),
        ("--goaway-chance=1", "--goaway-chance can not be"),
        // The running server has the port.
        ("--v=0", "address already in use"),
    ] {
        let output = server.command().arg(flag).output().unwrap();
        let written = String::from_utf8(output.stderr).unwrap();
        let found = verdict(Component::ApiServer, output.status.code(), &written);
        let is_plain = |it: &String| it.contains(expected) && !it.contains("command failed");
        assert!(matches!(&found, Verdict::Refused(it) if is_plain(it)), "{found:?}");
    }

    let (api, key) = (server.connect().await, ConfigMap::key("default", "watched"));
    let (found, since) = api.get_for_watch::<ConfigMap>(&key).await.unwrap();
    assert_eq!(found, None);
    let early = tokio::time::timeout(Duration::from_secs(1), api.until_changed(&key, &since)).await;
    assert!(early.is_err(), "the watch has ended without a change");
    server.kubectl.run("create configmap watched");
    api.until_changed(&key, &since).await.unwrap();
}

/// Declares a module of tests, which run each of these functions with one version.
macro_rules! on {
    ($module:ident, $version:expr) => {
        on!($module, $version,
            tells_admission_from_other_errors
            ends_hanging_and_throttled_requests
            explains_refused_evictions
            names_undecryptable_secret_and_lost_etcd
            outlasts_ended_connections
            reports_result_of_dry_run_and_changes
        );
    };
    ($module:ident, $version:expr, $($test:ident)+) => {
        mod $module {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::super::$test($version).await;
            }
        )+}
    };
}

mod ci {
    on!(oldest, harness::versions::KUBERNETES_OLDEST);
    on!(newest, harness::versions::KUBERNETES_NEWEST);
}
