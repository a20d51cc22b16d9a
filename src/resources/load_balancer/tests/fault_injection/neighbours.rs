//! Two load balancers on the same hosts.

use super::*;

#[tokio::test(start_paused = true)]
async fn refuses_router_id_of_neighbour() {
    let machines = Machines::new(&HOSTS);
    let engine = || Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    engine().apply(&machines, Some(&plain("1 2", "1 2"))).await.unwrap();
    let changes = machines.changes().len();
    let virtual_ip = json!({"address": "192.0.2.101/24", "router_id": 71});
    let second = spec("1 2", "1 2", &json!({"name": "staging", "virtual_ip": virtual_ip}));
    let why = engine().apply(&machines, Some(&second)).await.unwrap_err();
    assert!(why.contains("\"api\" on lb1 has the same VRRP router ID"), "{why}");
    assert_eq!(machines.changes()[changes..], [""; 0]);
}
