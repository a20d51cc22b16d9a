//! Tests of `examples/cluster` with real kubelets, containerd, kube-proxy, CoreDNS and flannel. `scripts/lab/pod-images` builds the
//! images.

mod bastion;
mod ca_rotation;
mod conformance;
mod join;
mod lifecycle;
mod released;
mod renames;
mod runtime;
mod speed;
mod used_hosts;
mod virtual_machine;
pub(crate) mod webhook;

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
pub(crate) use harness::lab::hold;
pub(crate) use harness::lab::nodes::{IMAGE, archives, images, pool};
use harness::processes::until_within;
use harness::published::Published;
use harness::versions::{CNI_PLUGINS, CONTAINERD, KUBERNETES, RUNC};
use serde_json::{Value, json};

use crate::examples::example;

const LIMIT: Duration = Duration::from_mins(3);

/// The example on the hosts of a lab.
struct NodesEnv<'a> {
    on: &'a Cluster,
    example: Published<'a>,
    /// The example's variable `node_pool`.
    pool: Value,
}

pub(crate) fn hosts(engine: Engine, count: usize) -> Option<Cluster> {
    let on = Cluster::in_lab(Lab::with_nodes(count)?, engine);
    on.offer_of("node", KUBERNETES.as_str());
    let has_helm = on.at.with_provider("hashicorp/helm");
    has_helm.then_some(on)
}

impl<'a> NodesEnv<'a> {
    /// Configures the example without applying it.
    fn new(on: &'a Cluster, control_plane: &[(&str, usize)], nodes: &[(&str, usize)]) -> Self {
        let example = example(on, "examples/cluster", control_plane);
        let mut env = Self { on, example, pool: pool() };
        env.nodes(nodes);
        env
    }

    fn nodes(&mut self, nodes: &[(&str, usize)]) {
        let nodes: BTreeMap<_, _> =
            nodes.iter().map(|it| (it.0, self.on.lab.address(it.1))).collect();
        self.example.variables.insert("nodes", json!(nodes).to_string());
    }

    fn example(&mut self) -> &Published<'a> {
        self.example.variables.insert("node_pool", self.pool.to_string());
        &self.example
    }

    /// Selects a version of Kubernetes, and offers its binaries and images.
    fn use_version(&mut self, version: &str) {
        self.on.offer(version);
        self.on.offer_of("node", version);
        self.example.variables.insert("kubernetes_version", version.to_owned());
        self.pool["image_archives"] = archives(version);
    }

    /// Offers the releases of containerd, runc and the CNI plugins, and selects them for the pool.
    fn use_runtime_releases(&mut self) {
        self.on.offer_output_of("lab/runtime", &[]);
        self.pool["container_runtime"]["version"] = CONTAINERD.into();
        self.pool["container_runtime"]["runc_version"] = RUNC.into();
        self.pool["container_runtime"]["cni_plugins_version"] = CNI_PLUGINS.into();
    }

    #[track_caller]
    fn apply_fails(&mut self, message: &str) {
        self.example().run_on_state("apply", &["-auto-approve"]).fails().prints(message);
    }

    fn try_kubectl(&self, line: &str) -> Result<String, String> {
        self.on.kubectl(line)
    }

    #[track_caller]
    fn kubectl(&self, line: &str) -> String {
        self.try_kubectl(line).unwrap()
    }

    /// Repeats a kubectl command until its output or its error contains `text`.
    #[track_caller]
    fn until(&self, line: &str, text: &str) {
        self.on.until_kubectl(line, |answer| answer.contains(text));
    }

    /// Starts the pod `client` without a controller, and waits until its log is readable and it reaches the application by name.
    fn run_client(&self, node: &str) {
        self.kubectl(&format!(
            "run client --image={IMAGE} --overrides={}",
            json!({ "spec": { "nodeName": node } })
        ));
        self.until("logs client", "Started HTTP server");
        for pod in
            self.kubectl("get pods -l app=hello -o jsonpath={.items[*].metadata.name}").split(' ')
        {
            self.until("exec client -- wget -qO- http://hello/hostname", pod);
        }
    }

    fn serves_during(&mut self, host: usize, change: impl FnOnce(&Published<'a>) + Send) {
        let (on, example) = (self.on, self.example());
        serves_during(&on.lab, host, || change(example));
    }
}

/// Sends 20 requests a second to the application's Service on this host while `change` runs, and asserts that none fails.
pub(crate) fn serves_during(lab: &Lab, host: usize, change: impl FnOnce() + Send) {
    let (address, limit) =
        (format!("{}:30080", lab.address(host)).parse().unwrap(), Duration::from_secs(10));
    let ask = || {
        let (mut stream, mut answer) =
            (TcpStream::connect_timeout(&address, limit)?, String::new());
        stream.set_read_timeout(Some(limit))?;
        stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer).map(|_| answer.contains("hello-"))
    };
    until_within(LIMIT, "the application", || ask().ok());
    let (began, mut answers) = (Instant::now(), Vec::new());
    thread::scope(|scope| {
        let change = scope.spawn(change);
        while !change.is_finished() {
            answers.push((began.elapsed(), ask()));
            thread::sleep(
                Duration::from_millis(50 * answers.len() as u64).saturating_sub(began.elapsed()),
            );
        }
    });
    eprintln!("{} requests in {:?}", answers.len(), began.elapsed());
    answers.retain(|it| !matches!(it.1, Ok(true)));
    assert!(answers.is_empty(), "{answers:?}");
}

impl Drop for NodesEnv<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!(
                "{}",
                self.try_kubectl("get nodes,pods,csr -A -o wide").unwrap_or_else(|it| it)
            );
            eprintln!("{}", self.try_kubectl("events -A --types=Warning").unwrap_or_else(|it| it));
            hold();
        }
    }
}
