//! A directory in which an engine runs, with a configuration and a state.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::binaries::provider;
use crate::engine::Engine;
use crate::paths;
use crate::run::Run;

/// A temporary working directory of an engine. The workspaces of all test suites build on it.
pub struct Directory {
    /// The engine that runs in the directory.
    pub engine: Engine,
    /// Additional environment variables for the engine.
    pub environment: Vec<(String, PathBuf)>,
    /// The `dev_overrides`: the directory of each provider, by source address.
    overridden: Mutex<BTreeMap<String, PathBuf>>,
    dir: TempDir,
}

impl Directory {
    /// Creates an empty directory. The caller must then call [`Self::providers`].
    pub fn new(engine: Engine) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { engine, environment: Vec::new(), overridden: Mutex::default(), dir }
    }

    /// Creates a directory that uses the built provider `ha` through `dev_overrides`, so that `init` is not needed.
    pub fn with_ha(engine: Engine) -> Self {
        let at = Self::new(engine);
        at.overrides(&paths::built());
        at
    }

    /// Makes the engine take the provider `ha` from the directory `provider`.
    pub fn overrides(&self, provider: &Path) {
        self.add_override("terraform-ha/ha", provider);
    }

    /// Adds a real provider, such as `hashicorp/helm`, to the `dev_overrides`. If it is unavailable, prints why and returns false.
    #[must_use]
    pub fn with_provider(&self, source: &str) -> bool {
        let Some(directory) = provider(source) else { return false };
        self.add_override(source, &directory);
        true
    }

    fn add_override(&self, source: &str, directory: &Path) {
        let mut all = self.overridden.lock().unwrap();
        all.insert(source.to_owned(), directory.to_owned());
        let lines =
            all.iter().map(|(source, it)| format!("    \"{source}\" = \"{}\"", it.display()));
        let lines = lines.collect::<Vec<_>>().join("\n");
        self.providers(&format!("  dev_overrides {{\n{lines}\n  }}\n  direct {{}}"));
    }

    /// Writes the content of `provider_installation` into the CLI configuration.
    pub fn providers(&self, hcl: &str) {
        fs::write(self.path("rc"), format!("provider_installation {{\n{hcl}\n}}")).unwrap();
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces `provider.tf`.
    pub fn provider(&self, hcl: &str) {
        fs::write(self.path("provider.tf"), hcl).unwrap();
    }

    /// Replaces `main.tf`.
    pub fn config(&self, hcl: &str) {
        fs::write(self.path("main.tf"), hcl).unwrap();
    }

    /// Returns the engine's command, without arguments.
    pub fn bare(&self) -> Command {
        let mut command = self.engine.command();
        command.current_dir(self.dir.path()).env("TF_CLI_CONFIG_FILE", self.path("rc"));
        // Providers log their applies there. Keep those logs out of the developer's home.
        command.env("XDG_STATE_HOME", self.path("state-home"));
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Returns the engine's command with these arguments.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let (verb, rest) = arguments.split_first().unwrap();
        // Flags go between the subcommand and its operands.
        let flags: &[&str] = match *verb {
            "providers" => &[],
            "init" | "plan" | "apply" | "destroy" | "import" => &["-no-color", "-input=false"],
            _ => &["-no-color"],
        };
        let mut command = self.bare();
        command.arg(verb).args(flags).args(rest);
        command
    }

    /// Returns the provider's binary with these arguments, for the resources of this directory.
    pub fn provider_command(&self, arguments: &[&str]) -> Command {
        self.command_of_provider_in(&crate::paths::built(), arguments)
    }

    /// Like [`Self::provider_command`], for the provider in another directory.
    pub fn command_of_provider_in(&self, directory: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(directory.join("terraform-provider-ha"));
        command.args(arguments).env("XDG_STATE_HOME", self.path("state-home"));
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Runs a command of the provider for the resources of this directory.
    pub fn subcommand(&self, arguments: &[&str]) -> Run {
        Run::new(&arguments.join(" "), &self.provider_command(arguments).output().unwrap())
    }

    /// Runs a command to completion. `what` labels its output in failure messages.
    pub fn output(&self, what: &str, mut command: Command) -> Run {
        Run::new(what, &command.output().unwrap_or_else(|err| self.engine.explain(&err)))
    }

    /// Runs the engine to completion, whatever its exit status.
    pub fn run(&self, arguments: &[&str]) -> Run {
        self.output(&arguments.join(" "), self.command(arguments))
    }

    /// Runs a command of the engine that must succeed, and returns its duration. Writes the provider's log, which has timestamps, to
    /// `files` with the extension `log`, and the output to `files` with the extension `out`.
    #[track_caller]
    pub fn run_logged(&self, arguments: &[&str], files: &Path) -> Duration {
        let log = files.with_extension("log");
        fs::create_dir_all(files.parent().unwrap()).unwrap();
        // The engine appends to its log.
        fs::write(&log, "").unwrap();
        let mut command = self.command(arguments);
        command.env("TF_LOG_PROVIDER", "TRACE").env("TF_LOG_PATH", &log);
        let began = Instant::now();
        let run = self.output(&arguments.join(" "), command);
        let took = began.elapsed();
        fs::write(files.with_extension("out"), &run.text).unwrap();
        run.succeeds();
        took
    }

    /// Runs a plan that must succeed.
    #[track_caller]
    pub fn plan(&self) -> Run {
        self.run(&["plan"]).succeeds()
    }

    /// Runs a plan that must fail.
    #[track_caller]
    pub fn plan_fails(&self) -> Run {
        self.run(&["plan"]).fails()
    }

    /// Asserts that a plan has no change.
    #[track_caller]
    pub fn plan_is_empty(&self) {
        self.run(&["plan", "-detailed-exitcode"]).plans_nothing();
    }

    /// Runs an apply that must succeed.
    #[track_caller]
    pub fn apply(&self) -> Run {
        self.run(&["apply", "-auto-approve"]).succeeds()
    }

    /// Runs an apply that must fail.
    #[track_caller]
    pub fn apply_fails(&self) -> Run {
        self.run(&["apply", "-auto-approve"]).fails()
    }

    /// Applies, and asserts that the next plan is empty.
    #[track_caller]
    pub fn apply_until_clean(&self) -> Run {
        let run = self.apply();
        self.plan_is_empty();
        run
    }

    /// Runs a destroy that must succeed.
    #[track_caller]
    pub fn destroy(&self) -> Run {
        self.run(&["destroy", "-auto-approve"]).succeeds()
    }

    /// Returns the parsed state file.
    #[track_caller]
    pub fn state(&self) -> Value {
        let state = fs::read(self.path("terraform.tfstate")).unwrap();
        serde_json::from_slice(&state).unwrap()
    }

    /// Returns a resource's instance in the state: attributes, private data, identity and status.
    #[track_caller]
    pub fn stored_of(&self, ty: &str, name: &str) -> Option<Value> {
        let state = self.state();
        let resources = state["resources"].as_array().unwrap();
        let is_wanted = |it: &&Value| it["type"] == ty && it["name"] == name;
        resources.iter().find(is_wanted)?["instances"].get(0).cloned()
    }
}
