//! Connections to a resource of the local inventory, for the subcommands.

use std::collections::BTreeMap;
use std::sync::Arc;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::configured;
use tfplugin::value::Value;

use crate::attributes::{control_plane_access, etcd_access};
use crate::drivers::backup;
use crate::drivers::layer::Layer;
use crate::engine::Fleet;
use crate::provider::host_model::{HostModel, target};
use crate::provider::inventory::Known;
use crate::provider::{Client, Unresolved};

impl Known {
    /// Returns the services of the resource and a fleet of its hosts. Contacts no host.
    pub(crate) fn open(&self, client: &Client) -> Result<(Layer, Fleet), Diagnostics> {
        let at = tfplugin::path::Path::root("access");
        let error = |unresolved: Unresolved| Diagnostics::from(unresolved.into_error());
        let name = self.name();
        let layer = match self.resource.as_str() {
            "ha_etcd_cluster" => {
                let access = Value::Known(configured(self.access.json())?);
                Some(Layer::Etcd(etcd_access::open(&access, &at, client).map_err(error)?.0))
            }
            "ha_control_plane" => {
                let access = Value::Known(configured(self.access.json())?);
                let (access, _) =
                    control_plane_access::open(&access, &at, client).map_err(error)?;
                Some(Layer::ControlPlane(access))
            }
            "ha_load_balancer" => name.parse().ok().map(Layer::LoadBalancer),
            "ha_etcd_backup" => name
                .split_once('/')
                .map(|(cluster, name)| Layer::Backup(backup::RunConfig::called(cluster, name))),
            "ha_node_pool" => Some(Layer::NodePool(name.to_owned())),
            _ => None,
        };
        let layer = layer.ok_or_else(|| {
            let detail = format!(
                "This version of the provider cannot report the status of {}.",
                self.resource
            );
            Diagnostic::error("Unknown resource type", detail)
        })?;
        let mut targets = BTreeMap::new();
        for (key, entry) in &self.access.hosts {
            let host = HostModel::from_stored(&entry.host)?;
            targets.insert(key.into(), target(&host, key, &at, client, None).map_err(error)?);
        }
        // Nothing locks a host through this fleet, so the lock needs no name.
        Ok((layer, Fleet::new(Arc::clone(&client.hosts), targets, "")))
    }
}
