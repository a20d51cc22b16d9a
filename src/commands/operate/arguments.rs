//! The command lines of the operations, and their conversion.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use planner::node_pool::eviction::DrainPolicy;
use planner::operation::Role;
use tfplugin::diagnostics::Diagnostic;

use crate::commands::terminal::ClusterOption;
use crate::drivers::operation::{Cluster, Operation, SnapshotRequest, maintenance};
use crate::drivers::random_id;
use crate::lifecycle::operation::{key, keys, ordered_keys};

const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong or unconfirmed request, 3 refused as unsafe, 130 interrupted.
Ctrl-C stops after the current step.";

#[derive(Debug, Subcommand)]
pub(in crate::commands) enum Command {
    /// Take a snapshot of etcd with its backup
    Snapshot {
        /// The name of the backup, if the cluster has several
        #[arg(long, value_name = "NAME")]
        backup: Option<String>,
        /// Also copy the verified snapshot to this new file. It stays encrypted if the backup encrypts
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Defragment the members of etcd one at a time, the leader last
    Defragment {
        /// The members to defragment. Default: all
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Restart etcd, the control plane's components or the load balancers, one host at a time
    Restart {
        /// The layer to restart
        #[arg(ignore_case = true)]
        layer: LayerArgument,
        /// The hosts on which to restart it. Default: all
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Run a command, a reboot or both on some hosts, one at a time and out of service
    Maintain {
        /// The hosts, in the order in which they are maintained
        #[arg(value_name = "HOST", required = true)]
        hosts: Vec<String>,
        /// Reboot each host after the command
        #[arg(long, required_unless_present = "command")]
        reboot: bool,
        /// A binary and its arguments, run as root without a shell
        #[arg(last = true)]
        command: Vec<String>,
        #[command(flatten)]
        drain: Drain,
        #[command(flatten)]
        common: Common,
    },
    /// Take one host out of service until it is resumed, also across reboots
    Suspend {
        /// The name of the host in the configuration
        host: String,
        #[command(flatten)]
        drain: Drain,
        #[command(flatten)]
        common: Common,
    },
    /// Put a suspended host back into service
    Resume {
        /// The name of the host in the configuration
        host: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(in crate::commands) enum LayerArgument {
    Etcd,
    #[value(alias = "control_plane")]
    ControlPlane,
    #[value(alias = "load_balancer")]
    LoadBalancer,
}

#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(in crate::commands) struct Common {
    #[command(flatten)]
    pub(super) cluster: ClusterOption,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Print the result as JSON. Steps and progress go to standard error
    #[arg(long)]
    pub(super) json: bool,
    /// The time limit, including the wait for a running apply
    #[arg(long, value_name = "DURATION", default_value = "8h", value_parser = duration)]
    pub(super) timeout: Duration,
}

#[derive(Debug, Args)]
pub(in crate::commands) struct Drain {
    /// The longest wait for the pods of one node to be evicted
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    drain_timeout: Duration,
    /// Also evict pods without a controller, and delete the pods that remain after the drain timeout
    #[arg(long)]
    force_drain: bool,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    tfplugin::model::parse_duration(text)
        .map_err(|_| "expected a duration such as 90s, 10m or 1h30m")
}

impl Drain {
    fn policy(&self) -> DrainPolicy {
        DrainPolicy {
            timeout: self.drain_timeout,
            force: self.force_drain,
            options: planner::node_pool::eviction::Options::Flags,
        }
    }
}

impl Command {
    pub(super) fn common(&self) -> &Common {
        match self {
            Self::Snapshot { common, .. }
            | Self::Defragment { common, .. }
            | Self::Restart { common, .. }
            | Self::Maintain { common, .. }
            | Self::Suspend { common, .. }
            | Self::Resume { common, .. } => common,
        }
    }

    /// Converts the command into an operation on the machines of `cluster`.
    pub(super) fn operation(&self, cluster: &Cluster) -> Result<Operation, Diagnostic> {
        Ok(match self {
            Self::Snapshot { backup, output, .. } => Operation::Snapshot(SnapshotRequest {
                backup: backup.clone(),
                output: output.clone(),
            }),
            Self::Defragment { hosts, .. } => Operation::Defragment(keys(cluster, hosts)?),
            Self::Restart { layer, hosts, .. } => {
                let role = match layer {
                    LayerArgument::Etcd => Role::Etcd,
                    LayerArgument::ControlPlane => Role::ControlPlane,
                    LayerArgument::LoadBalancer => Role::LoadBalancer,
                };
                Operation::Restart { role, hosts: keys(cluster, hosts)? }
            }
            Self::Maintain { hosts, reboot, command, drain, .. } => {
                if command.first().is_some_and(|program| !maintenance::Request::is_program(program))
                {
                    return Err(invalid_command());
                }
                Operation::Maintain(maintenance::Request {
                    id: random_id().map_err(|reason| {
                        Diagnostic::error("Cannot generate an ID for the maintenance", reason)
                    })?,
                    order: ordered_keys(cluster, hosts)?,
                    command: command.clone(),
                    reboots: *reboot,
                    drain: drain.policy(),
                })
            }
            Self::Suspend { host, drain, .. } => {
                Operation::Suspend { host: key(cluster, host)?, drain: drain.policy() }
            }
            Self::Resume { host, .. } => Operation::Resume(key(cluster, host)?),
        })
    }
}

fn invalid_command() -> Diagnostic {
    let detail = "The first word after `--` must be the name or absolute path of a binary. For a script, write `-- sh -c '…'`.";
    Diagnostic::error("Invalid maintenance command", detail)
}
