//! Access to a pool's objects in the Kubernetes API: Node objects, and the other objects that nodes need.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::LazyLock;

use clients::kubernetes::Request;
use formats::kubernetes::ObjectKey;
use futures_util::future::try_join_all;
use host::HostError;
use planner::kubernetes::ConfigMap;
use planner::node_pool::node::{Drainer, Node, Registration};
use planner::node_pool::objects::ca_users::CaCopies;
use planner::node_pool::objects::{self, Change, Edit, Object};
use planner::node_pool::postponement::Refused;
use planner::node_pool::{
    AddonVersions, Cluster, ClusterSettings, HostSettings, NodeFacts, Progress, addons,
};
use serde::Deserialize as _;
use serde_json::Value;

use super::node_objects::PoolNodes;
use super::writes::{WriteError, Written, delete, refusal, send, update_node, write};
use super::{HostObservation, RunConfig};
use crate::drivers::control_plane::Session;
use crate::engine::FleetKey;

/// One observation of the cluster through the Kubernetes API.
#[derive(Debug)]
pub(super) struct ClusterView {
    pub(super) settings: ClusterSettings,
    /// The Node objects of [`PoolNodes`], sorted by name.
    pub(super) nodes: Vec<Node>,
    node_count: usize,
    pub(super) changes: Vec<(Object, Change)>,
}

impl ClusterView {
    pub(super) async fn observe(
        config: &RunConfig,
        layouts: &BTreeMap<FleetKey, HostSettings>,
        leaves: bool,
    ) -> Result<Self, HostError> {
        let session = &config.session;
        let settings = if leaves { session.settings().await?.0 } else { settings(session).await? };
        let pools = config.former_names.iter().chain([&config.registration.pool]);
        let pools: Vec<&str> = pools.map(String::as_str).collect();
        let listed = config.registration.nodes.keys().chain(&config.undeleted).map(String::as_str);
        let names = layouts.values().map(|it| it.name.as_str()).chain(listed).collect();
        let (PoolNodes { nodes, count }, changes) = tokio::try_join!(
            PoolNodes::read(session, &pools, names),
            object_changes(config, &settings, leaves)
        )?;
        Ok(Self { settings, nodes, node_count: count, changes })
    }

    pub(super) fn node(&self, name: &str) -> &Node {
        static ABSENT: LazyLock<Node> = LazyLock::new(Node::default);
        self.nodes.binary_search_by_key(&name, Node::name).map_or(&ABSENT, |it| &self.nodes[it])
    }

    /// Returns the names of the configured nodes whose label has a former name of the pool, whether or not their hosts answer.
    pub(super) fn mislabelled<'a>(
        &'a self,
        config: &'a RunConfig,
    ) -> impl Iterator<Item = &'a str> {
        let nodes = self.nodes.iter().filter(|it| has_former_name(it, config));
        nodes.map(Node::name).filter(|it| config.registration.nodes.contains_key(*it))
    }

    /// Returns the names of the removed nodes whose Node objects must still be deleted.
    pub(super) fn undeleted<'a>(&'a self, config: &'a RunConfig) -> impl Iterator<Item = &'a str> {
        let removed =
            config.undeleted.iter().filter(|it| !config.registration.nodes.contains_key(*it));
        removed.map(|it| self.node(it)).filter(|it| has_pool_label(it, config)).map(Node::name)
    }

    pub(super) fn facts(
        &self,
        config: &RunConfig,
        layouts: &BTreeMap<FleetKey, HostSettings>,
        hosts: &BTreeMap<FleetKey, HostObservation>,
    ) -> Cluster {
        let own_hosts = hosts.values().filter(|it| it.facts.owner.is_us());
        let machines: BTreeSet<_> = own_hosts.map(|it| &it.facts.machine).collect();
        let facts = |node: &Node| {
            // A kubelet recreates a deleted Node object without the pool label, so also recognise nodes by their machine ID.
            let is_on_own_host = || node.machine().is_some_and(|it| machines.contains(&it));
            NodeFacts {
                is_ours: has_pool_label(node, config) || is_on_own_host(),
                machine: node.machine(),
                matches_spec: layouts
                    .get(node.name())
                    .is_some_and(|it| node.register(&config.registration, it.address).is_none()),
                other_provider_id: node.other_provider_id(&config.registration).map(str::to_owned),
                is_alive: node.is_alive(),
                cordon: node.cordon(Drainer::Pool),
            }
        };
        let is_done = self.changes.is_empty()
            && self.mislabelled(config).chain(self.undeleted(config)).next().is_none();
        Cluster {
            version: self.settings.version,
            emulated: self.settings.emulated,
            free_ranges: self.settings.max_nodes().saturating_sub(self.node_count),
            objects: if is_done { Progress::Done } else { Progress::Pending },
            nodes: self
                .nodes
                .iter()
                .filter_map(|it| Some((it.name().parse().ok()?, facts(it))))
                .collect(),
        }
    }
}

fn has_pool_label(node: &Node, config: &RunConfig) -> bool {
    node.pool() == Some(&config.registration.pool) || has_former_name(node, config)
}

fn has_former_name(node: &Node, config: &RunConfig) -> bool {
    node.pool().is_some_and(|it| config.former_names.contains(it))
}

