//! A simulated cluster around in-memory hosts: an API server, kubelets, and a workload with one pod on each schedulable node.
//!
//! Two things count as violations: stopping the kubelet or containerd of a node that has its pod, and cordoning several nodes at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clients::kubernetes::fake::{Received, identity, serve_requests};
use serde_json::{Value as Json, json};
use testkit::hosts::{Failure, FakeHost};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::Instant;

use super::api::{NODES, Objects, PODS};
use crate::drivers::fake::machines::{Hosts, Machines, SimulatedPrograms};
use crate::drivers::stamp_path;

pub(super) const KUBELET: &str = "kubelet.service";
pub(super) const RUNTIME: &str = "containerd.service";
/// The serving certificate of the API server on the control plane's host.
pub(super) const API_CERTIFICATE: &str = "/etc/api.crt";
const SERVING_CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-server-current.pem";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The process IDs of a host's kubelet and containerd.
pub(super) type Processes = [Option<u32>; 2];

#[derive(Clone, Default)]
pub(super) struct Cluster {
    pub(super) objects: Objects,
    /// True while kubelets and controllers do nothing. See [`Cluster::tick`].
    pub(super) is_paused: bool,
    /// True while the kubelets cannot write the status of their nodes.
    pub(super) is_status_refused: bool,
    /// The host of each node's pod, and the processes that ran there when the pod started.
    placed: BTreeMap<String, (String, Processes)>,
    violations: Vec<String>,
}

pub(super) fn processes(host: &FakeHost) -> Processes {
    [KUBELET, RUNTIME].map(|unit| host.reads(unit).map(|it| it.0))
}

/// Returns the node name that the running kubelet of a host was started with.
fn node_name(host: &FakeHost) -> Option<String> {
    let (.., unit) = host.processes().into_iter().find(|it| it.0 == KUBELET)?;
    let unit = String::from_utf8(unit).unwrap();
    let (_, rest) = unit.split_once("--hostname-override=").unwrap();
    rest.split([' ', '"', '\n']).next().map(str::to_owned)
}

