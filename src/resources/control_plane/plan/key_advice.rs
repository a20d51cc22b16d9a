//! The diagnostics that ask the user to look after the keys.

use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::resources::control_plane::model::ControlPlaneModel;
use crate::resources::control_plane::model::rotations::generations;

/// Refuses a configuration that omits `recovery_recipients`.
///
/// Terraform precedes a destroy with an ordinary plan, so a control plane that may be destroyed only gets a warning. It keeps the
/// recipients that it has.
pub(crate) fn require_recipients(
    config: &ControlPlaneModel,
    has_state: bool,
) -> Option<Diagnostic> {
    if !config.recovery_recipients.is_null() {
        return None;
    }
    let summary = "`recovery_recipients` is not set";
    let detail = "The CAs and the key that encrypts Secrets are created on the hosts. If those hosts are lost, a snapshot of etcd can be read only with a copy of these keys, which is encrypted to `recovery_recipients`.";
    let may_be_destroyed = has_state && config.deletion_protection.known() == Some(&false);
    let found = if may_be_destroyed {
        Diagnostic::warning(summary, detail)
    } else {
        Diagnostic::error(summary, detail)
    };
    let hint = r#"Create a key, and keep key.txt away from the hosts and the state:

    age-keygen -o key.txt && age-keygen -y key.txt >recovery.pub

Then add this line to the module or the resource:

    recovery_recipients = [trimspace(file("recovery.pub"))]

For a cluster that you can afford to lose, set `recovery_recipients = []` instead."#;
    Some(found.at(Path::root("recovery_recipients")).hint(hint))
}

/// Names the work that a rotation of the service account key leaves to the user.
pub(crate) fn after_rotation(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
) -> Option<Diagnostic> {
    let (before, after) = (generations(prior)?, generations(planned)?);
    let detail = "Tokens of the previous service account key stay valid. To end that, wait a day, set `trust_previous_service_account_key = false`, and apply.";
    let warning = Diagnostic::warning("Your steps after the key rotation", detail);
    (before.service_account_key < after.service_account_key)
        .then(|| warning.at(Path::root("rotations")))
}