/// Returns the settings of the control plane. Fails if the control plane does not approve kubelet certificates.
pub(super) async fn settings(session: &Session) -> Result<ClusterSettings, HostError> {
    let (settings, approves) = session.settings().await?;
    let reason = "the control plane has `certificates.auto_renew = false`, but its renewal service is needed to approve kubelet certificates. Set it to true";
    if approves { Ok(settings) } else { Err(session.failed("accept nodes", reason.to_owned())) }
}

pub(super) async fn node(session: &Session, name: &str) -> Result<Node, HostError> {
    Ok(session.get::<Node>(&Node::key(name)).await?.unwrap_or_default())
}

/// Reads the ConfigMaps from which pods get the cluster's CA.
///
/// # Errors
/// No API server answers.
pub async fn ca_copies(session: &Session) -> Result<CaCopies, HostError> {
    let (proxy, (collection, selector)) = (ConfigMap::of_kube_proxy(), CaCopies::selection());
    let (kube_proxy, roots) =
        tokio::try_join!(session.get(&proxy), session.list(&collection, selector))?;
    Ok(CaCopies { kube_proxy, roots })
}

/// Creates a Node object, or updates its labels, taints and provider ID.
pub(super) async fn register(
    session: &Session,
    spec: &Registration,
    name: &str,
    address: IpAddr,
) -> Written {
    if !node(session, name).await?.exists() {
        match send(session, Request::Create(&spec.new_node(name, address)), &Node::key(name)).await
        {
            // The session repeats a request whose answer was lost, so the object may exist by now.
            Err(error) if error.status() != Some(409) => {
                let what = format!("create the Node object of {name}");
                return Err(WriteError::of(session, &what, error));
            }
            _ => {}
        }
    }
    let what = format!("set the labels and taints of {name}");
    update_node(session, name, &what, |it| it.register(spec, address)).await?;
    if node(session, name).await?.register(spec, address).is_some() {
        return Err(WriteError::refused(
            &what,
            "a mutating webhook or a controller changes them back",
        ));
    }
    Ok(())
}

/// Returns the manual edits that an apply would meet. `foresee` adds the planned changes of the control plane to its settings.
///
/// # Errors
/// No API server answers.
pub async fn edits(
    config: &RunConfig,
    foresee: impl FnOnce(&mut ClusterSettings),
) -> Result<Vec<Edit>, HostError> {
    let (mut settings, _) = config.session.settings().await?;
    foresee(&mut settings);
    let changes = object_changes(config, &settings, false).await?;
    Ok(changes.into_iter().filter_map(|(object, _)| object.edit).collect())
}

/// Returns the changes that the objects for kubelets and the add-ons need.
async fn object_changes(
    config: &RunConfig,
    settings: &ClusterSettings,
    leaves: bool,
) -> Result<Vec<(Object, Change)>, HostError> {
    let keys = AddonVersions::keys();
    let [proxy, dns] = keys.each_ref().map(|it| config.session.get(it));
    let versions =
        AddonVersions::new(settings, &config.addons, tokio::try_join!(proxy, dns)?.into());
    let addons = addons(
        settings,
        &config.registration.pool,
        (&config.settings.registry, &versions),
        config.has_proxy,
        config.has_dns,
    );
    let mut wanted = objects::for_kubelets();
    wanted.extend(addons.into_iter().map(|it| it.formerly_owned(&config.former_names)));
    changes(&config.session, wanted, leaves).await
}

pub(super) async fn changes(
    session: &Session,
    wanted: Vec<Object>,
    leaves: bool,
) -> Result<Vec<(Object, Change)>, HostError> {
    let found = try_join_all(wanted.iter().map(|it| session.get::<Value>(&it.key))).await?;
    let mut changes = Vec::new();
    for (object, found) in wanted.into_iter().zip(found) {
        let typed = found.as_ref().map(ConfigMap::deserialize).transpose();
        let typed =
            typed.map_err(|it| session.failed(&format!("read {}", object.key), it.to_string()))?;
        match (object.change(typed.as_ref(), leaves), found.zip(typed)) {
            (Some(Change::Apply), Some((found, typed))) => {
                changes.push((object.merged_with(&found, &typed), Change::Apply));
            }
            (Some(change), _) => changes.push((object, change)),
            (None, _) => {}
        }
    }
    Ok(changes)
}

/// Makes the changes, and returns those that Kubernetes has refused. A workload waits for its ConfigMap.
pub(super) async fn apply(
    session: &Session,
    changes: &[(Object, Change)],
) -> Result<Vec<Refused>, HostError> {
    let mut refused: Vec<(&ObjectKey, Refused)> = Vec::new();
    for (object, change) in changes {
        let lacks_config = refused.iter().any(|it| Some(it.0) == object.config.as_ref());
        if lacks_config && *change == Change::Apply {
            continue;
        }
        let written = change_object(session, object, *change).await;
        refused.extend(refusal(written)?.map(|it| (&object.key, it)));
    }
    Ok(refused.into_iter().map(|it| it.1).collect())
}

async fn change_object(session: &Session, object: &Object, change: Change) -> Written {
    let (rename, release) = (object.rename(), objects::release());
    let (verb, request) = match change {
        Change::Apply => ("apply", Request::Apply(&object.body)),
        Change::Rename => ("annotate", Request::Patch(&rename)),
        Change::Release => ("release", Request::Patch(&release)),
        Change::Delete => {
            return delete(session, &object.key, &format!("delete the {}", object.title())).await;
        }
    };
    write(session, request, &object.key, &format!("{verb} the {}", object.title())).await
}
