//! Tests of load balancers on real hosts, through Terraform and OpenTofu. They cover what local hosts lack: systemd, keepalived and a
//! virtual IP. The backends are small TLS servers that answer `/readyz`, not API servers.

mod clients;
mod fault_injection;
pub(crate) mod faults;
mod floating_ip;
pub(crate) mod front;
mod ipv6;
mod lifecycle;
pub(crate) mod moves;
mod nginx;
mod partial_faults;
mod refusals;
mod removed_node;
mod second_network;
pub(crate) mod servers;
