//! `terraform-provider-ha connect`: learns the clusters of some hosts, without a state and without Terraform.
#![expect(clippy::disallowed_methods, reason = "looks for a file of the user")]

use std::io;
use std::path::Path;

use planner::health::CommonCause;
use serde_json::{Value as Json, json};

use super::clusters::{self, Listing};
use super::knowledge::{Knowledge, selection};
use super::ssh_options::{HEADING, SshOptions};
use super::terminal::{Format, say};
use crate::lifecycle::import::host_of;
use crate::provider::host_model::HostModel;
use crate::provider::inventory::explained;
use crate::provider::to_saved_settings;

const ABOUT: &str = "\
One host of etcd or the control plane is enough to find both, and all that runs on their hosts. Also name one host of each node pool
or load balancer that has machines of its own. The options are saved for the other commands.

~/.ssh/config is read unless you name another file, such as /dev/null. A password for sudo comes from HA_SUDO_PASSWORD.";

/// The command line.
#[derive(Debug, clap::Args)]
#[command(after_help = ABOUT)]
pub(super) struct Arguments {
    /// A host of the cluster. Its user is used for all hosts
    #[arg(value_name = "[USER@]HOST[:PORT]", required = true, value_parser = host_of)]
    hosts: Vec<HostModel>,
    /// The provider's `install_directory`, if the cluster has one
    #[arg(long, value_name = "DIRECTORY")]
    install_directory: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    ssh: SshOptions,
    /// A bastion through which the hosts are reached. Repeat it for several hops
    #[arg(long, value_name = "[USER@]HOST[:PORT]", value_parser = host_of, help_heading = HEADING)]
    bastion: Vec<HostModel>,
    /// With accept-new, this and later commands trust the first key that a host presents. With strict, they ask
    #[arg(long, value_name = "POLICY", default_value = "strict", value_parser = ["strict", "accept-new"], help_heading = HEADING)]
    host_key_policy: String,
}

pub(super) async fn run(arguments: &Arguments) -> io::Result<String> {
    let hosts = arguments.hosts.iter().map(HostModel::to_stored).collect();
    let discovered = Knowledge::of_user()?.connect(&arguments.login()?, hosts).await?;
    let causes = CommonCause::group(&discovered.unreachable);
    if discovered.entries.is_empty() {
        let causes: Vec<String> = causes.iter().map(|cause| format!("{cause}.")).collect();
        let hint = if causes.is_empty() {
            "The hosts answer, but have no record of a finished apply. Name a host of etcd or the control plane."
        } else {
            "`terraform-provider-ha connect --help` lists the SSH options, such as `--host-key-policy accept-new`."
        };
        return Err(io::Error::other(format!(
            "No cluster was found.\n{}\n{hint}",
            causes.join("\n")
        )));
    }
    for cause in causes {
        say(&format!("Warning: cannot ask {cause}."));
    }
    let listings: Vec<Listing> = clusters::listings(selection::clusters(&discovered.entries));
    let next = "Next, run `terraform-provider-ha status`. To add a node pool or a load balancer that is not listed, connect to one of its hosts.";
    arguments.format.choose(&listings, format!("{}\n\n{next}", clusters::text(&listings)))
}

impl Arguments {
    /// Returns the login settings for the inventory.
    fn login(&self) -> io::Result<Json> {
        let mut ssh = self.ssh.arguments();
        if let Some(user) = self.hosts.iter().find_map(|host| host.user.known()) {
            ssh.entry("user".to_owned()).or_insert_with(|| user.as_str().into());
        }
        // With any such file, even an empty one, OpenSSH's default keys are tried.
        ssh.entry("config_file".to_owned()).or_insert_with(|| default_config().into());
        let bastion = |it: &HostModel| json!({"address": it.address.known(), "port": it.port.known(), "user": it.user.known()});
        if !self.bastion.is_empty() {
            ssh.insert("bastions".to_owned(), self.bastion.iter().map(bastion).collect());
        }
        let block = json!({"ssh": ssh, "install_directory": self.install_directory});
        let mut login =
            to_saved_settings(&block).map_err(|errors| io::Error::other(explained(&errors)))?;
        login["ssh"]["host_key_policy"] = self.host_key_policy.as_str().into();
        Ok(login)
    }
}

fn default_config() -> &'static str {
    let has_config =
        std::env::var("HOME").is_ok_and(|home| Path::new(&home).join(".ssh/config").exists());
    if has_config { "~/.ssh/config" } else { "/dev/null" }
}
