//! Tests of add-ons and nodes that an administrator has edited, with the field ownership and the admission policies of a real API server.

use std::fs;

use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::versions::KUBERNETES;
use planner::node_pool::Cordon;
use planner::node_pool::node::{Drainer, Node};
use serde_json::{Value, json};

/// A policy that refuses each update of a ConfigMap in the namespace `shop`.
const POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [configmaps]}]
  validations: [{expression: \"object.metadata.namespace != 'shop'\"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
";

/// Configures a control plane, and a pool that has only the add-ons.
fn configure(on: &ControlPlaneEnv, control_plane: &str, coredns: &str) {
    let rest = format!(
        r#"
resource "ha_node_pool" "this" {{
  name                = "workers"
  control_plane       = ha_control_plane.this.access
  version             = "{KUBERNETES}"
  coredns_version     = "{coredns}"
  deletion_protection = false
  nodes               = {{}}
}}
data "ha_control_plane_status" "this" {{
  control_plane = ha_control_plane.this.access
}}
"#
    );
    on.spec(&["a"], &format!("shutdown_delay = \"0s\"\n{control_plane}"), &rest);
}

fn kubectl(on: &ControlPlaneEnv, line: &str) -> String {
    on.kubectl("a", &line.split(' ').collect::<Vec<_>>())
}

fn send(on: &ControlPlaneEnv, verb: &str, manifest: &str) {
    fs::write(on.path("manifest"), manifest).unwrap();
    kubectl(on, &format!("{verb} -f {}", on.path("manifest").display()));
}

mod soak {
    use super::*;

    #[test]
    fn tells_own_cordon_from_later_one() {
        let Some(on) = ControlPlaneEnv::new(Engine::Tofu) else { return };
        on.spec(&["a"], "", "");
        on.apply();
        // An API server tracks the fields of an object only if it was created with some.
        send(
            &on,
            "create",
            "apiVersion: v1\nkind: Node\nmetadata: {name: w1, labels: {tier: web}}",
        );
        let node = || -> Node {
            serde_json::from_str(&kubectl(&on, "get node w1 -o json --show-managed-fields"))
                .unwrap()
        };
        for cordon in [Cordon::Draining, Cordon::Drained] {
            let patch = node().set_cordon(Drainer::Maintenance, cordon);
            kubectl(
                &on,
                &format!("patch node w1 --type=merge --field-manager=provider -p {patch}"),
            );
            assert_eq!(node().cordon(Drainer::Maintenance), cordon);
        }
        kubectl(&on, "uncordon w1");
        kubectl(&on, "cordon w1");
        assert_eq!(node().cordon(Drainer::Maintenance), Cordon::None, "{:?}", node());
    }

    #[test]
    fn keeps_edits_and_names_users_of_previous_ca() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "", "1.14.2");
        on.apply_until_clean();
        send(&on, "create", POLICY);
        kubectl(&on, "create namespace shop");
        kubectl(&on, "-n kube-system scale deployment coredns --replicas=6");
        kubectl(&on, "-n kube-system set resources deployment coredns --limits=memory=1Gi");
        kubectl(&on, "-n kube-system set image deployment coredns coredns=example.test/dns");

        configure(&on, "", "1.14.3");
        on.plan().prints("Deployment coredns: spec.template.spec.containers[coredns].image.");
        on.apply_until_clean();
        let fields = "{.spec.replicas},{..limits.memory},{..image}";
        assert_eq!(
            kubectl(&on, &format!("-n kube-system get deployment coredns -o jsonpath={fields}")),
            "6,1Gi,registry.k8s.io/coredns/coredns:v1.14.3"
        );

        let mut settings: Value =
            kubectl(&on, "-n kube-system get configmap kube-proxy -o json").parse().unwrap();
        settings["metadata"] = json!({"namespace": "kube-system", "name": "kube-proxy"});
        send(&on, "replace", &settings.to_string());
        kubectl(&on, "-n shop wait --for=create configmap/kube-root-ca.crt");
        configure(&on, "rotations = { ca = 2 }", "1.14.3");
        on.plan().prints("configmap kube-system/kube-proxy");
        on.apply_until_clean();

        let users = json!(["configmap kube-system/kube-proxy", "configmap shop/kube-root-ca.crt"]);
        harness::processes::until("the controller manager publishes the new CA", || {
            on.apply_until_clean();
            let status = on.stored_of("ha_control_plane_status", "this")?;
            (status["attributes"]["previous_ca_users"] == users).then_some(())
        });
        configure(&on, "rotations = { ca = 2 }\ntrust_previous_ca = false", "1.14.3");
        on.plan().prints("configmap kube-system/kube-proxy, configmap shop/kube-root-ca.crt");
    }
}
