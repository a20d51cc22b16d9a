//! The host agent: a small binary that the provider starts on each host and calls over its standard input and output.
//!
//! `proto/agent.proto` lists everything that the agent can do. The agent accepts calls only on its standard input. It
//! exits when its client disconnects, which releases its locks. Only services keep running, under systemd or each under a `supervise`
//! process. Every call that changes the host must name a held lock, is journaled before and after, and runs to completion even if the
//! client disconnects.
//!
//! Reading order: `serve` starts and stops the agent; `server::rpc` is the table of calls; `server::change` wraps all calls that change
//! the host; each other module does one kind of work.

mod artifacts;
mod backup;
mod balancer;
mod cluster;
mod daemon;
mod defragmentation;
mod error;
mod facts;
mod files;
mod keepalived;
mod lateness;
mod monitor;
mod network;
mod options;
mod packages;
mod pki;
mod proxy;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod released;
mod restore;
mod sandbox;
mod serve;
mod server;
mod state;
mod supervise;
mod system;
mod transfer;
mod watchdog;

use std::process::ExitCode;

fn main() -> ExitCode {
    serve::run()
}
