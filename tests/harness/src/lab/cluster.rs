//! A cluster on the hosts of a lab. This file sets up etcd, and `control_plane`, `endpoint` and `nodes` add the other layers. `verbs` has
//! the actions of a user, such as an apply.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use serde_json::Value;

use crate::engine::Engine;
use crate::lab::Lab;
use crate::lab::program::run;
use crate::paths;
use crate::versions::ETCD;
use crate::workspace::Workspace;

/// The usual three members, on the first three hosts.
pub const ABC: [(&str, usize); 3] = [("a", 0), ("b", 1), ("c", 2)];
/// The argument that allows a destroy.
pub const UNPROTECTED: &str = "deletion_protection = false";

/// The hosts of a lab, with the engine's working directory.
pub struct Cluster {
    /// The engine's working directory.
    pub at: Workspace,
    /// The hosts.
    pub lab: Lab,
    programs: PathBuf,
}

/// The configuration of a member: its key, its host, and further arguments of both.
#[derive(Clone, Copy)]
pub struct Written<'a> {
    /// Its key in `members`.
    pub key: &'a str,
    /// The index of its host in the lab.
    pub host: usize,
    /// Further arguments of `host`.
    pub of_host: &'a str,
    /// Further arguments of the member.
    pub of_member: &'a str,
}

impl Cluster {
    /// Starts a lab, without a configuration. If this machine cannot run one, records why and returns `None`.
    pub fn new(engine: Engine, hosts: usize) -> Option<Self> {
        let lab = Lab::with_plain_hosts(hosts)?;
        let key = format!("private_key_file = \"{}\"", lab.key().display());
        Some(Self::on(lab, engine, "root", &key))
    }

