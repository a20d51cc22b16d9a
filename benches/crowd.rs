//! Nodes and pods that exist only as API objects. They are written into etcd, because the API would take many minutes to create them.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::time::Duration;

use harness::lab::stacked::Stacked;
use harness::processes::until_within;
use serde_json::{Value, json};

use crate::report::{Result, done};

pub(crate) const PODS_PER_NODE: u32 = 10;

/// The argument of the module that keeps the controllers from changing or deleting these objects.
pub(crate) const CONTROLLERS: &str = r#"controller_manager = { extra_args = [
    "--allocate-node-cidrs=false",
    "--controllers=*,bootstrap-signer-controller,-node-lifecycle-controller,-ttl-controller",
  ] }"#;

/// The number of nodes that fit into one transaction with their pods. etcd allows 128 operations.
const NODES_PER_TRANSACTION: usize = 10;

const CREATED: &str = "2026-01-01T00:00:00Z";

/// Adds `count` nodes with their pods, and waits until the API server on each of the `servers` has them in its cache.
pub(crate) fn add(on: &Stacked, count: u32, servers: &[usize]) -> Result<()> {
    let input = on.at.path("transaction");
    let all: Vec<_> = (0..count).collect();
    for numbers in all.chunks(NODES_PER_TRANSACTION) {
        // A transaction has conditions, operations and alternatives. An empty line ends each part.
        let mut text = "\n".to_owned();
        for (key, object) in numbers.iter().copied().flat_map(objects) {
            writeln!(text, "put /registry/{key} {}", Value::from(object.to_string()))?;
        }
        fs::write(&input, text + "\n\n")?;
        done(on.etcdctl_command("prod", 0).arg("txn").stdin(File::open(&input)?))?;
    }
    let last_pod = pod_name(count - 1, PODS_PER_NODE - 1);
    for server in servers {
        let line = format!(
            "get --server=https://{}:6443 --raw /api/v1/namespaces/default/pods/{last_pod}?resourceVersion=0",
            on.lab.address(*server)
        );
        until_within(Duration::from_mins(15), "the objects are cached", || on.kubectl(&line).ok());
    }
    Ok(())
}

fn node_name(node: u32) -> String {
    format!("other-{node}")
}

fn pod_name(node: u32, pod: u32) -> String {
    format!("shop-{node}-{pod}")
}

/// Lists a node and its pods, with their keys in etcd.
fn objects(number: u32) -> impl Iterator<Item = (String, Value)> {
    let pods = (0..PODS_PER_NODE).map(move |it| {
        let name = pod_name(number, it);
        (format!("pods/default/{name}"), pod(&name, number))
    });
    [(format!("minions/{}", node_name(number)), node(number))].into_iter().chain(pods)
}

/// Returns a node of about 6 kB. It has no label for its operating system, so kube-proxy gets no pod for it.
fn node(number: u32) -> Value {
    let name = node_name(number);
    let image = |it| json!({"names": [format!("images.example.test/shop@sha256:{it:064}")], "sizeBytes": 1});
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "uid": name, "creationTimestamp": CREATED, "labels": {"kubernetes.io/hostname": name}},
        "status": {
            "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"machineID": format!("{number:032}")},
            "images": (0..45).map(image).collect::<Vec<_>>(),
        },
    })
}

fn pod(name: &str, node: u32) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "uid": name, "creationTimestamp": CREATED, "labels": {"app": "shop"}},
        "spec": {"nodeName": node_name(node), "containers": [{"name": "shop", "image": "images.example.test/shop:1"}]},
        "status": {"phase": "Running"},
    })
}
