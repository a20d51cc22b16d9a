//! The two engines, Terraform and OpenTofu, and their capabilities.

use std::env;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::{Command, Stdio};

use serde_json::Value;

/// The program that drives the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// HashiCorp Terraform.
    Terraform,
    /// OpenTofu.
    Tofu,
}

impl Engine {
    /// Returns the path or name of the binary.
    pub fn program(self) -> OsString {
        let (variable, name) = match self {
            Self::Terraform => ("TERRAFORM", "terraform"),
            Self::Tofu => ("TOFU", "tofu"),
        };
        env::var_os(variable).unwrap_or_else(|| name.into())
    }

    /// Returns the default registry, for source addresses without a host.
    pub fn registry(self) -> &'static str {
        match self {
            Self::Terraform => "registry.terraform.io",
            Self::Tofu => "registry.opentofu.org",
        }
    }

    /// Returns true if the engine supports resource identity, which `import` blocks can name.
    pub fn knows_identity(self) -> bool {
        (1, 12) <= self.version()
    }

    /// Returns true if the engine can parse `action` blocks.
    pub fn knows_actions(self) -> bool {
        self == Self::Terraform && (1, 14) <= self.version()
    }

    /// Returns the major and minor version.
    fn version(self) -> (u32, u32) {
        let mut asked = self.command();
        asked.args(["version", "-json"]).env("TF_CLI_CONFIG_FILE", "/dev/null");
        let answer = asked.output().unwrap_or_else(|err| self.explain(&err)).stdout;
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        let mut numbers = answer["terraform_version"].as_str().unwrap().split('.');
        let mut next = || numbers.next().unwrap().parse().unwrap();
        (next(), next())
    }

    /// Returns the engine's command, without the inherited environment variables that would affect it or the provider.
    pub fn command(self) -> Command {
        let mut command = Command::new(self.program());
        let ours = ["TF_", "TOFU_", "PROBE_", "HA_", "SSH_"];
        for (key, _) in env::vars_os() {
            if key.to_str().is_some_and(|key| ours.iter().any(|it| key.starts_with(it))) {
                command.env_remove(key);
            }
        }
        command.env("CHECKPOINT_DISABLE", "1").stdin(Stdio::null());
        command
    }

    /// Panics with the reason why the engine could not be started, and the remedy.
    pub fn explain(self, err: &std::io::Error) -> ! {
        let program = self.program();
        let program = program.display();
        match err.kind() {
            ErrorKind::NotFound => panic!(
                "{self:?} is not installed as {program}: run `scripts/setup`, or name the program by \
                 its whole path in the environment variable TERRAFORM or TOFU"
            ),
            _ => panic!("{program} cannot be started: {err}"),
        }
    }
}