impl Cluster {
    /// Advances the simulation every 100 ms, and pauses it in between. Without the pauses, each call to a host updates every simulated
    /// node, which is too slow for a large pool.
    pub(super) async fn tick(machines: Arc<Machines<Self>>) {
        loop {
            machines.programs().is_paused = false;
            machines.programs().is_paused = true;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the names of the cordoned nodes.
    pub(super) fn cordoned(&self) -> Vec<String> {
        let nodes = self.objects.list(NODES);
        let cordoned = nodes.iter().filter(|it| it["spec"]["unschedulable"] == true);
        cordoned.map(|it| it["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Describes each object, without its resource version.
    pub(super) fn describe(&self) -> Vec<String> {
        let describe = |(path, object): (&String, &Json)| {
            let mut object = object.clone();
            object["metadata"]["resourceVersion"] = Json::Null;
            format!("{path} {object}")
        };
        self.objects.all.iter().map(describe).collect()
    }

    /// Does the work of a running kubelet and of the controllers for one node.
    fn run_node(&mut self, name: &str, address: &str, host: &FakeHost) {
        let path = format!("{NODES}/{name}");
        let Some(spec) = self.objects.all.get(&path).map(|it| it["spec"].clone()) else { return };
        let is_cordoned = spec["unschedulable"] == true;
        let mut taints = spec["taints"].as_array().cloned().unwrap_or_default();
        taints.retain(|it| it["key"] != UNSCHEDULABLE);
        taints.extend(is_cordoned.then(|| json!({ "key": UNSCHEDULABLE, "effect": "NoSchedule" })));
        let status = json!({
            "conditions": [{ "type": "Ready", "status": "True" }],
            "addresses": [{ "type": "InternalIP", "address": address }],
            "nodeInfo": { "machineID": address, "bootID": address },
        });
        if !self.is_status_refused {
            self.objects.patch(&path, &json!({ "spec": { "taints": taints }, "status": status }));
        }
        host.edit(SERVING_CERTIFICATE, b"a certificate");

        // A first start that was interrupted before its stamp is repeated without a drain.
        let is_started = host.file(&stamp_path(KUBELET)).is_some();
        if is_started && !is_cordoned && !self.placed.contains_key(name) {
            let owners = json!([{ "kind": "ReplicaSet", "controller": true }]);
            let pod = json!({
                "metadata": { "name": name, "namespace": "default", "uid": name, "ownerReferences": owners },
                "spec": { "nodeName": name },
                "status": { "phase": "Running" },
            });
            self.objects.patch(&format!("{PODS}/{name}"), &pod);
            self.placed.insert(name.to_owned(), (address.to_owned(), processes(host)));
        }
    }

    fn violate(&mut self, what: String) {
        if !self.violations.contains(&what) {
            self.violations.push(what);
        }
    }
}

impl SimulatedPrograms for Cluster {
    fn advance(&mut self, hosts: &Hosts, _: Instant) {
        if self.is_paused {
            return;
        }
        self.placed.retain(|name, _| self.objects.all.contains_key(&format!("{PODS}/{name}")));
        for (name, (address, before)) in self.placed.clone() {
            let now = processes(&hosts[&address]);
            if now != before {
                self.violate(format!("a service of {name} was stopped without a drain"));
                self.placed.insert(name, (address, now));
            }
        }
        if let cordoned @ [_, _, ..] = self.cordoned().as_slice() {
            self.violate(format!("{} are cordoned at once", cordoned.join(" and ")));
        }
        for (address, host) in hosts {
            if let Some(name) = node_name(host).filter(|_| host.runs(RUNTIME)) {
                self.run_node(&name, address, host);
            }
        }
    }

    fn picture(&self) -> String {
        self.describe().concat()
    }

    fn violations(&mut self) -> &mut Vec<String> {
        &mut self.violations
    }

    fn ends(&self) -> &[String] {
        &[]
    }

    fn connect(machines: &Arc<Machines<Self>>, at: &str, address: &str) -> Option<DuplexStream> {
        let (host, (near, far)) = (machines.host(at), tokio::io::duplex(64 << 10));
        if address.ends_with(":6443") {
            let files = ["/etc/kubernetes-prod/pki/ca.crt", API_CERTIFICATE, "/etc/api.key"];
            let [ca, certificate, key] = files.map(|it| host.file(it));
            let (identity, machines) =
                (identity(&ca?, &certificate?, &key?)?, Arc::clone(machines));
            let handler = Box::new(move |it: &Received| answer(&machines, it));
            tokio::spawn(serve_requests(far, identity, handler));
        } else if address.ends_with(":10248") && host.runs(KUBELET) {
            tokio::spawn(reply(far, b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"));
        } else if address.ends_with("containerd.sock") && host.runs(RUNTIME) {
            // An empty SETTINGS frame of HTTP/2.
            tokio::spawn(reply(far, b"\0\0\0\x04\0\0\0\0\0"));
        } else {
            return None;
        }
        Some(near)
    }
}

/// Answers a request to the API server. A request that changes an object can fail like a change of a host.
fn answer(machines: &Machines<Cluster>, request: &Received) -> Option<(u16, String)> {
    let Received { method, path, .. } = request;
    let failure = if method == "GET" { None } else { machines.change(format!("{method} {path}")) };
    let (status, body) = match &failure {
        Some(Failure::LostBefore) => return None,
        Some(Failure::Refused(message)) => (403, json!({ "message": message })),
        Some(Failure::LostAfter) | None => machines.programs().objects.answer(request),
    };
    (failure != Some(Failure::LostAfter)).then(|| (status, body.to_string()))
}

/// Sends `response` once the client has sent something, and keeps the stream open until the client closes it.
async fn reply(mut stream: DuplexStream, response: &'static [u8]) -> std::io::Result<()> {
    stream.read_u8().await?;
    stream.write_all(response).await?;
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}
