//! Migrations of clusters that differ from kubeadm's defaults: in their etcd, their add-ons, their registry or their endpoint.

use std::fs;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::lab::kubeadm::install;
use harness::processes::until;
use harness::versions::{ETCD, KUBERNETES};
use serde_json::json;

use super::{Migration, hosts};
use crate::nodes::pool;

const REGISTRY: &str = "images.test/k8s";
/// A virtual IP needs two hosts. The second one gets only a load balancer.
const ONE_SERVER: &str = "etcd_members = [\"h1\"]\ncontrol_plane_nodes = [\"h1\"]";
const OLD_RUNTIME: &str = "The containerd version is not supported";

mod soak {
    use super::*;

    /// The cluster has an external etcd, a registry of its own, and no kube-proxy, as for Cilium.
    #[test]
    fn keeps_addons_of_cluster_with_external_etcd() {
        let Some(on) = hosts(Engine::Tofu, 5) else { return };
        on.offer_of("node", KUBERNETES.as_str());
        let (it, lab) = (Migration::installed(&on, &[0], &[1, 4]), &on.lab);
        let (operator, etcd) = (&it.operator, binaries("etcd", ETCD).unwrap());
        let url = format!("http://{}:2379", lab.address(3));
        fs::copy(etcd.join("etcd"), lab.hosts[3].root().join("usr/bin/etcd")).unwrap();
        lab.ssh(3, &format!("systemd-run etcd --data-dir=/srv/etcd --listen-client-urls={url} --advertise-client-urls={url}"));
        // kubeadm looks for all images directly below the registry.
        lab.ssh(0, &format!(
            "for it in $(ctr -n k8s.io images list -q | grep ^registry.k8s.io); do ctr -n k8s.io images tag $it {REGISTRY}/${{it##*/}}; done"
        ));
        let fields =
            json!({ "etcd": { "external": { "endpoints": [&url] } }, "imageRepository": REGISTRY });
        it.cluster.init(&fields, "--skip-phases=addon/kube-proxy");
        it.cluster.kubectl("create secret generic old --from-literal=key=value");
        install(lab, 2, KUBERNETES.as_str());
        it.cluster.join(2, "");

        operator.follow("Read the cluster", 0).prints("The settings of etcd: it is external");
        let carried = format!(
            "node_pool = {{\n    kube_proxy = false\n    registry   = \"{REGISTRY}\"\n  }}"
        );
        it.edit(|text| {
            text.replace(
                &carried,
                &format!(
                    "control_plane_as_nodes = true\nnode_pool = merge({}, {})",
                    pool(),
                    &carried["node_pool = ".len()..]
                ),
            )
        });
        // The report asks for the version of the external etcd.
        it.edit(|text| text.replace("\"3.6.16\"", &format!("{ETCD:?}")));
        it.add(ONE_SERVER);
        operator.follow("Prepare the new hosts", 0).prints(OLD_RUNTIME);
        operator.follow("Cut over", 1);
        it.cluster.endpoint("delete");
        let cutover = operator.block("Cut over with an external etcd", 0);
        operator
            .run(&format!(
                "PATH=$PATH:{}\nexport ETCDCTL_ENDPOINTS={url}\n{cutover}",
                etcd.display()
            ))
            .succeeds()
            .never_prints(OLD_RUNTIME);
        it.at.plan_is_empty();

        lab.cut_power(3);
        it.has_old_secret(1, "value");
        assert_eq!(it.cluster.kubectl("get daemonsets --all-namespaces -o name"), "");
        lab.ssh(2, "! iptables-save | grep KUBE-SERVICES");
        lab.ssh(1, &format!("grep {REGISTRY}/pause /etc/kubelet/containerd.toml"));
        operator
            .run("grep -rh 'waiting for' state-home")
            .prints("waiting for h1 to become ready (h1: its ");
    }

    #[test]
    fn takes_address_from_kube_vip() {
        let Some(programs) = binaries("kube-vip", "default") else { return };
        let Some(on) = hosts(Engine::Tofu, 3) else { return };
        let (it, lab) = (Migration::new(&on, &[0], &[1, 2], &[]), &on.lab);
        let (operator, address, root) = (&it.operator, lab.virtual_ip(), lab.hosts[0].root());
        fs::copy(programs.join("kube-vip"), root.join("opt/kube-vip")).unwrap();
        let image = "ghcr.io/kube-vip/kube-vip:lab";
        lab.ssh(0, &format!("ctr -n k8s.io images tag registry.k8s.io/pause:3.10.1 {image}"));
        // kube-vip stays on the loopback interface. The kernel answers ARP for its address on the host's other interface.
        let manifest = format!(
            "/opt/kube-vip manifest pod --interface lo --prometheusHTTPServer 127.0.0.1:2112 --address {address} --controlplane --arp --leaderElection"
        );
        let mut pod = planner::yaml::to_json(&lab.ssh(0, &manifest)).unwrap();
        let (spec, binary) =
            (&mut pod["spec"], json!({ "name": "binary", "hostPath": { "path": "/opt" } }));
        spec["volumes"].as_array_mut().unwrap().push(binary);
        let container = &mut spec["containers"][0];
        container["volumeMounts"]
            .as_array_mut()
            .unwrap()
            .push(json!({ "name": "binary", "mountPath": "/host" }));
        (container["image"], container["command"]) = (image.into(), json!(["/host/kube-vip"]));
        it.cluster.endpoint("delete");
        fs::write(root.join("etc/kubernetes/manifests/kube-vip.yaml"), pod.to_string()).unwrap();
        until("kube-vip holds the address", || lab.holders(&address, &[0]).first().copied());

        operator
            .follow("Read the cluster", 0)
            .prints("kube-vip needs an API server on its own host");
        it.add(ONE_SERVER);
        operator.follow("Prepare the new hosts", 0);
        for block in [1, 2] {
            operator.follow("Cut over", block);
        }
        assert!(matches!(lab.holders(&address, &[0, 1, 2])[..], [1 | 2]));
        it.cluster.kubectl("get secret old");
        it.at.plan_is_empty();
    }
}
