//! Tests of kubeconfigs, the permissions that they grant, and the status data source.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::local_control_plane::ControlPlaneEnv;
use harness::versions::KUBERNETES;

const CREDENTIALS: &str = r#"
ephemeral "ha_kubeconfig" "eve" {
  control_plane = ha_control_plane.this.access
  user          = "eve"
  groups        = ["viewers"]
  ttl           = "10m"
}

ephemeral "ha_kubeconfig" "somebody" {
  control_plane = ha_control_plane.this.access
}

# Writes the ephemeral values to files, so that the test can use them.
resource "terraform_data" "eve" {
  provisioner "local-exec" {
    environment = {
      KUBECONFIG_OF_EVE = ephemeral.ha_kubeconfig.eve.kubeconfig
      GROUPS_WITHOUT    = jsonencode(ephemeral.ha_kubeconfig.somebody.groups)
    }
    command = "printf %s \"$KUBECONFIG_OF_EVE\" > eve; printf %s \"$GROUPS_WITHOUT\" > groups"
  }
}

data "ha_control_plane_status" "this" {
  control_plane = ha_control_plane.this.access
}

output "status" { value = data.ha_control_plane_status.this }
"#;

pub(super) fn issues_credentials_outside_state(on: &ControlPlaneEnv) {
    on.spec(&["a"], "", CREDENTIALS);
    on.apply();
    let status = on.state()["outputs"]["status"]["value"].clone();
    assert_eq!(status["ready"], true, "{status}");
    assert_eq!(status["nodes"]["a"]["version"], KUBERNETES.as_str(), "{status}");
    assert!(status["scheduler_leader"].as_str().is_some_and(|it| it.contains('_')), "{status}");

    // Without `groups`, the ephemeral resource reports the default group.
    let groups = fs::read_to_string(on.path("groups")).unwrap();
    assert_eq!(groups, r#"["ha:cluster-admins"]"#);

    let path = on.path("kubeconfig");
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let who = ["auth", "whoami", "-o", "jsonpath={.status.userInfo}"];
    let printed = on.kubectl("a", &who);
    assert!(printed.contains("ha:cluster-admins") && printed.contains("\"admin\""), "{printed}");
    assert!(!printed.contains("system:masters"), "{printed}");
    let eve = |arguments: &[&str]| on.ask_by("eve", "a", arguments);
    let printed = String::from_utf8(eve(&who).stdout).unwrap();
    assert!(printed.contains("\"viewers\"") && printed.contains("\"eve\""), "{printed}");
    let refused = eve(&["get", "secrets"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Forbidden"), "{refused:?}");

    let text = fs::read_to_string(&path).unwrap();
    let key = text.lines().find_map(|it| it.trim().strip_prefix("client-key-data: ")).unwrap();
    let state = fs::read_to_string(on.path("terraform.tfstate")).unwrap();
    assert!(!state.contains(key) && !state.contains("PRIVATE KEY"));

    // An edited or deleted kubeconfig is written again. A file that the provider did not write is left unchanged.
    fs::write(&path, format!("{text}# mine\n")).unwrap();
    on.spec(&["a"], "", "");
    on.plan().prints("kubeconfig was edited");
    on.apply_until_clean();
    fs::remove_file(&path).unwrap();
    on.apply_until_clean();
    assert_eq!(on.kubectl("a", &["get", "--raw", "/readyz"]), "ok");
    on.forget("ha_kubeconfig_file.admin");
    fs::write(&path, "of another party").unwrap();
    on.apply_fails().prints("The kubeconfig was not written").prints("Choose another `path`");
    fs::remove_file(&path).unwrap();
    on.apply_until_clean();
}
