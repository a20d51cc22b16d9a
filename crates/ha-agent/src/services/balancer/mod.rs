//! The agent's part of a load balancer (ADR 0022 and 0031).
//!
//! `service` is the monitor that runs next to the proxy. It checks the backends, and steers the proxy through `haproxy`, or through `nginx`
//! and `health`. With a virtual IP it also runs `failover`, which talks to the other nodes through `peers`, yields the address as
//! `standing` decides, follows keepalived through `pulse`, raises its priority through `rank`, and wakes `clients` through `waking` and
//! `tickle`. `sockets` lists and closes connections, and `workers` lists the proxy's processes. `nginx_start` gives Nginx a socket for an
//! address that another node may hold.

mod clients;
mod cuts;
mod failover;
mod haproxy;
mod health;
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
