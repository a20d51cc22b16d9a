//! Tests of company CAs, created with OpenSSL and step-ca, and of their rotation with real etcd and Kubernetes.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::{Daemon, until};
use serde_json::{Value, json};

use crate::control_plane::recovery::{IDENTITY, RECIPIENT};

fn openssl(on: &ControlPlaneEnv, line: &str) {
    let output =
        Command::new("openssl").args(line.split(' ')).current_dir(on.path("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Signs `NAME.csr` with the root as an intermediate CA, and returns an HCL expression for the chain.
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

/// Runs the step-ca client, with its files in the directory `step`.
fn step(on: &ControlPlaneEnv, binaries: &Path, line: &str) {
    let mut command = Command::new(binaries.join("step"));
    command.args(line.split(' ')).env("STEPPATH", on.path("step")).current_dir(on.path(""));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts step-ca, configured to sign intermediate CAs with its root. The setup also creates step-ca's default intermediate CA.
fn start_step_ca(on: &ControlPlaneEnv, binaries: &Path) -> Daemon {
    let host = on.number(40);
    fs::write(on.path("password"), "of the test").unwrap();
    let names = format!("--name=Example --provisioner=admin --dns={host} --address={host}:9000");
    step(
        on,
        binaries,
        &format!("ca init --deployment-type=standalone --password-file=password {names}"),
    );
    let file = on.path("step/config/ca.json");
    let mut config: Value = fs::read_to_string(&file).unwrap().parse().unwrap();
    config["crt"] = config["root"].clone();
    config["key"] = "step/secrets/root_ca_key".into();
    let template = r#"{"subject": {{ toJson .Insecure.CR.Subject }}, "keyUsage": ["certSign"], "basicConstraints": {"isCA": true}}"#;
    let provisioner = &mut config["authority"]["provisioners"][0];
    provisioner["options"] = json!({"x509": {"template": template}});
    provisioner["claims"] = json!({"maxTLSCertDuration": "20000h"});
    fs::write(&file, config.to_string()).unwrap();
    let mut command = Command::new(binaries.join("step-ca"));
    command.arg(file).arg("--password-file=password").env("STEPPATH", on.path("step"));
    let daemon = Daemon::start(command.current_dir(on.path("")));
    until("step-ca listens", || TcpStream::connect(format!("{host}:9000")).ok());
    daemon
}

mod soak {
    use super::*;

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

        // Other certificates that the company's root has signed cannot log in.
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
        fs::write(
            on.path("second.csr"),
            etcd["attributes"]["ca_signing_request"].as_str().unwrap(),
        )
        .unwrap();
        openssl(
            &on,
            "req -newkey rsa:2048 -nodes -keyout wrong.key -subj /CN=wrong -out wrong.csr",
        );
        configure(&on, "", &format!("ca = {{ certificate = {} }}", sign(&on, "wrong")));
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
        let (bundle, end) =
            (on.attributes()["recovery_bundle"].take(), "trust_previous_ca = false");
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

    #[test]
    fn uses_cas_of_step_ca() {
        let Some(on) = ControlPlaneEnv::new(Engine::Tofu) else { return };
        let Some(binaries) = binaries("step", "default") else { return };
        let _step_ca = start_step_ca(&on, &binaries);
        let own = |key: &str| {
            format!(
                r#"ca = {{
              certificate            = join("", [for it in ["intermediate", "root"] : file("step/certs/${{it}}_ca.crt")])
              private_key_wo         = file("{key}")
              private_key_wo_version = 1
            }}"#
            )
        };
        let encrypted = "step/secrets/intermediate_ca_key";
        configure(&on, &own(encrypted), "");
        on.apply_fails().prints("Convert it with `openssl pkey -in FILE`");
        openssl(&on, &format!("pkey -in {encrypted} -passin file:password -out plain.key"));
        configure(&on, &own("plain.key"), "ca = {}");
        on.apply_until_clean();
        on.kubectl("a", &["create", "secret", "generic", "before"]);

        let etcd = on.stored_of("ha_etcd_cluster", "this").unwrap();
        fs::write(on.path("etcd.csr"), etcd["attributes"]["ca_signing_request"].as_str().unwrap())
            .unwrap();
        step(
            &on,
            &binaries,
            "ca sign etcd.csr etcd.crt --not-after=20000h --provisioner-password-file=password",
        );
        for end in ["", "trust_previous_ca = false"] {
            configure(
                &on,
                &own("plain.key"),
                &format!("ca = {{ certificate = file(\"etcd.crt\") }}\n{end}"),
            );
            on.apply_until_clean();
            on.kubectl("a", &["get", "secret", "before"]);
        }
        let root = "verify -CAfile step/certs/root_ca.crt -untrusted";
        let [member, server] =
            [("etcd", "etcd-store/server"), ("a", "kubernetes-prod/pki/apiserver")]
                .map(|(host, file)| format!("{}/etc/{file}.crt", on.root(host).display()));
        openssl(&on, &format!("{root} etcd.crt {member}"));
        openssl(&on, &format!("{root} step/certs/intermediate_ca.crt {server}"));
    }
}
