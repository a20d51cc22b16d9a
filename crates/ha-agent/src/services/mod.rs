//! The services that keep running between applies, and the commands that keepalived and their units run. Each is a subcommand.
//!
//! `daemon` runs a service under its `watchdog`. `cluster`, `lateness` and `monitor` are parts of other services.

pub(crate) mod backup;
pub(crate) mod balancer;
mod cluster;
mod daemon;
pub(crate) mod defragmentation;
pub(crate) mod keepalived;
mod lateness;
pub(crate) mod monitor;
pub(crate) mod proxy;
pub(crate) mod renewal;
pub(crate) mod supervisor;
pub(crate) mod watchdog;
