//! Clusters whose configuration has only what no default can supply.

use std::fs;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use harness::engine::Engine;
use harness::guide::RECIPIENT;
use harness::lab::availability::{Fault, Role, Trial};
use harness::lab::nodes::{IMAGE, pool};
use harness::lab::stacked::Stacked;
use harness::lived_in::Kubectl;
use harness::versions::{CONTAINERD, ETCD, KUBERNETES};
use serde_json::{Value, json};

use crate::nodes::webhook;

const THREE: [usize; 3] = [0, 1, 2];
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const LIMIT: Duration = Duration::from_mins(3);

/// Twice the aim of 3 s, because the machine may be busy. Without the load balancers, a pod's watches pause for 45 s.
const FAILOVER: f64 = 6.0;

mod soak {
    use super::*;

    #[test]
    fn runs_pods_on_three_machines() {
        let Some(on) = Stacked::with_nodes(Engine::Terraform, 4) else { return };
        on.offer_output_of("lab/runtime", &[]);
        configure(&on, &THREE, &pool(), "");
        let mut warnings = on.at.apply().warnings();
        warnings.retain(|title| !title.starts_with("Planned steps"));
        assert_eq!(warnings, [""; 0]);
        on.install_pod_network();
        on.until_kubectl("get nodes -o wide", |nodes| nodes.matches(" Ready ").count() == 3);
        let nodes = on.kubectl("get nodes -o wide").unwrap();
        assert_eq!(nodes.matches(&format!("containerd://{CONTAINERD}")).count(), 3, "{nodes}");
        let status = on.at.until_healthy(LIMIT).text;
        let advice: Vec<_> = status.lines().filter(|it| it.contains("advice:")).collect();
        assert!(matches!(advice[..], [only] if only.contains("only on the hosts")), "{status}");
        on.at.plan_is_empty();

        issues_tokens_as_kubeadm_does(&on);
        webhook::install_on(&on, "c");
        on.until_kubectl(webhook::WRITE, |answer| answer.contains(webhook::ANSWER));
        on.kubectl("delete validatingwebhookconfiguration,pod webhook").unwrap();
        keeps_watches_of_pod(&on);
        deploy_application(&on);
        stops_rollout_that_breaks_daemon_set(&on);

        let maintenance = r#"maintenance = { triggers = { round = "1" }, command = ["true"] }"#;
        configure(&on, &THREE, &pool(), maintenance);
        on.at.apply();
        configure(&on, &[1, 2, 3], &pool(), "");
        on.at.apply_until_clean().prints("drain a");
        assert_eq!(on.kubectl("get nodes -o name").unwrap(), "node/b\nnode/c\nnode/d\n");
        on.kubectl("rollout status deployment/shop --timeout=2m").unwrap();
        on.at.until_healthy(LIMIT);
    }

