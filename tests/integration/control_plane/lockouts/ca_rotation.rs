//! CA rotations with an unusable CA, an expired CA, an interrupt, or a control plane that has not followed etcd.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::{Running, until_within};
use harness::run::Run;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, KeyPair,
    NameConstraints,
};
use rustix::process::{Pid, Signal, kill_process_group};

const LIMIT: Duration = Duration::from_mins(6);
const APPLY: [&str; 2] = ["apply", "-auto-approve"];
const APPLY_ETCD: [&str; 3] = ["apply", "-auto-approve", "-target=ha_etcd_cluster.this"];
const ROTATE: &str = "rotations = { ca = 2 }";
const END: &str = "trust_previous_ca = false";
const PKI: &str = "etc/kubernetes-prod/pki";

fn configure(on: &ControlPlaneEnv, control_plane: &[&str], etcd: &[&str]) {
    on.spec(&["a"], &format!("shutdown_delay = \"0s\"\n{}", control_plane.join("\n")), "");
    let block = format!("resource \"ha_etcd_cluster\" \"this\" {{\n{}\n}}", etcd.join("\n"));
    fs::write(on.path("etcd_override.tf"), block).unwrap();
}

/// Creates a Secret, and keeps the kubeconfig as `old`.
fn write_secret(on: &ControlPlaneEnv) {
    on.kubectl("a", &["create", "secret", "generic", "before"]);
    fs::copy(on.path("kubeconfig"), on.path("old")).unwrap();
}

fn reads_secret(on: &ControlPlaneEnv, kubeconfig: &str) -> bool {
    on.ask_by(kubeconfig, "a", &["get", "secret", "before"]).status.success()
}

