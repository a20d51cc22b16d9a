//! `ha_machines`: machines that are checked and taken out of service before Terraform destroys them.

use std::fmt::Write as _;
use std::fs;

use harness::engine::Engine;
use harness::lab::clients::Clients;
use harness::lab::cluster::{Cluster, UNPROTECTED};
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::paths;
use harness::versions::{ETCD, KUBERNETES};

use super::provisioners::{MACHINES, with_machines};
use crate::etcd::client::Client;
use crate::nodes::serves_during;
use crate::operations::assert_undisturbed;
use crate::running_apply::{LIMIT, during, kill_provider};

const BASTION: usize = 3;
const KEPT: &str = "are not destroyed";

/// Returns the machines a, b, … on the first hosts, with these images.
fn machines(on: &Cluster, images: &[u32]) -> String {
    let mut text = format!("{MACHINES}\nlocals {{\n  machines = {{\n");
    for ((host, key), image) in ('a'..).enumerate().zip(images) {
        writeln!(text, "    {key} = {{ address = {:?}, image = {image} }}", on.lab.address(host))
            .unwrap();
    }
    text + "  }\n}\n"
}

/// The inputs of a configuration with etcd alone.
#[derive(Clone, Copy)]
struct Inputs {
    images: [u32; 3],
    /// The text before each key.
    prefix: &'static str,
    is_on: bool,
}

fn configure_etcd(on: &Cluster, Inputs { images, prefix, is_on }: Inputs) {
    let machines = machines(on, &images);
    on.at.config(&format!(
        r#"{machines}
locals {{
  hosts = {{ for key, it in terraform_data.machine : "{prefix}${{key}}" => {{ address = it.output, instance_id = it.id }} }}
}}

resource "ha_machines" "this" {{
  count = {is_on} ? 1 : 0
  hosts = local.hosts
}}

resource "ha_etcd_cluster" "this" {{
  name       = "prod"
  version    = "{ETCD}"
  members    = {{ for key, host in local.hosts : key => {{ host = host }} }}
  depends_on = [ha_machines.this]
  {UNPROTECTED}
}}
"#
    ));
}

fn protects_quorum(engine: Engine) {
    let Some(on) = &Cluster::new(engine, BASTION + 1) else { return };
    with_machines(on, || protects_quorum_behind_bastion(on));
}

fn protects_quorum_behind_bastion(on: &Cluster) {
    let Cluster { at, lab, .. } = on;
    lab.start(BASTION);
    let block = fs::read_to_string(at.path("provider.tf")).unwrap();
    let bastions = format!(
        "bastions = [{{ address = {:?}, {} }}]\n    host_key_policy",
        lab.address(BASTION),
        on.host_key(BASTION)
    );
    at.provider(&block.replace("host_key_policy", &bastions));
    let machine_id = |host: usize| lab.ssh(host, "cat /etc/machine-id");
    let processes = || [0, 1, 2].map(|host| on.pid(host));
    let save = |inputs: Inputs| {
        configure_etcd(on, inputs);
        at.run(&["plan", "-out=saved"]).succeeds()
    };

    let mut inputs = Inputs { images: [1; 3], prefix: "", is_on: false };
    configure_etcd(on, inputs);
    at.apply();
    let client = Client::start_slowly(on, &[0, 1, 2]);

    // Neither the switch nor a renamed key stops a member.
    let before = processes();
    for is_on in [true, false, true] {
        inputs.is_on = is_on;
        configure_etcd(on, inputs);
        at.apply();
    }
    assert_eq!(processes(), before);
    save(Inputs { prefix: "x", ..inputs }).never_prints("must be replaced");

    // A saved plan takes the machine out of service first.
    inputs.images[1] = 2;
    let old = machine_id(1);
    save(inputs).prints("check that the cluster can lose b");
    let applied = at.run(&["apply", "saved"]).succeeds();
    let position =
        |text: &str| applied.text.find(text).unwrap_or_else(|| panic!("{}", applied.text));
    assert!(
        position("ha_machines.this[0]: Destruction complete")
            < position("machine[\"b\"]: Destroying")
    );
    assert_ne!(machine_id(1), old);
    at.plan_is_empty();
    at.status().succeeds();

    // Another member dies after the plan.
    let replace_a = Inputs { images: [2, 2, 1], ..inputs };
    let old = machine_id(0);
    save(replace_a);
    lab.cut_power(2);
    eprintln!(
        "{}",
        at.run(&["apply", "saved"]).fails().prints(KEPT).prints("Repair or resume c first").text
    );
    assert_eq!(machine_id(0), old);
    on.etcdctl(0, &["put", "fruit", "apple"]);

    // The dead machine itself leaves at once.
    inputs.images[2] = 2;
    configure_etcd(on, inputs);
    at.apply_until_clean();

    let replace_a = Inputs { images: [2; 3], ..inputs };
    save(replace_a);
    lab.cut_power(BASTION);
    eprintln!(
        "{}",
        at.run(&["apply", "saved"])
            .fails()
            .prints(KEPT)
            .prints("no host of the cluster answers")
            .text
    );
    assert_eq!(machine_id(0), old);
    lab.start(BASTION);

    // The apply dies once it has begun to take the machine out of service, and the edit is reverted.
    let running = during(at, "that a is leaving");
    kill_provider(&running);
    running.end_within(LIMIT);
    eprintln!(
        "{}",
        at.status().exits_with(1).prints("Terraform was about to destroy the machine").text
    );
    configure_etcd(on, inputs);
    at.apply_until_clean();
    assert_eq!(machine_id(0), old);
    at.status().succeeds().prints("tolerates 1 failed host");

    eprintln!("{} writes were acknowledged, and none was lost", client.end());
    at.destroy();
}

