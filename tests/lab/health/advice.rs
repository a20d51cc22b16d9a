//! Failures whose symptom suggests the wrong advice.

use std::fs;

use harness::lived_in::Kubectl;
use harness::processes::{poll, until};
use serde_json::json;

use super::{Cell, Cluster, SETTLE};

pub(super) fn all() -> Vec<Cell> {
    vec![
        Cell::new("advice: API down", stop_api_servers),
        Cell::new("advice: rejected health checks", reject_health_checks),
        Cell::new("advice: dead webhook", add_dead_webhook),
        Cell::new("advice: renamed interface", name_previous_interface),
        Cell::new("advice: disruption budget", block_drain),
    ]
}

/// The worker still answers, so nothing may suggest that it is lost.
fn stop_api_servers(cluster: &Cluster<'_>) {
    for host in ["a", "d"] {
        cluster.ssh(host, "systemctl stop kube-apiserver-prod");
    }
    let plan = cluster.repairs("its objects in the cluster cannot be checked");
    plan.never_prints("w cannot be checked").never_prints("lost_hosts");
}

/// An apply that was killed during its trial leaves a standby like this.
fn reject_health_checks(cluster: &Cluster<'_>) {
    cluster.ssh("w", "sed -i s,/readyz,/nothing,g /etc/balancer-prod/haproxy.cfg && systemctl reload haproxy-prod");
    let warning = "haproxy-prod.service on w gets no passing health check from any backend";
    cluster.comes_to_report(warning).never_prints("firewall").prints("Run `terraform plan`");
    cluster.repairs(warning);
}

/// The webhook also receives the controllers' requests for authorisation, so they seem to be cut off from their API servers.
fn add_dead_webhook(cluster: &Cluster<'_>) {
    let (kubectl, file) = (kubectl(cluster), cluster.on.at.path("webhook.json"));
    let all = ["*"];
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": "dead" },
        "webhooks": [{
            "name": "dead.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
            "rules": [{ "apiGroups": all, "apiVersions": all, "operations": all, "resources": all }],
        }],
    });
    fs::write(&file, webhook.to_string()).unwrap();
    kubectl.run(&format!("create -f {}", file.display()));
    let status = poll(SETTLE, || cluster.status(), |it| it.has("kube-scheduler-prod.service"));
    kubectl.run("delete validatingwebhookconfiguration dead");
    status
        .fails()
        .prints("dead.example.com")
        .prints("Look for the cause in the log")
        .never_prints("firewall");
    cluster.becomes_clean();
}

/// After an interface was renamed, the file has a name that the host no longer has.
fn name_previous_interface(cluster: &Cluster<'_>) {
    cluster.ssh("w", "sed -i s/host0/eth9/ /etc/balancer-prod/keepalived.conf");
    cluster
        .repairs("keepalived.conf does not match the configuration or the host's network")
        .never_prints("was edited");
}

fn kubectl(cluster: &Cluster<'_>) -> Kubectl {
    let (at, kubeconfig) = (&cluster.on.at, cluster.on.at.path("advice.conf"));
    if !kubeconfig.exists() {
        at.subcommand(&["kubeconfig", "--output", kubeconfig.to_str().unwrap()]).succeeds();
    }
    Kubectl::new(&kubeconfig)
}

fn block_drain(cluster: &Cluster<'_>) {
    let (at, kubectl) = (&cluster.on.at, kubectl(cluster));
    let image = cluster.ssh("w", "ctr -n k8s.io images list -q | grep -m1 pause");
    kubectl.run(&format!("create deployment web --image={}", image.trim()));
    kubectl.run("create poddisruptionbudget keep-web --selector=app=web --min-available=1");
    let healthy = "get poddisruptionbudget keep-web -o jsonpath={.status.currentHealthy}";
    until("the pod runs", || (kubectl.run(healthy) == "1").then_some(()));

    let suspend = ["suspend", "w", "--yes", "--drain-timeout", "5s"];
    let refused = at.subcommand(&suspend);
    at.subcommand(&[&suspend[..], &["--force-drain"]].concat()).succeeds();
    kubectl.run("delete deployment/web poddisruptionbudget/keep-web");
    at.subcommand(&["resume", "w", "--yes"]).succeeds();
    refused
        .fails()
        .prints("The disruption budget keep-web needs 1")
        .prints("add `--force-drain`")
        .never_prints("drain.force");
    cluster.becomes_clean();
}
