//! The provider binary, started by Terraform or OpenTofu.

use std::process::ExitCode;

use rustix::process::{Resource, getrlimit, setrlimit};
use terraform_provider_ha::commands::{abandon, migrate, status, support};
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
    help: "say whether the API answers, what has failed and what to do; exits with 1 for any problem; takes --json and names",
    run: status::run,
};

const SUPPORT: Command = Command {
    name: "support",
    help: "write versions, units, logs and status of all hosts into an archive, without secrets",
    run: support::run,
};

const MIGRATE: Command = Command {
    name: "migrate",
    help: "read a kubeadm cluster, and write the configuration that takes it over; see migrate --help",
    run: migrate::run,
};

const ABANDON: Command = Command {
    name: "abandon",
    help: "list the creates that have stopped halfway, or remove the one with this ID from its hosts",
    run: abandon::run,
};

/// `OPEN_MAX` of macOS, above which it may refuse a limit of open files.
const MAX_OPEN_FILES: u64 = 10_240;

/// Raises the soft limit of open files, usually 256 on macOS and 1024 on Linux. A host takes one, or several with a proxy command.
fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(MAX_OPEN_FILES).min(MAX_OPEN_FILES);
    if limit.current.is_some_and(|it| it < wanted) {
        limit.current = Some(wanted);
        // The lower limit is enough for all but large node pools.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

fn main() -> ExitCode {
    raise_open_file_limit();
    run_with_commands(&ABOUT, &[STATUS, SUPPORT, MIGRATE, ABANDON], |lifecycle| {
        Service::new(registry(), lifecycle)
    })
}
