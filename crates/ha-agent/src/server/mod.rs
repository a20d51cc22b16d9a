//! The gRPC server that answers the provider on standard input and output, and exits when the provider disconnects.
//!
//! Reading order: `serve` starts and stops the server; `rpc` is the table of calls; `change` wraps all calls that change the host.
//! `lifetime` and `stdio` support them, and each other module handles one kind of call.

mod admin_bindings;
pub(crate) mod artifacts;
mod backup;
mod binaries;
mod certificates;
mod change;
mod facts;
mod files;
mod lifetime;
mod machine_id;
mod network;
mod packages;
mod recovery;
mod restore;
mod rpc;
mod run;
mod sandbox;
mod self_install;
mod serve;
mod stdio;
mod units;
mod users;

pub(crate) use self::rpc::FORMAT;
pub(crate) use self::serve::serve;
