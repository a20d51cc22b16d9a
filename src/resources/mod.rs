//! The Terraform resources, data sources, ephemeral resources and actions of the provider, one module each.

pub(crate) mod control_plane;
pub(crate) mod control_plane_status;
pub(crate) mod dns_client;
pub(crate) mod dns_lookup;
pub(crate) mod dns_record;
pub(crate) mod etcd_backup;
pub(crate) mod etcd_client;
pub(crate) mod etcd_cluster;
pub(crate) mod etcd_snapshots;
pub(crate) mod etcd_status;
pub(crate) mod kubeconfig_ephemeral;
pub(crate) mod kubeconfig_file;
pub(crate) mod load_balancer;
pub(crate) mod load_balancer_status;
pub(crate) mod machines;
pub(crate) mod maintenance;
pub(crate) mod node_join;
pub(crate) mod node_pool;
pub(crate) mod operations;
pub(crate) mod preinstall;
pub(crate) mod unfinished;

use tfplugin::api::Registry;

use crate::lifecycle::host_resource::OnHosts;
use crate::provider::Ha;

/// The provider with everything it serves.
pub fn registry() -> Registry<Ha> {
    Registry::new(Ha)
        .resource(OnHosts(control_plane::ControlPlane))
        .resource(dns_record::DnsRecord)
        .resource(OnHosts(etcd_backup::EtcdBackup))
        .resource(OnHosts(etcd_cluster::EtcdCluster))
        .resource(kubeconfig_file::KubeconfigFile)
        .resource(OnHosts(load_balancer::LoadBalancer))
        .resource(machines::Machines)
        .resource(maintenance::HostMaintenance)
        .resource(OnHosts(node_pool::NodePool))
        .resource(preinstall::Preinstall)
        .data_source(control_plane_status::ControlPlaneStatus)
        .data_source(dns_lookup::DnsLookup)
        .data_source(etcd_snapshots::EtcdSnapshots)
        .data_source(etcd_status::EtcdStatus)
        .data_source(load_balancer_status::LoadBalancerStatus)
        .ephemeral(etcd_client::EtcdClient)
        .ephemeral(kubeconfig_ephemeral::Kubeconfig)
        .ephemeral(node_join::NodeJoin)
        .action(operations::Thin(operations::Defragment))
        .action(operations::Thin(operations::Maintain))
        .action(operations::Thin(operations::Restart))
        .action(operations::Thin(operations::Snapshot))
}
