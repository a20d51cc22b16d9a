//! etcd and a control plane on the same three local hosts, either configured through the provider or started by scripts.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, NODES, PORT};
use harness::local_hosts::processes_of;
use harness::versions::{ETCD, KUBERNETES};
use rustix::process::{Signal, kill_process};

use crate::report::{Result, done};

/// The last octets of the addresses of the hosts that scripts set up.
const HAND: [u8; 3] = [31, 32, 33];

/// Creates the environment for the provider's side.
pub(crate) fn new_environment() -> Result<ControlPlaneEnv> {
    ControlPlaneEnv::new(Engine::Terraform)
        .ok_or_else(|| "there are no programs to measure with".into())
}

fn elements(on: &ControlPlaneEnv, nodes: &[&str]) -> String {
    nodes.iter().map(|it| on.element(it, on.address(it))).collect()
}

/// Returns the HCL of an etcd cluster of these members. `more` has further arguments of the resource.
pub(crate) fn etcd(on: &ControlPlaneEnv, nodes: &[&str], more: &str) -> String {
    let members = elements(on, nodes);
    format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
         deletion_protection = false\n  {more}\n  members = {{\n{members}  }}\n}}\n"
    )
}

/// Returns the HCL of a backup of that cluster, whose snapshots stay on the hosts.
pub(crate) fn backup(trigger: &str) -> String {
    format!(
        "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"0 0 1 1 *\"\n  retention = {{ last = 1 }}\n  directory = \"/srv/etcd\"\n  \
         triggers = {{ it = \"{trigger}\" }}\n}}\n"
    )
}

/// Returns the HCL of a control plane on three hosts.
pub(crate) fn control_plane(on: &ControlPlaneEnv) -> String {
    let nodes = elements(on, &NODES);
    format!(
        "resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{KUBERNETES}\"\n  \
         endpoint = \"{}:{PORT}\"\n  etcd = ha_etcd_cluster.this.access\n  deletion_protection = false\n  \
         recovery_recipients = []\n  nodes = {{\n{nodes}  }}\n}}\n",
        on.address("a")
    )
}

/// Returns the directory with the keys of a member of the provider's cluster.
pub(crate) fn keys(on: &ControlPlaneEnv, node: &str) -> PathBuf {
    on.root(node).join("etc/etcd-store")
}

/// Returns an `etcdctl` command for a member of the provider's cluster.
pub(crate) fn etcdctl(on: &ControlPlaneEnv, node: &str, arguments: &[&str]) -> Command {
    let keys = keys(on, node);
    let mut command = Command::new(on.path("programs/etcdctl"));
    command
        .arg(format!("--endpoints=https://{}:2379", on.address(node)))
        .arg(format!("--cacert={}", keys.join("ca.crt").display()))
        .arg(format!("--cert={}", keys.join("server.crt").display()))
        .arg(format!("--key={}", keys.join("server.key").display()))
        .args(arguments);
    command
}

/// Writes a key through a member of the provider's cluster, which needs a quorum.
pub(crate) fn write(on: &ControlPlaneEnv, node: &str) -> Result<()> {
    done(&mut etcdctl(on, node, &["put", "written", node]))
}

/// Checks once, without waiting, that every API server of the provider's control plane is ready.
pub(crate) fn is_ready(on: &ControlPlaneEnv) -> Result<()> {
    match NODES.iter().find(|it| on.status(it, "/readyz") != "200") {
        Some(node) => Err(format!("the API server on {node} is not ready").into()),
        None => Ok(()),
    }
}

/// The cluster that the `by-hand` scripts start. Dropping it kills its processes.
pub(crate) struct Hand {
    root: PathBuf,
    addresses: [IpAddr; 3],
}

impl Hand {
    /// Prepares the directory, and addresses that differ from those of the provider's cluster.
    pub(crate) fn new(on: &ControlPlaneEnv) -> Result<Self> {
        let root = on.path("hosts/hand");
        fs::create_dir_all(&root)?;
        Ok(Self { root, addresses: HAND.map(|it| on.number(it)) })
    }

    fn run(&self, script: &str, arguments: &[&Path]) -> Result<()> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches").join(script);
        let mut command = Command::new(script);
        command.arg(&self.root).args(arguments);
        done(command.args(self.addresses.map(|it| it.to_string())))
    }

    /// Starts etcd on bare hosts, and waits until all members accept writes.
    pub(crate) fn etcd(&self) -> Result<()> {
        let programs = binaries("etcd", ETCD).ok_or("there is no etcd")?;
        self.run("by-hand.sh", &[&programs, Path::new(ETCD)])
    }

    /// Starts the control plane, and waits until the API servers are ready and leaders are elected.
    pub(crate) fn control_plane(&self) -> Result<()> {
        let programs =
            binaries("kubernetes", KUBERNETES.as_str()).ok_or("there is no Kubernetes")?;
        self.run("by-hand-kubernetes.sh", &[&programs, Path::new("api.example.test")])
    }

    /// Saves a snapshot of the first member, compressed like the provider's.
    pub(crate) fn snapshot(&self, into: &Path) -> Result<()> {
        let (host, plain) = (self.root.join("m1"), into.with_extension(""));
        let pki = host.join("pki");
        let mut command = Command::new(host.join("lib/etcdctl"));
        command
            .arg(format!("--endpoints=https://{}:2379", self.addresses[0]))
            .arg(format!("--cacert={}", pki.join("ca.crt").display()))
            .arg(format!("--cert={}", pki.join("server.crt").display()))
            .arg(format!("--key={}", pki.join("server.key").display()))
            .args(["snapshot", "save"])
            .arg(&plain);
        done(&mut command)?;
        done(Command::new("zstd").args(["-qf", "--rm"]).arg(&plain).arg("-o").arg(into))
    }

    /// Replaces the cluster's data by a snapshot.
    pub(crate) fn restore(&self, snapshot: &Path) -> Result<()> {
        self.run("by-hand-restore.sh", &[snapshot])
    }
}

impl Drop for Hand {
    fn drop(&mut self) {
        for (pid, _) in processes_of(&format!("{}/", self.root.display())) {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}
