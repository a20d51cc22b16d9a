//! Tests of the client against a fake API server.
#![expect(clippy::disallowed_methods, reason = "measures the paused clock")]

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use formats::kubernetes::{Collection, ObjectKey};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::Pod;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;

use super::*;
use crate::body;
use crate::tls::backend;

/// Method, path and body of each request.
type Asked = Arc<Mutex<Vec<String>>>;

fn pod() -> ObjectKey {
    Collection::within::<Pod>("shop").object("web")
}

/// Connects to a fake API server that responds to every request with this status and body.
async fn api(status: u16, text: &'static str) -> (Api, Asked) {
    api_that(move |_| (status, text.to_owned())).await
}

/// Connects to a fake API server whose response depends on the request's method.
async fn api_that(
    answer: impl Fn(&http::Method) -> (u16, String) + Send + Sync + 'static,
) -> (Api, Asked) {
    slow_api(Duration::ZERO, answer).await
}

/// Connects to a fake API server that responds after a delay. It asks for a pause of 2 s with each status 429.
async fn slow_api(
    delay: Duration,
    answer: impl Fn(&http::Method) -> (u16, String) + Send + Sync + 'static,
) -> (Api, Asked) {
    let address = Ipv4Addr::LOCALHOST.into();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let leaf = |names: &[&str]| {
        let names: Vec<_> = names.iter().map(|it| (*it).to_owned()).collect();
        let key = KeyPair::generate().unwrap();
        let signed = CertificateParams::new(names).unwrap().signed_by(&key, &*issuer).unwrap();
        (signed, key)
    };
    let (server, key) = leaf(&["127.0.0.1"]);
    let mut config = ServerConfig::builder_with_provider(Arc::new(backend()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![server.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let (near, far) = tokio::io::duplex(64 << 10);
    let asked = Asked::default();
    let log = Arc::clone(&asked);
    tokio::spawn(async move {
        let stream = acceptor.accept(far).await.unwrap();
        let service = service_fn(move |request: http::Request<Incoming>| {
            let log = Arc::clone(&log);
            let (status, text) = answer(request.method());
            async move {
                let line = format!("{} {}", request.method(), request.uri().path());
                let body = body::whole(request.into_body(), 1 << 20).await.unwrap();
                let body = String::from_utf8(body).unwrap();
                log.lock().unwrap().push(format!("{line} {body}").trim().to_owned());
                sleep(delay).await;
                let response = http::Response::builder()
                    .status(status)
                    .header("retry-after", "2")
                    .header("date", "Sun, 29 Nov 2026 14:58:02 GMT")
                    .body(Body::new(text));
                Ok::<_, std::convert::Infallible>(response.unwrap())
            }
        });
        let server = http2::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection(TokioIo::new(stream), service).await;
    });
    let (client, key) = leaf(&[]);
    let credentials = Credentials::new(&issuer.pem(), &client.pem(), &key.serialize_pem()).unwrap();
    (Api::open(near, address, &credentials).await.unwrap(), asked)
}

#[tokio::test]
async fn waits_for_readyz() {
    assert!(api(200, "ok").await.0.is_ready().await.unwrap());
    assert!(!api(500, "[-]shutdown failed").await.0.is_ready().await.unwrap());
}

#[tokio::test]
async fn creates_binding_once() {
    let binding = Binding::administrators("ha:cluster-admins").unwrap();
    let (made, asked) = api(201, "{}").await;
    assert!(made.bind(&binding).await.unwrap());
    let whole = serde_json::json!(binding.object()).to_string();
    let line = format!("POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings {whole}");
    assert_eq!(*asked.lock().unwrap(), [line]);
    let with_existing = |existing: String| {
        api_that(move |method| match *method {
            http::Method::POST => (409, "{}".to_owned()),
            _ => (200, existing.clone()),
        })
    };
    assert!(!with_existing(whole.clone()).await.0.bind(&binding).await.unwrap());
    // An administrator has removed the group from the binding.
    let (edited, asked) = with_existing(whole.replace("\"Group\"", "\"User\"")).await;
    assert!(edited.bind(&binding).await.unwrap());
    let patch = asked.lock().unwrap()[2].clone();
    assert!(patch.starts_with(&format!("PATCH {}", binding.key())), "{patch}");
    assert!(patch.contains("\"User\"") && patch.contains("\"Group\""), "{patch}");
    let (other, _) = with_existing(whole.replace("cluster-admin\"", "view\"")).await;
    assert!(other.bind(&binding).await.unwrap_err().to_string().contains("a different role"));
    let refused = api(403, "{\"message\":\"no\"}").await.0.bind(&binding).await.unwrap_err();
    let expected = "cannot create the ClusterRoleBinding ha:cluster-admins: 403 Forbidden: no";
    assert_eq!(refused.to_string(), expected);
}

#[tokio::test]
async fn refuses_binding_without_access() {
    let binding = Binding::administrators("ha:cluster-admins").unwrap();
    for (status, expected) in [(200, true), (404, false), (403, false)] {
        let (api, asked) = api(status, "{}").await;
        assert_eq!(api.has(&binding).await.unwrap(), expected);
        assert_eq!(*asked.lock().unwrap(), [format!("GET {}", binding.key())]);
    }
    assert!(api(500, "").await.0.has(&binding).await.is_err());
}

#[tokio::test]
async fn reads_leader_lease() {
    let held = r#"{"spec":{"holderIdentity":"a_1","leaseDurationSeconds":15,"acquireTime":"2026-11-29T13:59:59.000000Z","renewTime":"2026-11-29T14:58:00.000000Z"}}"#;
    let (held, asked) = api(200, held).await;
    let lease = held.lease("kube-scheduler").await.unwrap();
    let tenure = std::time::Duration::from_secs(58 * 60 + 1);
    assert_eq!(lease, Some(Lease { holder: "a_1".to_owned(), tenure }));
    let path = "GET /apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";
    assert_eq!(*asked.lock().unwrap(), [path]);
    assert_eq!(api(404, "{}").await.0.lease("kube-scheduler").await.unwrap(), None);
    for text in [r#"{"kind":"Pod"}"#, r#"{"spec":{"renewTime":"yesterday"}}"#] {
        assert!(api(200, text).await.0.lease("kube-scheduler").await.is_err(), "{text}");
    }
}

#[tokio::test]
async fn releases_only_expired_lease() {
    for (holder, renewed, is_released) in
        [("a_1", "14:57:00", true), ("a_1", "14:58:00", false), ("", "14:57:00", false)]
    {
        let lease = format!(
            r#"{{"metadata":{{"resourceVersion":"7"}},"spec":{{"holderIdentity":"{holder}","leaseDurationSeconds":15,"renewTime":"2026-11-29T{renewed}Z"}}}}"#
        );
        let (api, asked) = api_that(move |_| (200, lease.clone())).await;
        api.release_expired_lease("kube-scheduler").await.unwrap();
        let is_release =
            |it: &String| it.starts_with("PATCH") && it.contains(r#""resourceVersion":"7""#);
        assert_eq!(asked.lock().unwrap().iter().any(is_release), is_released, "{holder} {renewed}");
    }
}

#[tokio::test]
async fn lists_every_page() {
    let pages = Mutex::new(vec![
        r#"{"metadata":{},"items":null}"#,
        r#"{"metadata":{"continue":"b"},"items":[3]}"#,
        r#"{"metadata":{"continue":"a"},"items":[1,2]}"#,
    ]);
    let (server, _) =
        api_that(move |_| (200, pages.lock().unwrap().pop().unwrap().to_owned())).await;
    assert_eq!(server.list::<u8>(&pod().collection, "").await.unwrap(), [1, 2, 3]);
    let error =
        api(200, r#"{"items":["x"]}"#).await.0.list::<u8>(&pod().collection, "").await.unwrap_err();
    assert!(error.to_string().contains("cannot parse the response"), "{error}");
}

#[tokio::test]
async fn returns_status_and_message_of_rejection() {
    let status = r#"{"kind":"Status","status":"Failure","message":"two budgets","code":500}"#;
    for (code, body, message) in [(500, status, "two budgets"), (403, "denied", "denied")] {
        let error = api(code, body).await.0.request(Request::Get, &pod()).await.unwrap_err();
        assert_eq!(error.status(), Some(code));
        assert!(matches!(error, CallError::Status { reported, .. } if reported == message));
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_answer_of_slow_server_but_not_for_its_probes() {
    let answer = |_: &http::Method| (500, r#"{"message":"failed calling webhook"}"#.to_owned());
    let (api, _) = slow_api(Duration::from_mins(1), answer).await;
    let error = api.request(Request::Get, &pod()).await.unwrap_err();
    assert_eq!(error.refusal(), Some("failed calling webhook"));
    assert!(matches!(api.is_ready().await, Err(CallError::Late(_))));
}

#[tokio::test(start_paused = true)]
async fn ends_request_at_deadline() {
    let (api, _) = slow_api(Duration::from_mins(5), |_| (200, "{}".to_owned())).await;
    for (left, expected) in [(0, 10), (30, 30), (600, 65)] {
        let began = Instant::now();
        let deadline = began + Duration::from_secs(left);
        let answer = with_deadline(deadline, api.request(Request::Get, &pod())).await;
        assert!(matches!(answer, Err(CallError::Late(_))));
        assert_eq!(began.elapsed().as_secs(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn repeats_throttled_request() {
    let statuses = Mutex::new(vec![200, 429, 429]);
    let (busy, asked) =
        api_that(move |_| (statuses.lock().unwrap().pop().unwrap(), "{}".to_owned())).await;
    assert!(busy.request(Request::Get, &pod()).await.unwrap());
    assert_eq!(asked.lock().unwrap().len(), 3);

    let (flooded, asked) = api(429, "Too many requests").await;
    assert_eq!(flooded.request(Request::Get, &pod()).await.unwrap_err().status(), Some(429));
    assert_eq!(asked.lock().unwrap().len(), 33, "one request every 2 s");

    let (budget, asked) = api(429, "Cannot evict pod").await;
    assert!(budget.request(Request::Evict { uid: None }, &pod()).await.is_err());
    assert_eq!(asked.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn tells_refusal_from_passing_failure() {
    let cases = [
        (422, "ValidatingAdmissionPolicy 'labels' denied request", true),
        (409, r#"admission webhook "guard" denied the request"#, true),
        (500, r#"failed calling webhook "guard": connection refused"#, true),
        (504, "request did not complete within requested timeout", true),
        (500, "policy 'labels' with binding 'all' denied request: no such key", true),
        (409, r#"cannot update secrets "cert-manager-webhook-ca": it has been modified"#, false),
        (409, "the object has been modified", false),
        (401, "Unauthorized", false),
        (500, "etcdserver: leader changed", false),
    ];
    for (status, text, is_refusal) in cases {
        let error = api(status, text).await.0.request(Request::Get, &pod()).await.unwrap_err();
        assert_eq!(error.refusal().is_some(), is_refusal, "{text}");
    }
}
