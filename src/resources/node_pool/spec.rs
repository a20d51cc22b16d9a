//! Conversion of a node pool's configuration into the inputs of the planner and the actions.

use planner::artifacts::Project;
use planner::node_pool::node::Registration;
use planner::node_pool::{Desired, Runtime, Settings};
use serde_json::{Map, Value as Json, json};

use super::NodePool;
use super::model::{KubeletModel, NodePoolModel, TaintModel};
use crate::actions::OwnedResource;
use crate::actions::node_pool::RunConfig;
use crate::provider::{Client, Unresolved};
use crate::shared::control_plane_access::session;
use crate::shared::host_resource::unknown;
use crate::shared::programs::programs;
use crate::shared::recorded_config::{object, value_of};

/// Returns the planner's desired state, or `None` while a required value is unknown.
pub(super) fn desired(model: &NodePoolModel) -> Option<Desired> {
    Some(Desired {
        version: model.version.known()?.parse().ok()?,
        max_unavailable: (*model.max_unavailable.known()?).try_into().ok()?,
        lost: model.lost_hosts.or_default().iter().filter_map(|it| it.parse().ok()).collect(),
    })
}

/// Returns the KubeletConfiguration fields that have their own attribute in `kubelet`.
pub(super) fn typed_fields(kubelet: &KubeletModel) -> Map<String, Json> {
    let mut fields = object(json!({
        "maxPods": kubelet.max_pods.known(),
        "cgroupDriver": kubelet.cgroup_driver.known(),
        "systemReserved": kubelet.system_reserved.known(),
        "evictionHard": kubelet.eviction_hard.known(),
    }));
    fields.retain(|_, it| !it.is_null());
    fields
}

/// Merges `config` and the typed attributes into the fields of a KubeletConfiguration.
pub(super) fn kubelet_fields(kubelet: &KubeletModel) -> Map<String, Json> {
    let mut fields = object(value_of(&kubelet.config.or_default(), None)["value"].clone());
    fields.retain(|_, it| !it.is_null());
    fields.extend(typed_fields(kubelet));
    fields
}

pub(super) fn run_config(
    client: &Client,
    model: &NodePoolModel,
    own: OwnedResource,
) -> Result<RunConfig, Unresolved> {
    let desired = desired(model).ok_or_else(unknown::<NodePool>)?;
    let (kubelet, runtime) = (model.kubelet.or_default(), model.container_runtime.or_default());
    let config = runtime.config.or_default().trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let taint = |it: &TaintModel| json!({ "key": it.key.known(), "value": it.value.or_default(), "effect": it.effect.known() });
    let has_dns = model.network_addons.or_default();
    Ok(RunConfig {
        settings: Settings {
            version: desired.version,
            kubelet: kubelet_fields(&kubelet),
            runtime: Runtime { version: runtime.version.into_known(), config },
            registry: model.registry.or_default(),
        },
        registration: Registration {
            pool: model.name.or_default(),
            labels: model.labels.or_default(),
            taints: model.taints.or_default().iter().map(taint).collect(),
        },
        packages: model.packages.known().cloned(),
        images: model
            .image_archives
            .or_default()
            .into_iter()
            .filter_map(|(path, it)| Some((path, it.parse().ok()?)))
            .collect(),
        has_proxy: has_dns && model.kube_proxy.or_default(),
        has_dns,
        drain: model.drain.or_default().policy(),
        kubernetes: programs(client, Project::Kubernetes)?,
        containerd: programs(client, Project::Containerd)?,
        session: session(&model.control_plane, client)?,
        desired,
        own,
    })
}
