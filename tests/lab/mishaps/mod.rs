//! Tests of ordinary mishaps: a lost state, a create that is given up, a disk that cannot be written, and slow hosts.

mod full_disk;
mod imports;
mod kept_hosts;
mod slow_hosts;
mod unfinished;

use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;

/// Configures the module with etcd on h0, the API server on h1, and a load balancer on both.
fn configure(on: &Stacked, more: &str) {
    let roles = "etcd_members = [\"h0\"]\ncontrol_plane_nodes = [\"h1\"]\nshutdown_delay = \"0s\"";
    on.configure(&[0, 1], &[], &format!("{roles}\n{more}"));
}

/// Returns the module's arguments for a worker on h2.
fn worker(on: &Stacked) -> String {
    format!("nodes = {{ w = {{ address = {:?} }} }}\nnode_pool = {}", on.lab.address(2), pool())
}
