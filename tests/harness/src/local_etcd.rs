//! A directory with a configuration, directories that stand for hosts, and the binaries of etcd.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rustix::process::Pid;
use serde_json::Value;

use crate::binaries::binaries;
use crate::engine::Engine;
use crate::local_hosts::{LocalHosts, processes_of};
use crate::run::Run;

/// The version of etcd.
pub const VERSION: &str = "3.6.16";
/// The names of the hosts.
pub const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// [`LocalHosts`] with etcd.
pub struct Local {
    hosts: LocalHosts,
    /// The directory with the binaries of etcd.
    pub programs: PathBuf,
}

impl Local {
    /// None: there are no binaries, and that is reported.
    pub fn new(engine: Engine) -> Option<Self> {
        let programs = binaries("etcd", VERSION)?;
        let at = Self { hosts: LocalHosts::new(engine, 64), programs };
        let block = format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
             provider \"ha\" {{\n  artifacts = {{ directory = \"{}\" }}\n}}\n",
            at.programs.display()
        );
        at.provider(&block);
        Some(at)
    }

    /// One of its own for each test process, below those of other tests.
    pub fn address(&self, node: &str) -> String {
        let number = NODES.iter().zip(10..).find(|it| *it.0 == node).unwrap().1;
        self.number(number).to_string()
    }

    /// A cluster of these members; `more` are arguments.
    pub fn spec(&self, nodes: &[&str], more: &str) {
        let member = |it: &&str| self.element(it, self.address(it));
        let members: String = nodes.iter().map(member).collect();
        self.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{VERSION}\"\n  {more}\n  \
             members = {{\n{members}  }}\n}}\n"
        ));
    }

    /// With more in the environment, and all that engine and provider log in `trace.log`.
    #[track_caller]
    pub fn run_with(&self, arguments: &[&str], environment: &[(&str, &Path)]) -> Run {
        let mut command = self.command(arguments);
        command.envs(environment.iter().copied());
        command.env("TF_LOG", "TRACE").env("TF_LOG_PATH", self.path("trace.log"));
        self.output(&arguments.join(" "), command).succeeds()
    }

    /// The same for an apply whose outputs may change on their own.
    #[track_caller]
    pub fn apply_with(&self, environment: &[(&str, &Path)]) -> Run {
        self.run_with(&["apply", "-auto-approve"], environment)
    }

    /// A destroy that must fail.
    #[track_caller]
    pub fn destroy_fails(&self) -> Run {
        self.run(&["destroy", "-auto-approve"]).fails()
    }

    /// An import that must succeed.
    #[track_caller]
    pub fn import(&self, id: &str) -> Run {
        self.run(&["import", "ha_etcd_cluster.this", id]).succeeds()
    }

    /// An import that must fail.
    #[track_caller]
    pub fn import_fails(&self, id: &str) -> Run {
        self.run(&["import", "ha_etcd_cluster.this", id]).fails()
    }

    /// Whether the engine imports by identity.
    pub fn knows_identity(&self) -> bool {
        self.engine.knows_identity()
    }

    /// The identity in the state.
    pub fn identity(&self) -> Value {
        self.state()["resources"][0]["instances"][0]["identity"].clone()
    }

    /// Whether the state has nothing.
    pub fn is_empty(&self) -> bool {
        self.state()["resources"].as_array().is_none_or(Vec::is_empty)
    }

    /// What etcdctl prints of a member, with the credentials of that member.
    #[track_caller]
    pub fn etcdctl(&self, node: &str, arguments: &[&str]) -> String {
        let output = self.ask(node, arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Whether it commits what it is asked.
    pub fn serves(&self, node: &str) -> bool {
        self.ask(node, &["endpoint", "health"]).status.success()
    }

    fn ask(&self, node: &str, arguments: &[&str]) -> Output {
        self.command_of(node, arguments).output().unwrap()
    }

    /// etcdctl, asking this member.
    pub fn command_of(&self, node: &str, arguments: &[&str]) -> Command {
        let keys = self.root(node).join("etc/etcd-prod");
        let mut command = Command::new(self.programs.join("etcdctl"));
        command
            .arg(format!("--endpoints=https://{}:2379", self.address(node)))
            .arg(format!("--cacert={}", keys.join("ca.crt").display()))
            .arg(format!("--cert={}", keys.join("server.crt").display()))
            .arg(format!("--key={}", keys.join("server.key").display()))
            .args(arguments);
        command
    }

    /// Processes of a node whose binary has this name.
    pub fn processes(&self, node: &str, program: &str) -> Vec<Pid> {
        let root = format!("{}/", self.root(node).display());
        let all = processes_of(&root).into_iter();
        let is_it = |it: &(Pid, String)| {
            let path = it.1.split(' ').next().unwrap_or_default();
            path.trim_end_matches('/').rsplit('/').next().is_some_and(|it| it.starts_with(program))
        };
        all.filter(is_it).map(|(pid, _)| pid).collect()
    }
}

impl Deref for Local {
    type Target = LocalHosts;

    fn deref(&self) -> &LocalHosts {
        &self.hosts
    }
}
