//! Samples of the diagnostics about node pools, join tokens and maintenance.

use host::HostError;
use planner::control_plane::Version;
use planner::maintenance::Unhealthy;
use planner::node_pool::eviction::Blocker;
use planner::node_pool::eviction::Options;
use planner::node_pool::kernel::MissingModules;
use planner::node_pool::software::Family;
use planner::node_pool::{Obstacle, QuantityError, Refusal};
use serde_json::json;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use super::{listed, s};
use crate::drivers::node_pool::missing_image_warning;
use crate::engine::Stopped;
use crate::ephemeral::node_join;
use crate::lifecycle::host_resource::{Concludes as _, OnHosts};
use crate::reports::explain::{explain, refused};
use crate::reports::unusable_hosts::UnusableHosts;
use crate::resources::maintenance;
use crate::resources::node_pool::NodePool;
use crate::tests::plans::{edited, planned};

pub(super) async fn all() -> Vec<String> {
    let host = json!({ "host": { "address": "10.0.0.31" } });
    let taint = json!({ "key": "dedicated", "effect": "NoSchedule" });
    let mut found = Vec::new();
    for edit in [
        json!({ "nodes": { "Web_1": host } }),
        json!({ "nodes": { "w1": { "host": { "address": "127.0.0.2", "transport": "local", "root": "/tmp/w1" } } } }),
        json!({ "labels": { "tier": "web server" } }),
        json!({ "taints": [taint, taint] }),
        json!({ "registry": "https://images.example.test" }),
        json!({ "image_archives": { "images.tar": "" } }),
        json!({ "taints": [taint], "startup_taints": [taint] }),
        json!({ "taints": [{ "key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule" }] }),
        json!({ "nodes": { "w1": { "host": { "address": "10.0.0.31" }, "provider_id": "hcloud://1" }, "w2": { "host": { "address": "10.0.0.32" }, "provider_id": "hcloud://1" } } }),
        json!({ "kubelet": { "extra_args": ["-v 2", "--node-ip=10.0.0.31"] } }),
        json!({ "container_runtime": { "runc_version": "1.4.3", "proxy": { "url": "http://me:secret@10.0.0.5:3128", "no_proxy": ["a,b"] } } }),
        json!({ "container_runtime": { "registries": { "_default": {}, "https://docker.io": {}, "quay.io": { "mirrors": ["mirror", "http://10.0.0.5"], "username": "pull" } } } }),
        json!({ "container_runtime": { "config": "[plugins.cri.registry.mirrors.hub]" } }),
        json!({ "container_runtime": { "config": "root = '/data/containerd'" } }),
        json!({ "kubelet": { "system_reserved": { "cpu": "-1", "memory": "2GiB", "disk": "1Gi" } } }),
    ] {
        let config = edited(
            json!({ "name": "workers", "control_plane": "?", "version": "1.34.4", "nodes": {} }),
            &edit,
        );
        let (errors, _) = planned(
            &OnHosts(NodePool),
            &config,
            None,
            crate::resources::node_pool::PrivateState::default(),
        )
        .await;
        assert!(errors.has_errors(), "{edit}");
        found.extend(errors);
    }
    let wrong_type = QuantityError::Type { found: s("1"), wanted: "a string, in quotes" };
    let at = Path::root("kubelet").attribute("config").attribute("kubeReserved").key("cpu");
    found.push(refused(wrong_type.title(), Some(at), &wrong_type));

    found.push(crate::resources::node_pool::ignored_key_warning("root"));
    found.extend(failed_applies());
    found.push(crate::resources::node_pool::other_pool_error());
    let unhealthy = Stopped::Refused(Unhealthy(s("no API server answers")).into());
    found.push(maintenance::unfinished(&unhealthy, &std::collections::BTreeMap::new(), &[s("a")]));
    found.push(node_join::no_token(&HostError::Unreachable {
        host: "kubernetes-prod".parse().unwrap(),
        source: "its API server is not ready".into(),
    }));
    found.extend(host_warnings());
    found.extend(cluster_warnings());
    listed(found)
}

fn cluster_warnings() -> Vec<Diagnostic> {
    use planner::node_pool::Action;
    use planner::node_pool::objects::Edit;
    use planner::node_pool::postponement::{PostponedWrite, Refused};

    use crate::resources::control_plane::previous_ca_warning;
    use crate::resources::node_pool::postponement::{destroy_warning, warning};

    let cause = s("admission webhook \"guard.example.test\" denied the request");
    let refused = Refused { write: s("delete the Node object of w1"), cause };
    let postponed = [PostponedWrite { action: Action::Delete, node: None, refused }];
    let edits = [
        Edit::KeptCorefile(vec![s("- cache 5"), s("+ cache 30")]),
        Edit::Lost { object: s("ConfigMap kube-proxy"), fields: vec![s("kubeconfig.conf")] },
    ];
    let edits = edits.iter().map(|it| Diagnostic::warning(it.title(), it.to_string()));
    let previous_ca = previous_ca_warning(&[s("configmap shop/kube-root-ca.crt")]);
    edits
        .chain(warning(&postponed))
        .chain(destroy_warning(&postponed))
        .chain([previous_ca])
        .collect()
}

