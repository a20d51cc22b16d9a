//! Fault injection tests of `ha_node_pool` on in-memory hosts. The control plane is the one that a released provider has left in
//! `tests/fixtures/released/4156378d`, and so are the settings of the pool.

mod admission;
mod api;
mod cluster;
mod defaults;
mod edits;
mod hand_edits;
mod large;

use std::sync::{Arc, LazyLock};

use host::messages::Subject;
use serde_json::{Map, Value as Json, json};
use testkit::merge_patch;
use tfplugin::api::erase_resource;

use self::cluster::{API_CERTIFICATE, Cluster, KUBELET, Processes, processes};
use crate::drivers::fake::machines::Machines;
use crate::drivers::stamp_path;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::node_pool::NodePool;
use crate::tests::fake_engine::{Fixture, Scenario, Terraform, scenarios};

/// The host of the control plane, followed by those of `w1` and `w2`.
const HOSTS: [&str; 3] = ["10.77.0.10", "10.77.0.11", "10.77.0.12"];

/// Returns the content of a captured file.
macro_rules! captured {
    ($($part:literal),*) => {
        include_bytes!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/fixtures/released/4156378d/",
            $($part),*
        ))
        .as_slice()
    };
}

/// Returns the captured files of a host at these paths, each with its path.
macro_rules! captured_files {
    ($host:literal: $($path:literal),* $(,)?) => {
        [$(($path, captured!("hosts/", $host, $path))),*]
    };
}

static FIXTURE: Fixture<Cluster> = Fixture {
    engine: new_engine,
    machines: new_machines,
    resource: "ha_node_pool",
    id: "workers@10.77.0.11",
    plain,
    outside_hosts: |it| it.programs().describe(),
    // A destroy stops the pods of all nodes at the same time.
    is_allowed_at_destroy: |it| it.ends_with("cordoned at once"),
};

fn new_engine() -> Terraform {
    let digest = |it: &str| (format!("v{it}/bin/linux/amd64/kubelet"), Json::from("a".repeat(64)));
    let checksums: Map<_, _> = ["1.34.4", "1.34.5"].into_iter().map(digest).collect();
    Terraform::new(
        erase_resource(OnHosts(NodePool)),
        json!({"artifacts": {"checksums": checksums}}),
    )
}

fn new_machines() -> Arc<Machines<Cluster>> {
    machines_at(&HOSTS)
}

/// Creates hosts at these addresses, which must include that of the control plane.
fn machines_at(addresses: &[&str]) -> Arc<Machines<Cluster>> {
    let machines = Machines::<Cluster>::new(addresses);
    for host in machines.hosts.values() {
        host.set_distribution("debian");
    }
    let server = machines.host(HOSTS[0]);
    for (path, content) in captured_files!("a":
        "/etc/kubernetes-prod/pki/ca.crt",
        "/etc/kubernetes-prod/pki/ca/ca.crt",
        "/etc/kubernetes-prod/pki/ca/ca.key",
        "/etc/kubernetes-prod/pki/ca-newest/ca.crt",
        "/etc/kubernetes-prod/pki/ca-newest/ca.key",
    ) {
        server.edit(path, content);
    }
    let record = captured!("hosts/a/var/lib/ha-agent/records/control_plane-prod");
    let record = String::from_utf8_lossy(record);
    server.remember("control_plane-prod", 1, record.strip_prefix("format 1\n").unwrap());
    let subject = Subject { addresses: vec![HOSTS[0].to_owned()], ..Subject::default() };
    server.issue_certificates(API_CERTIFICATE, "/etc/kubernetes-prod/pki/ca", &subject, 3600);
    machines
}

/// Removes the bootstrap credentials from a line, because they differ in each run.
fn plain(line: &str) -> String {
    line.split("client-certificate-data").next().unwrap_or_default().to_owned()
}

