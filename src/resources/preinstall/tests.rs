//! Applies of `ha_preinstall` on in-memory hosts.

use std::collections::HashMap;
use std::time::Duration;

use host::WaitPolicy;
use serde_json::{Map, Value as Json, json};
use testkit::hosts::FakeHost;
use tfplugin::api::erase_resource;
use tfplugin::model::{Model as _, decode};
use tfplugin::path::Path;
use tfplugin::wire::notation::datum;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Preinstall, PreinstallModel, install, new_hosts, target};
use crate::engine::record::{FORMAT, Record};
use crate::tests::fake_engine::{SimulatedHosts, Terraform};
use crate::tests::plans::edited;

const VERSION: &str = "1.34.4";

/// Hosts with the addresses 192.0.2.1 to 192.0.2.3.
struct Machines([FakeHost; 3]);

impl Machines {
    fn new() -> Self {
        Self(["m1", "m2", "m3"].map(FakeHost::new))
    }

    fn have_kubernetes(&self) -> [bool; 3] {
        self.0.each_ref().map(|it| it.has_installed("kubernetes", VERSION))
    }
}

impl SimulatedHosts for Machines {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        self.0.iter().zip(1..).map(|(it, at)| (format!("192.0.2.{at}"), it.clone())).collect()
    }
}

fn terraform() -> Terraform {
    let checksums: Map<_, _> = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]
        .into_iter()
        .map(|it| (format!("v{VERSION}/bin/linux/amd64/{it}"), Json::from("a".repeat(64))))
        .collect();
    Terraform::new(erase_resource(Preinstall), json!({"artifacts": {"checksums": checksums}}))
}

/// Builds a configuration from entries such as `a1x`: the key, the end of the address, and an optional instance ID.
fn config(hosts: &str, settings: &Json) -> Json {
    let entry = |it: &str| {
        let id = Some(&it[2..]).filter(|id| !id.is_empty());
        let address = format!("192.0.2.{}", &it[1..2]);
        (it[..1].to_owned(), json!({"address": address, "instance_id": id}))
    };
    let hosts: Map<_, _> = hosts.split(' ').map(entry).collect();
    edited(json!({"name": "prod", "hosts": hosts}), settings)
}

fn kubernetes(hosts: &str) -> Json {
    config(hosts, &json!({"kubernetes_version": VERSION}))
}

fn model(config: &Json) -> PreinstallModel {
    decode(&datum(config, PreinstallModel::schema(0).ty())).unwrap()
}

fn record(complete: bool) -> String {
    let record = json!({
        "kind": "etcd_cluster", "name": "prod", "id": "1", "complete": complete,
        "applied": {}, "consumers": [],
    });
    serde_json::from_value::<Record>(record).unwrap().print().unwrap()
}

#[test]
fn finds_new_hosts() {
    let found = |prior: Option<&str>, planned: &Json| {
        let prior = prior.map(|it| model(&kubernetes(it)));
        new_hosts(prior.as_ref(), &model(planned)).into_keys().collect::<String>()
    };
    let b_is_lost = json!({"lost_hosts": ["b"]});
    for (before, after, expected) in [
        (None, "a1 b2 c3", "ac"),
        (Some("a1 b2"), "a1 b2 c3", "c"),
        (Some("a1 b2"), "a1 b3", "b"),
        (Some("a1x b2y"), "a1x b2z", "b"),
        (Some("a1 b2y"), "a1x b2", ""),
        (Some("a1x b2y"), "a2y c1x", ""),
    ] {
        assert_eq!(found(before, &config(after, &b_is_lost)), expected, "{before:?} to {after}");
    }
    let local = json!({"a": {"address": "127.0.0.2", "transport": "local", "root": "/srv/a"}});
    assert_eq!(found(None, &json!({"name": "prod", "hosts": local})), "");
}

