//! Scenarios that need only one node. They run in sequence on the same control plane.

use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;

use crate::control_plane::{credentials, versions};

mod soak {
    use super::*;

    #[test]
    fn issues_credentials_and_repairs_binaries() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        credentials::issues_credentials_outside_state(&on);
        versions::refuses_and_repairs_mislabeled_kubernetes(&on);
        on.destroy_all();
    }
}
