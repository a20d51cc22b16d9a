//! The lifecycle of a control plane: create, change, repair and destroy.

use std::fs;

use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, NODES};
use harness::transcript::assert_recorded;
use harness::versions::{KUBERNETES, later_patch};
use rustix::process::{Signal, kill_process};

const WORKLOAD: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: registry.example.test/web}]
";

mod soak {
    use super::*;

    #[test]
    fn creates_changes_repairs_and_destroys_control_plane() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        on.spec(&NODES, "", "");
        on.plan()
            .prints("start the first API servers on a, b, c")
            .prints("start kube-controller-manager, kube-scheduler on a, b, c")
            .never_prints("record the applied configuration");
        assert_recorded("create", &[("terraform apply", &on.apply_until_clean())]);
        let state = on.attributes();
        assert_eq!(state["api_servers"]["b"], format!("{}:6443", on.address("b")));
        assert_eq!(state["access"]["id"], state["id"]);

        objects_match_on_all_nodes(&on);
        only_health_endpoints_are_anonymous(&on);
        controllers_work(&on);
        an_argument_restarts_its_component_alone(&on);
        a_version_without_programs_restarts_nothing(&on);
        an_added_encryption_key_is_kept(&on);
        a_node_that_died_is_repaired(&on);
        an_unencrypted_secret_is_encrypted_again(&on);

        let text =
            fs::read_to_string(on.root("a").join("var/log/kubernetes-prod/audit.log")).unwrap();
        assert!(text.contains("\"resource\":\"secrets\""), "the log has no Secret");
        assert!(!text.contains("Sesame"), "the log has the content of a Secret");
        assert!(!text.contains("\"requestURI\":\"/readyz\""), "the log has health checks");

        on.destroy_all().prints("The keys of the control plane were kept");
        for node in NODES {
            assert_eq!(on.processes(node, "kube-"), [], "{node}");
            assert!(!on.root(node).join("etc/kubernetes-prod").exists(), "{node}");
        }
    }
}

fn objects_match_on_all_nodes(on: &ControlPlaneEnv) {
    on.kubectl("a", &["create", "configmap", "fruit", "--from-literal=name=apple"]);
    for node in NODES {
        let read = ["get", "configmap", "fruit", "-o", "jsonpath={.data.name}"];
        assert_eq!(on.kubectl(node, &read), "apple");
        assert_eq!(on.kubectl(node, &["get", "--raw", "/readyz"]), "ok");
    }
    on.kubectl("b", &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
    let raw = on.raw("/registry/secrets/default/cave");
    assert!(raw.starts_with(b"k8s:enc:secretbox:v1:k1:"), "{raw:?}");
    let word = ["get", "secret", "cave", "-o", "jsonpath={.data.word}"];
    // "Sesame" in base64.
    assert_eq!(on.kubectl("c", &word), "U2VzYW1l");
}

fn only_health_endpoints_are_anonymous(on: &ControlPlaneEnv) {
    for path in ["/livez", "/readyz", "/healthz"] {
        assert_eq!(on.status("b", path), "200", "{path}");
    }
    for path in ["/", "/version", "/api", "/metrics", "/readyz/etcd"] {
        assert_eq!(on.status("b", path), "401", "{path}");
    }
}

fn controllers_work(on: &ControlPlaneEnv) {
    fs::write(on.path("workload.yaml"), WORKLOAD).unwrap();
    let file = on.path("workload.yaml").display().to_string();
    on.kubectl("a", &["create", "namespace", "shop"]);
    // Pods need the default service account, which a controller creates.
    on.until_kubectl(
        "a",
        &["get", "serviceaccount", "default", "-n", "shop", "-o", "name"],
        "serviceaccount/default",
    );
    on.kubectl("a", &["apply", "-n", "shop", "-f", &file]);
    let pods = ["get", "replicaset", "-n", "shop", "-o", "jsonpath={.items[*].status.replicas}"];
    on.until_kubectl("b", &pods, "2");
    let token = on.kubectl("c", &["create", "token", "default", "-n", "shop"]);
    let who = ["auth", "whoami", "-o", "jsonpath={.status.userInfo.username}"];
    let by_token = format!("--token={token}");
    // The kubeconfig is not used, because its client certificate would take precedence over the token.
    let output = std::process::Command::new(on.path("programs/kubectl"))
        .args([by_token.as_str(), "--kubeconfig=/dev/null"])
        .arg(format!("--server=https://{}:6443", on.address("a")))
        .arg(format!(
            "--certificate-authority={}",
            on.root("a").join("etc/kubernetes-prod/pki/ca.crt").display()
        ))
        .args(who)
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed, "system:serviceaccount:shop:default", "{output:?}");
    on.kubectl("c", &["delete", "namespace", "shop", "--timeout=50s"]);
}

