//! An update of the provider for a cluster with a node pool that the last release has built.
//!
//! With `UPDATE=released` the test also captures its cluster as fixtures: see `tests/fixtures/released/README.md`.

mod capture;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lived_in::webhooks::State;
use harness::lived_in::{Kubectl, Webhooks};
use harness::paths;
use harness::release::Release;
use serde_json::{Value, json};

use self::capture::Capture;
use super::{IMAGE, NodesEnv, hosts, images};
use crate::examples::example;

const HOSTS: [(&str, usize); 2] = [("a", 0), ("w1", 1)];
/// The services that an update of the provider must not restart, with their hosts.
const SERVICES: [(usize, &str); 8] = [
    (0, "etcd-store"),
    (0, "kube-apiserver-prod"),
    (0, "kube-controller-manager-prod"),
    (0, "kube-scheduler-prod"),
    (0, "kubelet"),
    (0, "containerd"),
    (1, "kubelet"),
    (1, "containerd"),
];

/// The last release, and the versions in its configuration.
const COMMIT: &str = "febfdc63";
const ETCD: &str = "3.7.4";
const KUBERNETES: &str = "1.34.3";

mod soak {
    #[test]
    fn updates_febfdc63_without_drain_or_restart() {
        super::updates();
    }
}

fn updates() {
    let (Some(mut on), Some(bind)) = (hosts(Engine::Terraform, 2), Bind::start()) else { return };
    let release = Release::last();
    let directory = format!("tests/fixtures/released/{COMMIT}");
    on.offer_etcd(&[ETCD]);
    on.offer(KUBERNETES);
    on.offer_of("node", KUBERNETES);
    let at = &mut on.at;
    let (agents, archive) = (at.path("agents"), at.path("images.tar"));
    at.environment.push(("HA_AGENT_DIRECTORY".to_owned(), agents));
    // The state records this path, and fixtures must not name the cache of a developer.
    symlink(images(KUBERNETES), &archive).unwrap();
    let mut env =
        NodesEnv { on: &on, example: example(&on, &directory, &HOSTS), pool: Value::Null };
    env.example.variables.insert("image_archive", archive.display().to_string());
    env.example.variables.insert("dns_server", bind.server.to_string());
    env.example.secret = Some(bind.secret.clone());

    // A run that saves fixtures must not change the default settings.
    if !Capture::is_requested() {
        tolerate_full_disk(&mut env);
    }
    use_provider(&env, release.provider(), &release.agents());
    build_cluster(&mut env, &release, &paths::repository().join(&directory));

    let (processes_before, pods_before) = (processes(&env), pods(&env));
    let version = node_list_version(&env);
    let agents = std::env::var_os("HA_AGENT_DIRECTORY").unwrap();
    use_provider(&env, &paths::built(), Path::new(&agents));
    let update = env.example.apply_until_clean().text;
    eprintln!("{update}");
    assert!(!was_cordoned_since(&env, &version), "a node was cordoned");
    assert_eq!(processes(&env), processes_before);
    assert_eq!(pods(&env), pods_before);

    // The watch must notice a cordon that has already ended.
    env.kubectl("cordon w1");
    env.kubectl("uncordon w1");
    assert!(was_cordoned_since(&env, &version));

    finish_rotation_and_maintenance(&mut env);
    assert!(processes(&env).iter().all(|(service, id)| processes_before[service] != *id));
    assert_ne!(pods(&env), pods_before);
}

/// Configures the kubelets to ignore a nearly full disk. By default they run no new pods once less than 15 % of it is free, which is
/// common on the machines that run the tests.
fn tolerate_full_disk(env: &mut NodesEnv<'_>) {
    let kubelet = json!({ "mergeDefaultEvictionSettings": false });
    env.example.variables.insert("kubelet_config", kubelet.to_string());
}

/// Selects the provider and the agents for all later runs of the engine.
fn use_provider(env: &NodesEnv<'_>, provider: &Path, agents: &Path) {
    let at = &env.on.at;
    at.overrides(provider);
    let _ = fs::remove_file(at.path("agents"));
    symlink(agents, at.path("agents")).unwrap();
}

