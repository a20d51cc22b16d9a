//! The module inside a configuration that also creates its machines and installs Helm releases.

mod destroyed;
mod leaving;
mod provisioners;

use std::fs;

use harness::engine::Engine;
use harness::lab::cluster::Cluster;
use harness::paths;
use harness::versions::{ETCD, KUBERNETES};

use self::provisioners::{MACHINES, with_machines};
use crate::etcd::client::Client;
use crate::nodes;

const ALL: [usize; 3] = [0, 1, 2];
/// The inputs of the configuration.
#[derive(Clone, Copy)]
struct Inputs {
    /// True if the machines are also nodes, with a pod network.
    has_nodes: bool,
    /// The image of each machine. A change replaces the machine.
    images: [u32; 3],
    /// The generation of the control plane's CA.
    ca: u32,
    trusts_previous_ca: bool,
    /// The value in the release's `ConfigMap`.
    greeting: &'static str,
}

const RELEASE: &str = r#"
ephemeral "ha_kubeconfig" "helm" {
  cluster = module.cluster.cluster
}

provider "helm" {
  kubernetes = {
    host                   = "https://${local.endpoint}"
    cluster_ca_certificate = ephemeral.ha_kubeconfig.helm.cluster_ca_certificate
    client_certificate     = ephemeral.ha_kubeconfig.helm.client_certificate
    client_key             = ephemeral.ha_kubeconfig.helm.client_key
  }
}

resource "helm_release" "greeting" {
  name       = "greeting"
  namespace  = "default"
  chart      = "${path.module}/chart"
  values     = [yamlencode({ greeting = local.greeting })]
  depends_on = [module.cluster]
}
"#;

const CONFIG_MAP: &str = "apiVersion: v1
kind: ConfigMap
metadata: { name: greeting }
data: { greeting: {{ .Values.greeting }} }
";

/// Writes the chart.
fn prepare(on: &Cluster) {
    let at = &on.at;
    fs::create_dir_all(at.path("chart/templates")).unwrap();
    fs::write(at.path("chart/Chart.yaml"), "apiVersion: v2\nname: greeting\nversion: 1.0.0\n")
        .unwrap();
    fs::write(at.path("chart/templates/greeting.yaml"), CONFIG_MAP).unwrap();
}

fn configure(on: &Cluster, inputs: Inputs) {
    let Inputs { has_nodes, images, ca, trusts_previous_ca, greeting } = inputs;
    let machines = ["a", "b", "c"].into_iter().zip(ALL).map(|(key, host)| {
        format!("{key} = {{ address = {:?}, image = {} }}", on.lab.address(host), images[host])
    });
    let (machines, virtual_ip) = (machines.collect::<Vec<_>>().join(", "), on.lab.virtual_ip());
    let (repository, pool) = (paths::repository(), nodes::pool());
    let repository = repository.display();
    on.at.config(&format!(
        r#"{MACHINES}{RELEASE}
locals {{
  machines = {{ {machines} }}
  endpoint = "{virtual_ip}:6443"
  greeting = "{greeting}"
}}

module "cluster" {{
  source = "{repository}/modules/control-plane"

  name               = "prod"
  etcd_version       = "{ETCD}"
  kubernetes_version = "{KUBERNETES}"
  endpoint           = local.endpoint

  recovery_recipients = []

  hosts = {{ for key, it in terraform_data.machine : key => {{ address = it.output, instance_id = it.id }} }}

  load_balancer_nodes = keys(local.machines)
  virtual_ip          = {{ address = "{virtual_ip}/24", router_id = 71 }}
  backup              = {{ schedule = "0 3 * * *", directory = "/var/backups/etcd", retention = {{ last = 2 }} }}

  control_plane_as_nodes = {has_nodes}
  node_pool              = {pool}

  rotations           = {{ ca = {ca} }}
  trust_previous_ca   = {trusts_previous_ca}
  deletion_protection = false

  # The machines go without a drain. `leaving` tests the default.
  prepare_machine_destroy = false
}}

resource "helm_release" "flannel" {{
  count      = {has_nodes} ? 1 : 0
  name       = "flannel"
  namespace  = "kube-system"
  chart      = "{repository}/examples/cluster/charts/flannel"
  depends_on = [module.cluster]
}}
"#
    ));
}

/// Applies a saved plan as a pipeline does, and asserts that the next plan is empty and that the release is up to date.
#[track_caller]
fn deploy(on: &Cluster, inputs: Inputs) {
    configure(on, inputs);
    on.at.run(&["plan", "-out=saved"]).succeeds();
    on.at.run(&["apply", "saved"]).succeeds();
    on.at.plan_is_empty();
    for host in ALL {
        assert_eq!(on.members(host).into_values().collect::<Vec<_>>(), [false; 3], "h{host}");
    }
    let stored = on.etcdctl(0, &["get", "/registry/configmaps/default/greeting"]);
    assert!(stored.contains(inputs.greeting), "{stored}");
}

fn replace_and_rotate(on: &Cluster, has_nodes: bool) {
    let mut inputs =
        Inputs { has_nodes, images: [1; 3], ca: 1, trusts_previous_ca: true, greeting: "created" };
    configure(on, inputs);
    on.at.run(&["get"]).succeeds();
    deploy(on, inputs);
    let client = Client::start(on, &ALL);

    configure(on, Inputs { images: [2, 2, 1], ..inputs });
    on.at.plan_fails().prints("Replacing these machines would lose the etcd quorum");

    // The release stays the same after the power loss. API servers may then fail a write, and Helm does not retry.
    for (host, greeting) in ALL.into_iter().zip(["replaced-a", "replaced-b", "replaced-b"]) {
        let machine_id = || on.lab.ssh(host, "cat /etc/machine-id");
        let before = machine_id();
        (inputs.images[host], inputs.greeting) = (2, greeting);
        deploy(on, inputs);
        let after = machine_id();
        assert_ne!(after, before);
        let registered = on.etcdctl(0, &["get", "--prefix", "/registry/minions/"]);
        assert_eq!(registered.contains(after.trim()), has_nodes);
        assert!(!registered.contains(before.trim()));
    }

    inputs = Inputs { ca: 2, greeting: "rotating", ..inputs };
    deploy(on, inputs);
    inputs = Inputs { trusts_previous_ca: false, greeting: "rotated", ..inputs };
    deploy(on, inputs);

    on.lab.ssh(1, "systemctl stop etcd-prod");
    on.at.run(&["plan", "-out=repair"]).succeeds();
    let shown = on.at.run(&["show", "repair"]).succeeds();
    shown.prints("planned_steps").prints("repair b: etcd-prod.service does not run");
    on.at.run(&["apply", "repair"]).succeeds();
    on.at.plan_is_empty();

    eprintln!("{} writes were acknowledged, and none was lost", client.end());
    on.at.destroy();
}

fn manages_its_machines(engine: Engine, has_nodes: bool) {
    let Some(env) = nodes::hosts(engine, ALL.len()) else { return };
    let on = env;
    on.at.overrides(&paths::built());
    prepare(&on);
    with_machines(&on, || replace_and_rotate(&on, has_nodes));
}

mod soak {
    use super::*;

    #[test]
    fn replaces_machines_and_rotates_ca_in_terraform() {
        manages_its_machines(Engine::Terraform, false);
    }

    #[test]
    fn replaces_nodes_and_rotates_ca_in_tofu() {
        manages_its_machines(Engine::Tofu, true);
    }
}
