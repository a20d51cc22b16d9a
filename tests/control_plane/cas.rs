//! CAs of a company, which OpenSSL makes here, and their replacement with real etcd and Kubernetes.

use std::fs;
use std::process::Command;

use super::environment::ControlPlaneEnv;
use crate::control_plane::recovery::{IDENTITY, RECIPIENT};
use crate::engine::Engine;

fn openssl(on: &ControlPlaneEnv, line: &str) {
    let output =
        Command::new("openssl").args(line.split(' ')).current_dir(on.path("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// The root signs `NAME.csr` as an intermediate CA. The chain, as an expression.
fn sign(on: &ControlPlaneEnv, name: &str) -> String {
    fs::write(on.path("ca.cnf"), "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign")
        .unwrap();
    openssl(
        on,
        &format!(
            "x509 -req -in {name}.csr -CA root.crt -CAkey root.key -days 800 -extfile ca.cnf -out {name}.crt"
        ),
    );
    format!(r#"join("", [file("{name}.crt"), file("root.crt")])"#)
}

fn configure(on: &ControlPlaneEnv, control_plane: &str, etcd: &str) {
    on.spec(
        &["a"],
        &format!(
            "shutdown_delay = \"0s\"\nrecovery_recipients = [\"{RECIPIENT}\"]\n{control_plane}"
        ),
        "",
    );
    fs::write(
        on.path("etcd_override.tf"),
        format!("resource \"ha_etcd_cluster\" \"this\" {{\n{etcd}\n}}"),
    )
    .unwrap();
}

#[test]
fn replaces_cas_of_company() {
    let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
    openssl(
        &on,
        "req -x509 -newkey rsa:2048 -nodes -subj /DC=test/DC=example/CN=root -days 900 -keyout root.key -out root.crt",
    );
    openssl(&on, "genrsa -traditional -out first.key 2048");
    openssl(&on, "req -new -key first.key -subj /C=DE/O=Example/CN=first -out first.csr");
    let first = sign(&on, "first");
    configure(
        &on,
        &format!(
            r#"ca = {{ certificate = {first}, private_key_wo = file("first.key"), private_key_wo_version = 1 }}"#
        ),
        "ca = {}",
    );
    on.apply_until_clean();
    assert!(!on.state().to_string().contains("PRIVATE KEY"));
    on.kubectl("a", &["create", "secret", "generic", "before"]);
    fs::copy(on.path("kubeconfig"), on.path("old")).unwrap();
    let reads = |file, more: &[&str]| {
        on.ask_by(file, "a", &[&["get", "secret", "before"], more].concat()).status.success()
    };

    // What else the company has signed cannot log in.
    openssl(
        &on,
        "req -new -key first.key -subj /O=system:masters/CN=other -CA root.crt -CAkey root.key -out other.crt",
    );
    let url = format!("https://{}:6443/api", on.address("a"));
    let refused = Command::new("curl")
        .args(["-sk", "--cert", "other.crt", "--key", "first.key", &url])
        .current_dir(on.path(""))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&refused.stdout).contains("Unauthorized"), "{refused:?}");

    let etcd = on.stored_of("ha_etcd_cluster", "this").unwrap();
    fs::write(on.path("second.csr"), etcd["attributes"]["ca_signing_request"].as_str().unwrap())
        .unwrap();
    configure(&on, "", &format!("ca = {{ certificate = {first} }}"));
    on.apply_fails().prints("was not issued for `ca_signing_request`");
    let (rotations, second) = (
        "rotations = { ca = 2, front_proxy_ca = 2 }",
        format!("ca = {{ certificate = {} }}", sign(&on, "second")),
    );
    configure(&on, rotations, &second);
    on.apply_until_clean().prints("trust the new CA");
    assert!(reads("old", &[]) && reads("kubeconfig", &[]));
    fs::copy(on.path("kubeconfig"), on.path("new")).unwrap();

    // The only node loses its keys between the two applies.
    fs::remove_dir_all(on.root("a").join("etc/kubernetes-prod/pki")).unwrap();
    fs::write(
        on.path("provider_override.tf"),
        format!("provider \"ha\" {{ recovery_identity = \"{IDENTITY}\" }}"),
    )
    .unwrap();
    let (bundle, end) = (on.attributes()["recovery_bundle"].take(), "trust_previous_ca = false");
    configure(
        &on,
        &format!("{rotations}\n{end}\nrecover_from = {bundle}"),
        &format!("{second}\n{end}"),
    );
    on.apply_until_clean();
    assert!(
        reads("new", &[])
            && reads("kubeconfig", &[])
            && !reads("old", &["--insecure-skip-tls-verify"])
    );
    assert_eq!(
        fs::read(on.root("etcd").join("etc/etcd-store/ca.crt")).unwrap(),
        fs::read(on.path("second.crt")).unwrap()
    );
}
