//! A configuration that is run in place in the repository, as users get it. Nothing is written to its directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::directory::Directory;
use crate::paths;
use crate::run::Run;
use crate::versions::{ETCD, KUBERNETES};

/// A configuration directory of the repository. The state and the engine's data are kept in a temporary directory.
pub struct Published<'a> {
    on: &'a Directory,
    dir: &'a str,
    /// The input variables.
    pub variables: BTreeMap<&'a str, String>,
    /// The TSIG secret for a name server.
    pub secret: Option<String>,
}

impl<'a> Published<'a> {
    /// Installs the configuration's modules and asserts that it is valid. The provider takes binaries from the directory `programs`.
    pub fn new(on: &'a Directory, dir: &'a str, programs: &Path) -> Self {
        let variables = BTreeMap::from([
            ("artifacts_directory", programs.display().to_string()),
            ("etcd_version", ETCD.to_owned()),
            ("kubernetes_version", KUBERNETES.to_string()),
        ]);
        let at = Self { on, dir, variables, secret: None };
        at.run("get", &[]).succeeds();
        at.run("validate", &[]).succeeds();
        at
    }

    fn command(&self, verb: &str, arguments: &[&str]) -> Command {
        let mut command = self.on.bare();
        command.current_dir(paths::repository().join(self.dir));
        command.env("TF_DATA_DIR", self.on.path("data")).args([verb, "-no-color"]).args(arguments);
        for (name, value) in &self.variables {
            command.env(format!("TF_VAR_{name}"), value);
        }
        command.envs(self.secret.iter().map(|it| ("HA_TSIG_SECRET", it)));
        command
    }

    /// Runs the engine without the state.
    pub fn run(&self, verb: &str, arguments: &[&str]) -> Run {
        self.on.output(&format!("{verb} in {}", self.dir), self.command(verb, arguments))
    }

    /// Returns the engine's command with the state.
    pub fn command_on_state(&self, verb: &str, arguments: &[&str]) -> Command {
        let state = format!("-state={}", self.on.path("terraform.tfstate").display());
        self.command(verb, &[&[state.as_str(), "-input=false"], arguments].concat())
    }

    /// Runs the engine with the state.
    pub fn run_on_state(&self, verb: &str, arguments: &[&str]) -> Run {
        let command = self.command_on_state(verb, arguments);
        self.on.output(&format!("{verb} in {}", self.dir), command)
    }

    /// Applies, and asserts that the next plan is empty.
    #[track_caller]
    pub fn apply_until_clean(&self) -> Run {
        let run = self.run_on_state("apply", &["-auto-approve"]).succeeds();
        self.plan_is_empty();
        run
    }

    /// Asserts that a plan has no change.
    #[track_caller]
    pub fn plan_is_empty(&self) {
        self.run_on_state("plan", &["-detailed-exitcode"]).succeeds().prints("No changes.");
    }
}
