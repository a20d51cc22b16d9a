//! A move to another issuer of service account tokens, with real API servers.

use std::process::Command;

use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};

const OLD: &str = "https://kubernetes.default.svc.cluster.local";
const NEW: &str = "https://oidc.example.test";

fn configure(on: &ControlPlaneEnv, signer: &str, additional: &[&str]) {
    let more = format!(
        "shutdown_delay = \"0s\"\nservice_account_issuer = {signer:?}\nadditional_service_account_issuers = {additional:?}"
    );
    on.spec(&["a"], &more, "");
}

fn accepts(on: &ControlPlaneEnv, token: &str) -> bool {
    let url = format!("https://{}:{PORT}/api", on.address("a"));
    let output = Command::new("curl").args(["-skf", "--oauth2-bearer", token, &url]).output();
    output.unwrap().status.success()
}

mod soak {
    use super::*;

    /// Walks through the stages and back. Tokens that are valid in both neighbouring stages are valid throughout a rolling restart.
    #[test]
    fn moves_to_another_issuer_without_rejecting_tokens() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let stage = |signer: &str, additional: &[&str]| {
            configure(&on, signer, additional);
            on.apply_until_clean();
            on.kubectl("a", &["create", "token", "it"])
        };
        on.spec(&["a"], "shutdown_delay = \"0s\"", "");
        on.apply();
        on.kubectl("a", &["create", "serviceaccount", "it"]);
        let original = on.kubectl("a", &["create", "token", "it"]);
        configure(&on, NEW, &[OLD]);
        on.plan_fails().prints("do not accept the new service account issuer yet");

        let prepared = stage(OLD, &[NEW]);
        assert!(accepts(&on, &original));
        let switched = stage(NEW, &[OLD]);
        assert!([&original, &prepared, &switched].iter().all(|it| accepts(&on, it)));
        let discovery = on.kubectl("a", &["get", "--raw", "/.well-known/openid-configuration"]);
        assert!(discovery.contains(&format!("\"issuer\":\"{NEW}\"")), "{discovery}");
        let finished = stage(NEW, &[]);
        assert!(accepts(&on, &switched) && !accepts(&on, &original) && !accepts(&on, &prepared));

        // An API server that has not restarted yet accepts the tokens of the next stage.
        stage(NEW, &[OLD]);
        assert!(accepts(&on, &finished));
        stage(OLD, &[NEW]);
        assert!(accepts(&on, &switched));
    }
}