    /// Creates the workspace for a lab. `key` is the argument of the provider's `ssh` object that selects the SSH key.
    pub fn on(lab: Lab, engine: Engine, user: &str, key: &str) -> Self {
        let artifacts = lab.directory().join("artifacts");
        fs::create_dir(&artifacts).unwrap();
        let programs = offer(&artifacts, ETCD);
        let block = format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
             provider \"ha\" {{\n  ssh = {{\n    user = \"{user}\"\n    {key}\n    known_hosts_file = \"{}\"\n    \
             connect_timeout = \"5s\"\n    boot_wait = \"60s\"\n  }}\n  artifacts = {{ directory = \"{}\" }}\n}}\n",
            lab.known_hosts().display(),
            artifacts.display(),
        );
        let mut at = Workspace::serving(engine, "ha", &block);
        let agents = std::env::var_os("HA_AGENT_DIRECTORY").expect("`make lab` builds the agents");
        at.environment.push(("HA_AGENT_DIRECTORY".to_owned(), agents.into()));
        // `LAB_LOG` keeps the provider's log, to find out why a test fails or is slow.
        if let Some(directory) = std::env::var_os("LAB_LOG") {
            let test = std::thread::current().name().unwrap_or("test").replace(':', "_");
            at.environment.push(("TF_LOG_PROVIDER".to_owned(), "INFO".into()));
            at.environment.push(("TF_LOG_PATH".to_owned(), PathBuf::from(directory).join(test)));
        }
        Self { at, lab, programs }
    }

    /// Returns the directory from which binaries are uploaded.
    pub fn artifacts(&self) -> PathBuf {
        self.lab.directory().join("artifacts")
    }

    /// Adds versions of etcd to the artifacts, which have only [`ETCD`] at first.
    pub fn offer_etcd(&self, versions: &[&str]) {
        for version in versions.iter().filter(|it| **it != ETCD) {
            offer(&self.artifacts(), version);
        }
    }

    /// Configures a cluster of these members, given by key and host. `more` has further arguments of the resource.
    pub fn spec(&self, version: &str, members: &[(&str, usize)], more: &str) {
        let members: Vec<_> = members.iter().map(|it| written(it.0, it.1)).collect();
        self.spec_of(version, &members, more);
    }

    /// Writes the configuration with these members; `more` are arguments of the cluster.
    pub fn spec_of(&self, version: &str, members: &[Written<'_>], more: &str) {
        let member = |it: &Written<'_>| {
            let Written { key, host, of_host, of_member } = it;
            let address = self.lab.address(*host);
            format!(
                "    {key} = {{\n      host = {{ address = \"{address}\"\n{of_host} }}\n{of_member}\n    }}\n"
            )
        };
        let members: String = members.iter().map(member).collect();
        self.at.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{version}\"\n  {more}\n  \
             members = {{\n{members}  }}\n}}\n"
        ));
    }

    /// Returns the host key of a machine, as an argument of `host`.
    pub fn host_key(&self, host: usize) -> String {
        let file = self.lab.hosts[host].root().join("etc/ssh/ssh_host_ed25519_key.pub");
        format!("host_key = \"{}\"", fs::read_to_string(file).unwrap().trim())
    }

    /// Runs `etcdctl` against a member with that member's credentials, and returns its output. It must succeed.
    #[track_caller]
    pub fn etcdctl(&self, host: usize, arguments: &[&str]) -> String {
        let printed = self.try_etcdctl(host, arguments);
        printed.unwrap_or_else(|err| panic!("h{host}: {arguments:?}: {err}"))
    }

    /// Runs `etcdctl` against the member on a host, which may fail.
    pub fn try_etcdctl(&self, host: usize, arguments: &[&str]) -> Result<String, String> {
        self.etcdctl_of("prod", host, arguments)
    }

    /// Like [`Self::try_etcdctl`], for the cluster named `cluster`.
    pub fn etcdctl_of(
        &self,
        cluster: &str,
        host: usize,
        arguments: &[&str],
    ) -> Result<String, String> {
        let output = self.etcdctl_command(cluster, host).args(arguments).output().unwrap();
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Returns `etcdctl` for the member of `cluster` on a host, with that member's credentials.
    pub fn etcdctl_command(&self, cluster: &str, host: usize) -> Command {
        let keys = self.lab.hosts[host].root().join(format!("etc/etcd-{cluster}"));
        let mut command = Command::new(self.programs.join("etcdctl"));
        command
            .args(["--command-timeout=8s", "--dial-timeout=3s"])
            .arg(format!("--endpoints=https://{}:2379", self.lab.address(host)))
            .arg(format!("--cacert={}", keys.join("ca.crt").display()))
            .arg(format!("--cert={}", keys.join("server.crt").display()))
            .arg(format!("--key={}", keys.join("server.key").display()));
        command
    }

    /// Returns the member list that the member on this host reports: each name, with true for a learner.
    pub fn members(&self, host: usize) -> BTreeMap<String, bool> {
        let printed = self.etcdctl(host, &["member", "list", "-w=json"]);
        let printed: Value = serde_json::from_str(&printed).unwrap();
        let all = printed["members"].as_array().unwrap().iter();
        let member = |it: &Value| {
            let name = it["name"].as_str().unwrap_or_default().to_owned();
            (name, it["isLearner"].as_bool().unwrap_or_default())
        };
        all.map(member).collect()
    }

    /// Returns the process id of a member, or "0" if it does not run.
    pub fn pid(&self, host: usize) -> String {
        self.lab.ssh(host, "systemctl show -p MainPID --value etcd-prod").trim().to_owned()
    }

    /// Returns the log of the members on these hosts from `since` on.
    pub fn journal(&self, hosts: &[usize], since: SystemTime) -> String {
        let since = since.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
        let command = format!("journalctl -q -u etcd-prod -o cat --since @{since:.3} || true");
        hosts.iter().map(|it| self.lab.ssh(*it, &command)).collect()
    }

    /// Asserts that leadership has changed only by transfer from `since` on.
    #[track_caller]
    pub fn assert_no_election(&self, hosts: &[usize], since: SystemTime) {
        let journal = self.journal(hosts, since);
        let won = journal.matches(" became leader at term ").count();
        let handed = journal.matches("received MsgTimeoutNow from").count();
        let lines = journal.lines().filter(|it| it.contains("\"logger\":\"raft\""));
        let lines: Vec<_> = lines.collect();
        assert!(won <= handed, "{won} leads won, {handed} handed over:\n{}", lines.join("\n"));
    }
}

/// Returns a member without further arguments.
pub fn written(key: &str, host: usize) -> Written<'_> {
    Written { key, host, of_host: "", of_member: "" }
}

/// Links the archive of a version into `directory`, and adds it to the checksum file there. Returns the directory with its binaries.
fn offer(directory: &Path, version: &str) -> PathBuf {
    let home = run(&paths::script("tools/fetch"), &["etcd", version]).unwrap();
    let home = PathBuf::from(home.trim());
    let mut sums =
        File::options().create(true).append(true).open(directory.join("SHA256SUMS")).unwrap();
    for line in fs::read_to_string(home.join("SHA256SUMS")).unwrap().lines() {
        let (_, name) = line.split_once("  ").unwrap();
        if home.join(name).exists() {
            symlink(home.join(name), directory.join(name)).unwrap();
            writeln!(sums, "{line}").unwrap();
        }
    }
    home
}
