//! Restores and recoveries after a cluster was created again, or after its keys and CAs were rotated.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::local_etcd::Local;
use harness::processes::{Daemon, until, until_within};
use serde_json::Value;

use crate::control_plane::recovery::{IDENTITY, RECIPIENT};

const WORD: [&str; 5] = ["get", "secret", "cave", "-o", "jsonpath={.data.word}"];

fn configure(on: &ControlPlaneEnv, more: &str) {
    let usual = format!("shutdown_delay = \"0s\"\nrecovery_recipients = [\"{RECIPIENT}\"]");
    on.spec(&["a"], &format!("{usual}\n{more}"), "");
}

/// Creates a control plane of one node, with one Secret.
fn create(on: &ControlPlaneEnv, more: &str) {
    let identity = format!("provider \"ha\" {{ recovery_identity = \"{IDENTITY}\" }}");
    fs::write(on.path("provider_override.tf"), identity).unwrap();
    configure(on, more);
    on.apply();
    on.kubectl("a", &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
}

fn bundle(on: &ControlPlaneEnv) -> Value {
    on.attributes()["recovery_bundle"].take()
}

fn lose_node(on: &ControlPlaneEnv) {
    on.end("a");
    fs::remove_dir_all(on.root("a")).unwrap();
    fs::create_dir(on.root("a")).unwrap();
}

/// Copies the snapshots off the host, and returns the newest.
fn save_snapshots(on: &Local) -> PathBuf {
    let files = fs::read_dir(on.root("a").join("srv/etcd")).unwrap().map(|it| it.unwrap().path());
    let copies = files.filter(|it| it.is_file()).map(|it| {
        let copy = on.path(it.file_name().unwrap().to_str().unwrap());
        fs::copy(it, &copy).unwrap();
        copy
    });
    copies.filter(|path| path.extension().is_some_and(|it| it == "zst")).max().unwrap()
}

fn accepts(on: &ControlPlaneEnv, token: &str) -> bool {
    let url = format!("https://{}:{PORT}/api", on.address("a"));
    let output =
        Command::new("curl").args(["-skf", "-m5", "--oauth2-bearer", token, &url]).output();
    output.unwrap().status.success()
}

mod soak {
    use super::*;

    #[test]
    fn restores_earlier_snapshot_after_cluster_was_created_again() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        let unprotected = "deletion_protection = false";
        on.spec(&["a"], unprotected);
        on.apply();
        let snapshots = ["apple", "pear"].map(|fruit| {
            on.etcdctl("a", &["put", "fruit", fruit]);
            let backup = format!(
                "resource \"ha_etcd_backup\" \"this\" {{\nname = \"x\"\ncluster = ha_etcd_cluster.this.access\n\
                 schedule = \"0 0 1 1 *\"\nretention = {{ last = 5 }}\ndirectory = \"/srv/etcd\"\n\
                 triggers = {{ it = \"{fruit}\" }}\n}}"
            );
            fs::write(on.path("backup.tf"), backup).unwrap();
            on.apply();
            (save_snapshots(&on), fruit)
        });
        on.destroy();
        fs::remove_file(on.path("backup.tf")).unwrap();
        fs::remove_dir_all(on.root("a")).unwrap();
        fs::create_dir(on.root("a")).unwrap();

        for (generation, (file, fruit)) in (1..).zip(snapshots.iter().rev()) {
            let source = format!("file = \"{}\", discard_current_data = true", file.display());
            on.spec(
                &["a"],
                &format!("{unprotected}\nrestore = {{ generation = {generation}, {source} }}"),
            );
            on.apply_until_clean();
            assert_eq!(on.etcdctl("a", &["get", "fruit", "--print-value-only"]), *fruit);
        }
    }

    #[test]
    fn recovers_after_kms_plugin_was_removed() {
        let (Some(plugin), Some(on)) =
            (binaries("kms", "default"), ControlPlaneEnv::new(Engine::Terraform))
        else {
            return;
        };
        let plugin = Daemon::start(Command::new(plugin.join("kms")).arg(on.path("kms.sock")));
        until("the plugin listens", || on.path("kms.sock").exists().then_some(()));
        let kms = format!("kms = {{ socket = \"{}\" }}", on.path("kms.sock").display());
        create(&on, &format!("encryption_at_rest = \"kms\"\n{kms}"));
        let first = bundle(&on);
        for more in [kms.as_str(), ""] {
            configure(&on, more);
            on.apply();
        }
        drop(plugin);

        let current = bundle(&on);
        for (bundle, warns) in [(current, false), (first, true)] {
            lose_node(&on);
            configure(&on, &format!("recover_from = {bundle}"));
            assert_eq!(on.apply_until_clean().has("recovered without its KMS plugin"), warns);
            assert_eq!(on.kubectl("a", &WORD), "U2VzYW1l");
        }
    }

    #[test]
    fn accepts_only_bundles_with_current_ca() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        create(&on, "");
        let before = bundle(&on);
        fs::copy(on.path("kubeconfig"), on.path("old")).unwrap();
        configure(&on, "rotations = { ca = 2 }");
        on.apply();
        let (between, ended) = (bundle(&on), "rotations = { ca = 2 }\ntrust_previous_ca = false");
        configure(&on, ended);
        on.apply();
        fs::copy(on.path("kubeconfig"), on.path("new")).unwrap();
        lose_node(&on);

        let state = fs::read(on.path("terraform.tfstate")).unwrap();
        on.forget("ha_control_plane.this");
        configure(&on, &format!("{ended}\nrecover_from = {before}"));
        let refuses_old = on.run(&["plan"]).has("it lacks the CA that clients trust");
        fs::write(on.path("terraform.tfstate"), state).unwrap();
        configure(&on, &format!("{ended}\nrecover_from = {between}"));
        let accepts_between = !on.run(&["plan"]).has("cannot be recovered");
        assert_eq!((refuses_old, accepts_between), (true, true));

        on.apply_until_clean();
        assert!(on.ask_by("new", "a", &WORD).status.success());
        let insecure = [&WORD[..], &["--insecure-skip-tls-verify"]].concat();
        assert!(!on.ask_by("old", "a", &insecure).status.success());
    }

    #[test]
    fn never_uses_retired_service_account_key_during_recovery() {
        const TOKEN: [&str; 3] = ["create", "token", "it"];
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        create(&on, "");
        on.kubectl("a", &["create", "serviceaccount", "it"]);
        let revoked = on.kubectl("a", &TOKEN);
        let begun = "rotations = { service_account_key = 2 }";
        configure(&on, begun);
        on.apply();
        let between = bundle(&on);
        let ended = format!("{begun}\ntrust_previous_service_account_key = false");
        configure(&on, &ended);
        on.apply();
        assert!(!accepts(&on, &revoked));
        let is_sealed_again = bundle(&on) != between;
        lose_node(&on);

        configure(&on, &format!("{ended}\nrecover_from = {between}"));
        let (is_over, was_accepted) = (AtomicBool::new(false), AtomicBool::new(false));
        let issued = std::sync::Mutex::new(Vec::new());
        let probe = || {
            let is_last = is_over.load(Ordering::SeqCst);
            if on.status("a", "/livez") != "000" {
                was_accepted.fetch_or(accepts(&on, &revoked), Ordering::SeqCst);
                let token = String::from_utf8(on.ask("a", &TOKEN).stdout).unwrap();
                issued.lock().unwrap().extend((!token.is_empty()).then_some(token));
            }
            is_last.then_some(())
        };
        std::thread::scope(|scope| {
            scope.spawn(|| until_within(Duration::from_mins(10), "the recovery ends", probe));
            let run = on.run(&["apply", "-auto-approve"]);
            is_over.store(true, Ordering::SeqCst);
            run.succeeds();
        });
        let issued = issued.into_inner().unwrap();
        let refused = issued.iter().filter(|it| !accepts(&on, it.trim())).count();
        assert!(!issued.is_empty());
        assert_eq!((was_accepted.into_inner(), refused, is_sealed_again), (false, 0, true));
        on.plan_is_empty();
    }
}
