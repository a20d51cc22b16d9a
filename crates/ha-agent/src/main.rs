//! What runs on a host: a small binary that the provider starts there and speaks to over its standard input and output.
//!
//! `crates/agent-api/proto/agent.proto` is the whole list of what it can do. It is called over its input alone, and ends with its client; so do
//! its locks. What it leaves running are services: under systemd, or each under a process of `supervise`. Each call that changes something shows a lock, is noted in a journal before and after,
//! and continues to its end even when the client is gone.
//!
//! Reading order: `serve` starts and ends it; `rpc` is the table of calls; `change` is what all mutating calls
//! have in common; the rest does the work, one module for each kind.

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