/// Returns the configuration of a pool with the first `count` of the nodes `w1` and `w2`, changed by a merge patch.
fn spec(count: usize, changes: &Json) -> Json {
    static RELEASED: LazyLock<Json> = LazyLock::new(|| {
        let state: Json = serde_json::from_slice(captured!("state.json")).unwrap();
        let mut resources = state["resources"].as_array().unwrap().iter();
        let pool = resources.find(|it| it["type"] == "ha_node_pool").unwrap();
        pool["instances"][0]["attributes"].clone()
    });
    let node = |it: usize| (format!("w{it}"), json!({"host": {"address": HOSTS[it]}}));
    let nodes: Map<_, _> = (1..=count).map(node).collect();
    let mut spec = json!({"nodes": nodes, "deletion_protection": false});
    for name in
        ["name", "version", "control_plane", "kubelet", "container_runtime", "labels", "taints"]
    {
        spec[name] = RELEASED[name].clone();
    }
    merge_patch(&mut spec, changes);
    spec
}

fn unchanged(count: usize) -> Json {
    spec(count, &json!({}))
}

fn upgraded() -> Json {
    spec(2, &json!({"version": "1.34.5"}))
}

fn renamed() -> Json {
    spec(2, &json!({"name": "general"}))
}

scenarios! {
    creates_and_grows {
        creates = Scenario::new(&FIXTURE, &[], unchanged(2));
        adds_node = Scenario::new(&FIXTURE, &[unchanged(1)], unchanged(2));
    }
    is_renamed {
        renames = Scenario::new(&FIXTURE, &[unchanged(2)], renamed());
    }
    upgrades_shrinks_and_destroys {
        upgrades = Scenario::new(&FIXTURE, &[unchanged(2)], upgraded());
        removes_node = Scenario::new(&FIXTURE, &[unchanged(2)], unchanged(1));
        destroys = Scenario { last: None, ..Scenario::new(&FIXTURE, &[unchanged(2)], Json::Null) };
    }
}

/// A pool of two nodes that run pods.
struct Running {
    machines: Arc<Machines<Cluster>>,
    terraform: Terraform,
}

impl Running {
    async fn new() -> Self {
        let mut running = Self { machines: new_machines(), terraform: new_engine() };
        running.apply(&unchanged(2)).await;
        running
    }

    /// Applies a configuration, and asserts that the apply causes no violation and leaves an empty plan.
    async fn apply(&mut self, spec: &Json) {
        let Self { machines, terraform } = self;
        let done = terraform.apply(&*machines, Some(spec)).await;
        assert_eq!(done, Ok(()), "{:#?}", machines.changes());
        assert_eq!(machines.violations(), [""; 0], "{:#?}", machines.changes());
        assert!(terraform.has_empty_plan(&*machines, Some(spec)).await);
    }

    /// Applies a configuration, and asserts that the apply evicts no pod and restarts no service.
    async fn apply_without_restart(&mut self, spec: &Json) {
        let before = self.processes();
        self.apply(spec).await;
        assert_eq!(self.processes(), before);
        let changes = self.machines.changes();
        assert!(!changes.iter().any(|it| it.contains("/pods/")), "{changes:#?}");
    }

    fn processes(&self) -> [Processes; 2] {
        [1, 2].map(|it| processes(self.machines.host(HOSTS[it])))
    }

    fn node(&self, name: &str) -> Json {
        self.object(&format!("{}/{name}", api::NODES))
    }

    /// Returns an object of the cluster, or null.
    fn object(&self, path: &str) -> Json {
        self.machines.programs().objects.all.get(path).cloned().unwrap_or_default()
    }

    /// Changes an object as another client would.
    fn edit(&self, path: &str, change: &Json) {
        self.machines.programs().objects.patch(path, change);
    }
}

#[tokio::test(start_paused = true)]
async fn rewrites_released_files_without_restart() {
    let mut pool = Running::new().await;
    let host = pool.machines.host(HOSTS[1]).clone();
    let stamp = captured!("hosts/w1/var/lib/ha/kubelet.service");
    host.edit(&stamp_path(KUBELET), stamp);
    for unit in [KUBELET, "containerd.service"] {
        host.wipe(&crate::drivers::launches::path(unit));
    }
    let released = captured_files!("w1":
        "/etc/kubelet/config.json",
        "/etc/kubelet/containerd.toml",
        "/etc/sysctl.d/90-kubelet.conf",
        "/etc/systemd/system/containerd.service",
        "/etc/systemd/system/kubelet.service",
    );
    let corrected = released.map(|it| host.file(it.0));
    for (path, content) in released {
        host.edit(path, content);
    }
    assert_ne!(released.map(|it| host.file(it.0)), corrected);

    pool.apply_without_restart(&unchanged(2)).await;
    assert_eq!(released.map(|it| host.file(it.0)), corrected);
}

