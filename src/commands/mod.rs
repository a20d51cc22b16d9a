//! Subcommands of the provider binary that an operator runs without Terraform.

mod abandon;
mod clusters;
mod connect;
mod knowledge;
mod kubeconfig;
mod migrate;
mod operate;
mod snapshots;
mod ssh_options;
mod status;
mod support;
mod terminal;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;

use self::terminal::{Format, Query, report};

const NAME: &str = "terraform-provider-ha";

const ABOUT: &str = "terraform-provider-ha is a provider for Terraform and OpenTofu, which start it automatically.
Run it by hand for the commands below. They work on the clusters that you have planned, applied or connected to on this machine.";

const USE_IN_CONFIGURATION: &str = concat!(
    "To use the provider, put this into a configuration and run `terraform init` or `tofu init`:

  terraform {
    required_providers {
      ha = {
        source  = \"terraform-ha/ha\"
        version = \"",
    env!("CARGO_PKG_VERSION"),
    "\"
      }
    }
  }"
);

#[derive(Debug, Parser)]
#[command(name = NAME, bin_name = NAME, version, about = ABOUT, after_help = USE_IN_CONFIGURATION, arg_required_else_help = true)]
struct CommandLine {
    /// Serve in the foreground until Ctrl-C, for a debugger; prints how to attach to it
    #[arg(long, exclusive = true)]
    debug: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Learn the clusters of some hosts, so that the other commands work without Terraform
    Connect(Box<connect::Arguments>),
    /// List the known clusters with their endpoints, as they were last seen
    Clusters(Format),
    /// Remove a cluster from the list of known clusters
    Forget {
        /// The `name` of the cluster
        name: String,
        #[command(flatten)]
        format: Format,
    },
    /// Say whether the API answers, what has failed and what to do
    Status(status::Arguments),
    /// Show the steps of the running apply, or of the next one, until it ends
    Watch,
    /// Print an administrator's kubeconfig
    Kubeconfig(kubeconfig::Arguments),
    /// List the snapshots of etcd with their times, sizes and places
    Snapshots(Query),
    #[command(flatten)]
    Operate(operate::Command),
    /// Write versions, units, logs and status of all hosts into an archive, without secrets
    Support(Query),
    /// Read a kubeadm cluster, and write the configuration that takes it over
    Migrate(migrate::Arguments),
    /// List the creates that have stopped halfway, or remove one from its hosts
    Abandon(abandon::Arguments),
    /// Print the script that completes commands in a shell
    Completion {
        /// The shell, for example in `source <(terraform-provider-ha completion bash)`
        shell: Shell,
    },
}

/// Returns the definitions of all commands, from which their help and their reference page are generated.
pub fn definitions() -> clap::Command {
    CommandLine::command()
}

/// Runs the command that the arguments select, and returns its exit code. Returns `None` if the plugin library has to take over, as
/// for `watch` and `--debug`.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let line = match CommandLine::try_parse_from(with_two_dashes(arguments)) {
        Ok(line) => line,
        Err(error) => {
            // If the output is closed, the exit code still reports a mistake.
            let _ = error.print();
            return Some(ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2)));
        }
    };
    Some(match line.command? {
        Command::Watch => return None,
        Command::Status(arguments) => status::run(&arguments),
        Command::Operate(command) => operate::run(&command),
        Command::Connect(arguments) => report(connect::run(&arguments)),
        Command::Clusters(format) => report(async { clusters::list(&format) }),
        Command::Forget { name, format } => report(async { clusters::forget(&name, &format) }),
        Command::Kubeconfig(arguments) => report(kubeconfig::run(&arguments)),
        Command::Snapshots(arguments) => report(snapshots::run(&arguments)),
        Command::Support(arguments) => report(support::run(&arguments)),
        Command::Migrate(arguments) => migrate::run(arguments),
        Command::Abandon(arguments) => abandon::run(arguments),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut definitions(), NAME, &mut script);
            io::stdout().write_all(&script).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
    })
}

/// Accepts the options that Terraform and other Go binaries write with one dash. Words after `--` belong to another program.
fn with_two_dashes(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments = Vec::from_iter(arguments);
    for argument in arguments.iter_mut().take_while(|argument| *argument != "--") {
        match argument.to_str() {
            Some("-v") => *argument = "--version".into(),
            Some(option @ ("-debug" | "-help" | "-json" | "-version")) => {
                *argument = format!("-{option}").into();
            }
            _ => {}
        }
    }
    arguments
}

/// Runs a future on a new runtime, which does not wait for its other tasks: a hung agent must not keep the process from exiting.
fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(future);
    runtime.shutdown_background();
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn parse(line: &str) -> Result<Command, String> {
        let words = [NAME].into_iter().chain(line.split_whitespace()).map(OsString::from);
        let parsed = CommandLine::try_parse_from(with_two_dashes(words))
            .map_err(|error| error.to_string())?;
        parsed.command.ok_or_else(|| "no command".to_owned())
    }

    #[test]
    fn has_consistent_definitions() {
        definitions().debug_assert();
    }

    #[test]
    fn reads_options_with_one_dash_except_in_maintenance_command() {
        assert!(parse("status a b c d -json").is_ok());
        assert!(
            format!("{:?}", parse("maintain a -- tool -json")).contains(r#"["tool", "-json"]"#)
        );
    }

    #[test]
    fn names_each_mistake() {
        for (line, expected) in [
            ("stauts", "'status'"),
            ("restart etdc", "'etcd'"),
            ("status --yaml", "unexpected argument '--yaml'"),
            ("maintain a", "--reboot"),
            ("suspend a --drain-timeout soon", "--drain-timeout"),
            ("connect ops@a:ssh", "is not a port"),
            ("connect a --host-key-policy yes", "accept-new"),
            ("kubeconfig --ttl 2d", "from `10m` to `24h`"),
            ("abandon 6f --lost", "a value is required"),
            ("abandon 6f 7a", "unexpected argument '7a'"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
