//! Connections from the provider to the agents on hosts, the calls made over them, and their errors.
//!
//! [`Hosts`] keeps one connection to each [`Target`] for the whole process. [`Host`] is such a connection and offers the read-only
//! calls; [`Locked`] adds the calls that change the host. [`Lease`] keeps a host locked across reconnections.

mod artifacts;
mod binaries;
mod channel;
mod client;
mod connect;
mod error;
mod facts;
mod forward;
mod hello;
mod install;
mod kubernetes;
mod lease;
mod local;
mod locked;
mod name;
mod network;
mod opener;
mod pki;
mod pool;
mod progress;
mod restore;
mod retry_delay;
mod slot;
mod snapshot;
pub mod ssh;

pub use self::artifacts::Origin;
pub use self::binaries::{Binaries, BinariesError, Binary};
pub use self::client::Host;
pub use self::connect::{ConnectError, Connector, Stream};
pub use self::error::{Cause, HostError};
pub use self::facts::Facts;
pub use self::install::InstallDirectory;
pub use self::lease::Lease;
pub use self::locked::{File, Locked};
pub use self::name::{HostName, HostNameError};
pub use self::network::OpenPorts;
pub use self::pool::{Hosts, Target, Transport, WaitPolicy};
pub use self::restore::{Download, Feed, check_local_file, local_file_digest, read_local_file};
/// The messages of `agent.proto`.
pub use agent_api as messages;
