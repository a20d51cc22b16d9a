//! A clone that has the name of its original, and is created from a snapshot while the original runs.

use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::versions::{ETCD, KUBERNETES};

use super::recovery::{
    IDENTITY, RECIPIENT, WORD, key, opened, rebuild, user_of_token, with_identity,
};

/// Configures the original on the node `a`, and then the clone on `b` and `c`, with these further arguments of its control plane.
fn configure(on: &ControlPlaneEnv, clone: Option<&str>) {
    let recipients = format!("recovery_recipients = [{RECIPIENT:?}]\n  shutdown_delay = \"0s\"");
    let resources = |more| {
        let (member, node) = (on.element("c", on.address("c")), on.element("b", on.address("b")));
        let (snapshot, kubeconfig) = (on.path("prod.db"), on.path("clone.conf"));
        let address = on.address("b");
        format!(
            r#"resource "ha_etcd_cluster" "clone" {{
  name                = "store"
  version             = "{ETCD}"
  deletion_protection = false
  restore             = {{ generation = 1, file = "{}", clone_of = "store" }}
  members = {{
{member}  }}
}}
resource "ha_control_plane" "clone" {{
  name                = "prod"
  version             = "{KUBERNETES}"
  endpoint            = "{address}:6443"
  etcd                = ha_etcd_cluster.clone.access
  deletion_protection = false
  {recipients}
  {more}
  nodes = {{
{node}  }}
}}
resource "ha_kubeconfig_file" "clone" {{
  control_plane = ha_control_plane.clone.access
  path          = "{}"
}}"#,
            snapshot.display(),
            kubeconfig.display()
        )
    };
    on.spec(&["a"], &recipients, &clone.map(resources).unwrap_or_default());
}

mod soak {
    use super::*;

    #[test]
    fn gives_clone_no_key_of_original() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let apply = || with_identity(&on, "apply", &["-auto-approve"], IDENTITY);
        configure(&on, None);
        on.apply();
        on.kubectl("a", &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
        let account = ["get", "serviceaccount", "default", "-o", "name"];
        on.until_kubectl("a", &account, "serviceaccount/default");
        on.etcdctl(&["snapshot", "save", on.path("prod.db").to_str().unwrap()], b"");

        configure(&on, Some("recover_from = ha_control_plane.this.recovery_bundle"));
        apply().fails().prints("Remove `recover_from`");
        configure(&on, Some(""));
        on.apply_fails().prints("a clone takes the keys of the Secrets");
        eprintln!("{}", apply().succeeds().text);
        on.plan_is_empty();

        let ask_clone = |arguments: &[&str]| {
            let output = on.ask_by("clone.conf", "b", arguments);
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!(ask_clone(&WORD), "U2VzYW1l");
        let token = ask_clone(&["create", "token", "default"]);
        assert_eq!(user_of_token(&on, "b", token.trim()), "system:serviceaccount:default:default");
        assert_eq!(user_of_token(&on, "a", token.trim()), "");
        for file in ["ca/ca.key", "front-proxy-ca/ca.key", "sa.key", "secretbox.key"] {
            assert_ne!(key(&on, "a", file), key(&on, "b", file), "{file}");
        }
        let original = key(&on, "a", "secretbox.key");
        let clone = on.stored_of("ha_control_plane", "clone").unwrap();
        let bundle = opened(clone["attributes"]["recovery_bundle"].as_str().unwrap(), IDENTITY);
        assert!(!bundle.files.values().any(|text| text.contains(original.trim())));
        let mut search = std::process::Command::new("grep");
        search.args(["-rlF", "--", original.trim()]).arg(on.root("b").join("etc"));
        assert_eq!(String::from_utf8(search.output().unwrap().stdout).unwrap(), "");

        // The clone recovers from its own bundle, which has replaced that of the original.
        let ca = key(&on, "b", "ca/ca.key");
        on.power_off("b");
        on.power_on("b");
        rebuild(&on, "b");
        on.forget("ha_control_plane.clone");
        apply().succeeds();
        assert_eq!(key(&on, "b", "ca/ca.key"), ca);
        assert_eq!(ask_clone(&WORD), "U2VzYW1l");
        on.destroy_all();
    }
}
