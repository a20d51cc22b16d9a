//! The snapshot before a minor upgrade, the way back from it, and the questions that the plan of such an upgrade asks the API servers.

use std::collections::BTreeMap;

use crate::drivers::kubernetes_client::Server;
use formats::backup::Upgrade;
use host::HostError;
use planner::control_plane::upgrade_advice::DEPRECATED_APIS;
use planner::kubernetes::all_nodes;
use planner::name::Name;
use planner::node_pool::node::Node;

use crate::drivers::backup::take_before_upgrade;
use crate::drivers::control_plane::access::api_server::{credentials, follow_older_data};
use crate::drivers::control_plane::{Access, ControlPlane};
use crate::engine::{Fleet, chain, most_severe};

/// The use of a cluster, as its API servers report it.
#[derive(Debug, Default)]
pub struct Usage {
    /// The samples of [`DEPRECATED_APIS`] from all API servers.
    pub deprecated_apis: Vec<String>,
    /// The version of each node's kubelet, by the name of the node.
    pub kubelets: BTreeMap<String, String>,
    /// The nodes of the control plane whose API servers did not answer.
    pub silent: Vec<String>,
}

/// Returns the deprecated APIs that clients use, and the versions of the kubelets. Asks every API server, because each one knows only the
/// requests that it has served. Only one of them lists the nodes.
pub async fn usage(fleet: &Fleet, access: &Access) -> Usage {
    let answers = fleet.observe(async |key, host| {
        let failed = |error| HostError::Failed {
            host: host.name().clone(),
            call: "read the metrics".to_owned(),
            reason: chain(&error),
        };
        let (server, credentials) = (access.nodes[&key], credentials(&host, &access.name).await?);
        let stream = Box::new(host.forward(&server.to_string()).await?);
        let api =
            Server::at(server).open_over(stream, &host, &credentials).await.map_err(failed)?;
        let samples = api.metric(DEPRECATED_APIS).await.map_err(failed)?;
        Ok((api, samples))
    });
    let mut found = Usage::default();
    let mut has_kubelets = false;
    for (key, answer) in answers.await {
        let Ok((api, samples)) = answer else {
            found.silent.push(key.to_string());
            continue;
        };
        found.deprecated_apis.extend(samples);
        if has_kubelets {
            continue;
        }
        match api.list::<Node>(&all_nodes(), "").await {
            Ok(nodes) => {
                let kubelet = |it: &Node| (it.name().to_owned(), it.kubelet_version().to_owned());
                found.kubelets = nodes.iter().map(kubelet).collect();
                has_kubelets = true;
            }
            Err(_) => found.silent.push(key.to_string()),
        }
    }
    found
}

impl ControlPlane<'_> {
    /// Takes a snapshot with each backup of etcd, and releases the locks on the etcd hosts.
    pub(crate) async fn back_up_before_upgrade(
        &mut self,
        from_minor: u16,
    ) -> Result<(), HostError> {
        let upgrade =
            Upgrade { control_plane: self.run_config.desired.name.to_string(), from_minor };
        let taken =
            take_before_upgrade(self.etcd, self.run_config.etcd.name.as_str(), &upgrade).await;
        self.etcd.release().await;
        self.has_upgrade_snapshot = taken.is_ok();
        taken
    }

    /// Does on these nodes what the restore of the data of Kubernetes 1.`minor` has done on those that it could reach.
    pub(crate) async fn follow_restore(
        &mut self,
        hosts: &[Name],
        minor: u16,
    ) -> Result<(), HostError> {
        let (name, keys) = (self.run_config.desired.name.as_str(), Self::keys(hosts));
        let done =
            self.fleet.some(&keys, async |_, host| follow_older_data(&host, name, minor).await);
        most_severe(done.await).map(drop)
    }
}
