//! A test environment with local hosts and the binaries of etcd.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rustix::process::Pid;
use serde_json::Value;

use crate::binaries::binaries;
use crate::engine::Engine;
use crate::local_hosts::{LocalHosts, processes_of};
use crate::run::Run;
use crate::versions::ETCD;

/// The names of the hosts.
pub const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// [`LocalHosts`] with etcd.
pub struct Local {
    hosts: LocalHosts,
    /// The directory with the binaries of etcd.
    pub programs: PathBuf,
}

impl Local {
    /// Creates the environment. If the binaries are unavailable, prints why and returns `None`.
    pub fn new(engine: Engine) -> Option<Self> {
        let programs = binaries("etcd", ETCD)?;
        let at = Self { hosts: LocalHosts::new(engine, 64), programs };
        let block = format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
             provider \"ha\" {{\n  artifacts = {{ directory = \"{}\" }}\n}}\n",
            at.programs.display()
        );
        at.provider(&block);
        Some(at)
    }

    /// Returns the address of a host. Each test process has its own addresses.
    pub fn address(&self, node: &str) -> String {
        let number = NODES.iter().zip(10..).find(|it| *it.0 == node).unwrap().1;
        self.number(number).to_string()
    }

    /// Configures a cluster of these members. `more` has further arguments of the resource.
    pub fn spec(&self, nodes: &[&str], more: &str) {
        let member = |it: &&str| self.element(it, self.address(it));
        let members: String = nodes.iter().map(member).collect();
        self.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{ETCD}\"\n  {more}\n  \
             members = {{\n{members}  }}\n}}\n"
        ));
    }

    /// Runs the engine with additional environment variables, and logs at level TRACE into `trace.log`. It must succeed.
    #[track_caller]
    pub fn run_with(&self, arguments: &[&str], environment: &[(&str, &Path)]) -> Run {
        let mut command = self.command(arguments);
        command.envs(environment.iter().copied());
        command.env("TF_LOG", "TRACE").env("TF_LOG_PATH", self.path("trace.log"));
        self.output(&arguments.join(" "), command).succeeds()
    }

    /// Applies through [`Self::run_with`]. The next plan is not checked, because outputs may change on their own.
    #[track_caller]
    pub fn apply_with(&self, environment: &[(&str, &Path)]) -> Run {
        self.run_with(&["apply", "-auto-approve"], environment)
    }

    /// Runs a destroy that must fail.
    #[track_caller]
    pub fn destroy_fails(&self) -> Run {
        self.run(&["destroy", "-auto-approve"]).fails()
    }

    /// Runs an import that must succeed.
    #[track_caller]
    pub fn import(&self, id: &str) -> Run {
        self.run(&["import", "ha_etcd_cluster.this", id]).succeeds()
    }

    /// Runs an import that must fail.
    #[track_caller]
    pub fn import_fails(&self, id: &str) -> Run {
        self.run(&["import", "ha_etcd_cluster.this", id]).fails()
    }

    /// Returns true if the engine supports import by identity.
    pub fn knows_identity(&self) -> bool {
        self.engine.knows_identity()
    }

    /// Returns the identity of the first resource in the state.
    pub fn identity(&self) -> Value {
        self.state()["resources"][0]["instances"][0]["identity"].clone()
    }

    /// Returns true if the state has no resources.
    pub fn is_empty(&self) -> bool {
        self.state()["resources"].as_array().is_none_or(Vec::is_empty)
    }

    /// Runs `etcdctl` against a member with that member's credentials, and returns its output. It must succeed.
    #[track_caller]
    pub fn etcdctl(&self, node: &str, arguments: &[&str]) -> String {
        let output = self.ask(node, arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Returns true if the member passes `etcdctl endpoint health`.
    pub fn serves(&self, node: &str) -> bool {
        self.ask(node, &["endpoint", "health"]).status.success()
    }

    fn ask(&self, node: &str, arguments: &[&str]) -> Output {
        self.command_of(node, arguments).output().unwrap()
    }

    /// Returns an `etcdctl` command for this member.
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

    /// Returns the processes of a host whose binary's name begins with `program`.
    pub fn processes(&self, node: &str, program: &str) -> Vec<Pid> {
        let root = format!("{}/", self.root(node).display());
        let all = processes_of(&root).into_iter();
        let runs_program = |process: &(Pid, String)| {
            let path = process.1.split(' ').next().unwrap_or_default();
            path.trim_end_matches('/').rsplit('/').next().is_some_and(|it| it.starts_with(program))
        };
        all.filter(runs_program).map(|(pid, _)| pid).collect()
    }
}

impl Deref for Local {
    type Target = LocalHosts;

    fn deref(&self) -> &LocalHosts {
        &self.hosts
    }
}
