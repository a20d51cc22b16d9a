//! The way back from a minor upgrade, after an attempt that failed and with a node that is off.

use std::fs;
use std::os::unix::fs::symlink;

use harness::binaries::{COMPONENTS, binaries};
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::local_hosts::processes_of;
use harness::versions::{ETCD, KUBERNETES, KUBERNETES_PREVIOUS_MINOR};

const GO_BACK: &str = r#"restore = {
    generation = 1, directory = "/srv/etcd", snapshot = "before-upgrade"
    discard_current_data = true, clients_stopped = true
  }"#;

/// Configures one etcd member with a backup, and two nodes. `etcd` and `control_plane` have further arguments of these resources.
fn configure(on: &ControlPlaneEnv, version: &str, etcd: &str, control_plane: &str) {
    for entry in fs::read_dir(binaries("kubernetes", version).unwrap()).unwrap().map(Result::unwrap)
    {
        let offered = on.path("programs").join(entry.file_name());
        let _ = fs::remove_file(&offered);
        symlink(entry.path(), offered).unwrap();
    }
    let [member, a, b] = ["etcd", "a", "b"].map(|it| on.element(it, on.address(it)));
    on.config(&format!(
        r#"
resource "ha_etcd_cluster" "this" {{
  name    = "store"
  version = "{ETCD}"
  members = {{
{member}  }}
  {etcd}
}}

resource "ha_etcd_backup" "this" {{
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  directory = "/srv/etcd"
  retention = {{ last = 9 }}
}}

resource "ha_control_plane" "this" {{
  name           = "prod"
  version        = "{version}"
  endpoint       = "{}:{PORT}"
  etcd           = ha_etcd_cluster.this.access
  shutdown_delay = "0s"
  nodes = {{
{a}{b}  }}
  recovery_recipients = []
  {control_plane}
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = ha_control_plane.this.access
  path          = "{}"
}}
"#,
        on.address("a"),
        on.path("kubeconfig").display()
    ));
}

fn create() -> Option<ControlPlaneEnv> {
    let on = ControlPlaneEnv::new(Engine::Terraform)?;
    configure(&on, KUBERNETES_PREVIOUS_MINOR, "", "");
    on.apply();
    Some(on)
}

fn runs(on: &ControlPlaneEnv, node: &str, version: &str) -> bool {
    !processes_of(&format!("{}/usr/local/lib/ha/kubernetes/{version}/", on.root(node).display()))
        .is_empty()
}

mod soak {
    use super::*;

    #[test]
    fn keeps_writes_since_failed_attempt() {
        let Some(on) = &create() else { return };
        configure(
            on,
            KUBERNETES.as_str(),
            "",
            r#"api_server = { extra_args = ["--max-requests-inflight=many"] }"#,
        );
        on.apply_fails().prints("max-requests-inflight");
        configure(on, KUBERNETES_PREVIOUS_MINOR, "", "");
        on.apply();
        on.kubectl("a", &["create", "secret", "generic", "between"]);

        configure(on, KUBERNETES.as_str(), "", "");
        on.apply();
        configure(on, KUBERNETES_PREVIOUS_MINOR, GO_BACK, "");
        on.apply_until_clean();
        assert_eq!(on.kubectl("b", &["get", "secret", "between", "-o", "name"]), "secret/between");
    }

    #[test]
    fn takes_back_node_that_was_off() {
        let Some(on) = &create() else { return };
        configure(on, KUBERNETES.as_str(), "", "");
        on.apply();
        on.power_off("b");
        configure(on, KUBERNETES_PREVIOUS_MINOR, GO_BACK, "");
        on.apply_fails().prints("cannot reach b");
        assert!(runs(on, "a", KUBERNETES_PREVIOUS_MINOR));

        on.power_on("b");
        for program in COMPONENTS.into_iter().chain(["kube-etcd-proxy"]) {
            on.start_service("b", &format!("{program}-prod"));
        }
        assert!(runs(on, "b", KUBERNETES.as_str()));
        on.apply_until_clean();
        assert!(runs(on, "b", KUBERNETES_PREVIOUS_MINOR) && !runs(on, "b", KUBERNETES.as_str()));
        on.kubectl("b", &["get", "namespace", "default"]);
    }
}
