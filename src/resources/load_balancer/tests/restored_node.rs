//! The health of a load balancer after a node was restored from a disk image that predates a change of the virtual IP.

use std::sync::Arc;
use std::time::Duration;

use planner::node_pool::eviction::DrainPolicy;
use planner::operation::Role;
use serde_json::json;
use testkit::hosts::FakeHost;
use tfplugin::api::erase_resource;

use super::{LoadBalancer, OnHosts, balancer, nodes_of};
use crate::drivers::layer::Layer;
use crate::drivers::load_balancer::fake::Machines;
use crate::drivers::operation::{Cluster, Operation, perform};
use crate::engine::record::FORMAT;
use crate::engine::{ApprovedChanges, Fleet, chain};
use crate::provider::inventory::Known;
use crate::reports::explain::run;
use crate::reports::health::soon;
use crate::tests::fake_engine::{Terraform, context};

const HOSTS: [&str; 2] = ["192.0.2.11", "192.0.2.12"];
const RECORD: &str = "load_balancer-api";
const KEEPALIVED: &str = "keepalived-api.service";
const KEEPALIVED_FILE: &str = "/etc/balancer-api/keepalived.conf";

/// Changes the virtual IP from 192.0.2.100 to 192.0.2.101, and then gives the standby its former record and keepalived file.
/// Returns the hosts, and the position of the holder among them.
async fn restore_standby(terraform: &mut Terraform) -> (Arc<Machines>, usize) {
    let machines = Machines::new(&HOSTS);
    terraform.apply(&machines, Some(&balancer(&json!({})))).await.unwrap();
    let images: Vec<FakeHost> = HOSTS.iter().map(|it| machines.host(it).fork()).collect();
    let moved = balancer(&json!({
        "virtual_ip": {"address": "192.0.2.101/24", "router_id": 71},
    }));
    terraform.apply(&machines, Some(&moved)).await.unwrap();

    let address = "192.0.2.101".parse().unwrap();
    let holder = HOSTS.iter().position(|it| machines.host(it).has_address(address)).unwrap();
    let (standby, image) = (machines.host(HOSTS[1 - holder]), &images[1 - holder]);
    standby.remember(RECORD, FORMAT, str::from_utf8(&image.record(RECORD).unwrap()).unwrap());
    standby.edit(KEEPALIVED_FILE, &image.file(KEEPALIVED_FILE).unwrap());
    standby.crash(KEEPALIVED);
    standby.start(KEEPALIVED);
    (machines, holder)
}

/// Opens the load balancer as the command `status` does.
fn open(terraform: &Terraform, machines: &Arc<Machines>) -> (Layer, Fleet) {
    let access = json!({"name": "api", "hosts": nodes_of("lb1 lb2")}).try_into().unwrap();
    let known = Known { resource: "ha_load_balancer".to_owned(), access, ..Known::default() };
    known.open(&terraform.client(machines)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn expects_only_virtual_ip_of_current_record() {
    let mut terraform = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let (machines, holder) = restore_standby(&mut terraform).await;
    let (layer, fleet) = open(&terraform, &machines);
    let health = layer.check(&fleet, soon()).await;
    assert_eq!(health.sentences(), [""; 0]);
    assert_eq!(health.tolerated_failures, 0, "the restored node cannot take over the new address");

    // The restored node now takes the former address, which no client uses.
    machines.host(HOSTS[holder]).crash(KEEPALIVED);
    let health = layer.check(&fleet, soon()).await;
    let problems = health.sentences();
    assert!(health.is_down(), "{problems:?}");
    assert!(
        problems.iter().any(|it| it.contains("no node holds it (192.0.2.101)")),
        "{problems:?}"
    );

    let restored = machines.host(HOSTS[1 - holder]);
    assert!(restored.has_address("192.0.2.100".parse().unwrap()));
    let report = layer.read(&fleet, soon()).await.load_balancer.unwrap();
    assert!(report.nodes.values().all(|node| node.serves), "{report:?}");
    assert_eq!(report.holder, None);
}

#[tokio::test(start_paused = true)]
async fn refuses_to_leave_clients_to_restored_node() {
    let mut terraform = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let (machines, holder) = restore_standby(&mut terraform).await;
    // Without this wait, keepalived would be too young to take over.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let (_, fleet) = open(&terraform, &machines);
    let mut cluster = Cluster::new(terraform.client(&machines).hosts);
    cluster.add_layer(Role::LoadBalancer, "api".parse().unwrap(), &fleet);
    let suspend = async |position: usize| {
        let host = format!("lb{}", position + 1);
        let operation = Operation::Suspend { host, drain: DrainPolicy::default() };
        perform(&cluster, &operation, run(&context(), ApprovedChanges::default())).await.stopped
    };
    let refusal = chain(&suspend(holder).await.unwrap());
    assert!(refusal.contains("would have 0 of the 1 working hosts"), "{refusal}");
    assert!(suspend(1 - holder).await.is_none());
}
