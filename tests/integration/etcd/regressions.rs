//! Regression tests for bugs of the first release in plans and object stores. Those that need lab hosts are in `tests/lab/regressions`.

use std::fs;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::versions::KUBERNETES;

use crate::etcd::stores::{Backed, YEARLY};

/// Configures one etcd member and a control plane node on the same host.
fn configured(control_plane: &str, rest: &str) -> Option<Local> {
    let on = Local::new(Engine::Terraform)?;
    on.spec(&["a"], "");
    let node = on.element("a", on.address("a"));
    let text = format!(
        r#"locals {{
          nodes = {{ {node} }}
        }}
        resource "ha_control_plane" "this" {{
          name     = "prod"
          version  = "{KUBERNETES}"
          endpoint = "api.example.test:6443"
          etcd     = ha_etcd_cluster.this.access
          nodes    = local.nodes
          recovery_recipients = []
          {control_plane}
        }}
        {rest}"#
    );
    fs::write(on.path("more.tf"), text).unwrap();
    Some(on)
}

mod soak {
    use super::*;

    #[test]
    fn checks_load_balancer_while_ca_is_unknown() {
        let balancer = r#"resource "ha_load_balancer" "this" {
      name         = "api"
      port         = 6443
      nodes        = local.nodes
      backends     = ha_control_plane.this.api_servers
      health_check = { ca_certificate = ha_control_plane.this.ca_certificate }
    }"#;
        let Some(on) = configured("", balancer) else { return };
        on.plan_fails().prints(&format!("{}:6443", on.address("a")));
    }

    #[test]
    fn refuses_unknown_flag_in_plan() {
        let Some(on) = configured("api_server = { extra_args = [\"--no-such=1\"] }", "") else {
            return;
        };
        on.plan_fails().prints("no-such");
    }

    #[test]
    fn accepts_large_ipv6_service_range() {
        let Some(on) = configured("service_cidrs = [\"10.96.0.0/12\", \"fd00::/64\"]", "") else {
            return;
        };
        on.plan().prints("2 to add");
    }

    #[test]
    fn warns_of_checksums_by_http() {
        let mirror = r#"provider "ha" {
      artifacts = { etcd_url = "http://mirror.test/etcd-v{version}-{os}-{arch}.tar.gz", checksums_url = { etcd = "http://mirror.test/SHA256SUMS" } }
    }"#;
        let Some(on) = configured("", "") else { return };
        fs::write(on.path("provider_override.tf"), mirror).unwrap();
        on.plan().prints("Downloads of etcd are not protected against tampering");
    }

    #[test]
    fn accepts_ip_endpoint_with_trailing_slash() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        let Some(backed) = Backed::new(&on) else { return };
        let mut provider = fs::read_to_string(on.path("provider.tf")).unwrap();
        let url = provider.find("://").unwrap();
        provider.insert(url + provider[url..].find('"').unwrap(), '/');
        on.provider(&provider.replace("path_style = true", "path_style = false"));
        backed.spec_of("", YEARLY, "retention = { last = 1 }");
        backed.apply();
        assert!(!on.state()["outputs"]["newest"]["value"].is_null());
    }

    #[test]
    fn keeps_snapshots_of_namesake_cluster() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        let Some(backed) = Backed::new(&on) else { return };
        backed.spec_of("", YEARLY, "retention = { last = 1 }");
        backed.apply();
        let (_, first) = backed.stored().remove(0);
        backed.run(&["destroy", "-auto-approve"]).succeeds();
        // The three newest snapshots are always kept.
        for number in 0..3 {
            backed.trigger(number);
            backed.apply();
        }
        assert!(first.exists() && backed.stored().len() == 4, "{:?}", backed.store.objects());
    }
}