#[tokio::test(start_paused = true)]
async fn installs_kubernetes_only_on_new_hosts() {
    let (mut terraform, machines) = (terraform(), Machines::new());
    terraform.apply(&machines, Some(&kubernetes("a1 b2"))).await.unwrap();
    assert_eq!(machines.have_kubernetes(), [true, true, false]);
    let transcript = machines.0[0].transcript();
    assert_eq!(transcript.iter().filter(|it| it.contains("fetch ")).count(), 3, "{transcript:?}");
    assert!(machines.0[0].processes().is_empty());

    // An attempt to reach the dead host would take at least a second.
    machines.0[0].set_unreachable(true);
    machines.0[1].rebuild("m4");
    let (began, grown) = (Instant::now(), kubernetes("a1 b2 c3"));
    terraform.apply(&machines, Some(&grown)).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&grown)).await);
    terraform.apply(&machines, None).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(machines.have_kubernetes(), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn skips_hosts_that_are_in_use() {
    let machines = Machines::new();
    machines.0[0].remember("etcd_cluster-prod", FORMAT, &record(false));
    machines.0[1].remember("etcd_cluster-prod", FORMAT, &record(true));
    machines.0[2].remember("control_plane-other", FORMAT + 1, "{}");
    terraform().apply(&machines, Some(&kubernetes("a1 b2 c3"))).await.unwrap();
    assert_eq!(machines.have_kubernetes(), [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn succeeds_with_dead_and_locked_hosts() {
    let (mut terraform, machines) = (terraform(), Machines::new());
    machines.0[0].set_unreachable(true);
    machines.0[1].hold("preinstall-prod", "bob");
    let began = Instant::now();
    terraform.apply(&machines, Some(&kubernetes("a1 b2 c3"))).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(5));
    assert_eq!(machines.have_kubernetes(), [false, false, true]);
    assert_eq!(terraform.warnings, "");
}

#[tokio::test(start_paused = true)]
async fn waits_for_booting_host_while_another_resource_does() {
    let machines = Machines::new();
    machines.0[0].set_unreachable(true);
    let (client, planned) = (terraform().client(&machines), model(&kubernetes("a1")));
    let host = &planned.hosts.known().unwrap()["a"];
    let target = target(host, "a", &Path::default(), &client, None).unwrap();
    let limit = Duration::from_mins(5);
    let context = tfplugin::api::Context::new(CancellationToken::new(), limit);
    let boot = async {
        sleep(Duration::from_secs(40)).await;
        machines.0[0].set_unreachable(false);
    };
    let (_, other, ()) = tokio::join!(
        Box::pin(install(&client, None, &planned, &context)),
        Box::pin(client.hosts.connect(&target, WaitPolicy::Boot(Instant::now() + limit))),
        boot,
    );
    other.unwrap();
    assert_eq!(machines.have_kubernetes(), [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn installs_packages_and_leaves_no_service_running() {
    for (load_balancer, packages) in [
        (json!({"keepalived": true}), "haproxy keepalived"),
        (json!({"engine": "nginx"}), "nginx libnginx-mod-stream"),
    ] {
        let machines = Machines::new();
        machines.0[0].set_distribution("debian");
        let config = config("a1", &json!({"load_balancer": load_balancer}));
        terraform().apply(&machines, Some(&config)).await.unwrap();
        let transcript = machines.0[0].transcript().join("\n").to_lowercase();
        let (_, after) = transcript.split_once(&format!("packages {packages}\n")).unwrap();
        let program = packages.split(' ').next().unwrap();
        assert!(after.contains(&format!("disable {program}.service")), "{transcript}");
        let is_stopped =
            transcript.contains("mask nginx.service") || after.contains("stop haproxy.service");
        assert!(is_stopped, "{transcript}");
    }
}

#[tokio::test(start_paused = true)]
async fn installs_no_packages_next_to_foreign_software() {
    let events: [fn(&FakeHost); 7] = [
        |it| it.edit("/usr/sbin/haproxy", b"theirs"),
        |it| it.edit("/usr/sbin/keepalived", b"theirs"),
        |it| it.edit("/etc/balancer-prod/nginx.conf", b"theirs"),
        |it| it.edit(&FakeHost::unit_path("haproxy-prod.service"), b"theirs"),
        |it| it.remember("load_balancer-prod", FORMAT, "{}"),
        |it| it.hold("load_balancer-prod", "bob"),
        FakeHost::enforce_selinux,
    ];
    let config = config("a1", &json!({"load_balancer": {"keepalived": true}}));
    for (index, event) in events.into_iter().enumerate() {
        let machines = Machines::new();
        event(&machines.0[0]);
        terraform().apply(&machines, Some(&config)).await.unwrap();
        let transcript = machines.0[0].transcript().join("\n");
        assert!(!transcript.contains("haproxy"), "event {index}: {transcript}");
    }
}
