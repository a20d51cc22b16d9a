//! Refresh, apply, destroy and import of `ha_etcd_backup`.

mod drift;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::backup::{Observed, Refusal};
use planner::zones::Asset;
use tfplugin::api::ImportKey;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::Instant;

use super::model::{EtcdBackupModel, directory, hosts};
use super::{
    EtcdBackup, PrivateState, cluster_change_error, list_snapshots, now, spec, unlisted_directory,
};
use crate::attributes::etcd_access;
use crate::attributes::hosts::{HostConfig, cluster_address};
use crate::data_sources::etcd_snapshots::unreadable_store;
use crate::drivers::OwnedResource;
use crate::drivers::backup::{
    Backups, Destination, HostLayout, HostObservation, KIND, RunConfig, observe_all,
};
use crate::drivers::layer::Layer;
use crate::drivers::trial::converge_on_trial;
use crate::engine::{Fleet, FleetKey, Stopped};
use crate::lifecycle::fleet::{HostSet, RunInputs};
use crate::lifecycle::host_resource::{
    CommonPrivate, Concludes, Converges, Describes, InputsOf, Job, Refreshes, ResultOf,
};
use crate::lifecycle::import::{HostResourceIdentity, ImportTarget};
use crate::provider::host_key_pins::Locations;
use crate::provider::host_model::HostModel;
use crate::provider::{Client, Unresolved};
use crate::reports::health::Refreshed;

/// The result of a run.
type RunResult = ResultOf<EtcdBackup>;

impl Describes for EtcdBackup {
    const NAME: &'static str = "ha_etcd_backup";
    const KIND: &'static str = KIND;
    const DISPLAY_NAME: &'static str = "backup";
    const HOSTS_ATTRIBUTE: &'static str = "hosts";
    type Model = EtcdBackupModel;
    type Private = PrivateState;

    fn hosts(model: &EtcdBackupModel) -> impl Iterator<Item = HostConfig<'_>> {
        hosts(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &EtcdBackupModel) -> Value<String> {
        let cluster = model.cluster.known().and_then(|it| it.name.known());
        let both = cluster.zip(model.name.known());
        both.map(|(cluster, name)| format!("{cluster}/{name}")).into()
    }

    fn id(model: &mut EtcdBackupModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut EtcdBackupModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    fn common(private: &mut PrivateState) -> &mut CommonPrivate {
        &mut private.common
    }

    fn asset(model: &EtcdBackupModel) -> Option<Asset> {
        model.store.is_null().then_some(Asset::Snapshots)
    }

    fn import_target(key: ImportKey<HostResourceIdentity>) -> Result<ImportTarget, Diagnostic> {
        ImportTarget::within(Self::NAME, key)
    }
}

impl Converges for EtcdBackup {
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    type Extra = ();
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn with_previous_settings(
        prior: &EtcdBackupModel,
        wanted: &EtcdBackupModel,
    ) -> EtcdBackupModel {
        // Only a new destination can keep snapshots from being stored. The other settings were meant for it, and go back with it.
        if prior.store == wanted.store && directory(prior) == directory(wanted) {
            return wanted.clone();
        }
        Self::with_recorded(
            wanted,
            EtcdBackupModel { cluster: wanted.cluster.clone(), ..prior.clone() },
        )
    }

    fn resolve(
        client: &Client,
        wanted: &EtcdBackupModel,
        prior: Option<&EtcdBackupModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<InputsOf<Self>, Unresolved> {
        // The plan skips this check while the cluster is unknown.
        if let Some(error) = cluster_change_error(prior, wanted) {
            return Err(Unresolved::Invalid(error));
        }
        let is_new = prior.is_none() && wanted.id.known().is_none();
        // Without a prior state, compare an existing backup with itself, so that it does not count as new.
        let before = prior.or((!is_new).then_some(wanted));
        let run_config = spec::run_config(wanted, client, id, before, &private.common.findings)?;
        let map = Path::root("cluster").attribute("hosts");
        let wanted_keys: BTreeSet<_> = hosts(wanted).map(|(key, _)| key.as_str()).collect();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.common.host_key_pins,
            &map,
            [Some(wanted), prior].into_iter().flatten().flat_map(members),
            |name| wanted_keys.contains(name.as_str()),
            |resolved, (rank, address, endpoint)| {
                let port = endpoint.and_then(etcd_access::port).ok_or_else(|| {
                    let detail = "`cluster.endpoints` must have one URL with a port for each host. Set `cluster` to the `access` attribute of an `ha_etcd_cluster`.";
                    let error =
                        Diagnostic::error("Invalid etcd endpoints in `cluster`", detail);
                    Unresolved::Invalid(error.at(Path::root("cluster").attribute("endpoints")))
                })?;
                let address = cluster_address(resolved.host, address, &resolved.at)?;
                Ok(HostLayout {
                    key: resolved.name.clone(),
                    host: resolved.transport.name.clone(),
                    endpoint: SocketAddr::new(address, port),
                    rank: u32::try_from(rank).unwrap_or(u32::MAX),
                    root: resolved.transport.root().to_owned(),
                    binaries: resolved.transport.binaries(),
                })
            },
        )?;
        Ok(RunInputs { run_config, layouts, targets, locations, extra: () })
    }

    fn owner(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    async fn converge(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job { run_config, layouts, destroyed, run, trial, .. } = job;
        let destroyed = destroyed.map(spec::leave);
        let is_leaving = destroyed.is_some();
        let mut world = Backups::new(fleet, run_config, layouts, destroyed);
        let converged = converge_on_trial(&mut world, run, trial).await;
        let reported = converged.observed.iter().filter(|_| !is_leaving);
        let warnings = reported.flat_map(notices).collect();
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }
}

impl Refreshes for EtcdBackup {
    fn health_layer(_: &Client, state: &EtcdBackupModel) -> Option<Layer> {
        let cluster = state.cluster.known()?.name.known()?;
        Some(Layer::Backup(RunConfig::called(cluster, state.name.known()?)))
    }

