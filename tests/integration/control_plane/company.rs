//! A test of the module with a company's settings on one node: login, admission, audit, monitoring and dual-stack networking.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::versions::{ETCD, KUBERNETES};

use crate::control_plane::login::Dex;
use crate::control_plane::monitoring::{self, HAPROXY_TOKEN};

fn configure(on: &ControlPlaneEnv, webhook: &TcpListener, more: &str) {
    let (address, root, webhook) = (on.address("a"), on.root("a"), webhook.local_addr().unwrap());
    fs::create_dir_all(&root).unwrap();
    let root = root.display();
    // Each call generates a new serving certificate.
    let made = rcgen::generate_simple_self_signed(["k8s.example.test".to_owned()]).unwrap();
    fs::write(on.path("api.crt"), made.cert.pem()).unwrap();
    fs::write(on.path("api.key"), made.signing_key.serialize_pem()).unwrap();
    on.config(&format!(
        r#"
module "it" {{
  source              = "./modules/control-plane"
  name                = "prod"
  etcd_version        = "{ETCD}"
  kubernetes_version  = "{KUBERNETES}"
  endpoint            = "{address}:8443"
  recovery_recipients = []
  hosts               = {{ a = {{ address = "{address}", transport = "local", root = "{root}" }} }}
  deletion_protection = false
  shutdown_delay      = "0s"

  load_balancer_nodes        = ["a"]
  load_balancer_metrics_port = 8405
  load_balancer_metrics_access = {{ cidrs = ["127.0.0.0/24", "{address}/32", "::1/128"], token_sha256 = sha256("{HAPROXY_TOKEN}") }}

  serving_certificates    = [{{ certificate = file("api.crt"), private_key_wo_version = 1 }}]
  serving_private_keys_wo = [file("api.key")]

  audit = {{ webhook = {{ kubeconfig_wo_version = 1 }} }}
  webhook_kubeconfigs_wo = {{
    audit = yamlencode({{
      apiVersion = "v1", kind = "Config", current-context = "it"
      clusters   = [{{ name = "it", cluster = {{ server = "http://{webhook}" }} }}]
      contexts   = [{{ name = "it", context = {{ cluster = "it" }} }}]
    }})
  }}
  {more}
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.it.control_plane
  path          = abspath("kubeconfig")
}}

output "login" {{ value = one(values(module.it.oidc_kubeconfigs)) }}
"#
    ));
}

const LATER: &str = r#"
  metrics       = "node"
  admission     = { pod_security = { enforce = "baseline" } }
  service_cidrs = ["10.96.0.0/12", "fd00::/108"]
  pod_cidrs     = ["10.244.0.0/16", "fd01::/56"]
"#;

mod soak {
    use super::*;

    #[test]
    fn logs_in_admits_and_monitors() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let Some(dex) = Dex::start(&on) else { return };
        symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("modules"), on.path("modules")).unwrap();
        // An audit webhook that accepts connections and never responds. It is closed later in the test.
        let webhook = TcpListener::bind((on.number(41), 0)).unwrap();
        configure(&on, &webhook, "");
        assert!(on.bare().arg("get").output().unwrap().status.success());
        on.apply();

        let (before, authentication) = (on.components("a"), dex.authentication());
        dex.refuses_trailing_slash(&on, |it| configure(&on, &webhook, it));
        configure(&on, &webhook, &authentication);
        on.apply_until_clean();
        dex.grants_rights_of_group(&on);
        let ca = format!("--certificate-authority={}", on.path("api.crt").display());
        on.until_kubectl(
            "a",
            &[&ca, "--tls-server-name=k8s.example.test", "get", "--raw", "/readyz"],
            "ok",
        );
        assert!(!on.state().to_string().contains("PRIVATE KEY"));
        assert_eq!(on.components("a"), before, "an issuer and a certificate restart nothing");
        webhook.set_nonblocking(true).unwrap();
        harness::processes::until("audit events are sent", || webhook.accept().ok());

        // The API server restarts while its issuer is down.
        configure(&on, &webhook, &format!("{authentication}{LATER}"));
        drop((dex, webhook));
        on.apply_until_clean();
        on.until_kubectl("a", &["get", "sa", "default", "-o", "name"], "serviceaccount/default");
        let refused = on.ask("a", &["run", "it", "--image=none", "--privileged"]);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(message.contains("violates PodSecurity \"baseline"), "{message}");

        let ranges = ["get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[*]}"];
        on.until_kubectl("a", &ranges, "10.96.0.0/12 fd00::/108");
        let service = ["create", "service", "clusterip", "six", "--tcp=80", "--clusterip=fd00::99"];
        on.until_kubectl("a", &service, "service/six created");

        monitoring::refuses_other_clients(&on);
        monitoring::scrapes_every_component(&on);
        on.destroy_all();
    }
}
