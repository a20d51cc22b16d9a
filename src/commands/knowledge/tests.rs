//! Tests of the discovery on hosts in memory.

use std::collections::HashMap;

use host::Hosts;
use serde_json::json;
use testkit::hosts::{FakeHost, connectors};

use super::*;
use crate::drivers::records::testing::record;
use crate::engine::record::FORMAT;
use crate::provider::tests::{USUAL, client};

/// Hosts whose addresses are their names, and a user with an empty inventory.
struct Scene {
    hosts: HashMap<String, FakeHost>,
    state: tempfile::TempDir,
}

impl Scene {
    fn new() -> Self {
        let hosts = ["a", "b", "c", "w"].map(|name| (name.to_owned(), FakeHost::new(name)));
        Self { hosts: hosts.into(), state: tempfile::tempdir().unwrap() }
    }

    /// Writes a record to each of the hosts in `on`.
    fn store(&self, on: &[&str], kind: &str, revision: u64, applied: &Json) {
        let text = record(kind, revision, applied).print().unwrap();
        for name in on {
            self.hosts[*name].remember(&format!("{kind}-prod"), FORMAT, &text);
        }
    }

    /// Returns the knowledge of a new command.
    fn knowledge(&self) -> Knowledge {
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        let hosts = Hosts::new("anna@desk".to_owned(), None);
        client.hosts = Arc::new(hosts.with_connectors(connectors(self.hosts.clone())));
        let clients = BTreeMap::from([(json!({}).to_string(), Arc::new(client))]);
        let inventory = Inventory::new(self.state.path(), Json::Null);
        Knowledge { clients: clients.into(), ..Knowledge::new(inventory).without_questions() }
    }

    async fn connect(&self, address: &str) -> Discovered {
        let host = HostObject { address: Some(address.to_owned()), ..HostObject::default() };
        self.knowledge().connect(&json!({}), vec![host]).await.unwrap()
    }

    async fn update(&self) -> Vec<String> {
        describe(&self.knowledge().clusters(None).await.unwrap())
    }
}

fn nodes(names: &[&str]) -> Json {
    names.iter().map(|name| (*name, json!({"host": {"address": name}}))).collect()
}

fn describe(entries: &[Known]) -> Vec<String> {
    let line = |entry: &Known| {
        let hosts: Vec<_> = entry.hosts().map(|(name, _)| name).collect();
        format!("{} on {}", entry.resource, hosts.join(" "))
    };
    entries.iter().map(line).collect()
}

#[tokio::test(start_paused = true)]
async fn follows_outdated_record_to_current_hosts() {
    let scene = Scene::new();
    scene.store(&["a", "b"], "load_balancer", 1, &json!({"nodes": nodes(&["a", "b"])}));
    assert_eq!(describe(&scene.connect("a").await.entries), ["ha_load_balancer on a b"]);

    scene.store(&["b", "c"], "load_balancer", 2, &json!({"nodes": nodes(&["b", "c"])}));
    assert_eq!(scene.update().await, ["ha_load_balancer on b c"]);
}

#[tokio::test(start_paused = true)]
async fn names_lagging_and_unreachable_hosts() {
    let scene = Scene::new();
    let nodes = nodes(&["a", "b", "c"]);
    scene.store(&["a"], "load_balancer", 1, &json!({"nodes": nodes, "port": 1}));
    scene.store(&["b", "c"], "load_balancer", 2, &json!({"nodes": nodes, "port": 2}));
    scene.hosts["c"].set_unreachable(true);
    let discovered = scene.connect("a").await;
    assert_eq!(describe(&discovered.entries), ["ha_load_balancer on a b c"]);
    assert_eq!(discovered.entries[0].lagging, ["a"]);
    assert!(discovered.unreachable.keys().eq(["c"]));
}

#[tokio::test(start_paused = true)]
async fn forgets_resource_only_if_all_its_hosts_lack_it() {
    let scene = Scene::new();
    scene.store(&["a", "b"], "load_balancer", 1, &json!({"nodes": nodes(&["a", "b"])}));
    scene.connect("a").await;

    let scene = Scene { state: scene.state, ..Scene::new() };
    assert_eq!(scene.update().await, ["ha_load_balancer on a b"], "no host has any record");
    scene.store(&["a"], "node_pool", 1, &json!({}));
    assert_eq!(scene.update().await, ["ha_load_balancer on a b"], "b has no record");
    scene.store(&["b"], "node_pool", 1, &json!({}));
    assert_eq!(scene.update().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn ignores_claims_of_worker_about_other_resources() {
    let scene = Scene::new();
    scene.store(&["a"], "load_balancer", 1, &json!({"nodes": nodes(&["a"])}));
    scene.store(&["w"], "node_pool", 1, &json!({"nodes": nodes(&["w"])}));
    scene.connect("a").await;
    scene.connect("w").await;

    scene.store(&["w"], "load_balancer", 9, &json!({"nodes": nodes(&["w"])}));
    assert_eq!(scene.update().await, ["ha_load_balancer on a", "ha_node_pool on w"]);
}
