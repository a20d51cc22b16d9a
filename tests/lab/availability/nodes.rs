//! What kubelets, pods and webhooks see while a control plane host fails or is replaced.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use formats::node::ApiProxy;
use harness::engine::Engine;
use harness::lab::availability::{Fault, Role, Trial};
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::processes::until;
use harness::release::Release;
use serde_json::{Value, json};

use super::{FAILOVER, FAULT, THREE, assert_carries_on};
use crate::nodes::webhook;

const DNS_NODES: &str = "-n kube-system get pods -l k8s-app=kube-dns --field-selector=status.phase=Running -o jsonpath={..nodeName}";

/// The host of the node w2, which has a proxy for the API.
const PROXIED: usize = 3;

/// Returns the module's argument for a pool with the node w2.
fn proxied_pool(on: &Stacked) -> String {
    let nodes = json!({ "w2": { "address": on.lab.address(PROXIED) } });
    format!("node_pools = {}", json!({ "proxied": { "nodes": nodes, "api_proxy": {} } }))
}

/// Returns the hosts of the API servers that the proxy of w2 knows, the preferred one first.
fn servers_of_proxy(on: &Stacked) -> Vec<usize> {
    let settings: ApiProxy =
        serde_json::from_str(&on.lab.ssh(PROXIED, "cat /etc/kubelet/api-proxy.json")).unwrap();
    let host =
        |address: String| THREE.into_iter().find(|it| on.lab.address(*it) == address).unwrap();
    settings.servers.iter().map(|it| host(it.ip().to_string())).collect()
}

/// Lists the local addresses of a host's connections to a port.
fn connections(on: &Stacked, host: usize, port: u16) -> BTreeSet<String> {
    let table = on.lab.ssh(host, &format!("ss -Htn state established dport = :{port}"));
    table.lines().map(|it| it.split_whitespace().nth(2).unwrap().to_owned()).collect()
}

mod soak {
    use super::*;

    #[test]
    fn keeps_kubelets_and_pods_connected() {
        let Some(mut on) = Stacked::with_nodes(Engine::Terraform, 5) else { return };
        let released = format!(
            "node_pool = {}\nnodes = {}",
            pool(),
            json!({ "w1": { "address": on.lab.address(4) } })
        );
        on.use_release(&Release::last());
        on.configure(&THREE, &[], &released);
        on.at.apply();
        on.install_pod_network();
        on.until_kubectl(DNS_NODES, |it| it == "w1 w1");
        let [direct, pod] = on.run_pod("w1", 4);

        let containers =
            |on: &Stacked| on.kubectl("get pods -A -o jsonpath={..containerID}").unwrap();
        let before = (connections(&on, 4, 6443), containers(&on));
        on.use_current();
        on.configure(&THREE, &[], &released);
        on.at.apply_until_clean().never_prints("drain w1");
        assert!(1 < before.0.len() && before.0.is_subset(&connections(&on, 4, 6443)), "{before:?}");
        assert_eq!(containers(&on), before.1);
        on.status().succeeds();

        on.configure(
            &THREE,
            &[],
            &format!("{released}\n{}\nservice_through_load_balancer = true", proxied_pool(&on)),
        );
        on.at.apply_until_clean().never_prints("drain w1");
        on.until_kubectl(DNS_NODES, |it| ["w1 w2", "w2 w1"].contains(&it));
        let [proxied, _] = on.run_pod("w2", PROXIED);
        assert!(!connections(&on, PROXIED, 7445).is_empty());
        on.lab.assert_confined(PROXIED, &["kube-api-proxy"]);

        let (topology, readiness) = (on.topology(&THREE, &THREE), on.readiness());
        let mut trial = Trial::with_places(&topology, &[direct, proxied, pod]);
        for role in [Role::Host(servers_of_proxy(&on)[0]), Role::VirtualIp] {
            for outcome in trial.inject(Fault::PowerLoss, role, FAULT) {
                assert_carries_on(&outcome);
                assert!(
                    outcome
                        .inside
                        .iter()
                        .all(|it| it.pauses.watches.max(it.last_failure) < FAILOVER),
                    "{outcome:?}"
                );
            }
        }
        assert_eq!(on.readiness(), readiness);
        drop(trial);

        on.lab.ssh(PROXIED, "systemctl stop kube-api-proxy");
        on.status().fails().prints("kube-api-proxy.service");
        on.at.apply_until_clean().never_prints("drain w2");
        on.lab.ssh(PROXIED, "systemctl is-active kube-api-proxy");
    }

