//! Removal of a node's services, files and records from its host.

use std::collections::BTreeSet;

use host::HostError;
use planner::control_plane::Component;

use super::ControlPlane;
use super::host_state::HostState;
use super::layout::is_own;
use super::sealed_bundle::Sealed;
use crate::actions::host_state::Journal as _;
use crate::actions::{random_id, record_name, remove_own_files, remove_service};
use crate::engine::most_severe;

/// The treatment of a node's keys when the node is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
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
    /// Removes the node from the hosts in `keys`. The ownership record is removed last, so that an interrupted removal can be resumed.
    pub(super) async fn clean(
        &mut self,
        keys: &BTreeSet<String>,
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
            remove_service(&host, &self.run_config.renewal(layout).unit()).await?;
            // Stop the API server last, because the other components need it to release their leases.
            for component in Component::ALL.iter().rev() {
                remove_service(&host, &layout.unit(*component)).await?;
            }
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
