//! The output of `--debug`: instructions for attaching Terraform to a provider process that it did not start.

use std::path::Path;

use serde_json::json;

use super::{About, handshake};

/// Returns instructions with the shell-quoted `TF_REATTACH_PROVIDERS` assignment.
///
/// `Test` tells Terraform that it does not own the process. Terraform then never stops it, so one process serves many runs.
pub(super) fn reattach(about: &About, process: u32, socket: &Path) -> String {
    let providers = json!({
        about.source(): {
            "Protocol": "grpc",
            "ProtocolVersion": handshake::PROTOCOL,
            "Pid": process,
            "Test": true,
            "Addr": { "Network": "unix", "String": socket.display().to_string() },
        }
    });
    let quoted = providers.to_string().replace('\'', r"'\''");
    format!(
        "The provider runs until you press Ctrl-C. Set this variable in the shell that runs terraform or tofu:\n\n\
         \tTF_REATTACH_PROVIDERS='{quoted}'\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_line_for_shell() {
        // OpenTofu has another registry, and would not find an address that names Terraform's.
        let address = "registry.terraform.io/terraform-ha/ha";
        let about = About { address, name: "ha", version: "1.2.3", crates: &[] };
        let text = reattach(&about, 7, Path::new("/tmp/it's/plugin"));
        let line = text.lines().nth(2).unwrap();
        assert_eq!(
            line,
            "\tTF_REATTACH_PROVIDERS='{\"terraform-ha/ha\":{\"Addr\":{\"Network\":\"unix\",\"String\":\
             \"/tmp/it'\\''s/plugin\"},\"Pid\":7,\"Protocol\":\"grpc\",\"ProtocolVersion\":6,\
             \"Test\":true}}'"
        );
    }
}