fn an_argument_restarts_its_component_alone(on: &ControlPlaneEnv) {
    let before = NODES.map(|it| on.components(it));
    on.spec(&NODES, "scheduler = { extra_args = [\"--v=1\"] }", "");
    on.plan().prints("restart kube-scheduler on b: `scheduler` changed");
    assert_recorded("changed-flag", &[("terraform apply", &on.apply_until_clean())]);
    let after = NODES.map(|it| on.components(it));
    for (before, after) in before.iter().zip(after) {
        assert_eq!(before[..2], after[..2], "another component was restarted");
        assert_ne!(before[2], after[2], "the scheduler was not restarted");
    }
}

fn a_version_without_programs_restarts_nothing(on: &ControlPlaneEnv) {
    let before = NODES.map(|it| on.components(it));
    fs::rename(on.path("programs/kube-apiserver"), on.path("server")).unwrap();
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    on.config(&text.replace(KUBERNETES.as_str(), &later_patch(KUBERNETES.as_str())));
    on.apply_fails().prints("kube-apiserver").prints("No such file or directory");
    assert_eq!(NODES.map(|it| on.components(it)), before);
    fs::rename(on.path("server"), on.path("programs/kube-apiserver")).unwrap();
    on.config(&text);
    on.plan_is_empty();
}

fn an_added_encryption_key_is_kept(on: &ControlPlaneEnv) {
    let path = on.root("b").join("etc/kubernetes-prod/encryption.yaml");
    let own = fs::read_to_string(&path).unwrap();
    let key = "aescbc: {keys: [{name: old, secret: ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=}]}";
    let edited = own.replace("  - identity", &format!("  - {key}\n  - identity"));
    assert_ne!(edited, own);
    fs::write(&path, &edited).unwrap();
    let (before, text) =
        (NODES.map(|it| on.components(it)), fs::read_to_string(on.path("main.tf")).unwrap());
    on.spec(&NODES, "scheduler = { extra_args = [\"--v=2\"] }", "");
    on.apply_fails().prints("encryption.yaml has aescbc key \"old\"");
    assert_eq!(NODES.map(|it| on.components(it)), before);
    assert_eq!(fs::read_to_string(&path).unwrap(), edited);
    fs::write(&path, own).unwrap();
    on.config(&text);
    on.plan_is_empty();
}

fn a_node_that_died_is_repaired(on: &ControlPlaneEnv) {
    on.end("b");
    assert_eq!(on.kubectl("a", &["get", "--raw", "/readyz"]), "ok");
    on.plan().prints("b: kube-apiserver-prod.service does not run");
    let others = ["a", "c"].map(|it| on.components(it));
    on.apply_until_clean();
    assert_eq!(on.kubectl("b", &["get", "--raw", "/readyz"]), "ok");
    assert_eq!(["a", "c"].map(|it| on.components(it)), others, "the others were touched");
}

fn an_unencrypted_secret_is_encrypted_again(on: &ControlPlaneEnv) {
    let path = on.root("b").join("etc/kubernetes-prod/encryption.yaml");
    let (own, identity) = (fs::read_to_string(&path).unwrap(), "  - identity: {}\n");
    let edited =
        own.replace(identity, "").replace("providers:\n", &format!("providers:\n{identity}"));
    fs::write(&path, edited).unwrap();
    // Its supervisor restarts the API server sooner than it would reload the file.
    kill_process(on.components("b")[0], Signal::KILL).unwrap();
    let create = ["create", "secret", "generic", "open", "--from-literal=word=Sesame"];
    on.until_kubectl("b", &create, "secret/open created");
    let is_encrypted =
        || on.raw("/registry/secrets/default/open").starts_with(b"k8s:enc:secretbox:");
    assert!(!is_encrypted());
    on.apply_until_clean().prints("encryption.yaml stores Secrets unencrypted");
    assert!(is_encrypted());
    assert_eq!(fs::read_to_string(&path).unwrap(), own);
}
