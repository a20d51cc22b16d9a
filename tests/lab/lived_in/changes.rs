//! The chapters that edit the configuration.

use std::fs;

use harness::binaries::binaries;
use harness::relabeled::relabel_kubernetes;
use harness::versions::{ETCD, KUBERNETES, later_patch};
use serde_json::json;

use super::scene::{BALANCER, Scene, WhileDown};

/// Changes a setting of each layer and the labels of the nodes, and accepts a second issuer of tokens.
pub(super) fn changes_settings(scene: &mut Scene) {
    scene.set("etcd_quota_backend_bytes", "4294967296");
    scene.set("etcd_defragmentation", r#"{ schedule = "0 3 * * 0" }"#);
    scene.set("api_server", r#"{ extra_args = ["--event-ttl=2h"] }"#);
    scene.set("additional_service_account_issuers", r#"["https://issuer.example.test"]"#);
    scene.set("extra_sans", r#"["api.example.test"]"#);
    scene.set("load_balancer_max_connections", "3000");
    scene.labels = json!({ "tier": "web" });
    scene.apply(WhileDown::PostponesNodes);

    let (_, command) = scene.on.lab.process(scene.server, "kube-apiserver").unwrap();
    assert!(command.contains("--event-ttl=2h"), "{command}");
    assert_eq!(scene.kubectl("get nodes -l tier=web -o name").lines().count(), 2);
}

/// Gives the pool another name, which is also a label of its nodes.
pub(super) fn renames_pool(scene: &mut Scene) {
    let moved = r#"moved {
      from = module.control_plane.ha_node_pool.this["web"]
      to   = module.control_plane.ha_node_pool.this["general"]
    }"#;
    fs::write(scene.on.path("moved.tf"), moved).unwrap();
    let before = scene.kubelets();
    scene.pool_name = "general";
    scene.apply(WhileDown::PostponesNodes);

    assert_eq!(scene.kubelets(), before);
    let selector = "node-restriction.kubernetes.io/ha-pool=general";
    assert_eq!(scene.kubectl(&format!("get nodes -l {selector} -o name")).lines().count(), 2);
}

/// Installs patch releases of etcd and the control plane, and another CoreDNS. The lab has no later kubelet, so the nodes stay as they are.
pub(super) fn upgrades(scene: &mut Scene) {
    let later = later_patch(KUBERNETES.as_str());
    let programs = binaries("kubernetes", KUBERNETES.as_str()).unwrap();
    relabel_kubernetes(&programs, &scene.on.artifacts());
    // kube-proxy follows the control plane, and the hosts reach no registry.
    let image = "registry.k8s.io/kube-proxy";
    for worker in &scene.workers {
        let tag = format!("ctr -n k8s.io images tag {image}:v{KUBERNETES} {image}:v{later}");
        scene.on.ssh(*worker, &tag);
    }
    scene.set("etcd_version", &format!("{ETCD:?}"));
    scene.set("kubernetes_version", &format!("{later:?}"));
    scene.pool["coredns_version"] = "1.14.6".into();
    scene.apply(WhileDown::Completes);

    assert!(scene.kubectl("get --raw /version").contains(&format!("\"v{later}\"")));
    assert!(scene.on.etcdctl(scene.server, &["endpoint", "status"]).contains(ETCD));
    let coredns = scene.kubectl("-n kube-system get deployment coredns -o wide");
    assert!(coredns.contains("coredns:v1.14.6"), "{coredns}");
    scene.until_pods_run();
}

/// Moves the endpoint to another virtual IP, and closes the old one.
pub(super) fn moves_endpoint(scene: &mut Scene) {
    let old = scene.on.lab.virtual_ip();
    let new = format!("{}.201", old.rsplit_once('.').unwrap().0);
    scene.set("endpoint", &format!("\"{new}:6443\""));
    scene.set("virtual_ip", &format!("{{ address = \"{new}\", router_id = 71 }}"));
    scene.set("previous_endpoints", &format!("[\"{old}:6443\"]"));
    scene.set("additional_virtual_ips", &format!("{{ previous = {{ address = \"{old}\" }} }}"));
    scene.apply(WhileDown::PostponesNodes);
    scene.until_pods_run();

    scene.set("previous_endpoints", "null");
    scene.set("additional_virtual_ips", "null");
    scene.apply(WhileDown::Completes);
    assert!(scene.on.lab.holders(&old, &[scene.server, BALANCER]).is_empty());
    assert!(scene.kubectl("-n kube-system get configmap kube-proxy -o yaml").contains(&new));
    for worker in &scene.workers {
        assert!(scene.on.ssh(*worker, "grep server: /etc/kubelet/kubelet.conf").contains(&new));
    }
}

/// Adds a control plane host, two etcd members and a worker, and then removes the first control plane host and another worker.
pub(super) fn replaces_hosts(scene: &mut Scene) {
    scene.set_hosts(&[0, 3], &[0, 3, BALANCER]);
    scene.workers = vec![1, 2, 4];
    // The webhook is not asked about a new Node.
    scene.apply(WhileDown::Completes);
    assert_eq!(scene.on.members(3).len(), 3);

    scene.set_hosts(&[3], &[3]);
    scene.server = 3;
    scene.workers = vec![1, 4];
    scene.apply(WhileDown::StopsAtDrain);
    assert_stopped(scene, &[0, 2]);
    scene.until_pods_run();
}

/// Destroys the cluster. It has no deletion protection, so the pool does not drain.
pub(super) fn destroys(scene: &mut Scene) {
    scene.operate(|| scene.on.destroy());
    assert_stopped(scene, &[0, 1, 2, 3, 4, BALANCER]);
}

#[track_caller]
fn assert_stopped(scene: &Scene, hosts: &[usize]) {
    for host in hosts {
        for program in ["etcd", "kube-apiserver", "kubelet", "sample"] {
            assert_eq!(scene.on.lab.process(*host, program), None, "h{host}");
        }
    }
}
