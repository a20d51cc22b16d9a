//! The host agent: a small binary that the provider starts on each host and calls over its standard input and output.
//!
//! `crates/agent-api/proto/agent.proto` lists everything that the agent can do. The agent accepts calls only on its standard input. It
//! exits when its client disconnects, which releases its locks. Only services keep running, under systemd or each under a `supervise`
//! process. Every call that changes the host must name a held lock, is journaled before and after, and runs to completion even if the
//! client disconnects.
//!
//! Reading order: `serve` starts and stops the agent; `rpc` is the table of calls; `change` wraps all calls that change the host; each
//! other module does one kind of work.

mod artifacts;
mod backup;
mod binaries;
mod change;
mod clock;
mod daemon;
mod dial;
mod error;
mod facts;
mod files;
mod follow;
mod forward;
mod journal;
mod kubernetes;
mod life;
mod line;
mod listen;
mod lock;
mod machine;
mod mutex;
mod name;
mod network_check;
mod nginx;
mod oidc;
mod options;
mod own;
mod packages;
mod part;
mod path_handle;
mod pki;
mod probe;
mod process;
mod program;
mod record;
mod recovery;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod released;
mod restore;
mod rpc;
mod run;
mod selinux;
mod serve;
mod services;
mod snapshot;
mod state;
mod stdio;
mod supervise;
mod users;

use std::process::ExitCode;

fn main() -> ExitCode {
    serve::run()
}
