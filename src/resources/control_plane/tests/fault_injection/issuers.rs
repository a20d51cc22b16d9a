//! OIDC issuers whose discovery documents name another issuer.

use serde_json::{Value as Json, json};

use super::{HOSTS, Machines, new_engine, plain, spec};
use crate::resources::control_plane::tests::login;

const DOCUMENT: &str = "https://login.test/.well-known/openid-configuration";
const FILE: &str = "/etc/kubernetes-prod/authentication.yaml";
const SERVER: &str = "kube-apiserver-prod.service";

fn with_issuer(nodes: &str, url: &str, discovery_url: Option<&str>) -> Json {
    let issuer = json!({"url": url, "discovery_url": discovery_url, "audiences": ["kubernetes"]});
    spec(nodes, &login(json!({"issuer": issuer})))
}

#[track_caller]
fn assert_names_both(message: &str) {
    let names = [r#"url` is "https://login.test","#, r#"names the issuer "https://login.test/""#];
    assert!(names.iter().all(|it| message.contains(it)), "{message}");
}

#[tokio::test(start_paused = true)]
async fn refuses_new_issuer_with_other_spelling() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let host = machines.host(HOSTS[0]);
    host.reach_issuer(DOCUMENT, "https://login.test/");
    host.reach_issuer("https://inside.test/x", "https://login.test/");
    let wrong = with_issuer("a1", "https://login.test", None);
    assert_names_both(&engine.apply(&machines, Some(&wrong)).await.unwrap_err());
    assert!(!host.runs(SERVER));

    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    let before = (host.file(FILE), host.processes());
    let mut restarting = with_issuer("a1", "https://login.test", Some("https://inside.test/x"));
    restarting["shutdown_delay"] = "7s".into();
    for spec in [wrong, restarting] {
        assert_names_both(&engine.apply(&machines, Some(&spec)).await.unwrap_err());
        assert_eq!((host.file(FILE), host.processes()), before);
    }
    engine.apply(&machines, Some(&with_issuer("a1", "https://login.test/", None))).await.unwrap();
    assert_eq!(engine.findings(&engine.client(&machines)).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn warns_of_applied_issuer_and_still_repairs() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    // No node reaches the issuer yet.
    let spec = with_issuer("a1 b2", "https://login.test", None);
    engine.apply(&machines, Some(&spec)).await.unwrap();
    assert_eq!(engine.findings(&engine.client(&machines)).await, [""; 0]);

    let host = machines.host(HOSTS[1]);
    host.reach_issuer(DOCUMENT, "https://login.test/");
    let warning = engine.findings(&engine.client(&machines)).await.concat();
    let title =
        "Warning: control plane \"prod\": the OIDC issuer https://login.test does not match";
    assert!(warning.starts_with(title), "{warning}");
    assert_names_both(&warning);

    host.wipe(FILE);
    host.crash(SERVER);
    engine.apply(&machines, Some(&spec)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
}
