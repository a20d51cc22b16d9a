//! Tests of key rotations with a real API server: the encryption of Secrets in etcd, accepted tokens, and restores of older snapshots.

use std::fs;
use std::process::Command;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::processes::{Daemon, until};
use harness::transcript::assert_recorded;
use serde_json::json;

use crate::control_plane::recovery::{IDENTITY, RECIPIENT};

/// The number of Secrets. It exceeds one page of a list request.
const SECRETS: usize = 120;

const BACKUP: &str = r#"resource "ha_etcd_backup" "this" {
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  retention = { last = 3 }
  directory = "/srv/etcd"
}"#;

fn configure(on: &ControlPlaneEnv, more: &str) {
    on.spec(
        &["a"],
        &format!("shutdown_delay = \"0s\"\nrecovery_recipients = [\"{RECIPIENT}\"]\n{more}"),
        "",
    );
}

/// Returns the name of the backup's only snapshot.
fn only_snapshot(on: &ControlPlaneEnv) -> String {
    let files = fs::read_dir(on.root("etcd").join("srv/etcd")).unwrap();
    let mut names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
    names.find_map(|it| Some(it.strip_suffix(".db.zst")?.to_owned())).unwrap()
}

fn with_secrets(engine: Engine) -> Option<ControlPlaneEnv> {
    let on = ControlPlaneEnv::new(engine)?;
    configure(&on, "");
    on.apply();
    let secret = |number| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("s{number:03}")},
            "immutable": true, "stringData": {"word": "Sesame"},
        })
        .to_string()
    };
    fs::write(on.path("secrets.json"), (1..=SECRETS).map(secret).collect::<String>()).unwrap();
    on.kubectl(
        "a",
        &["create", "--validate=false", "-f", on.path("secrets.json").to_str().unwrap()],
    );
    assert_encrypted(&on, "secretbox:v1:k1");
    Some(on)
}

/// Asserts that all Secrets are readable, and that the first and the last are encrypted with this provider and key.
#[track_caller]
fn assert_encrypted(on: &ControlPlaneEnv, by: &str) {
    let words = ["get", "secrets", "-o", "jsonpath={.items[*].data.word}"];
    on.until_kubectl("a", &words, &["U2VzYW1l"; SECRETS].join(" "));
    for number in [1, SECRETS] {
        let stored = on.raw(&format!("/registry/secrets/default/s{number:03}"));
        let start = String::from_utf8_lossy(&stored[..30]);
        assert!(start.starts_with(&format!("k8s:enc:{by}:")), "{start}");
    }
}

fn accepts(on: &ControlPlaneEnv, token: &str) -> bool {
    let url = format!("https://{}:{PORT}/api", on.address("a"));
    let output = Command::new("curl").args(["-skf", "--oauth2-bearer", token, &url]).output();
    output.unwrap().status.success()
}

/// Returns the KMS arguments. They include the highest allowed `--goaway-chance`, so that the re-encryption has to reconnect.
fn kms(on: &ControlPlaneEnv) -> String {
    let goaway = "api_server = { extra_args = [\"--goaway-chance=0.02\"] }";
    format!("{goaway}\nkms = {{ socket = \"{}\" }}", on.path("kms.sock").display())
}

mod soak {
    use super::*;

    #[test]
    fn rotates_keys_and_restores_older_snapshot() {
        let Some(on) = with_secrets(Engine::Terraform) else { return };
        on.kubectl("a", &["create", "serviceaccount", "it"]);
        let token = || on.kubectl("a", &["create", "token", "it"]);
        let (old_token, old_bundle) = (token(), on.attributes()["recovery_bundle"].take());
        fs::write(on.path("backup.tf"), BACKUP).unwrap();
        on.apply();
        let older = only_snapshot(&on);

        let rotations = "rotations = { encryption_key = 2, service_account_key = 2 }";
        configure(&on, rotations);
        assert_recorded("key-rotation", &[("terraform apply", &on.apply_until_clean())]);
        assert_encrypted(&on, "secretbox:v1:k2");
        let config = fs::read_to_string(on.root("a").join("etc/kubernetes-prod/encryption.yaml"));
        assert!(!config.unwrap().contains("name: k1"));
        let (new_token, new_bundle) = (token(), on.attributes()["recovery_bundle"].take());
        assert!(accepts(&on, &old_token) && accepts(&on, &new_token));

        let restore = format!(
            "restore = {{ generation = 1, directory = \"/srv/etcd\", snapshot = {older:?}, discard_current_data = true }}"
        );
        let restore = format!("resource \"ha_etcd_cluster\" \"this\" {{ {restore} }}");
        fs::write(on.path("etcd_override.tf"), restore).unwrap();
        let last = format!("{rotations}\ntrust_previous_service_account_key = false");
        configure(&on, &last);
        on.apply_until_clean();
        assert_encrypted(&on, "secretbox:v1:k2");
        assert!(!accepts(&on, &old_token) && accepts(&on, &new_token));

        // The only node loses its keys.
        fs::remove_dir_all(on.root("a").join("etc/kubernetes-prod/pki")).unwrap();
        let identity = format!("provider \"ha\" {{ recovery_identity = \"{IDENTITY}\" }}");
        fs::write(on.path("provider_override.tf"), identity).unwrap();
        configure(&on, &format!("{last}\nrecover_from = {old_bundle}"));
        on.plan_fails().prints("sealed before `rotations.encryption_key` was raised to 2");
        configure(&on, &format!("{last}\nrecover_from = {new_bundle}"));
        on.apply_until_clean();
        assert_encrypted(&on, "secretbox:v1:k2");
        assert!(!accepts(&on, &old_token) && accepts(&on, &new_token));
    }

    /// Uses a plugin that implements the real KMS protocol with a mock key service.
    #[test]
    fn moves_secrets_to_kms_and_back() {
        let (Some(plugin), Some(on)) = (binaries("kms", "default"), with_secrets(Engine::Tofu))
        else {
            return;
        };
        let plugin = Daemon::start(Command::new(plugin.join("kms")).arg(on.path("kms.sock")));
        until("the plugin listens", || on.path("kms.sock").exists().then_some(()));
        configure(&on, &format!("encryption_at_rest = \"kms\"\n{}", kms(&on)));
        on.apply_until_clean();
        assert_encrypted(&on, "kms:v2:ha-kms");

        configure(&on, &kms(&on));
        on.apply_until_clean();
        configure(&on, "");
        on.apply_until_clean();
        drop(plugin);
        assert_encrypted(&on, "secretbox:v1:k1");
    }

    #[test]
    fn keeps_key_while_kms_is_down() {
        let Some(on) = with_secrets(Engine::Terraform) else { return };
        configure(&on, &format!("encryption_at_rest = \"kms\"\n{}", kms(&on)));
        eprintln!("{}", on.apply_fails().text);
        assert_encrypted(&on, "secretbox:v1:k1");
        configure(&on, "");
        on.apply_until_clean();
    }
}
