//! Hosts and keys that are left.

use std::collections::BTreeSet;

use host::HostError;
use planner::kubernetes::Component;

use super::ControlPlane;
use super::host_state::HostState;
use super::layout::is_own;
use super::sealed::Sealed;
use crate::actions::host_state::Journal as _;
use crate::actions::{random_id, record_name, remove_own_files, remove_service};
use crate::engine::most_severe;

/// What becomes of the keys of a host that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    /// Others have them still.
    Wiped,
    /// They may be needed again: without them no API server can read what is in etcd.
    Aside,
    /// A part of them may be left, for which the rest may be found. It may happen again.
    Rest,
    /// Nor is anything else kept.
    Deleted,
}

impl ControlPlane<'_> {
    /// The record goes last: until then the next run knows whose this is.
    pub(super) async fn clean(
        &mut self,
        keys: &BTreeSet<String>,
        becomes: Keys,
    ) -> Result<(), HostError> {
        let id = &self.run_config.own.id;
        let label = match becomes {
            // Where the answer is lost nothing is left to be moved, so the next may be called otherwise.
            Keys::Rest => random_id().map(|it| format!("{id}-{it}")),
            _ => Ok(id.clone()),
        };
        let label = label.map_err(|reason| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "move keys aside".to_owned(),
            reason,
        })?;
        let (layouts, claim) = (&self.layouts, &self.run_config.own.claim);
        let done = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            remove_service(&host, &self.run_config.renewal(layout).unit()).await?;
            // The API server last: the others give back what they hold.
            for component in Component::ALL.iter().rev() {
                remove_service(&host, &layout.unit(*component)).await?;
            }
            match becomes {
                Keys::Aside | Keys::Rest => {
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
