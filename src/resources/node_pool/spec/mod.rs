//! Conversion of a node pool's configuration into the inputs of the planner and the driver.

pub(super) mod checks;

use std::collections::BTreeSet;

use formats::node::CLOUD_LABEL;
use planner::artifacts::Project;
use planner::control_plane::Version;
use planner::node_pool::WantedAddons;
use planner::node_pool::node::{NodeRegistration, Registration, Taint};
use planner::node_pool::{Desired, Settings};
use serde_json::{Map, Value as Json, json};
use tfplugin::value::Value;

use super::NodePool;
use super::model::{KubeletModel, NodePoolModel, PoolNodeModel, TaintModel, nodes};
use crate::attributes::control_plane_access::session;
use crate::attributes::programs::programs;
use crate::drivers::OwnedResource;
use crate::drivers::node_pool::RunConfig;
use crate::lifecycle::host_resource::unknown;
use crate::lifecycle::recorded_config::{object, value_of};
use crate::provider::{Client, Unresolved};

/// Returns the planner's desired state, or `None` while a required value is unknown.
pub(super) fn desired(model: &NodePoolModel) -> Option<Desired> {
    Some(Desired {
        version: model.version.known()?.parse().ok()?,
        max_unavailable: (*model.max_unavailable.known()?).try_into().ok()?,
        lost: model.lost_hosts.or_default().iter().filter_map(|it| it.parse().ok()).collect(),
        drains_on_destroy: model.drain_on_destroy.or_default(),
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

fn taints(taints: &Value<Vec<TaintModel>>) -> Vec<Taint> {
    let taint = |it: &TaintModel| {
        Taint::new(&it.key.or_default(), &it.value.or_default(), &it.effect.or_default())
    };
    taints.known().into_iter().flatten().map(taint).collect()
}

fn registration(model: &NodePoolModel) -> Registration {
    let of_node = |it: &PoolNodeModel| NodeRegistration {
        labels: it.labels.or_default(),
        taints: taints(&it.taints),
        provider_id: it.provider_id.known().cloned(),
        zone: it.host.or_default().zone.known().cloned(),
    };
    let mut labels = model.labels.or_default();
    labels.extend(model.cloud_provider.known().map(|it| (CLOUD_LABEL.to_owned(), it.clone())));
    Registration {
        pool: model.name.or_default(),
        labels,
        taints: taints(&model.taints),
        startup_taints: taints(&model.startup_taints),
        has_cloud_controller: model.cloud_provider.is_known(),
        nodes: nodes(model).map(|(key, it)| (key.clone(), of_node(it))).collect(),
    }
}

pub(super) fn run_config(
    client: &Client,
    model: &NodePoolModel,
    prior: Option<&NodePoolModel>,
    own: OwnedResource,
    former_names: BTreeSet<String>,
) -> Result<RunConfig, Unresolved> {
    let desired = desired(model).ok_or_else(unknown::<NodePool>)?;
    let kubelet = model.kubelet.or_default();
    let has_dns = model.network_addons.or_default();
    Ok(RunConfig {
        may_choose_runtime: model.default_containerd_version.is_unknown(),
        settings: Settings {
            version: desired.version,
            kubelet: kubelet_fields(&kubelet),
            kubelet_arguments: kubelet.extra_args.or_default(),
            has_cloud_provider: model.cloud_provider.is_known(),
            runtime: model.runtime().or_default().settings(),
            api_proxy: model.api_proxy.known().map(|it| it.port.or_default()),
            registry: model.registry.or_default(),
        },
        registration: registration(model),
        former_names,
        undeleted: BTreeSet::new(),
        packages: model.packages.known().cloned(),
        images: model
            .image_archives
            .or_default()
            .into_iter()
            .filter_map(|(path, it)| Some((path, it.parse().ok()?)))
            .collect(),
        has_proxy: has_dns && model.kube_proxy.or_default(),
        has_dns,
        addons: WantedAddons {
            kubelet: desired.version,
            coredns: model.coredns_version.known().cloned(),
            is_upgrade: prior
                .and_then(|it| it.version.known()?.parse::<Version>().ok())
                .is_some_and(|it| it.minor < desired.version.minor),
        },
        drain: model.drain.or_default().policy(),
        kubernetes: programs(client, Project::Kubernetes)?,
        containerd: programs(client, Project::Containerd)?,
        runc: programs(client, Project::Runc)?,
        cni_plugins: programs(client, Project::CniPlugins)?,
        session: session(&model.control_plane, client)?,
        desired,
        own,
    })
}