    #[test]
    fn keeps_route_of_pods_in_recovery_without_state() {
        let Some(on) = Stacked::new(Engine::Terraform, 2) else { return };
        let configure = |more: &str| {
            let roles = r#"etcd_members = ["h0"]
                control_plane_nodes = ["h0"]
                etcd_election_timeout = "5s""#;
            on.configure(
                &[0, 1],
                &[],
                &format!("{roles}\nrecovery_recipients = [{RECIPIENT:?}]\n{more}"),
            );
        };
        let route =
            || on.kubectl("get endpoints kubernetes -o jsonpath={.subsets[*].addresses[*].ip}");
        configure("");
        on.at.apply();
        let server = on.lab.ssh(0, "ps -o args= -C kube-apiserver");
        assert!(server.contains("--etcd-readycheck-timeout=5000ms"), "{server}");
        let protection =
            "systemctl show --value -p OOMScoreAdjust kube-apiserver-prod kube-scheduler-prod";
        assert_eq!(on.lab.ssh(0, protection).split_whitespace().collect::<Vec<_>>(), ["-999"; 2]);
        webhook::install_on(&on, "absent");
        on.at
            .status()
            .prints("cannot reach the webhook webhook, because their hosts are not nodes");

        for (setting, address) in [
            ("", on.lab.virtual_ip()),
            ("service_through_load_balancer = false", on.lab.address(0).to_owned()),
        ] {
            configure(setting);
            on.at.apply_until_clean();
            on.until_kubectl("get endpoints kubernetes", |it| it.contains(&format!("{address}:")));
            lose_control_plane(&on);
            configure(r#"recover_from = file("bundle.age")"#);
            let mut apply = on.at.command(&["apply", "-auto-approve"]);
            apply.env("HA_RECOVERY_IDENTITY", harness::guide::IDENTITY);
            on.at.output("apply", apply).succeeds();
            on.at.until_healthy(LIMIT);
            configure("");
            on.at.apply_until_clean();
            let is_balanced =
                !on.lab.ssh(0, "ps -o args= -C kube-apiserver").contains("reconciler-type=none");
            assert_eq!(is_balanced, !setting.is_empty(), "{setting}");
            assert_eq!(route().unwrap(), address);
        }
    }
}

/// Writes the configuration. A lab host needs the settings in `pool`, and the test needs a kubeconfig.
fn configure(on: &Stacked, hosts: &[usize], pool: &Value, more: &str) {
    let host = |it: &usize| format!("{} = {{ address = {:?} }}", NAMES[*it], on.lab.address(*it));
    let hosts = hosts.iter().map(host).collect::<Vec<_>>().join(", ");
    let (address, module) = (on.lab.virtual_ip(), on.sources().join("modules/control-plane"));
    on.at.config(&format!(
        r#"
module "control_plane" {{
  source              = "{}"
  name                = "prod"
  etcd_version        = "{ETCD}"
  kubernetes_version  = "{KUBERNETES}"
  endpoint            = "{address}:6443"
  virtual_ip          = {{ address = "{address}/24", router_id = 71 }}
  hosts               = {{ {hosts} }}
  recovery_recipients = ["{RECIPIENT}"]

  control_plane_runs_pods = true
  node_pool               = {pool}
  {more}
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.control_plane.control_plane
  path          = abspath("kubeconfig")
}}
"#,
        module.display()
    ));
    on.at.run(&["init"]).succeeds();
}

/// Saves the recovery bundle, removes the control plane from its host without touching etcd, and drops it from the state.
fn lose_control_plane(on: &Stacked) {
    let state = on.at.state();
    let mut resources = state["resources"].as_array().unwrap().iter();
    let resource = resources.find(|it| it["type"] == "ha_control_plane").unwrap();
    let bundle = resource["instances"][0]["attributes"]["recovery_bundle"].as_str().unwrap();
    fs::write(on.at.path("bundle.age"), bundle).unwrap();
    on.lab.ssh(
        0,
        "cd /etc/systemd/system; units=$(ls -d kube-*-prod.service renew-certificates-kubernetes-prod.service)
         systemctl disable --now $units; rm $units; systemctl daemon-reload
         rm -r /etc/kubernetes-prod /var/lib/ha-agent/records/control_plane-prod* /var/lib/ha/kube-*",
    );
    let mut forget = on.at.bare();
    forget.args(["state", "rm", "module.control_plane.ha_control_plane.this"]);
    on.at.output("state rm", forget).succeeds();
}

/// Asserts that a pod's token is signed with RS256, and lasts for a year.
fn issues_tokens_as_kubeadm_does(on: &Stacked) {
    on.run_pod("a", 0);
    let bound = "--bound-object-kind=Pod --bound-object-name=on-a --duration=3607s";
    let token = on.kubectl(&format!("create token default {bound}")).unwrap();
    let part = |index: usize| -> Value {
        let text = token.trim().split('.').nth(index).unwrap();
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).unwrap()).unwrap()
    };
    assert_eq!(part(0)["alg"], "RS256");
    let lifetime = part(1)["exp"].as_u64().unwrap() - part(1)["iat"].as_u64().unwrap();
    assert_eq!(lifetime, 365 * 24 * 3600);
    on.kubectl("delete pod on-a --now").unwrap();
}

/// Cuts the power of both other hosts in turn, while clients run in a pod.
fn keeps_watches_of_pod(on: &Stacked) {
    let topology = on.topology(&THREE, &THREE);
    let holder = topology.holder();
    let [home, other] = [1, 2].map(|it| (holder + it) % 3);
    let [_, pod] = on.run_pod(NAMES[home], home);
    let mut trial = Trial::with_places(&topology, &[pod]);
    for role in [Role::Host(other), Role::VirtualIp] {
        let [outcome, _] = trial.inject(Fault::PowerLoss, role, Duration::from_secs(20));
        let pause = outcome.inside[0].pauses.watches;
        eprintln!("the pod's watches paused for {pause:.1} s at the loss of {role:?}");
        assert!(pause < FAILOVER, "{outcome:?}");
    }
    drop(trial);
    on.kubectl(&format!("delete pod on-{} --now", NAMES[home])).unwrap();
    on.at.until_healthy(LIMIT);
}

/// Deploys two pods with a disruption budget, and a DaemonSet.
fn deploy_application(on: &Stacked) {
    let workload = |kind: &str, name: &str| {
        let labels = json!({ "app": name });
        let pod = json!({ "containers": [{ "name": name, "image": IMAGE }], "terminationGracePeriodSeconds": 1 });
        let spec = json!({ "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } });
        json!({ "apiVersion": "apps/v1", "kind": kind, "metadata": { "name": name, "namespace": "default" }, "spec": spec })
    };
    let objects = [workload("Deployment", "shop"), workload("DaemonSet", "storage")];
    Kubectl::new(&on.at.path("kubeconfig")).create(&objects);
    on.kubectl("scale deployment shop --replicas=2").unwrap();
    on.kubectl("create poddisruptionbudget shop --selector=app=shop --min-available=1").unwrap();
    for workload in ["deployment/shop", "daemonset/storage"] {
        on.kubectl(&format!("rollout status {workload} --timeout=2m")).unwrap();
    }
}

/// Leaves a node room only for kube-proxy and flannel. It stays Ready, and can start a sandbox.
fn stops_rollout_that_breaks_daemon_set(on: &Stacked) {
    let kubelets = || THREE.map(|host| on.lab.process(host, "kubelet").unwrap().0);
    let before = kubelets();
    let mut small = pool();
    small["kubelet"]["max_pods"] = 2.into();
    small["drain"] = json!({ "timeout": "1m" });
    configure(on, &THREE, &small, "");
    on.at.apply_fails().prints("was undone").prints("default/storage");
    assert_eq!(kubelets()[1..], before[1..]);
    on.kubectl("rollout status daemonset/storage --timeout=3m").unwrap();
}