    async fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        state: &mut EtcdBackupModel,
        private: &mut PrivateState,
        by: Instant,
    ) -> Refreshed {
        let RunInputs { run_config, layouts, locations, .. } = inputs;
        let ((observations, unreachable), stored) = tokio::join!(
            observe_all(fleet, &layouts, &run_config),
            list_snapshots(fleet, &run_config, by)
        );
        let seen =
            layouts.iter().filter_map(|(key, layout)| Some((layout, observations.get(key)?)));
        let mut found: Vec<_> =
            seen.flat_map(|(layout, observation)| observation.drift(layout, &run_config)).collect();
        let failures = observations.iter().filter_map(|(key, it)| Some((key, it.drill_failure()?)));
        found.extend(failures.map(|(key, failure)| drift::drill_failure(key.as_str(), failure)));
        found.extend(drift::drift(state, &stored, now()));
        pin_host_keys(private, &observations, &locations);
        private.directory_faults = observations
            .iter()
            .filter_map(|(key, it)| Some((key.to_string(), it.directory_fault()?)))
            .collect();
        let warnings = match &run_config.into {
            Destination::Store(store) => {
                let unread = stored.unreachable.get(&store.name);
                unread.map(|why| unreadable_store(&store.name, &why.cause))
            }
            Destination::Directory(path) => {
                stored.unreachable.get(path).map(|why| unlisted_directory(path, &why.cause))
            }
        };
        let warnings = warnings.into_iter().collect();
        Refreshed { drift: found, warnings, unchecked: unreachable, ..Refreshed::default() }
    }
}

impl Concludes for EtcdBackup {
    const CREATE_LEFTOVERS: &'static str = "the unit `etcd-backup-<cluster>_<name>`, its file in /etc/etcd-backup and the record of the backup in /var/lib/ha-agent/records on each host";
    const PARTIAL_STATE_HINT: &'static str =
        "The Terraform state is unchanged. The next apply continues where this one stopped.";

    fn is_set_up(observation: &HostObservation) -> bool {
        observation.is_ours()
    }

    fn private_state(
        run_result: &RunResult,
        mut private: PrivateState,
        states: &[&EtcdBackupModel],
    ) -> PrivateState {
        private.common.host_key_pins.take(&run_result.locations, &run_result.shown);
        pin_host_keys(&mut private, &run_result.observations, &run_result.locations);
        let all = states.iter().flat_map(|it| hosts(it)).filter_map(|(_, it)| it.host.known());
        private.common.host_key_pins.retain(all);
        private
    }

    /// Does nothing, because a backup's hosts are always those of its cluster.
    fn update_hosts(_: &mut EtcdBackupModel, _: &EtcdBackupModel, _: Option<&Observed>) {}

    fn existing_host(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign { name, .. } = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn destroy_warnings(state: &EtcdBackupModel, observed: Option<&Observed>) -> Diagnostics {
        let is_none_left = observed
            .is_some_and(|it| it.hosts.values().chain(it.former.values()).all(Option::is_none));
        let mut reported = Diagnostics::new();
        if let Value::Known(store) = &state.store
            && state.on_destroy.known().is_some_and(|it| it == "purge")
            && is_none_left
        {
            let detail = format!(
                "All hosts are lost, so none could delete the snapshots from the store `{store}`."
            );
            let retained =
                Diagnostic::warning("The snapshots in the object store were kept", detail);
            reported.push(
                retained.hint("Delete the snapshots from the bucket if you no longer need them."),
            );
        }
        reported
    }
}

/// Returns the hosts of the cluster, each with its rank in the order of taking snapshots, its address and its endpoint.
fn members(model: &EtcdBackupModel) -> impl Iterator<Item = Member<'_>> {
    let endpoints = model.cluster.known().and_then(|it| it.endpoints.known());
    let endpoints = endpoints.map(Vec::as_slice).unwrap_or_default();
    hosts(model).enumerate().map(move |(rank, (key, it))| {
        let endpoint = endpoints.get(rank).and_then(Value::known).map(String::as_str);
        (key, &it.host, (rank, &it.address, endpoint))
    })
}

type Member<'a> = (&'a String, &'a Value<HostModel>, (usize, &'a Value<String>, Option<&'a str>));

pub(super) fn pin_host_keys(
    private: &mut PrivateState,
    observations: &BTreeMap<FleetKey, HostObservation>,
    locations: &Locations,
) {
    for (key, observation) in observations {
        private.common.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
    }
}

/// Returns warnings about hosts that cannot use the snapshot directory, or that could not repeat a failed drill.
pub(super) fn notices(observed: &Observed) -> Diagnostics {
    let missing = observed.hosts.iter().filter_map(|(key, it)| {
        let fault = it.as_ref()?.directory_fault.as_ref()?;
        let detail = format!("{key} takes no snapshots: {fault}.");
        let warning = Diagnostic::warning("The snapshot directory cannot be used", detail);
        Some(warning.hint(&format!("{}.", fault.advice())))
    });
    let undrilled = observed.drills.failed.iter().filter_map(|key| {
        observed.hosts.get(key)?.as_ref().filter(|it| !it.has_member)?;
        let detail = format!("The last drill on {key} failed. A new drill needs a snapshot from the etcd member on that host, which is not running.");
        let warning = Diagnostic::warning("A failed restore drill was not repeated", detail);
        Some(warning.hint("Apply again when the member is running."))
    });
    missing.chain(undrilled).collect()
}
