//! The agent's part of a load balancer (ADR 0022 and 0031): a monitor that runs next to the proxy, which is HAProxy or Nginx.
//!
//! `service` starts the monitor, which has two jobs. They communicate through `shared`.
//!
//! - `backends` checks the backends, and applies the results to the proxy through `haproxy`, or through `nginx` and `nginx_health`.
//! - `failover` runs only with a virtual IP. Its documentation says when the virtual IP moves.
//!
//! `sockets` lists and closes connections, and `workers` lists the proxy's processes. `nginx_start` gives Nginx a socket for a virtual IP
//! that is on another node.
//!
//! # When connections are closed
//!
//! - A backend has fallen behind: it has passed no check while another backend has passed five in a row, or sixteen if the other backend
//!   may have had the same failure or is still recovering (see `proxy::routing`). The monitor then cuts the backend: it closes the proxy's
//!   connections to it (see `cut_schedule`). A failed check alone cuts nothing, so the clients stay connected if all backends fail.
//! - The virtual IP has moved to this node. The monitor resets the connections that clients had to the previous holder.
//! - A peer reports that it has the virtual IP. The monitor closes this node's remaining connections after 10 s or more.
//!
//! A backend whose host does not reach Kubernetes Services is only withheld: it keeps its connections, and gets no new ones
//! while another backend is available.

mod backends;
mod cut_schedule;
mod failover;
mod haproxy;
mod nginx;
mod nginx_health;
mod nginx_start;
mod proxy_connections;
mod service;
mod shared;
mod workers;

pub(crate) use self::nginx_start::start_nginx;
pub(crate) use self::service::{monitor, yields};
