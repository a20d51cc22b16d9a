//! Nodes on lab hosts, and pods on them. `scripts/lab/pod-images` builds the images.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

use crate::engine::Engine;
use crate::lab::Lab;
use crate::lab::clients::Place;
use crate::lab::cluster::Cluster;
use crate::lab::program::run;
use crate::lab::stacked::Stacked;
use crate::paths;
use crate::processes::until_within;
use crate::versions::KUBERNETES;

/// The image of the sample application.
pub const IMAGE: &str = "registry.k8s.io/e2e-test-images/agnhost:2.56";

/// Runs kubectl with the file `kubeconfig` of the workspace. The arguments are separated by spaces.
pub fn try_kubectl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let files =
        ["kubeconfig", "cache-dir"].map(|it| format!("--{it}={}", cluster.at.path(it).display()));
    let arguments: Vec<_> = files.iter().map(String::as_str).chain(line.split(' ')).collect();
    run(cluster.artifacts().join("kubectl").to_str().unwrap(), &arguments)
}

/// Returns the path of the archive with the images for a version of Kubernetes.
pub fn images(version: &str) -> String {
    run(&paths::script("lab/pod-images"), &[version]).unwrap().trim().to_owned()
}

/// Returns `image_archives` for a version of Kubernetes.
pub fn archives(version: &str) -> Value {
    let path = images(version);
    json!({ &path: run("sha256sum", &[&path]).unwrap()[..64] })
}

/// Returns the `node_pool` for hosts that are containers, on a disk that may be nearly full.
pub fn pool() -> Value {
    json!({
        "kubelet": {
            "cgroup_driver": "cgroupfs",
            "eviction_hard": { "memory.available": "100Mi" },
            "config": {
                "failCgroupV1": false,
                "imageGCHighThresholdPercent": 100,
                "mergeDefaultEvictionSettings": false,
                "nodeStatusUpdateFrequency": "4s",
            },
        },
        "container_runtime": { "config": "restrict_oom_score_adj = true\r\n" },
        "image_archives": archives(KUBERNETES.as_str()),
    })
}

impl Stacked {
    /// Starts hosts that can become nodes. Returns `None` if this machine cannot run a lab.
    pub fn with_nodes(engine: Engine, hosts: usize) -> Option<Self> {
        let on = Self::on(Lab::with_nodes(hosts)?, engine);
        on.env.control_plane.offer_of("node", KUBERNETES.as_str());
        Some(on)
    }

    /// Runs kubectl, and returns its output or its error. The arguments are separated by spaces.
    pub fn kubectl(&self, line: &str) -> Result<String, String> {
        try_kubectl(&self.env.control_plane.on, line)
    }

    /// Repeats a kubectl command until its output or its error satisfies `is_wanted`.
    #[track_caller]
    pub fn until_kubectl(&self, line: &str, is_wanted: impl Fn(&str) -> bool) {
        until_within(Duration::from_mins(3), &format!("the answer to `kubectl {line}`"), || {
            let is_there = is_wanted(&self.kubectl(line).unwrap_or_else(|it| it.replace(line, "")));
            sleep(Duration::from_secs((!is_there).into()));
            is_there.then_some(())
        });
    }

    /// Installs the flannel of `examples/cluster`.
    pub fn install_pod_network(&self) {
        let file =
            paths::repository().join("examples/cluster/charts/flannel/templates/flannel.yaml");
        self.kubectl(&format!("apply -f {}", file.display())).unwrap();
    }

    /// Starts the pod `on-<node>` on the node of this host. Returns the places of its kubelet and of that pod.
    pub fn run_pod(&self, node: &'static str, host: usize) -> [Place; 2] {
        let overrides = json!({ "spec": { "nodeName": node } });
        self.kubectl(&format!("run on-{node} --image={IMAGE} --overrides={overrides}")).unwrap();
        self.until_kubectl(&format!("get pod on-{node}"), |it| it.contains("Running"));
        [Place::Kubelet(node), Place::Pod(self.lab().process(host, "sample").unwrap().0)]
    }

    /// Returns the state of each node's condition `Ready`, with the time of its last change.
    pub fn readiness(&self) -> String {
        self.kubectl(r#"get nodes -o jsonpath={.items[*].status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}"#).unwrap()
    }
}
