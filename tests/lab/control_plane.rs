//! A control plane on real hosts: what no local host can show, for it has no systemd, no users, and no name of its own.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use crate::engine::Engine;
use crate::etcd::cluster::{Cluster, VERSION as ETCD};
use crate::processes::until_within;

pub(crate) const VERSION: &str = "1.34.4";
const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Three hosts become ready at once on two cores.
const LIMIT: Duration = Duration::from_mins(2);

pub(crate) struct ControlPlaneEnv {
    pub(crate) on: Cluster,
}

impl ControlPlaneEnv {
    pub(crate) fn new(engine: Engine, hosts: usize) -> Option<Self> {
        Some(Self::on(Cluster::new(engine, hosts)?))
    }

    /// With the binaries of Kubernetes next to those of etcd.
    pub(crate) fn on(on: Cluster) -> Self {
        let control_plane = Self { on };
        control_plane.offer(VERSION);
        control_plane
    }

    /// Binaries of this version of Kubernetes from now on: their names do not have it.
    pub(crate) fn offer(&self, version: &str) {
        self.offer_of("kubernetes", version);
    }

    /// The same for what `scripts/lab-binaries` has by this name.
    pub(crate) fn offer_of(&self, name: &str, version: &str) {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/lab-binaries");
        let home = crate::program::run(script, &[name, version]).unwrap();
        for entry in fs::read_dir(PathBuf::from(home.trim())).unwrap() {
            let entry = entry.unwrap();
            let offered = self.on.artifacts().join(entry.file_name());
            let _ = fs::remove_file(&offered);
            symlink(entry.path(), offered).unwrap();
        }
    }