#[tokio::test(start_paused = true)]
async fn renames_pool_while_host_is_down() {
    let mut pool = Running::new().await;
    let down = pool.machines.host(HOSTS[2]).clone();
    down.set_unreachable(true);
    pool.apply_without_restart(&renamed()).await;
    for name in ["w1", "w2"] {
        let labels = &pool.node(name)["metadata"]["labels"];
        assert_eq!(labels["node-restriction.kubernetes.io/ha-pool"], "general");
    }
    let objects = serde_json::to_string(&pool.machines.programs().objects.all).unwrap();
    assert!(objects.contains(r#""terraform-ha.io/pool":"general""#), "{objects}");
    assert!(!objects.contains(r#""terraform-ha.io/pool":"workers""#), "{objects}");

    down.set_unreachable(false);
    pool.apply_without_restart(&renamed()).await;
    assert!(down.record("node_pool-general").is_some());
    assert_eq!(down.record("node_pool-workers"), None);
}

#[tokio::test(start_paused = true)]
async fn refuses_plan_on_machines_of_another_pool() {
    let pool = Running::new().await;
    for (config, hint) in [(renamed(), "`moved` block"), (unchanged(2), "terraform import")] {
        let error = new_engine().plan_only(&*pool.machines, &config).await.unwrap_err();
        assert!(error.contains("\"workers\" with the id"), "{error}");
        assert!(error.contains("the machines of w1, w2") && error.contains(hint), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn stops_rollout_after_first_broken_runtime() {
    let mut pool = Running::new().await;
    let machines = Arc::clone(&pool.machines);
    let set_error =
        |error: &str| machines.hosts.values().for_each(|it| it.set_sandbox_error(error));
    let before = pool.processes();
    set_error("failed to start shim");
    // The second apply must not take the next node.
    for _ in 0..2 {
        let error = pool.terraform.apply(&machines, Some(&upgraded())).await.unwrap_err();
        assert!(error.contains("failed to start shim"), "{error}");
        assert_eq!(machines.programs().cordoned(), ["w1"]);
        assert_eq!(pool.processes()[1], before[1]);
    }
    set_error("");
    pool.apply(&upgraded()).await;
    assert_eq!(machines.programs().cordoned(), [""; 0]);
    assert_ne!(pool.processes()[1], before[1]);
}

#[tokio::test(start_paused = true)]
async fn changes_registries_without_restart() {
    let mut pool = Running::new().await;
    let host = pool.machines.host(HOSTS[1]).clone();
    let has = |text: &str| {
        let files = host.files_below("/etc/containerd/certs.d");
        files.values().any(|it| String::from_utf8_lossy(it).contains(text))
    };
    for mirror in ["https://one.example.test", "https://two.example.test"] {
        let registries = json!({"docker.io": {"mirrors": [mirror]}});
        let changes = json!({"container_runtime": {"registries": registries}});
        pool.apply_without_restart(&spec(2, &changes)).await;
        assert!(has(mirror), "{mirror}");
    }
    pool.apply_without_restart(&unchanged(2)).await;
    assert!(!has("example.test"));
}

#[tokio::test(start_paused = true)]
async fn registers_settings_of_one_node() {
    let mut pool = Running::new().await;
    let with = |id: &str| {
        spec(2, &json!({"nodes": {"w1": {"labels": {"tier": "db"}, "provider_id": id}}}))
    };
    pool.apply(&with("cloud://1")).await;
    let tiers = ["w1", "w2"].map(|it| pool.node(it)["metadata"]["labels"]["tier"].clone());
    assert_eq!(tiers, ["db", "web"]);
    assert_eq!(pool.node("w1")["spec"]["providerID"], "cloud://1");

    let before = pool.processes();
    let error = pool.terraform.apply(&pool.machines, Some(&with("cloud://2"))).await.unwrap_err();
    assert!(error.contains("cloud://1"), "{error}");
    assert_eq!(pool.processes(), before);
    pool.apply(&with("cloud://1")).await;
}
