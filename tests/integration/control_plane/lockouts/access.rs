//! Tests of access that must be revoked or never granted, and of node pools after a rotation or a restore.

use std::fs;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::until_within;
use harness::versions::fill;
use planner::pki::Certificate;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::control_plane::login::Dex;

const CONFIG_MAP: &str = "extension-apiserver-authentication";
const RESTORE: &str =
    r#"restore = { generation = 1, directory = "/srv/etcd", discard_current_data = true }"#;
const POOL: &str = r#"resource "ha_node_pool" "this" {
  name          = "workers"
  control_plane = ha_control_plane.this.access
  version       = "@KUBERNETES@"
  nodes         = {}
}
"#;
/// A backup that takes one snapshot, once the control plane runs.
const BACKUP: &str = r#"resource "ha_etcd_backup" "this" {
  name       = "x"
  cluster    = ha_etcd_cluster.this.access
  schedule   = "0 0 1 1 *"
  retention  = { last = 3 }
  directory  = "/srv/etcd"
  triggers   = { after = ha_control_plane.this.id }
}
"#;

/// Configures one node. `control_plane` and `etcd` are arguments of those resources, and `rest` are other blocks.
fn configure(on: &ControlPlaneEnv, control_plane: &str, etcd: &str, rest: &str) {
    on.spec(&["a"], &format!("shutdown_delay = \"0s\"\n{control_plane}"), rest);
    let etcd = format!("resource \"ha_etcd_cluster\" \"this\" {{\n{etcd}\n}}");
    fs::write(on.path("etcd_override.tf"), etcd).unwrap();
}

fn config_map(on: &ControlPlaneEnv, name: &str) -> Value {
    let text = on.kubectl("a", &["-n", "kube-system", "get", "configmap", name, "-o", "json"]);
    text.parse::<Value>().unwrap()["data"].take()
}

fn patch_config_map(on: &ControlPlaneEnv, name: &str, data: &Value) {
    let patch = json!({"data": data}).to_string();
    on.kubectl("a", &["-n", "kube-system", "patch", "configmap", name, "-p", &patch]);
}

/// Returns the common names of the client CAs and then of the front proxy CAs that aggregated API servers trust.
fn aggregated_cas(on: &ControlPlaneEnv) -> Vec<String> {
    let data = config_map(on, CONFIG_MAP);
    let bundles = ["client-ca-file", "requestheader-client-ca-file"]
        .map(|key| Certificate::parse_all(data[key].as_str().unwrap().as_bytes()).unwrap());
    bundles.into_iter().flatten().flat_map(|it| it.common_names).collect()
}

/// Writes a new CA to `NAME.crt` and `NAME.key`, and returns the argument `ca` for it.
fn own_ca(on: &ControlPlaneEnv, name: &str) -> String {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fs::write(on.path(&format!("{name}.crt")), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(on.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
    format!(
        r#"ca = {{ certificate = file("{name}.crt"), private_key_wo = file("{name}.key"), private_key_wo_version = 1 }}"#
    )
}

/// Creates a Node object that reports its name as an address, and requests a serving certificate as its kubelet.
fn request_certificate(on: &ControlPlaneEnv, name: &str, pool_address: Option<&str>) {
    let create = |object: Value, options: &[&str]| {
        let file = on.path("object.json");
        fs::write(&file, object.to_string()).unwrap();
        on.kubectl(
            "a",
            &[&["create", "--validate=false", "-f", file.to_str().unwrap()], options].concat(),
        );
    };
    let labels = pool_address.map(|it| json!({formats::node::ADDRESS_LABEL: it}));
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
        "status": {"addresses": [{"type": "Hostname", "address": name}]},
    });
    create(node, &[]);
    let user = format!("system:node:{name}");
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, &user);
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": name},
        "spec": {
            "signerName": "kubernetes.io/kubelet-serving", "request": BASE64_STANDARD.encode(pem),
            "usages": ["digital signature", "server auth"],
        },
    });
    create(request, &["--as", &user, "--as-group", "system:nodes"]);
}

mod soak {
    use super::*;