    /// One member of etcd on the first host, and nodes by key and host; `more` are arguments of the control plane.
    pub(crate) fn spec(&self, nodes: &[(&str, usize)], more: &str) {
        let address = |host| self.on.lab.address(host);
        let element = |it: &(&str, usize)| {
            format!("    {} = {{ host = {{ address = \"{}\" }} }}\n", it.0, address(it.1))
        };
        let (member, endpoint) = (element(&("e", 0)), address(0));
        let nodes: String = nodes.iter().map(element).collect();
        self.on.at.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
             deletion_protection = false\n  members = {{\n{member}  }}\n}}\n\
             resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{VERSION}\"\n  \
             endpoint = \"{endpoint}:6443\"\n  etcd = ha_etcd_cluster.this.access\n  \
             deletion_protection = false\n  {more}\n  nodes = {{\n{nodes}  }}\n}}\n"
        ));
    }

    pub(crate) fn shown(&self, host: usize, component: &str, property: &str) -> String {
        let command = format!("systemctl show -p {property} --value {component}-prod");
        self.on.lab.ssh(host, &command).trim().to_owned()
    }

    pub(crate) fn pids(&self, host: usize) -> [String; 3] {
        COMPONENTS.map(|it| self.shown(host, it, "MainPID"))
    }

    /// The status of what an API server answers to no matter who it is.
    pub(crate) fn status(&self, host: usize, path: &str) -> String {
        let output = Command::new("curl")
            .args(["-s", "-m", "5", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"])
            .arg(self.on.lab.hosts[host].root().join("etc/kubernetes-prod/pki/ca.crt"))
            .arg(format!("https://{}:6443{path}", self.on.lab.address(host)))
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub(crate) fn until_ready(&self, host: usize) {
        let is_ready = || (self.status(host, "/readyz") == "200").then_some(());
        until_within(LIMIT, &format!("h{host} is ready"), is_ready);
    }
}

#[test]
fn runs_under_systemd() {
    let Some(on) = ControlPlaneEnv::new(Engine::Terraform, 3) else { return };
    let before = [0, 1, 2].map(|it| on.on.lab.hosts[it].own_files());
    let metrics = r#"resource "ha_etcd_cluster" "this" { metrics = "node" }"#;
    fs::write(on.on.at.path("etcd_override.tf"), metrics).unwrap();
    on.spec(&[("a", 0), ("b", 1)], "");
    on.on.at.apply_until_clean();
    for host in [0, 1] {
        assert_eq!(on.status(host, "/readyz"), "200");
        assert_eq!(on.status(host, "/api"), "401");
        for component in COMPONENTS {
            let pid = on.shown(host, component, "MainPID");
            let user = on.on.lab.ssh(host, &format!("stat -c %U /proc/{pid}"));
            assert_eq!(user.trim(), component, "no component runs as root");
            assert_eq!(on.shown(host, component, "NRestarts"), "0");
            assert_eq!(on.shown(host, component, "UnitFileState"), "enabled");
            assert_eq!(on.shown(host, component, "NoNewPrivileges"), "yes");
            let unit = format!("stat -c '%a %U:%G' /etc/systemd/system/{component}-prod.service");
            assert_eq!(on.on.lab.ssh(host, &unit), "600 root:root\n");
            on.on.lab.assert_confined(host, &[&format!("{component}-prod")]);
        }
        let list =
            "cd /etc/kubernetes-prod && find . -name '*.key' -printf '%m %u %p\\n' | sort -k3";
        let keys = on.on.lab.ssh(host, list);
        assert!(keys.contains("600 root ./pki/ca/ca.key"), "{keys}");
        assert!(keys.contains("600 kube-apiserver ./pki/sa.key"), "{keys}");
        assert!(keys.lines().all(|it| it.starts_with("600 ")), "{keys}");
    }

    let metrics = format!("curl -sf http://{}:2381/metrics", on.on.lab.address(0));
    assert!(on.on.lab.ssh(1, &metrics).contains("etcd_server_has_leader 1"));
    takes_snapshot_in_sandbox(&on);

    // One at a time, by the name of its host the leader last, and as graceful as it is meant to be.
    let pids = on.pids(1);
    on.spec(&[("a", 0), ("b", 1)], "scheduler = { extra_args = [\"--v=1\"] }");
    on.on.at.apply_until_clean();
    let after = on.pids(1);
    assert_eq!((&pids[..2], pids[2] == after[2]), (&after[..2], false));
    on.spec(&[("a", 0), ("b", 1)], "shutdown_delay = \"2s\"\nmetrics = \"node\"");
    thread::scope(|scope| {
        let applied = scope.spawn(|| on.on.at.apply_until_clean());
        while !applied.is_finished() {
            let ready = [0, 1].map(|it| on.status(it, "/readyz") == "200");
            assert!(ready[0] || ready[1], "both were away");
            thread::sleep(Duration::from_millis(200));
        }
    });

    for port in [10257, 10259] {
        let metrics = format!("curl -sk https://{}:{port}/metrics", on.on.lab.address(0));
        assert!(on.on.lab.ssh(1, &metrics).contains("Forbidden"), "open, and not anonymously");
    }

    // What systemd starts needs no administrator.
    on.on.lab.cut_power(1);
    on.on.lab.start(1);
    on.until_ready(1);
    on.on.at.apply_until_clean();

    on.spec(&[("b", 1), ("c", 2)], "shutdown_delay = \"2s\"\nmetrics = \"node\"");
    on.on.at.apply_until_clean();
    is_bare(&on, 0);
    on.until_ready(2);
    on.on.at.destroy();
    for host in [1, 2] {
        is_bare(&on, host);
    }
    for (host, before) in before.iter().enumerate() {
        crate::examples::leaves_what_is_documented(&on.on.lab, host, before);
    }
}

/// The service takes one by its schedule: those of an apply are taken outside it.
fn takes_snapshot_in_sandbox(on: &ControlPlaneEnv) {
    let backup = r#"resource "ha_etcd_backup" "this" {
      name       = "x"
      cluster    = ha_etcd_cluster.this.access
      schedule   = "* * * * *"
      retention  = { last = 2 }
      directory  = "/srv/etcd"
      on_destroy = "purge"
    }"#;
    fs::write(on.on.at.path("backup.tf"), backup).unwrap();
    on.on.at.apply();
    on.on.lab.assert_confined(0, &["etcd-store", "etcd-backup-store_x"]);
    on.on.lab.ssh(0, "rm /srv/etcd/*; systemctl restart etcd-backup-store_x");
    let has_one = || on.on.lab.ssh(0, "ls /srv/etcd").contains(".json").then_some(());
    until_within(LIMIT, "a snapshot", has_one);
    fs::remove_file(on.on.at.path("backup.tf")).unwrap();
}

/// Nothing runs, and no key is where it was.
#[track_caller]
fn is_bare(on: &ControlPlaneEnv, host: usize) {
    let left = on.on.lab.ssh(
        host,
        "ls -d /etc/kubernetes-prod /etc/systemd/system/kube-*-prod.service 2>/dev/null; pgrep -l kube- || true",
    );
    assert_eq!(left, "");
}