    #[test]
    fn replaces_api_servers_behind_webhook_and_proxy() {
        let Some(on) = Stacked::with_nodes(Engine::Tofu, 4) else { return };
        on.configure_ssh(r#"boot_wait = "10s""#);
        let configure = |hosts: &[usize], servers: Value| {
            let roles = format!(
                "etcd_members = [\"h0\"]\ncontrol_plane_nodes = {servers}\ncontrol_plane_as_nodes = true"
            );
            on.configure(
                hosts,
                &[],
                &format!("{roles}\nnode_pool = {}\n{}", pool(), proxied_pool(&on)),
            );
        };
        configure(&[0, 1], json!(["h0", "h1"]));
        on.at.apply_until_clean();
        // Without a pod network, no host reaches Services, and no API server is withheld.
        on.status().never_prints("no new clients");
        on.install_pod_network();
        webhook::install(&on);
        for host in [0, 1] {
            until_webhook_answers(&on, host);
        }

        let processes = || on.lab.ssh(PROXIED, "systemctl show -p MainPID kubelet kube-api-proxy");
        let before = processes();
        configure(&[0, 2], json!(["h0", "h2"]));
        calls_webhook_during(&on, || {
            on.at.apply().never_prints("drain w2");
            until_webhook_answers(&on, 2);
        });
        on.at.plan_is_empty();
        assert_eq!(
            (BTreeSet::from_iter(servers_of_proxy(&on)), processes()),
            ([0, 2].into(), before)
        );
        calls_webhook_during(&on, || {
            on.lab.reboot(2);
            until_webhook_answers(&on, 2);
        });
        until("no API server is withheld", || (!on.status().has("no new clients")).then_some(()));

        // The node misses the replacement of every API server that it knows.
        on.kubectl("delete validatingwebhookconfiguration webhook").unwrap();
        on.lab.cut_power(PROXIED);
        for servers in [json!(["h0", "h1"]), json!(["h1"])] {
            configure(&[0, 1], servers);
            on.at.apply().prints("w2");
        }
        let renewed =
            || on.kubectl("-n kube-node-lease get lease w2 -o jsonpath={.spec.renewTime}").unwrap();
        let last = renewed();
        on.lab.start(PROXIED);
        until("the kubelet reaches the API", || (renewed() != last).then_some(()));
        assert!(!servers_of_proxy(&on).contains(&1));
        on.at.apply_until_clean().never_prints("drain w2");
        assert_eq!(servers_of_proxy(&on), [1]);

        on.at.destroy();
        on.lab.ssh(PROXIED, "! systemctl cat kube-api-proxy && ! pgrep -f 'ha-agent api-prox[y]'");
    }
}

/// Waits until the API server on a host reaches the webhook.
fn until_webhook_answers(on: &Stacked, host: usize) {
    let line = format!("{} --server=https://{}:6443", webhook::WRITE, on.lab.address(host));
    on.until_kubectl(&line, |it| it.contains(webhook::ANSWER));
}

/// Writes through the endpoint, each time on a new connection, and asserts that no API server fails to call the webhook.
fn calls_webhook_during(on: &Stacked, change: impl FnOnce() + Send) {
    let mut answers = Vec::new();
    thread::scope(|scope| {
        let change = scope.spawn(change);
        while !change.is_finished() {
            answers.push(on.kubectl(webhook::WRITE).unwrap_err());
            thread::sleep(Duration::from_millis(300));
        }
    });
    let (answered, failed): (Vec<_>, Vec<_>) =
        answers.iter().partition(|it| it.contains(webhook::ANSWER));
    eprintln!("{} writes reached the webhook, and these did not: {failed:#?}", answered.len());
    // A write may be under way while the virtual IP moves.
    assert!(
        10 < answered.len() && failed.len() <= 1 && !failed.iter().any(|it| it.contains("webhook"))
    );
}
