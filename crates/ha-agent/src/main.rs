//! The host agent: a small binary that the provider starts on each host and calls over its standard input and output.
//!
//! `proto/agent.proto` lists everything that the agent can do. The agent accepts calls only on its standard input. It
//! exits when its client disconnects, which releases its locks. Only services keep running, under systemd or each under a `supervise`
//! process. Every call that changes the host must name a held lock, is journaled before and after, and runs to completion even if the
//! client disconnects.
//!
//! The binary is two programs: `server` answers the provider's calls, and `services` keep running between applies. Both use `host`, and
//! neither uses the other.

mod error;
mod host;
mod options;
mod server;
mod services;
#[cfg(test)]
mod tests;

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::Parser as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::options::Subcommand;
use self::server::FORMAT;
use self::services::keepalived::{address_hook, probe};
use self::services::{
    backup, balancer, defragmentation, monitor, proxy, renewal, supervisor, watchdog,
};

/// Runs the subcommand given on the command line and returns the exit code.
fn main() -> ExitCode {
    // Disable core dumps, which would contain the keys of the agent and of the services that it supervises.
    let no_dump = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
    // Lowering a limit needs no privileges.
    let _ = setrlimit(Resource::Core, no_dump);
    let ended = match Subcommand::parse() {
        Subcommand::Serve(options) => server::serve(&options),
        Subcommand::Supervise(args) => supervisor::supervise(&args),
        Subcommand::Launch(args) => Err(supervisor::launch(&args)),
        Subcommand::Probe(args) => probe::probe(&args),
        Subcommand::AwaitAddress { address } => probe::await_address(address),
        Subcommand::FollowAddress(args) => address_hook::follow(&args),
        Subcommand::Nginx(args) => Err(balancer::start_nginx(&args)),
        Subcommand::CheckBackends(args) => balancer::monitor(&args),
        Subcommand::Backup(args) => backup::stay(&args),
        Subcommand::RenewCertificates { settings, root } => {
            renewal::renew_certificates(&settings, root.as_deref())
        }
        Subcommand::Defragment { settings, root } => {
            defragmentation::run(&settings, root.as_deref())
        }
        Subcommand::EtcdProxy(args) => proxy::run_for_etcd(&args),
        Subcommand::ApiProxy(args) => proxy::run_for_api(&args),
        Subcommand::Answer { service } => monitor::services::run(service),
        Subcommand::Watch { seconds } => watchdog::watch(seconds),
        Subcommand::Version => {
            writeln!(io::stdout(), "ha-agent {} format {FORMAT}", env!("CARGO_PKG_VERSION"))
        }
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&format!("ha-agent: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

fn report(text: &str) {
    // If standard error fails, there is nowhere else to report to.
    let _ = io::stderr().write_all(text.as_bytes());
}
