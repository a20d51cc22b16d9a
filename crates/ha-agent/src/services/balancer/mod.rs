//! The agent's part of a load balancer (ADR 0022 and 0031).
//!
//! `service` is the monitor that runs next to the proxy. It checks the backends, and steers the proxy through `haproxy`, or through `nginx`
//! and `health`. `sockets` lists and closes connections, and `workers` lists the proxy's processes. `nginx_start` gives Nginx a socket for
//! an address that another node may hold.
//!
//! With a virtual IP, the monitor also runs `failover`, which uses these modules:
//!
//! - `peers` exchanges this node's state with the other nodes, including the list of its `clients`.
//! - `standing` decides whether this node should leave the virtual IP to another.
//! - `pulse` detects a frozen keepalived, and `rank` sets keepalived's priority.
//! - `waking` makes clients reconnect after the virtual IP has moved here, with the packets that `tickle` sends.
//! - `leftovers` closes this node's connections after the virtual IP has moved away.

mod clients;
mod cuts;
mod failover;
mod haproxy;
mod health;
mod leftovers;
mod nginx;
mod nginx_start;
mod peers;
mod pulse;
mod rank;
mod service;
mod sockets;
mod standing;
mod tickle;
mod waking;
mod workers;

pub(crate) use self::nginx_start::start_nginx;
pub(crate) use self::service::{monitor, yields};
