//! The refresh of a control plane: its files, its keys and the binding of its administrators.

use super::imported;
use crate::drivers::control_plane::{
    Access, binding_drift, drift, etcd_bundle_drift, observe_all, retired_ca_drift,
};
use crate::engine::{Fleet, FleetKey};
use crate::lifecycle::fleet::RunInputs;
use crate::lifecycle::host_resource::InputsOf;
use crate::reports::health::Refreshed;
use crate::resources::control_plane::model::{ControlPlaneModel, authentication, cluster};
use crate::resources::control_plane::plan::recovery;
use crate::resources::control_plane::{ControlPlane, PrivateState, remember};

pub(crate) async fn refresh(
    fleet: &Fleet,
    ready: InputsOf<ControlPlane>,
    state: &mut ControlPlaneModel,
    private: &mut PrivateState,
) -> Refreshed {
    let RunInputs { run_config, mut layouts, locations, extra: etcd, .. } = ready;
    let access = Access {
        name: run_config.desired.name.clone(),
        ca: state.ca_certificate.or_default(),
        nodes: layouts
            .iter()
            .filter(|(key, _)| !key.is_former())
            .map(|(key, layout)| (key.clone(), run_config.desired.socket(layout.placement)))
            .collect(),
    };
    let ((mut observations, mut unchecked), binding, warnings) = tokio::join!(
        observe_all(fleet, &layouts, &run_config),
        binding_drift(fleet, &access),
        authentication::warnings(fleet, &run_config)
    );
    let (retired, bundle) = tokio::join!(
        retired_ca_drift(fleet, &run_config, &layouts, &observations),
        Box::pin(etcd_bundle_drift(&etcd, &run_config, &observations))
    );
    let left = private.begun.drift(&mut observations);
    layouts.retain(|key, _| !key.is_former());
    unchecked.retain(|key, _| !key.is_former());
    private.unreachable.extend(unchecked.keys().map(FleetKey::to_string));
    remember(private, &observations, &locations);
    private.remaining.refresh(&run_config.desired, &observations);
    let left = left.into_iter().map(|it| private.remaining.explain(it));
    let found = left.chain(drift(&run_config, &layouts, &observations));
    let drift: Vec<_> = found.chain(binding).chain(retired).chain(bundle).collect();
    recovery::read_bundle(state, &observations, unchecked.is_empty());
    imported::learn(state, &observations);
    cluster::refresh(state, !unchecked.is_empty() || !drift.is_empty());
    Refreshed { drift, warnings, unchecked, ..Refreshed::default() }
}
