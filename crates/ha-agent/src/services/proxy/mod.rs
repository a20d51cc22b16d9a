//! A TCP proxy that moves its clients away from a backend that has failed (ADR 0028). It never sees their traffic in the clear.
//!
//! `routing` decides from the results of checks, and `pool` forwards and cuts the connections. Neither knows the protocol. `etcd` runs
//! the service for an API server: `checks` asks the members, `members` keeps their list, and `leadership` replaces a leader that limps.
//! `api` runs the service for a node.

mod api;
mod checks;
mod etcd;
mod leadership;
mod members;
mod pool;
mod routing;

pub(crate) use self::api::run_for_api;
pub(crate) use self::etcd::run_for_etcd;
pub(crate) use self::pool::connect;
pub(crate) use self::routing::{IDLE_PAUSE, Routing};
