//! Removal of a node's services, files and records from its host.

use std::collections::BTreeSet;

use host::HostError;
use host::messages::service_request::Action;
use planner::control_plane::Component;

use super::etcd_proxy;
use super::handover::{CONTROLLERS, stop_leaders};
use crate::drivers::agent_service::remove_program;
use crate::drivers::control_plane::ControlPlane;
use crate::drivers::control_plane::journal::HostState;
use crate::drivers::control_plane::keys::sealed_bundle::Sealed;
use crate::drivers::control_plane::layout::is_own;
use crate::drivers::journal::Journal as _;
use crate::drivers::services::remove_services;
use crate::drivers::{random_id, record_name, remove_own_files};
use crate::engine::{FleetKey, most_severe};

/// The treatment of a node's keys when the node is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    /// Deletes the provider's own files, because other nodes still have the keys.
    Wiped,
    /// Renames the directory. Without these keys no API server can read the Secrets in etcd.
    Aside,
    /// Renames the directory with a unique suffix, before a recovery. It may hold some of the keys, and a recovery can happen
    /// repeatedly.
    AsideForRecovery,
    /// Deletes the whole directory and the logs.
    Deleted,
}

impl ControlPlane<'_> {
    /// Removes one node while the others go on.
    pub(crate) async fn decommission(&mut self, key: &FleetKey) -> Result<(), HostError> {
        let name = &self.run_config.desired.name;
        self.fleet.one(key, async |_, host| stop_leaders(&host, name, &CONTROLLERS).await).await?;
        self.clean(&BTreeSet::from([key.to_owned()]), Keys::Wiped).await
    }

    /// Removes the node from the hosts in `keys`. The ownership record is removed last, so that an interrupted removal can be resumed.
    pub(crate) async fn clean(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        becomes: Keys,
    ) -> Result<(), HostError> {
        let id = &self.run_config.own.id;
        let label = match becomes {
            // A retry may use another suffix: if only the reply was lost, the directory has already been moved.
            Keys::AsideForRecovery => random_id().map(|it| format!("{id}-{it}")),
            _ => Ok(id.clone()),
        };
        let label = label.map_err(|reason| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "choose a name for the directory of the old keys".to_owned(),
            reason,
        })?;
        let (layouts, claim) = (&self.layouts, &self.run_config.own.claim);
        let done = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            let renewal = self.run_config.renewal(layout);
            // The controllers need the API server to release their leases.
            let batches = [
                CONTROLLERS.iter().map(|it| layout.unit(*it)).chain([renewal.unit()]).collect(),
                vec![layout.unit(Component::ApiServer)],
            ];
            remove_services(&host, &batches, Action::Stop).await?;
            remove_program(&host, &renewal.program()).await?;
            // The proxy goes last, because the API server needs it to finish its requests.
            etcd_proxy::remove(&host, layout).await?;
            match becomes {
                Keys::Aside | Keys::AsideForRecovery => {
                    host.move_aside(&layout.dir(), &label).await?;
                }
                Keys::Wiped => remove_own_files(&host, &layout.dir(), is_own).await?,
                Keys::Deleted => {
                    host.remove(&layout.dir(), true).await?;
                }
            }
            if becomes == Keys::Deleted {
                host.remove(layout.log(), true).await?;
            }
            host.remove_record(&HostState::name(claim)).await?;
            host.remove_record(&Sealed::name(claim)).await?;
            host.remove_record(&record_name(claim)).await.map(drop)
        });
        most_severe(done.await).map(drop)
    }
}
