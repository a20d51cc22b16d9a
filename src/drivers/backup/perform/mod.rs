//! Execution of the backup planner's steps. The planner's documentation lists what each step must guarantee.

mod announcement;
mod metrics;
pub(super) mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::{Manifest, disk_record, leaving, superseded_directory};
use host::messages::Backup;
use host::{File, HostError, Locked};
use planner::backup::Step;
use planner::name::Name;

use super::layout::{KEYS_MODE, SETTINGS};
use super::observe::listing::message;
use super::{Backups, HostObservation, RunConfig};
use crate::drivers::agent_service::remove_program;
use crate::drivers::{record_name, remove_own_files, remove_service, write_record};
use crate::engine::{FleetKey, most_severe};

impl Backups<'_> {
    pub(super) async fn perform_step(&mut self, step: &Step) -> Result<(), HostError> {
        if !matches!(
            step,
            Step::TakeOwnership(_)
                | Step::Record(_)
                | Step::Decommission { .. }
                | Step::Destroy { .. }
        ) {
            self.announce().await?;
        }
        match step {
            Step::TakeOwnership(hosts) => self.record(hosts, false).await,
            Step::Record(hosts) => self.record(hosts, true).await,
            Step::Write(hosts) => self.write(hosts).await,
            Step::Take(hosts) => self.take(hosts, false).await,
            Step::Drill { host, .. } => {
                self.take(std::slice::from_ref(host), true).await.map_err(with_drill_advice)
            }
            Step::UpdateAgent(host) => self.start(std::slice::from_ref(host)).await,
            Step::Start(hosts) => self.start(hosts).await,
            Step::Decommission { hosts, purges } => {
                let keys = self.keys(hosts, true);
                if *purges {
                    self.purge_former(&keys).await?;
                }
                self.clean(&keys, false).await
            }
            Step::Destroy { hosts, purges } => {
                let keys =
                    hosts.iter().flat_map(|it| [FleetKey::current(it), FleetKey::former(it)]);
                // Leave hosts alone that this backup does not own.
                let is_ours =
                    |it: &FleetKey| self.observations.get(it).is_some_and(HostObservation::is_ours);
                let keys = keys.filter(is_ours).collect();
                self.clean(&keys, *purges).await
            }
        }
    }

    async fn record(&mut self, hosts: &[Name], is_complete: bool) -> Result<(), HostError> {
        let keys = self.keys(hosts, false);
        let (claim, record) = (&self.run_config.own.claim, self.run_config.own.record(is_complete));
        let run_config = &self.run_config;
        let written = async |_, host: Locked| {
            if is_complete {
                // Until its restart, the service may have written to the previous directory again.
                let prior = run_config.prior_metrics_directory.as_deref();
                metrics::remove_if_moved(&host, run_config, prior).await?;
            }
            write_record(&host, claim, &record).await
        };
        most_severe(self.fleet.some(&keys, written).await).map(drop)
    }

    async fn write(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let keys = self.keys(hosts, false);
        let (observations, run_config) = (&self.observations, &self.run_config);
        let written = async |key: FleetKey, host: Locked| {
            let Some(observation) = observations.get(&key) else { return Ok(()) };
            // An installed agent of another version may be running. It is replaced when its service restarts.
            let installation = &observation.installation;
            if !observation.has_program() {
                host.install_agent(&installation.program).await?;
            }
            let previous = metrics::directory_on_host(&host, run_config).await?;
            metrics::remove_if_moved(&host, run_config, previous.as_deref()).await?;
            host.make_directory(SETTINGS, 0o755, ("", ""), true).await?;
            installation.write(&host).await?;
            write_keys(&host, observation, run_config).await
        };
        most_severe(self.fleet.some(&keys, written).await).map(drop)
    }

    /// Takes the snapshots one after another, so that only one member is busy at a time. A host that fails does not stop the others.
    async fn take(&mut self, hosts: &[Name], drill: bool) -> Result<(), HostError> {
        let path = self.run_config.settings_path();
        let mut answers = BTreeMap::new();
        for key in self.keys(hosts, false) {
            let take = async |_, host: Locked| host.back_up(&path, drill).await;
            answers.extend(self.fleet.some(&BTreeSet::from([key]), take).await);
        }
        let taken = most_severe(answers);
        self.snapshot_error = taken.as_ref().err().map(ToString::to_string);
        for (key, text) in taken? {
            let text = String::from_utf8_lossy(&text).into_owned();
            tracing::info!(host = %key, manifest = text, "stored a verified snapshot");
        }
        self.is_taken = true;
        self.is_drilled |= drill;
        Ok(())
    }

    /// Starts or restarts the service, after replacing an agent from another provider version.
    async fn start(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let keys = self.keys(hosts, false);
        let observations = &self.observations;
        let started = async |key: FleetKey, host: Locked| match observations.get(&key) {
            Some(observation) => observation.installation.start(&host).await,
            None => Ok(()),
        };
        most_severe(self.fleet.some(&keys, started).await).map(drop)
    }

    /// Stops the service on former hosts, and deletes their snapshots. Those of the remaining members stay: the directory may be on a
    /// shared file system that the agent does not recognise as one.
    async fn purge_former(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (run_config, layouts) = (&self.run_config, &self.layouts);
        let purged = self.fleet.some(keys, async |key, host| {
            remove_service(&host, &run_config.unit()).await?;
            let of = run_config.selection();
            let directory = run_config.directory();
            host.remove(&superseded_directory(of.cluster, of.backup), true).await?;
            let is_of_other = |backup: &Backup| {
                let Ok(Manifest { member, .. }) = Manifest::parse(&backup.manifest, &backup.name)
                else {
                    return false;
                };
                member != layouts[&key].key.as_str() && layouts.contains_key(member.as_str())
            };
            let mut all = host.backups(&directory, (of.cluster, of.resource, of.backup)).await?;
            all.backups.retain(|it| !is_of_other(it));
            remove_files(&host, &directory, &all.backups).await
        });
        most_severe(purged.await).map(drop)
    }

    /// Removes the backup from these hosts. The host record is removed last, so that a later run still knows who owns any leftovers.
    async fn clean(&mut self, keys: &BTreeSet<FleetKey>, purges: bool) -> Result<(), HostError> {
        let run_config = &self.run_config;
        // Stop the service on all hosts first, so that none adds snapshots while they are being deleted.
        let ended = async |_, host: Locked| remove_service(&host, &run_config.unit()).await;
        most_severe(self.fleet.some(keys, ended).await)?;
        if let (true, Some(store)) = (purges, run_config.store()) {
            // The hosts share the store, so one of them purges it.
            let one = keys.iter().next().cloned().into_iter().collect();
            let of = run_config.selection();
            let of = (of.cluster, of.resource, of.backup);
            let gone = async |_, host: Locked| host.forget_backups(message(store), of).await;
            most_severe(self.fleet.some(&one, gone).await)?;
        }
        let observations = &self.observations;
        let layouts = &self.layouts;
        let done = self.fleet.some(keys, async |key, host| {
            remove_program(&host, &layouts[&key].program(run_config)).await?;
            remove_snapshots(&host, run_config, purges).await?;
            let on_host = metrics::directory_on_host(&host, run_config).await?;
            let prior = run_config.prior_metrics_directory.clone();
            for directory in BTreeSet::from([on_host, prior]) {
                metrics::remove(&host, run_config, directory.as_deref()).await?;
            }
            host.remove(&run_config.activity_path(), false).await?;
            host.remove(&run_config.settings_path(), false).await?;
            host.remove(&run_config.keys_path(), false).await?;
            // Keep the disk record while the disk is missing: another backup with this directory can record the disk again only while it
            // is mounted.
            let seen = observations.get(&key);
            let is_missing = seen.is_some_and(|it| it.facts.directory_fault.is_some());
            if !is_missing {
                host.remove_record(&disk_record(&run_config.directory())).await?;
            }
            host.remove_record(&record_name(&run_config.own.claim)).await.map(drop)
        });
        most_severe(done.await).map(drop)
    }
}

