//! The provider binary, started by Terraform or OpenTofu.

use std::process::ExitCode;

use terraform_provider_ha::commands::{status, support};
use terraform_provider_ha::resources::registry;
use tfplugin::serve::{About, Command, run_with_commands};
use tfplugin::service::Service;

const ABOUT: About = About {
    address: "registry.terraform.io/terraform-ha/ha",
    name: "ha",
    version: env!("CARGO_PKG_VERSION"),
    crates: &["terraform_provider_ha", "clients", "host"],
};

const STATUS: Command = Command {
    name: "status",
    help: "check all hosts and layers; exits with 1 if a layer is degraded; takes --json and names",
    run: status::run,
};

const SUPPORT: Command = Command {
    name: "support",
    help: "write versions, units, logs and status of all hosts into an archive, without secrets",
    run: support::run,
};

fn main() -> ExitCode {
    run_with_commands(&ABOUT, &[STATUS, SUPPORT], |lifecycle| Service::new(registry(), lifecycle))
}