    #[test]
    fn removes_retired_cas_from_aggregated_servers() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "", "", BACKUP);
        on.apply();
        let first = config_map(&on, CONFIG_MAP);
        let rotated = "rotations = { ca = 2, front_proxy_ca = 2 }";
        configure(&on, rotated, "", BACKUP);
        on.apply();
        assert_eq!(aggregated_cas(&on).len(), 4, "the previous CAs are valid during the rotation");

        let ended = format!("{rotated}\ntrust_previous_ca = false");
        let current = ["kubernetes-prod ca 2", "kubernetes-prod front-proxy-ca 2"];
        configure(&on, &ended, "", BACKUP);
        on.apply_until_clean();
        assert_eq!(aggregated_cas(&on), current);

        // An earlier provider version leaves retired CAs, and so does an apply that is interrupted before its last step.
        patch_config_map(&on, CONFIG_MAP, &first);
        let processes = on.components("a");
        on.apply().prints("has a retired CA").prints("remove retired CAs from the ConfigMap");
        assert_eq!(aggregated_cas(&on), current);
        assert_eq!(on.components("a"), processes);

        configure(&on, &ended, RESTORE, BACKUP);
        on.apply_until_clean();
        assert_eq!(aggregated_cas(&on), current);
    }

    #[test]
    fn refuses_tokens_with_reserved_names() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let Some(dex) = Dex::start(&on) else { return };
        // The client chooses the nonce, so each token has the requested name as its user and as its group.
        let login = dex.authentication().replace("oidc:", "");
        let login = login.replace("\"email\"", "\"nonce\"").replace("\"groups\"", "\"nonce\"");
        let list_secrets = |name: &str| {
            let token = dex.token(&on, name);
            let output = Command::new("curl")
                .args(["-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-H"])
                .arg(format!("Authorization: Bearer {}", token.as_str().unwrap()))
                .arg(format!("https://{}:6443/api/v1/secrets", on.address("a")))
                .output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };
        let until_status = |name: &str, status: &str| {
            let has_status = || (list_secrets(name) == status).then_some(());
            until_within(Duration::from_mins(2), &format!("{name} gets {status}"), has_status);
        };
        let refusing = |refuses: bool| {
            login.replace("{ jwt =", &format!("{{ refuse_admin_group = {refuses}, jwt ="))
        };
        configure(&on, &login, "", "");
        on.plan_fails().prints("refuse_admin_group = true");
        configure(&on, &refusing(false), "", "");
        on.apply();
        until_status("anna", "403");
        assert_eq!(list_secrets("kube-apiserver-kubelet-client"), "401");
        assert_eq!(list_secrets("ha:cluster-admins"), "200");

        let processes = on.components("a");
        configure(&on, &refusing(true), "", "");
        on.apply_until_clean();
        until_status("ha:cluster-admins", "401");
        assert_eq!(list_secrets("anna"), "403");
        assert_eq!(on.components("a"), processes);
        on.kubectl("a", &["get", "secrets"]);
    }

    #[test]
    fn refuses_one_ca_for_api_and_etcd() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let (api, etcd) = (own_ca(&on, "api"), own_ca(&on, "etcd"));
        let refusal = "The control plane and etcd cannot share a CA";
        configure(&on, &etcd, &etcd, "");
        on.apply_fails().prints(refusal);
        assert_eq!(on.processes("a", "kube-"), []);
        configure(&on, &api, &etcd, "");
        on.apply();

        configure(&on, &etcd, &etcd, "");
        on.plan_fails().prints(refusal);

        let trusted_by_etcd = || fs::read(on.root("etcd").join("etc/etcd-store/ca.crt")).unwrap();
        let before = trusted_by_etcd();
        configure(&on, &api, &api, "");
        on.apply_fails().prints("is the CA of the control plane \"prod\"");
        assert_eq!(trusted_by_etcd(), before);
        configure(&on, &api, &etcd, "");
        on.plan_is_empty();
    }

    #[test]
    fn repairs_pool_in_apply_of_restore() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "", "", BACKUP);
        on.apply();
        // The snapshot has none of the objects of the pool.
        let rest = format!("{BACKUP}{}", fill(POOL));
        configure(&on, "", "", &rest);
        on.apply();
        configure(&on, "", RESTORE, &rest);
        on.apply();
        on.kubectl("a", &["-n", "kube-system", "get", "daemonset", "kube-proxy"]);
        on.plan_is_empty();
    }

    #[test]
    fn keeps_edits_of_kube_proxy_in_ca_rotation() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "", "", &fill(POOL));
        on.apply();
        patch_config_map(&on, "kube-proxy", &json!({"config.conf": "mode: nftables"}));
        configure(&on, "rotations = { ca = 2 }", "", &fill(POOL));
        on.apply_until_clean();
        let data = config_map(&on, "kube-proxy");
        assert_eq!(data["config.conf"], "mode: nftables");
        let cas = BASE64_STANDARD.encode(on.attributes()["ca_certificate"].as_str().unwrap());
        assert!(data["kubeconfig.conf"].as_str().unwrap().contains(&cas));
    }

    #[test]
    fn approves_no_names_of_control_plane() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let public = rcgen::generate_simple_self_signed(["k8s.example.test".to_owned()]).unwrap();
        fs::write(on.path("public.crt"), public.cert.pem()).unwrap();
        fs::write(on.path("public.key"), public.signing_key.serialize_pem()).unwrap();
        let arguments = r#"certificates = { auto_renew = true }
      serving_certificates = [{ certificate = file("public.crt"), private_key_wo = file("public.key"), private_key_wo_version = 1 }]"#;
        configure(&on, arguments, "", &fill(POOL));
        on.apply_until_clean();
        for name in ["k8s.example.test", "kube-controller-manager", "kube-scheduler"] {
            request_certificate(&on, name, None);
        }
        request_certificate(&on, "kubernetes", Some("192.0.2.31"));
        // The approver handles requests in the order of their names, so this one comes last.
        request_certificate(&on, "worker", Some("192.0.2.32"));
        let condition = "jsonpath={.status.conditions[0].type}";
        on.until_kubectl("a", &["get", "csr", "worker", "-o", condition], "Approved");
        let approved = "jsonpath={.items[?(@.status.conditions)].metadata.name}";
        assert_eq!(on.kubectl("a", &["get", "csr", "-o", approved]), "worker");
    }

    #[test]
    fn refuses_etcd_client_with_name_of_api_server() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let client = r#"ephemeral "ha_etcd_client" "this" {
      cluster = ha_etcd_cluster.this.access
      user    = "kube-apiserver-etcd-client"
    }"#;
        configure(&on, "", "", client);
        on.plan_fails().prints("reserved for API servers");
    }
}