/// Configures the module on the machines a, b and c, each in its own zone if `has_zones`, with the workers d and e.
fn configure_module(on: &Cluster, has_zones: bool) {
    let machines = machines(on, &[1; 5]);
    let virtual_ip = on.lab.virtual_ip();
    let source = paths::repository().join("modules/control-plane");
    let pool = pool();
    on.at.config(&format!(
        r#"{machines}
locals {{
  hosts = {{
    for key, it in terraform_data.machine : key => {{ address = it.output, instance_id = it.id, zone = {has_zones} ? "zone-${{key}}" : null }}
  }}
}}

module "cluster" {{
  source = {source:?}

  name               = "prod"
  etcd_version       = "{ETCD}"
  kubernetes_version = "{KUBERNETES}"
  endpoint           = "{virtual_ip}:6443"

  recovery_recipients    = []
  control_plane_as_nodes = false

  hosts               = {{ for key in ["a", "b", "c"] : key => local.hosts[key] }}
  nodes               = {{ for key in ["d", "e"] : key => local.hosts[key] }}
  node_pool           = {pool}
  load_balancer_nodes = ["a", "b", "c"]
  virtual_ip          = {{ address = "{virtual_ip}/24", router_id = 71 }}

  deletion_protection = false
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.cluster.control_plane
  path          = "kubeconfig"
}}

output "tolerates_zone_failure" {{
  value = module.cluster.tolerates_zone_failure
}}
"#,
        source = source.display().to_string(),
    ));
}

/// Makes the first host the leader of etcd and of the controllers.
fn let_first_host_lead(on: &Stacked) {
    let cluster = &on;
    let members = cluster.etcdctl(0, &["member", "list"]);
    let first =
        members.lines().find(|line| line.contains(", a, ")).unwrap().split(',').next().unwrap();
    for host in 1..3 {
        // Only the leader accepts the request.
        let _ = cluster.try_etcdctl(host, &["move-leader", first]);
        on.lab.ssh(host, "systemctl stop kube-controller-manager-prod kube-scheduler-prod");
    }
    let hostname = on.lab.ssh(0, "hostname");
    on.until_kubectl(
        "get leases -n kube-system kube-controller-manager kube-scheduler",
        |leases| leases.matches(&format!("{}_", hostname.trim())).count() == 2,
    );
    for host in 1..3 {
        on.lab.ssh(host, "systemctl start kube-controller-manager-prod kube-scheduler-prod");
    }
}

mod soak {
    use super::*;

    #[test]
    fn protects_quorum_in_terraform() {
        protects_quorum(Engine::Terraform);
    }

    /// The soak runs this test with a later Terraform than the others.
    #[test]
    fn protects_quorum_in_terraform_with_actions() {
        if !Engine::Terraform.knows_actions() {
            return harness::skipped::record_or_fail_in_ci(
                "this test needs Terraform 1.14; `scripts/tools/engine terraform prebuilt` installs one",
            );
        }
        protects_quorum(Engine::Terraform);
    }

    #[test]
    fn protects_quorum_in_tofu() {
        protects_quorum(Engine::Tofu);
    }

    #[test]
    fn replaces_leader_and_worker_under_clients() {
        let Some(on) = &Stacked::with_nodes(Engine::Terraform, 5) else { return };
        let cluster = &on;
        let at = &on.at;
        let replace = |key: &str| {
            at.run(&["plan", "-out=saved", &format!("-replace=terraform_data.machine[{key:?}]")])
                .succeeds();
            at.run(&["apply", "saved"]).succeeds();
        };
        with_machines(cluster, || {
            configure_module(cluster, false);
            at.run(&["init"]).succeeds();
            at.apply();
            on.install_pod_network();
            let application = paths::repository().join("examples/cluster/charts/hello/templates");
            on.kubectl(&format!("apply -f {}", application.display())).unwrap();
            on.until_kubectl("get deployment hello", |state| state.contains("2/2"));

            let processes = || {
                on.lab
                    .ssh(0, "systemctl show -p MainPID etcd-prod kube-apiserver-prod haproxy-prod")
                    + &on.lab.ssh(3, "pgrep -x kubelet")
            };
            let before = processes();
            configure_module(cluster, true);
            at.apply_until_clean().prints("tolerates_zone_failure = true").never_prints("drain d");
            assert_eq!(processes(), before);
            assert!(
                on.kubectl("get nodes -l topology.kubernetes.io/zone=zone-d")
                    .unwrap()
                    .contains("Ready")
            );

            let_first_host_lead(on);
            let mut clients = Clients::start_slowly(&at.path("kubeconfig"));
            clients.lap();
            replace("a");
            clients.await_progress();
            assert_undisturbed("the leader", &clients.lap());

            serves_during(&on.lab, 4, || replace("d"));
            clients.await_progress();
            assert_undisturbed("a worker", &clients.lap());
            clients.stop();
            on.until_kubectl("get nodes", |nodes| nodes.matches(" Ready ").count() == 2);
            at.plan_is_empty();
            at.status().succeeds();

            on.lab.cut_power(1);
            eprintln!("{}", at.status().exits_with(1).prints("the zone zone-b is down").text);
            on.lab.start(1);
            at.destroy();
        });
    }
}
