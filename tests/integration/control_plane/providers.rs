//! Tests of the real provider `kubernetes`, configured from `ha_kubeconfig`.

use std::fs;

use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};

/// Returns the configuration of a provider `kubernetes` with one namespace. `host` is a literal, so that the provider never falls back to
/// a default address.
fn workloads(on: &ControlPlaneEnv) -> String {
    let address = on.address("a");
    format!(
        r#"
locals {{
  cluster = ha_control_plane.this.cluster
}}

ephemeral "ha_kubeconfig" "admin" {{
  cluster = local.cluster
}}

provider "kubernetes" {{
  host                   = "https://{address}:{PORT}"
  cluster_ca_certificate = ephemeral.ha_kubeconfig.admin.cluster_ca_certificate
  client_certificate     = ephemeral.ha_kubeconfig.admin.client_certificate
  client_key             = ephemeral.ha_kubeconfig.admin.client_key
}}

resource "kubernetes_namespace_v1" "first" {{
  metadata {{ name = "first" }}
}}

output "cluster" {{ value = local.cluster }}
"#
    )
}

const SECOND: &str = r#"
resource "kubernetes_namespace_v1" "second" {
  metadata { name = "second" }
}
"#;

fn plans_with_kubernetes_provider(engine: Engine) {
    let Some(on) = ControlPlaneEnv::new(engine) else { return };
    if !on.with_provider("hashicorp/kubernetes") {
        return;
    }
    on.spec(&["a"], "", &workloads(&on));
    on.apply_until_clean();

    // The plan reads the first namespace under the old CA, and the apply creates the second one under the new CA.
    let (rotation, both) = ("rotations = { ca = 2 }", workloads(&on) + SECOND);
    on.spec(&["a"], rotation, &both);
    on.run(&["plan", "-out=plan.out"]).succeeds();
    on.run(&["apply", "plan.out"]).succeeds();
    on.plan_is_empty();
    on.kubectl("a", &["get", "namespaces", "first", "second"]);

    on.spec(&["a", "b"], rotation, &both);
    let address = format!("\"{}\"", on.address("b"));
    let config = fs::read_to_string(on.path("main.tf")).unwrap();
    let config = config.replace(&address, "terraform_data.b.output");
    on.config(&format!("{config}\nresource \"terraform_data\" \"b\" {{ input = {address} }}\n"));
    on.plan().prints("ha_control_plane.this will be updated in-place");
}

mod soak {
    use super::*;

    #[test]
    fn plans_with_kubernetes_provider_in_terraform() {
        plans_with_kubernetes_provider(Engine::Terraform);
    }

    #[test]
    fn plans_with_kubernetes_provider_in_tofu() {
        plans_with_kubernetes_provider(Engine::Tofu);
    }
}
