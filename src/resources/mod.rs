//! The Terraform types that the provider serves, one file each, the provider block, and what types have in common.

mod begun;
mod cas;
mod certificates;
mod checks;
mod client_certificate;
mod control_plane;
mod control_plane_access;
mod control_plane_status;
mod dns;
mod dns_lookup;
mod dns_record;
mod etcd_access;
mod etcd_backup;
mod etcd_client;
mod etcd_cluster;
mod etcd_snapshots;
mod etcd_status;
mod explain;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a clock of its own")]
mod fake_engine;
mod fleet;
mod health;
pub mod host;
mod host_key_pins;
mod host_resource;
pub mod hosts;
pub mod import;
mod inventory;
mod kubeconfig;
mod kubeconfig_ephemeral;
mod kubeconfig_file;
mod load_balancer;
mod load_balancer_status;
mod maintenance;
#[cfg(test)]
#[allow(
    clippy::disallowed_methods,
    clippy::large_futures,
    reason = "a test reads files, and asks resources directly"
)]
mod messages;
mod network;
mod node_join;
mod node_pool;
mod pem;
mod placeholders;
#[cfg(test)]
mod planned;
mod programs;
pub mod provider;
mod recorded;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod released;
mod secrets;
pub mod status;
pub mod support;
mod timestamp;

use tfplugin::api::Registry;

use self::explain::refused;
pub use self::explain::{explain, run};
use self::host_resource::OnHosts;
pub use self::provider::Ha;

/// The provider with everything it serves.
pub fn registry() -> Registry<Ha> {
    Registry::new(Ha)
        .resource(OnHosts(control_plane::ControlPlane))
        .resource(dns_record::DnsRecord)
        .resource(OnHosts(etcd_backup::EtcdBackup))
        .resource(OnHosts(etcd_cluster::EtcdCluster))
        .resource(kubeconfig_file::KubeconfigFile)
        .resource(OnHosts(load_balancer::LoadBalancer))
        .resource(maintenance::HostMaintenance)
        .resource(OnHosts(node_pool::NodePool))
        .data_source(control_plane_status::ControlPlaneStatus)
        .data_source(dns_lookup::DnsLookup)
        .data_source(etcd_snapshots::EtcdSnapshots)
        .data_source(etcd_status::EtcdStatus)
        .data_source(load_balancer_status::LoadBalancerStatus)
        .ephemeral(etcd_client::EtcdClient)
        .ephemeral(kubeconfig_ephemeral::Kubeconfig)
        .ephemeral(node_join::NodeJoin)
}