/// Creates the cluster, rotates its keys, begins a rotation of its CAs, maintains its hosts and starts a sample application.
fn build_cluster(env: &mut NodesEnv<'_>, release: &Release, fixtures: &Path) {
    let flannel =
        paths::repository().join("examples/cluster/charts/flannel/templates/flannel.yaml");
    let create = || drop(env.example.run_on_state("apply", &["-auto-approve"]).succeeds());
    match Capture::if_requested(env, fixtures) {
        Some(capture) => capture.during(create),
        None => create(),
    }
    env.kubectl(&format!("apply -f {}", flannel.display()));
    env.kubectl("wait nodes --all --for=condition=Ready --timeout=5m");
    env.kubectl("create secret generic early --from-literal=text=kept");

    env.example.variables.insert("generation", "2".to_owned());
    let capture = Capture::if_requested(env, fixtures);
    let rotate = || drop(env.example.apply_until_clean());
    match &capture {
        Some(capture) => capture.during(rotate),
        None => rotate(),
    }
    // A drain does not restart these pods, so they would trust only the previous CA.
    env.kubectl("-n kube-system delete pods -l app=flannel");
    env.kubectl("-n kube-system rollout status daemonset/kube-proxy --timeout=3m");
    if let Some(capture) = capture {
        capture.save();
        capture.save_marks(release);
        capture.save_files_of_commands(release);
        capture_postponed_work(env, fixtures);
    }

    env.kubectl(&format!("create deployment sample --image={IMAGE} --replicas=2"));
    env.kubectl("rollout status deployment/sample --timeout=5m");
}

/// Applies an edit while webhooks refuse its writes, saves the postponed work, and then lets the release finish it.
fn capture_postponed_work(env: &mut NodesEnv<'_>, fixtures: &Path) {
    let kubectl = Kubectl::new(&env.on.at.path("kubeconfig"));
    let webhooks = Webhooks::start(env.on.lab.gateway());
    webhooks.guard_nodes(&kubectl);
    webhooks.guard_secrets(&kubectl, "Fail");
    webhooks.set(State::Down);
    env.example.variables.insert("edited", "true".to_owned());
    env.example.run_on_state("apply", &["-auto-approve"]).succeeds();
    Capture::if_requested(env, fixtures).unwrap().save_postponed_work();
    kubectl.run("delete validatingwebhookconfigurations --all");
    env.example.apply_until_clean();
}

/// Continues from the keyring, the CA files and the maintenance notes that the released provider has left on the hosts.
fn finish_rotation_and_maintenance(env: &mut NodesEnv<'_>) {
    // The state is set back as if the apply had been killed after the last host was maintained.
    let at = &env.on.at;
    let mut state = at.state();
    let resources = state["resources"].as_array_mut().unwrap();
    let maintenance = resources.iter_mut().find(|it| it["type"] == "ha_maintenance").unwrap();
    maintenance["instances"][0]["attributes"]["triggers"]["round"] = "1".into();
    fs::write(at.path("terraform.tfstate"), state.to_string()).unwrap();

    env.example.variables.insert("trust_previous_ca", "false".to_owned());
    // The kubelets restart now.
    tolerate_full_disk(env);
    env.example.apply_until_clean().prints("ha_maintenance.this: Modifications complete");
    for (name, host) in HOSTS {
        assert_eq!(env.on.lab.ssh(host, "cat /root/maintenance"), "maintained\n", "{name}");
    }
    assert_eq!(env.kubectl("get secret early -o go-template={{.data.text|base64decode}}"), "kept");
}

/// Returns the process id and the start time of each of [`SERVICES`], which must be running.
fn processes(env: &NodesEnv<'_>) -> BTreeMap<(usize, &'static str), String> {
    let show = |(host, unit)| {
        let properties = "MainPID,ExecMainStartTimestampMonotonic";
        let command =
            format!("systemctl is-active {unit} && systemctl show -p {properties} {unit}");
        ((host, unit), env.on.lab.ssh(host, &command))
    };
    SERVICES.map(show).into()
}

/// Returns the uid and the container id of each pod of the sample application and of kube-proxy.
fn pods(env: &NodesEnv<'_>) -> String {
    let columns = "UID:.metadata.uid,CONTAINER:.status.containerStatuses[0].containerID";
    ["app=sample", "k8s-app=kube-proxy"]
        .map(|label| env.kubectl(&format!("get pods -A -l {label} -o custom-columns={columns}")))
        .concat()
}

fn node_list_version(env: &NodesEnv<'_>) -> String {
    let nodes: Value = env.kubectl("get --raw /api/v1/nodes").parse().unwrap();
    nodes["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

/// Replays every change of a Node object since a resource version, and looks for a cordon.
fn was_cordoned_since(env: &NodesEnv<'_>, version: &str) -> bool {
    let path = format!("/api/v1/nodes?watch=true&resourceVersion={version}&timeoutSeconds=5");
    env.kubectl(&format!("get --raw {path}")).lines().any(|line| {
        let event: Value = line.parse().unwrap();
        assert_eq!(event["type"], "MODIFIED", "{event}");
        event["object"]["spec"]["unschedulable"] == true
    })
}