fn host_warnings() -> Vec<tfplugin::diagnostics::Diagnostic> {
    use planner::host::Firewall;
    use planner::node_pool::firewall::{KUBELET_PORT, commands};

    use crate::drivers::node_pool::network::ActiveFirewall;
    use crate::reports::node_hosts::{firewall_warning, unsupported_runtime};

    let (pods, services) = (["10.244.0.0/16".parse().unwrap()], ["10.96.0.0/12".parse().unwrap()]);
    let firewalls = [Firewall::Firewalld, Firewall::Ufw].map(|kind| {
        let commands = commands(kind, KUBELET_PORT, &pods, &services);
        firewall_warning(&ActiveFirewall { kind, hosts: vec![s("w1")], commands })
    });
    let runtime = unsupported_runtime(Version::new(35, 4), [("w1", "1.6.20~ds1-1+deb12u1")]);
    firewalls.into_iter().chain(runtime).collect()
}

fn failed_applies() -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let w1 = || "w1".parse().unwrap();
    let obstacles = [
        Obstacle::NoSystemd,
        Obstacle::OtherKubelet,
        Obstacle::OtherRuntime,
        Obstacle::DropIn(s("/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf")),
        Obstacle::Port(10250),
        Obstacle::Swap,
        Obstacle::CgroupV1,
        Obstacle::KernelModules(MissingModules::new([false, true, true], Family::RedHat)),
    ];
    let refusals = obstacles.into_iter().map(|it| Refusal::Unsuitable(w1(), it)).chain([
        Refusal::Foreign(w1(), s("the node_pool \"workers\" with the id 6f1c")),
        Refusal::Skew(Version::new(35, 4), Version::new(34, 4)),
        Refusal::Emulated(Version::new(37, 3), 36),
        Refusal::NameTaken(w1()),
        Refusal::SameMachine("web".parse().unwrap(), w1()),
        Refusal::NoPodRange(3, 2),
        Refusal::NotReady(w1(), s("kubelet.service is not running")),
        Refusal::NoSandbox(w1(), s("failed to start shim")),
        Refusal::BrokenDaemons(w1(), vec![s("kube-flannel/kube-flannel-ds")]),
        Refusal::NoSandboxOnNewNode(w1(), s("failed to start shim")),
        Refusal::ProviderId(w1(), s("hcloud://1")),
        Refusal::NoApiAtDestroy,
        Refusal::Undrained(
            vec![w1()],
            vec![s("cannot cordon w1: failed calling webhook \"guard\"")],
        ),
        Refusal::Unreachable(vec![w1()]),
        Refusal::UnreachableAtDestroy(vec![w1()]),
    ]);
    found.extend(refusals.map(|it| {
        explain(
            "The update of the node pool did not complete",
            &Stopped::Refused(it.into()),
            &UnusableHosts::new(),
            NodePool::PARTIAL_STATE_HINT,
        )
    }));
    let (title, detail) = missing_image_warning(&["w1"], "failed to get sandbox image");
    found.push(Diagnostic::warning(title, detail));
    found.push(crate::resources::node_pool::lifecycle::refresh::no_api_warning(
        "a, b: its API server is not ready",
    ));
    let mut pod = planner::kubernetes::Pod::default();
    (pod.metadata.namespace, pod.metadata.name) = (Some(s("shop")), Some(s("web-1")));
    let budget = "Cannot evict pod as it would violate the pod's disruption budget. The disruption budget web needs 2 healthy pods and has 2 currently";
    let refusals = [(pod.title(), s(budget))].into();
    let blockers = [
        Blocker::NoController,
        Blocker::Stopped,
        Blocker::TimedOut,
        Blocker::SeveralBudgets,
        Blocker::Rejected(s("admission webhook \"guard.example.test\" denied the request")),
    ];
    found.extend(blockers.map(|it| {
        let source = HostError::Failed {
            host: "kubernetes-prod".parse().unwrap(),
            call: s("evict shop/web-1 from w1"),
            reason: format!(
                "{}. The node stays cordoned",
                it.explain(&[&pod], &refusals, Options::Attributes)
            ),
        };
        explain(
            "The update of the node pool did not complete",
            &Stopped::Host { step: s("drain w1"), source },
            &UnusableHosts::new(),
            NodePool::PARTIAL_STATE_HINT,
        )
    }));
    found
}
