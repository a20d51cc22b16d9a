//! A control plane on the hosts of a lab: its configuration, and checks from outside.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::binaries::COMPONENTS;
use crate::engine::Engine;
use crate::lab::cluster::Cluster;
use crate::paths;
use crate::processes::until_within;
use crate::versions::{ETCD, KUBERNETES};

/// Timeout for readiness. Three hosts start at once on two cores.
pub const LIMIT: Duration = Duration::from_mins(2);

impl Cluster {
    /// Like [`Self::new`], with the binaries of Kubernetes among the artifacts.
    pub fn with_kubernetes(engine: Engine, hosts: usize) -> Option<Self> {
        Self::new(engine, hosts).inspect(|cluster| cluster.offer(KUBERNETES.as_str()))
    }

    /// Replaces the Kubernetes binaries in the artifacts by this version. Their file names have no version, so only one fits.
    pub fn offer(&self, version: &str) {
        self.offer_of("kubernetes", version);
    }

    /// Like [`Self::offer`], for any name that `scripts/tools/fetch` knows.
    pub fn offer_of(&self, name: &str, version: &str) {
        self.offer_output_of("tools/fetch", &[name, version]);
    }

    /// Adds the files in the directory that a script prints to the artifacts.
    pub fn offer_output_of(&self, script: &str, arguments: &[&str]) {
        let home = crate::lab::program::run(&paths::script(script), arguments).unwrap();
        for entry in fs::read_dir(PathBuf::from(home.trim())).unwrap() {
            let entry = entry.unwrap();
            let offered = self.artifacts().join(entry.file_name());
            let _ = fs::remove_file(&offered);
            symlink(entry.path(), offered).unwrap();
        }
    }

    /// Configures one etcd member on the first host, and nodes by key and host. `more` has further arguments of the control plane.
    pub fn spec_control_plane(&self, nodes: &[(&str, usize)], more: &str) {
        let address = |host| self.lab.address(host);
        let element = |it: &(&str, usize)| {
            format!("    {} = {{ host = {{ address = \"{}\" }} }}\n", it.0, address(it.1))
        };
        let (member, endpoint) = (element(&("e", 0)), address(0));
        let nodes: String = nodes.iter().map(element).collect();
        let more = crate::local_control_plane::with_recipients(more);
        self.at.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
             deletion_protection = false\n  members = {{\n{member}  }}\n}}\n\
             resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{KUBERNETES}\"\n  \
             endpoint = \"{endpoint}:6443\"\n  etcd = ha_etcd_cluster.this.access\n  \
             deletion_protection = false\n  {more}\n  nodes = {{\n{nodes}  }}\n}}\n"
        ));
    }

    /// Returns a property of a component's unit, as `systemctl show` prints it.
    pub fn shown(&self, host: usize, component: &str, property: &str) -> String {
        let command = format!("systemctl show -p {property} --value {component}-prod");
        self.lab.ssh(host, &command).trim().to_owned()
    }

    /// Returns the process ids of the [`COMPONENTS`] on a host.
    pub fn pids(&self, host: usize) -> [String; 3] {
        COMPONENTS.map(|it| self.shown(host, it, "MainPID"))
    }

    /// Returns the HTTP status of an anonymous request to an API server.
    pub fn http_status(&self, host: usize, path: &str) -> String {
        let output = Command::new("curl")
            .args(["-s", "-m", "5", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"])
            .arg(self.lab.hosts[host].root().join("etc/kubernetes-prod/pki/ca.crt"))
            .arg(format!("https://{}:6443{path}", self.lab.address(host)))
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until the API server on a host is ready.
    #[track_caller]
    pub fn until_ready(&self, host: usize) {
        let is_ready = || (self.http_status(host, "/readyz") == "200").then_some(());
        until_within(LIMIT, &format!("h{host} is ready"), is_ready);
    }
}
