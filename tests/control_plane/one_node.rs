//! Scenarios for which one node is enough, one at a time on the same.

use crate::control_plane::environment::ControlPlaneEnv;
use crate::control_plane::{credentials, versions};
use crate::engine::Engine;

#[test]
fn issues_credentials_and_repairs_binaries() {
    let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
    credentials::issues_credentials_outside_state(&on);
    versions::refuses_and_repairs_mislabeled_kubernetes(&on);
    on.destroy_all();
}