/// Adds the consequence and the way out to the error of a drill that ran and failed.
fn with_drill_advice(error: HostError) -> HostError {
    let (HostError::Failed { host, reason, .. } | HostError::Damaged { host, reason, .. }) = error
    else {
        return error;
    };
    let reason = format!(
        "{}. Until a drill passes, do not rely on the snapshots of this backup. To apply without a drill, remove `restore_drill`",
        reason.trim_end_matches('.')
    );
    HostError::Failed { host, call: "verify a new snapshot".to_owned(), reason }
}

/// Writes the store's credentials file. If no credentials are configured, deletes the file so that nobody can find the old ones.
async fn write_keys(
    host: &Locked,
    observation: &HostObservation,
    run_config: &RunConfig,
) -> Result<(), HostError> {
    // A plan refuses such a store, but an apply that undoes an edit may return to one.
    if let Some(store) = run_config.store().filter(|it| it.has_ambient_keys) {
        return Err(HostError::Failed {
            host: host.name().clone(),
            call: format!("store the keys of the object store {}", store.name),
            reason:
                "they come from the environment. Set `access_key` and `secret_key` in the store"
                    .to_owned(),
        });
    }
    let path = run_config.keys_path();
    match run_config.keys() {
        Some(keys) => {
            let (content, mode) = (keys.into_bytes(), KEYS_MODE);
            host.put(File { path, content, mode, ..File::default() }).await.map(drop)
        }
        None if observation.has_keys() => host.remove(&path, false).await.map(drop),
        None => Ok(()),
    }
}

/// Deletes the backup's local snapshots if `purges` is set. Otherwise even those that wait for upload stay, because they may be the only
/// copies.
async fn remove_snapshots(
    host: &Locked,
    run_config: &RunConfig,
    purges: bool,
) -> Result<(), HostError> {
    let directory = run_config.directory();
    let has_store = run_config.store().is_some();
    if !purges && !has_store {
        return Ok(());
    }
    let of = run_config.selection();
    if purges {
        host.remove(&superseded_directory(of.cluster, of.backup), true).await?;
    }
    // Snapshots that wait for upload may belong to an earlier cluster with the same name, so match any cluster ID.
    let resource = if has_store { "" } else { of.resource };
    let all = host.backups(&directory, (of.cluster, resource, of.backup)).await?.backups;
    if has_store {
        if purges {
            host.remove(&directory, true).await?;
        } else if all.is_empty() {
            remove_own_files(host, &directory, |_| false).await?;
        }
        return Ok(());
    }
    remove_files(host, &directory, &all).await
}

async fn remove_files(host: &Locked, directory: &str, all: &[Backup]) -> Result<(), HostError> {
    for backup in all {
        for file in leaving(&backup.files) {
            host.remove(&format!("{directory}/{file}"), false).await?;
        }
    }
    Ok(())
}
