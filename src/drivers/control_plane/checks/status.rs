//! The status of a control plane, as its health check has read it.

use std::collections::BTreeMap;

use host::HostError;
use planner::health::Unusable;
use planner::kubernetes::{ConfigMap, all_nodes, all_pods};
use planner::node_pool::objects::ca_users::CaCopies;
use planner::pki::rotation::issuers;
use time::OffsetDateTime;

use crate::drivers::control_plane::access::{Access, credentials};
use crate::drivers::kubernetes_client::Server;
use crate::engine::{Fleet, FleetKey};

/// The status of a control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The status of each node, by name.
    pub nodes: BTreeMap<FleetKey, NodeReport>,
    /// The leader of the controller managers, as `<hostname>_<id>`.
    pub controller_manager: Option<String>,
    /// The leader of the schedulers, as `<hostname>_<id>`.
    pub scheduler: Option<String>,
}

/// The status of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// True if the host answered.
    pub is_reachable: bool,
    /// True if the API server is ready, and accepts writes.
    pub is_ready: bool,
    /// The version of the API server, such as `1.34.4`.
    pub version: Option<String>,
    /// The earliest expiry of the node's certificates.
    pub expires: Option<OffsetDateTime>,
    /// The reason why the node is not ready or its status is incomplete.
    pub trouble: Option<Unusable>,
}

impl Report {
    /// Returns true if every API server is ready, and both controllers have a leader.
    pub fn is_ready(&self) -> bool {
        let are_ready = !self.nodes.is_empty() && self.nodes.values().all(|it| it.is_ready);
        are_ready && self.controller_manager.is_some() && self.scheduler.is_some()
    }
}

/// Lists the ConfigMaps, nodes and pods that may not trust the new CA yet. Returns `None` unless two CAs are trusted, and if no API
/// server answers. This reads every pod, so it is no part of the health check.
pub async fn previous_ca_users(fleet: &Fleet, access: &Access) -> Option<Vec<String>> {
    let trusted = &issuers(&access.ca);
    trusted.get(1)?;
    let credentials = &credentials(fleet, access).await?;
    // Only the first API server that answers a small request gets the large ones.
    let asked = fleet.first(async |key, host| {
        let answer = async {
            let api = Server::at(*access.nodes.get(&key)?).open(&host, credentials).await?.ok()?;
            let kube_proxy = api.get(&ConfigMap::of_kube_proxy()).await.ok()?;
            Some((api, kube_proxy))
        };
        answer.await.ok_or_else(|| HostError::Unreachable {
            host: host.name().clone(),
            source: "its API server gave no answer".into(),
        })
    });
    let (api, kube_proxy) = asked.await.ok()?;
    let (collection, selector) = CaCopies::selection();
    let copies = CaCopies { kube_proxy, roots: api.list(&collection, selector).await.ok()? };
    let nodes = api.list(&all_nodes(), "").await.ok()?;
    let pods = api.list(&all_pods(), "status.phase=Running").await.ok()?;
    Some(copies.users(trusted, &nodes, &pods))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_ready_with_leaders() {
        let check = |ready: &[bool], manager: Option<&str>, expected: bool| {
            let nodes =
                ready.iter().map(|it| NodeReport { is_ready: *it, ..NodeReport::default() });
            let report = Report {
                nodes: ["a", "b"].map(FleetKey::from).into_iter().zip(nodes).collect(),
                controller_manager: manager.map(str::to_owned),
                scheduler: Some("b_1".to_owned()),
            };
            assert_eq!(report.is_ready(), expected);
        };
        check(&[true, true], Some("a_1"), true);
        check(&[true, false], Some("a_1"), false);
        check(&[true], None, false);
        check(&[], Some("a_1"), false);
    }
}
