//! Fault injection tests of `ha_etcd_cluster` on fake hosts. Each operation is a [`Scenario`].
#![allow(clippy::disallowed_methods, reason = "a test has a clock of its own")]

mod addresses;
mod binaries;
mod ca_rotation;
mod clocks;
mod corruption;
mod destroyed_machines;
mod forecasts;
mod hand_edits;
mod health;
mod instances;
mod lineage;
mod neighbours;
mod pace;
mod purges;
mod restores;
mod scenarios;
mod snapshot_sources;
mod space;
mod trials;

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tfplugin::api::erase_resource;

use crate::drivers::etcd::fake::Machines;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::tests::fake_engine::{self, Fixture, Terraform};

/// The addresses at which the provider connects to the hosts.
const HOSTS: [&str; 6] =
    ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4", "192.0.2.5", "192.0.2.6"];

/// The etcd versions that the fake hosts can download.
const VERSIONS: [&str; 4] = ["3.5.33", "3.6.14", "3.6.16", "3.7.1"];

type Scenario = fake_engine::Scenario<crate::drivers::etcd::fake::Programs>;

static FIXTURE: Fixture<crate::drivers::etcd::fake::Programs> = Fixture {
    engine: new_engine,
    machines: || Machines::new(&HOSTS),
    resource: "ha_etcd_cluster",
    id: "prod@192.0.2.1",
    plain,
    outside_hosts: clusters,
    // A destroy stops all members, so it is allowed to end the quorum.
    is_allowed_at_destroy: |it| it.ends_with("stops"),
};

fn new_engine() -> Terraform {
    let digest = |version: &&str| {
        (format!("etcd-v{version}-linux-amd64.tar.gz"), Json::from("a".repeat(64)))
    };
    let checksums: serde_json::Map<_, _> = VERSIONS.iter().map(digest).collect();
    let s3 = json!({"bucket": "b", "access_key": "x", "secret_key": "y"});
    let provider =
        json!({"artifacts": {"checksums": checksums}, "object_stores": {"s": {"s3": s3}}});
    Terraform::new(erase_resource(OnHosts(EtcdCluster)), provider)
}

/// Normalises lines about snapshots, because their number and their host depend on how often the operation was interrupted.
fn plain(line: &str) -> String {
    if line.contains("/snapshots/") { "there is a snapshot".to_owned() } else { line.to_owned() }
}

fn clusters(machines: &Machines) -> Vec<String> {
    let clusters: BTreeMap<_, _> = machines.clusters();
    let describe_members = |members: Vec<(u64, String, String)>| {
        let mut members: Vec<_> = members.into_iter().map(|it| it.2).collect();
        members.sort();
        members.join(", ")
    };
    clusters.into_values().map(describe_members).collect()
}

fn scenario(before: &[Json], last: Json) -> Scenario {
    Scenario::new(&FIXTURE, before, last)
}

/// Builds a configuration from a list such as "a1 b2 c3@9": the key, the host's number and, after `@`, the last octet of the member's
/// address if it differs from that number.
fn spec(members: &str, more: Json) -> Json {
    let member = |it: &str| {
        let (key, rest) = it.split_at(1);
        let (host, at) = rest.split_once('@').unwrap_or((rest, rest));
        let address = HOSTS[host.parse::<usize>().unwrap() - 1];
        (key.to_owned(), json!({"host": {"address": address}, "address": format!("10.0.0.{at}")}))
    };
    let members: serde_json::Map<_, _> = members.split(' ').map(member).collect();
    let mut spec = json!({
        "name": "prod", "version": "3.6.16", "members": members, "deletion_protection": false,
    });
    if let (Some(spec), Json::Object(more)) = (spec.as_object_mut(), more) {
        spec.extend(more);
    }
    spec
}
