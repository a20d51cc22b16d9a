//! Two load balancers behind one DNS name, without a virtual IP.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Instant;

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::processes::until;
use harness::versions::{ETCD, KUBERNETES};

mod soak {
    use super::*;

    #[test]
    fn omits_failed_load_balancer_from_record() {
        let (Some(lab), Some(bind)) = (Lab::with_hosts(3), Bind::start()) else { return };
        let on = Cluster::in_lab(lab, Engine::Terraform);
        let (lab, at) = (&on.lab, &on.at);
        let [node, first, second] = [0, 1, 2].map(|it| lab.address(it));
        let dns = format!(
            "provider \"ha\" {{\n  dns = {{ rfc2136 = {{ servers = [\"{}\"], key_name = \"ha\", key_secret = \"{}\" }} }}\n}}\n",
            bind.server, bind.secret
        );
        fs::write(at.path("dns_override.tf"), dns).unwrap();
        symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/modules"), at.path("modules")).unwrap();
        at.config(&format!(
            r#"
module "it" {{
  source              = "./modules/control-plane"
  name                = "prod"
  etcd_version        = "{ETCD}"
  kubernetes_version  = "{KUBERNETES}"
  endpoint            = "api.example.test:6443"
  recovery_recipients = []
  hosts               = {{ a = {{ address = "{node}" }}, lb1 = {{ address = "{first}" }}, lb2 = {{ address = "{second}" }} }}
  etcd_members        = ["a"]
  control_plane_nodes = ["a"]
  load_balancer_nodes = ["lb1", "lb2"]
  dns_zone            = "example.test"
  dns_omit_failed     = true
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.it.control_plane
  path          = abspath("kubeconfig")
}}
"#
        ));
        assert!(at.bare().arg("get").output().unwrap().status.success());
        at.apply_until_clean();
        let both = bind.shows("api", "A");
        assert!(both.contains(first) && both.contains(second), "{both}");

        // The worst case for a client: it has both addresses, and tries the failing one first.
        let home = lab.hosts[0].root().join("root");
        fs::copy(on.artifacts().join("kubectl"), home.join("kubectl")).unwrap();
        fs::copy(at.path("kubeconfig"), home.join("kubeconfig")).unwrap();
        lab.ssh(0, &format!("printf '%s api.example.test\\n' {first} {second} >>/etc/hosts"));
        let measure = |what: &str| {
            let began = Instant::now();
            assert_eq!(lab.ssh(0, "./kubectl --kubeconfig kubeconfig get --raw /readyz"), "ok");
            eprintln!("kubectl, {what}: {:?}", began.elapsed());
        };
        measure("both serve");
        lab.ssh(1, "systemctl stop haproxy-prod");
        measure("the first refuses connections");
        lab.cut_power(1);
        measure("the first is off");

        at.apply();
        assert_eq!(bind.shows("api", "A"), format!("30: {second}"));
        lab.start(1);
        until("it serves", || {
            lab.ssh_as("root", 1, "systemctl is-active haproxy-prod").status.success().then_some(())
        });
        at.apply_until_clean();
        assert_eq!(bind.shows("api", "A"), both);
    }
}
