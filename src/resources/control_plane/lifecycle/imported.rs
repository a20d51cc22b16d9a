//! Completion of an imported state with values from the hosts.

use std::collections::BTreeMap;

use tfplugin::value::Value;

use crate::drivers::ca_rotation::Rotation;
use crate::drivers::control_plane::HostObservation;
use crate::engine::FleetKey;
use crate::resources::control_plane::model::{ControlPlaneModel, complete};

/// Copies the CA certificates and the signing request from the hosts into the state, because an import cannot determine them.
pub(crate) fn learn(
    state: &mut ControlPlaneModel,
    observations: &BTreeMap<FleetKey, HostObservation>,
) {
    if state.ca_certificate.is_null()
        && let Some(ca) =
            observations.values().filter(|it| it.is_ours()).find_map(HostObservation::ca)
    {
        state.ca_certificate = Value::Known(ca);
    }
    let latest =
        Rotation::latest(observations.values().filter(|it| it.is_ours()).map(|it| &it.ca_rotation));
    if let Some(published) = latest.published() {
        (state.ca_certificate, state.ca_signing_request) =
            (published.into(), latest.request().into());
    }
    complete(state);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::control_plane::{ControlPlane, spec, tests};
    use crate::tests::plans::imported;

    #[test]
    fn defaults_attributes_of_old_record() {
        let node = json!({"host": {"address": "192.0.2.1"}});
        let etcd = tests::etcd(json!({"generation": 3}));
        let applied = json!({
            "version": "1.34.4", "endpoint": "a:1", "etcd": etcd, "nodes": {"a": node},
        });
        let state = imported::<ControlPlane>("prod@192.0.2.1", &applied).unwrap();
        assert_eq!((&state.port, &state.ca_certificate), (&6443.into(), &Value::Null));
        // An import leaves nothing unknown. The first refresh afterwards reads the bundle.
        assert_eq!(state.recovery_bundle, Value::Null);
        assert_eq!(state.service_endpoints, Value::Null);
        assert_eq!(state.etcd.known().unwrap().generation, 3.into());
        assert_eq!(state.api_servers.known().unwrap()["a"], "192.0.2.1:6443".into());
        assert!(spec::desired(&state).unwrap().is_ok());
    }
}
