//! Removal of a node's services, files and records from its host.

use std::collections::BTreeSet;

use formats::service::environment_path;
use futures_util::future::join_all;
use host::messages::service_request::Action;
use host::messages::{FactsRequest, file};
use host::{HostError, Locked};
use planner::control_plane::Component;

use super::etcd_proxy;
use super::handover::{CONTROLLERS, stop_leaders};
use crate::drivers::batch::all_ok;
use crate::drivers::control_plane::journal::HostState;
use crate::drivers::control_plane::keys::sealed_bundle::Sealed;
use crate::drivers::control_plane::layout::{UNITS, is_own};
use crate::drivers::control_plane::{ControlPlane, HostLayout};
use crate::drivers::journal::Journal as _;
use crate::drivers::{random_id, record_name, remove_own_files, stamp_path};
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
            let renewal = self.run_config.renewal(layout).unit();
            remove_services(&host, layout, renewal).await?;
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

/// Stops and removes the API server, the controller manager, the scheduler and the unit `renewal`, which renews their certificates.
/// Unlike `remove_service`, it stops services concurrently, and reloads systemd only once.
async fn remove_services(
    host: &Locked,
    layout: &HostLayout,
    renewal: String,
) -> Result<(), HostError> {
    // The controllers need the API server to release their leases.
    let batches = [
        CONTROLLERS.iter().map(|it| layout.unit(*it)).chain([renewal]).collect(),
        vec![layout.unit(Component::ApiServer)],
    ];
    let units = batches.concat();
    let path = |unit: &str| format!("{UNITS}/{unit}");
    let files = units.iter().map(|it| path(it).into()).collect();
    let facts = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
    let found = units.iter().zip(&facts.files).filter(|it| it.1.kind() != file::Kind::Absent);
    let present: Vec<String> = found.map(|it| it.0.clone()).collect();
    for batch in &batches {
        let batch = batch.iter().filter(|it| present.contains(it));
        all_ok(join_all(batch.map(|it| stop(host, it))).await)?;
    }
    for unit in &present {
        host.service(Action::Disable, unit).await?;
    }
    if !present.is_empty() {
        let paths: Vec<_> = present.iter().map(|it| path(it)).collect();
        remove_all(host, &paths).await?;
        host.service(Action::ReadUnits, "").await?;
    }
    // An environment file is written before its unit, so an interrupted run may have left it without a unit.
    let rest: Vec<_> = units.iter().flat_map(|it| [environment_path(it), stamp_path(it)]).collect();
    remove_all(host, &rest).await
}

async fn stop(host: &Locked, unit: &str) -> Result<(), HostError> {
    // systemd lists a unit that it had to kill, even when its file is gone.
    if host.service(Action::Stop, unit).await?.is_some_and(|it| it.active == "failed") {
        host.service(Action::ResetFailed, unit).await?;
    }
    Ok(())
}

async fn remove_all(host: &Locked, paths: &[String]) -> Result<(), HostError> {
    all_ok(join_all(paths.iter().map(|it| host.remove(it, false))).await).map(drop)
}
