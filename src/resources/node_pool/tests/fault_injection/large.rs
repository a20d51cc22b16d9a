//! Tests of pools that are too large to store the list of nodes on every host, and of small pools in a large cluster.

use serde_json::{Map, Value as Json, json};
use testkit::hosts::FakeHost;

use super::api::NODES;
use super::{HOSTS, machines_at, new_engine, new_machines, spec, unchanged};

const RECORD: &str = "node_pool-workers";

fn address(node: usize) -> String {
    format!("10.77.1.{node}")
}

fn pool(count: usize) -> Json {
    let node = |it| (format!("w{it}"), json!({"host": {"address": address(it)}}));
    spec(0, &json!({"nodes": (0..count).map(node).collect::<Map<_, _>>()}))
}

fn record(host: &FakeHost) -> String {
    String::from_utf8(host.record(RECORD).unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn imports_large_pool_through_any_host() {
    let (addresses, config): (Vec<_>, _) = ((0..21).map(address).collect(), pool(21));
    let all: Vec<_> = addresses.iter().map(String::as_str).chain([HOSTS[0]]).collect();
    let (machines, mut terraform) = (machines_at(&all), new_engine());
    let simulation = tokio::spawn(super::Cluster::tick(machines.clone()));
    terraform.apply(&*machines, Some(&config)).await.unwrap();
    simulation.abort();
    let (holders, others): (Vec<_>, Vec<_>) =
        addresses.iter().partition(|it| record(machines.host(it)).contains("\"nodes\":"));
    assert_eq!(holders.len(), 5);

    // A released provider has written the full record on every host.
    machines.host(others[1]).remember(RECORD, 1, &record(machines.host(holders[0])));
    assert!(terraform.has_empty_plan(&*machines, Some(&config)).await);

    let set_unreachable = |hosts: &[&String], is_down| {
        for it in hosts {
            machines.host(it).set_unreachable(is_down);
        }
    };
    let (mut imported, id) = (new_engine(), format!("workers@{}", others[0]));
    set_unreachable(&holders, true);
    let error = imported.import(&*machines, &id).await.unwrap_err();
    assert!(holders.iter().all(|it| error.contains(*it)), "{error}");
    set_unreachable(&holders[..1], false);
    imported.import(&*machines, &id).await.unwrap();
    set_unreachable(&holders, false);
    assert!(imported.has_empty_plan(&*machines, Some(&config)).await);
}

#[tokio::test(start_paused = true)]
async fn reads_few_nodes_of_large_cluster() {
    let (machines, mut terraform) = (new_machines(), new_engine());
    let simulation = tokio::spawn(super::Cluster::tick(machines.clone()));
    terraform.apply(&*machines, Some(&unchanged(1))).await.unwrap();
    let add_foreign = |name: &str| {
        let node = json!({"metadata": {"name": name}});
        machines.programs().objects.patch(&format!("{NODES}/{name}"), &node);
    };
    (0..200).for_each(|number| add_foreign(&format!("other{number}")));
    machines.programs().objects.listed_nodes = 0;
    assert!(terraform.has_empty_plan(&*machines, Some(&unchanged(1))).await);
    let listed = machines.programs().objects.listed_nodes;
    assert!(listed < 25, "{listed}");

    // This node is neither on the first page nor in the pool.
    add_foreign("w2");
    let error = terraform.apply(&*machines, Some(&unchanged(2))).await.unwrap_err();
    assert!(error.contains("w2") && error.contains("already"), "{error}");
    simulation.abort();
}