/// Writes an intermediate CA and its root, and returns the attribute `ca` for it.
fn own_ca(on: &ControlPlaneEnv, name: &str, edit: impl Fn(&mut CertificateParams)) -> String {
    let params = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let root = CertifiedIssuer::self_signed(params("root"), KeyPair::generate().unwrap()).unwrap();
    let (mut own, key) = (params(name), KeyPair::generate().unwrap());
    edit(&mut own);
    let chain = own.signed_by(&key, &root).unwrap().pem() + &root.pem();
    fs::write(on.path(&format!("{name}.crt")), chain).unwrap();
    fs::write(on.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
    format!(
        r#"ca = {{ certificate = file("{name}.crt"), private_key_wo = file("{name}.key"), private_key_wo_version = 1 }}"#
    )
}

fn constrained_ca(on: &ControlPlaneEnv) -> String {
    own_ca(on, "constrained", |it| {
        it.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.test".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    })
}

/// Returns the `ca` attributes of the control plane and of etcd, with CAs that expire at the given time.
fn expiring_cas(on: &ControlPlaneEnv, at: SystemTime) -> [String; 2] {
    ["api", "etcd"].map(|name| own_ca(on, name, |it| it.not_after = at.into()))
}

fn wait_for_expiry(on: &ControlPlaneEnv, at: SystemTime) {
    until_within(LIMIT, "the CAs expire", || (at < SystemTime::now()).then_some(()));
    assert!(!reads_secret(on, "kubeconfig"));
}

/// Interrupts an apply when the node has begun this phase.
fn interrupt_in(on: &ControlPlaneEnv, phase: &str) {
    let mut command = on.command(&APPLY);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let running = Running::new(command.spawn().unwrap());
    until_within(LIMIT, phase, || {
        let ring = fs::read_to_string(on.root("a").join(PKI).join("ca-rotation.json")).ok()?;
        ring.contains(&format!(r#""phase":"{phase}""#)).then_some(())
    });
    let group = Pid::from_raw(running.pid().try_into().unwrap()).unwrap();
    kill_process_group(group, Signal::INT).unwrap();
    Run::new("interrupted", &running.end_within(LIMIT)).fails();
}

mod soak {
    use super::*;

    #[test]
    fn leaves_proxy_before_etcd_ca_forbids_its_name() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let uses_proxy = || {
            let line =
                fs::read_to_string(format!("/proc/{}/cmdline", on.components("a")[0])).unwrap();
            line.contains("--etcd-servers=unixs:")
        };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        assert!(uses_proxy());

        let constrained = constrained_ca(&on);
        configure(&on, &[], &[&constrained]);
        on.apply();
        assert!(!uses_proxy());
        configure(&on, &[], &[&constrained, END]);
        on.apply_until_clean();
        assert!(reads_secret(&on, "kubeconfig"));
        on.run(&["plan"]).succeeds().prints("does not use the etcd proxy");
        assert!(!on.root("a").join("etc/systemd/system/kube-etcd-proxy-prod.service").exists());
    }

    #[test]
    fn refuses_unusable_ca_and_reverses_rotation() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        configure(&on, &[&constrained_ca(&on)], &[]);
        on.plan_fails().prints("has name constraints that do not permit kubernetes");

        // The control plane reverses its rotation by removing `ca`, and etcd by setting `ca` to its first CA.
        fs::copy(on.root("etcd").join("etc/etcd-store/ca.crt"), on.path("first.crt")).unwrap();
        configure(&on, &[&own_ca(&on, "company", |_| ())], &[ROTATE]);
        on.apply();
        fs::copy(on.path("kubeconfig"), on.path("new")).unwrap();
        let first = r#"ca = { certificate = file("first.crt") }"#;
        configure(&on, &[], &[ROTATE, first]);
        on.apply_until_clean().prints("reverse the CA rotation");
        assert!(["old", "new", "kubeconfig"].iter().all(|it| reads_secret(&on, it)));

        configure(&on, &[END], &[ROTATE, first, END]);
        on.apply_until_clean();
        assert!(reads_secret(&on, "old") && reads_secret(&on, "kubeconfig"));
        assert!(!reads_secret(&on, "new"));
        let trusted = fs::read(on.root("etcd").join("etc/etcd-store/ca.crt")).unwrap();
        assert_eq!(trusted, fs::read(on.path("first.crt")).unwrap());
    }

    #[test]
    fn reverses_rotation_after_hosts_have_switched() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        let ca = own_ca(&on, "company", |_| ());
        configure(&on, &[&ca], &[]);
        on.apply();
        configure(&on, &[&ca, END], &[]);
        interrupt_in(&on, "Switch");

        configure(&on, &[], &[]);
        on.apply_until_clean();
        assert!(reads_secret(&on, "old"));
        configure(&on, &[END], &[]);
        on.apply_until_clean();
        assert!(reads_secret(&on, "old") && reads_secret(&on, "kubeconfig"));
    }

    #[test]
    fn finishes_rotation_after_previous_ca_expired() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let expiry = SystemTime::now() + Duration::from_secs(150);
        let [api, etcd] = expiring_cas(&on, expiry);
        configure(&on, &[&api], &[&etcd]);
        on.apply();
        write_secret(&on);
        configure(&on, &[ROTATE], &[ROTATE]);
        on.apply();
        wait_for_expiry(&on, expiry);

        configure(&on, &[ROTATE, END], &[ROTATE, END]);
        on.apply_until_clean().prints("restart their services: the previous CA has expired");
        assert!(reads_secret(&on, "kubeconfig"));
    }

    /// Uses three etcd members, because they must reconnect to each other without a common CA.
    #[test]
    fn replaces_expired_cas() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let expiry = SystemTime::now() + Duration::from_secs(90);
        let [api, etcd] = expiring_cas(&on, expiry);
        let members = [("etcd", 10), ("second", 11), ("third", 12)];
        let members = members.map(|(name, number)| on.element(name, on.number(number))).concat();
        let members = format!("members = {{\n{members}}}");
        configure(&on, &[&api], &[&etcd, &members]);
        on.apply();
        write_secret(&on);
        wait_for_expiry(&on, expiry);
        let refused = on.apply_fails();

        configure(&on, &[ROTATE], &[ROTATE, &members]);
        on.apply_until_clean().prints("replace the expired CA");
        assert!(reads_secret(&on, "kubeconfig"));
        configure(&on, &[ROTATE, END], &[ROTATE, END, &members]);
        on.apply_until_clean();
        assert!(reads_secret(&on, "kubeconfig"));
        refused.prints("the CA has expired: raise `rotations.ca`");
    }

    #[test]
    fn keeps_ca_of_etcd_until_control_plane_follows() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        configure(&on, &[], &[ROTATE]);
        on.run(&APPLY_ETCD).succeeds();
        configure(&on, &[], &[ROTATE, END]);
        on.run(&APPLY_ETCD).fails().prints("still uses the previous CA of etcd on a");
        assert!(reads_secret(&on, "kubeconfig"));

        configure(&on, &[], &[ROTATE]);
        on.apply();
        configure(&on, &[], &[ROTATE, END]);
        on.run(&APPLY_ETCD).succeeds();
        assert!(reads_secret(&on, "kubeconfig"));
    }

    #[test]
    fn follows_etcd_that_has_dropped_its_ca() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        // Without this record, etcd cannot ask the control plane which CA it uses.
        let consumers = "var/lib/ha-agent/records/etcd_cluster-store.consumers";
        fs::remove_file(on.root("etcd").join(consumers)).unwrap();
        for etcd in [&[ROTATE][..], &[ROTATE, END, "clients_trust_new_ca = true"]] {
            configure(&on, &[], etcd);
            on.run(&APPLY_ETCD).succeeds();
        }
        on.apply_until_clean();
        assert!(reads_secret(&on, "kubeconfig"));
    }

    #[test]
    fn follows_etcd_that_was_created_again_from_snapshot() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        let backup = r#"resource "ha_etcd_backup" "this" {
      name       = "x"
      cluster    = ha_etcd_cluster.this.access
      schedule   = "0 0 1 1 *"
      retention  = { last = 1 }
      directory  = "/srv/etcd"
      on_destroy = "keep"
    }"#;
        on.apply();
        write_secret(&on);
        fs::write(on.path("backup.tf"), backup).unwrap();
        on.apply();
        fs::remove_file(on.path("backup.tf")).unwrap();
        fs::create_dir(on.path("snapshots")).unwrap();
        let mut snapshot = PathBuf::new();
        for entry in fs::read_dir(on.root("etcd").join("srv/etcd")).unwrap().map(Result::unwrap) {
            let copy = on.path("snapshots").join(entry.file_name());
            if fs::copy(entry.path(), &copy).is_ok() && copy.to_string_lossy().contains(".db") {
                snapshot = copy;
            }
        }
        let restore = format!(
            r#"restore = {{ generation = 1, file = "{}", discard_current_data = true }}"#,
            snapshot.display()
        );
        configure(&on, &[], &[&restore]);
        on.apply();

        on.end("etcd");
        for member in on.processes("etcd", "etcd") {
            rustix::process::kill_process(member, Signal::KILL).unwrap();
        }
        fs::remove_dir_all(on.root("etcd")).unwrap();
        fs::remove_file(on.path("terraform.tfstate")).unwrap();
        let import = format!(
            "import {{\n  to = ha_control_plane.this\n  id = \"prod@local:{}\"\n}}",
            on.root("a").display()
        );
        fs::write(on.path("import.tf"), import).unwrap();
        fs::remove_file(on.path("kubeconfig")).unwrap();
        on.apply_until_clean();
        assert!(reads_secret(&on, "old"));
    }

    #[test]
    fn keeps_previous_ca_when_interrupted_end_is_taken_back() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        write_secret(&on);
        configure(&on, &[ROTATE], &[]);
        on.apply();
        configure(&on, &[ROTATE, END], &[]);
        interrupt_in(&on, "Switch");

        configure(&on, &[ROTATE], &[]);
        let applied = on.apply_until_clean();
        assert!(reads_secret(&on, "old") && reads_secret(&on, "kubeconfig"));
        applied.prints("issue certificates from the previous CA to all hosts again");
    }

    #[test]
    fn refuses_lower_number_in_plan_after_interrupt() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, &[], &[]);
        on.apply();
        configure(&on, &[ROTATE], &[]);
        interrupt_in(&on, "Trust");
        configure(&on, &[], &[]);
        on.plan_fails().prints("set `rotations.ca` to 2 or more");
        configure(&on, &[ROTATE], &[]);
        on.apply_until_clean();
    }
}
