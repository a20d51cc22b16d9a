//! A TCP proxy that moves its clients away from a failed backend (ADR 0028). It does not terminate TLS.
//!
//! The proxy runs as one of two services:
//!
//! - `etcd` connects an API server to the etcd members. `etcd_checks` checks the members, `etcd_members` keeps their list, and
//!   `leader_transfer` decides when a slow leader must hand over.
//! - `api_servers` connects a Kubernetes node to the API servers, and checks them with `services::monitor`.
//!
//! Both services use `routing`, which decides from the check results, and `pool`, which forwards and closes the connections.
//!
//! # When connections are cut
//!
//! To cut a backend is to close all connections to it, so that its clients reconnect to another backend. A failed check alone cuts nothing.
//! The proxy cuts:
//!
//! - a backend that has fallen behind: it has passed no check while another backend has passed several in a row (see `routing`);
//! - an etcd member whose check shows that etcd has lost its leader and elected a new one;
//! - an etcd member that has left the member list. An API server that has left the list keeps its connections until it falls behind.
//!
//! In the first two cases, the etcd proxy cuts only after a new connection to the passing member has worked.

mod api_servers;
mod etcd;
mod etcd_checks;
mod etcd_members;
mod leader_transfer;
mod pool;
mod routing;

pub(crate) use self::api_servers::run_for_api;
pub(crate) use self::etcd::run_for_etcd;
pub(crate) use self::pool::connect;
pub(crate) use self::routing::{Routing, UNUSED_CHECK_INTERVAL};
