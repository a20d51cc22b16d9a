//! Changes to the components of a node: dry run, writing files, start, restart and rollback.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use host::messages::service_request::Action;
use host::{File, HostError, Locked};
use planner::control_plane::{Component, FailureCause, Route, Version, is_secret_file};
use planner::log::decisive_line;
use planner::name::Name;

use super::dry_run::dry_run;
use super::handover::{move_leaders, stop_leaders};
use crate::drivers::batch::{all_ok, put_all};
use crate::drivers::control_plane::ControlPlane;
use crate::drivers::control_plane::journal::{HostState, Previous};
use crate::drivers::control_plane::layout::{HostLayout, Wanted};
use crate::drivers::control_plane::observe::content;
use crate::drivers::control_plane::observe::readiness::hangs;
use crate::drivers::kubernetes_client::Server;
use crate::drivers::launches;
use crate::drivers::services::{UNITS, prepare_start};
use crate::engine::{FleetKey, most_severe};

/// Extra seconds for systemd, in addition to the time that a service may take to stop.
pub(crate) const MARGIN: u64 = 30;
/// The number of log lines that are searched for the cause of a failure.
const LOG_LINES: u32 = 200;

impl ControlPlane<'_> {
    /// Returns the desired unit and files of a component on the host `key`.
    fn wanted(
        &self,
        key: &FleetKey,
        which: Component,
        version: Version,
    ) -> Result<Wanted, HostError> {
        let keyring = self.observations.get(key).map(|it| it.keyring.clone()).unwrap_or_default();
        let route = self.observations.get(key).map_or(Route::Direct, |it| it.proxy.route);
        self.layouts[key].wanted(
            &self.run_config.desired.with_route(route),
            which,
            version,
            &keyring,
        )
    }

    fn all_wanted(
        &self,
        keys: &BTreeSet<FleetKey>,
        components: &[Component],
        version: Version,
    ) -> Result<BTreeMap<FleetKey, Vec<(Component, Wanted)>>, HostError> {
        let of = |key: &FleetKey| {
            let each = components.iter().map(|it| Ok((*it, self.wanted(key, *it, version)?)));
            Ok((key.clone(), each.collect::<Result<Vec<_>, HostError>>()?))
        };
        keys.iter().map(of).collect()
    }

    /// Lets each binary validate its desired arguments and files, without changing the running services.
    pub(crate) async fn dry_run(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        components: &[Component],
        version: Version,
    ) -> Result<(), HostError> {
        if components.contains(&Component::ApiServer) {
            self.check_new_issuers().await?;
        }
        let wanted = self.all_wanted(keys, components, version)?;
        let (layouts, desired) = (&self.layouts, &self.run_config.desired);
        let tried = self.fleet.some(keys, async |key, host| {
            dry_run(&host, &layouts[&key], desired, version, &wanted[&key]).await
        });
        most_severe(tried.await).map(drop)
    }

    /// Writes the directories, files and units of the components. Restarts nothing.
    pub(crate) async fn write(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        components: &[Component],
        version: Version,
    ) -> Result<(), HostError> {
        let wanted = self.all_wanted(keys, components, version)?;
        let (layouts, observations) = (&self.layouts, &self.observations);
        let done = self.fleet.some(keys, async |key, host| {
            let (layout, observation) = (&layouts[&key], &observations[&key]);
            let record = async |(component, wanted): &(Component, Wanted)| {
                let mut launched = observation.launched[component].clone();
                // An API server reloads a reverted encryption configuration up to a minute later. Without a restart, it could write
                // unencrypted Secrets during or after their rewrite.
                if *component == Component::ApiServer && observation.facts.stores_plaintext {
                    launched.distrust();
                }
                let record = launched.before_write(wanted.launch.clone());
                launches::put(&host, &layout.unit(*component), &record).await
            };
            all_ok(join_all(wanted[&key].iter().map(record)).await)?;
            make_directories(&host, layout).await?;
            for batch in batches(&wanted[&key]) {
                put_all(&host, batch).await?;
            }
            host.service(Action::ReadUnits, "").await.map(drop)
        });
        most_severe(done.await).map(drop)
    }

    /// Starts or restarts components with the files on disk.
    pub(crate) async fn run(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        components: &[Component],
        action: Action,
    ) -> Result<(), HostError> {
        if action == Action::Restart {
            self.hand_over(keys, components).await?;
        }
        let (layouts, round, credentials) = (&self.layouts, &self.round, &self.credentials);
        let (observations, desired) = (&self.observations, &self.run_config.desired);
        // Use the address from the observation that was made before the files were written.
        let server = |key: &FleetKey, component| {
            Server::new(desired, observations[key].socket(&layouts[key], desired, component))
        };
        let limit = (desired.shutdown_delay.as_secs() + 85 + MARGIN).try_into().unwrap_or(u32::MAX);
        let done = self.fleet.some(keys, async |key, host| {
            for component in components {
                let unit = layouts[&key].unit(*component);
                prepare_start(&host, &unit).await?;
                let is_stuck = *component == Component::ApiServer
                    && action == Action::Restart
                    && round.is_stuck(&key, *component);
                let mut action = action;
                if let Some(credentials) = credentials.as_ref().filter(|_| is_stuck)
                    && hangs(&host, server(&key, *component), credentials).await
                {
                    // A graceful restart would wait for requests that never complete.
                    host.service(Action::End, &unit).await?;
                    action = Action::Start;
                }
                // A failed start is only logged. The next observation probes the component, and the planner repairs it if necessary.
                match host.service_within(action, &unit, limit).await {
                    Err(error @ HostError::Failed { .. }) => {
                        tracing::warn!(host = %host.name(), %error, "a component did not become ready");
                    }
                    Err(error) => return Err(error),
                    // The new API server serves no client yet, so this is the time to restart its proxy.
                    Ok(_) if *component == Component::ApiServer && observations[&key].proxy.runs_other_agent => {
                        host.service(Action::Restart, &layouts[&key].proxy_unit()).await?;
                    }
                    Ok(_) => {}
                }
            }
            let units: Vec<_> = components.iter().map(|it| layouts[&key].unit(*it)).collect();
            all_ok(join_all(units.iter().map(|unit| launches::note_start(&host, unit))).await)
        });
        let done = most_severe(done.await);
        // Reset the startup timers even if the reply was lost, because the components may have started.
        self.round.started(keys, components);
        done.map(drop)
    }

    /// Prepares the restart of components, so that it leaves no lease without an active leader.
    async fn hand_over(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        components: &[Component],
    ) -> Result<(), HostError> {
        let (desired, round) = (&self.run_config.desired, &self.round);
        let done = self.fleet.some(keys, async |key, host| {
            if !components.contains(&Component::ApiServer) {
                stop_leaders(&host, &desired.name, components).await
            } else if 1 < self.layouts.len() && !round.is_stuck(&key, Component::ApiServer) {
                move_leaders(&host, &desired.name).await
            } else {
                Ok(())
            }
        });
        most_severe(done.await).map(drop)
    }

    pub(crate) async fn reconfigure(
        &mut self,
        host: &Name,
        components: &[Component],
        version: Version,
    ) -> Result<(), HostError> {
        let keys = BTreeSet::from([FleetKey::current(host)]);
        self.require_effect(&FleetKey::current(host), components)?;
        self.dry_run(&keys, components, version).await?;
        self.save_rollback_copy(host).await?;
        self.reconfigured.insert(FleetKey::current(host));
        self.write(&keys, components, version).await?;
        self.run(&keys, components, Action::Restart).await
    }

    /// Refuses the restart of a working node whose new settings a drop-in would defeat. A repair goes ahead.
    fn require_effect(&self, key: &FleetKey, components: &[Component]) -> Result<(), HostError> {
        let Some(observation) = self.observations.get(key) else { return Ok(()) };
        let (mut facts, layout) = (observation.facts.clone(), &self.layouts[key]);
        self.round.judge(key, &mut facts);
        if !facts.is_whole() || self.failed_trial.contains(key) || self.refuses_writes(key) {
            return Ok(());
        }
        components.iter().try_for_each(|it| {
            launches::require_effect(&layout.host, &layout.unit(*it), &observation.launched[it])
        })
    }

    /// Saves the current files for a rollback, unless an older working copy exists or they are too new for the data. The journal is
    /// updated last, so that it never refers to an incomplete copy.
    async fn save_rollback_copy(&mut self, host: &Name) -> Result<(), HostError> {
        let key = FleetKey::current(host);
        let Some(observation) = self
            .observations
            .get(&key)
            .filter(|it| it.host_state.previous.is_none() && !it.minors().is_ahead_of_data())
        else {
            return Ok(());
        };
        let Some(server) = observation.facts.part(Component::ApiServer).on_disk else {
            return Ok(());
        };
        let previous = Previous::new(server.version);
        let keys = BTreeSet::from([key]);
        let files = self.files(host)?;
        let layouts = &self.layouts;
        let last_good = self.fleet.some(&keys, async |key, host| {
            let layout = &layouts[&key];
            host.remove(&layout.previous(), true).await?;
            host.make_directory(&layout.previous(), 0o700, ("", ""), true).await?;
            let contents = all_ok(join_all(files.iter().map(|it| content(&host, &it.path))).await)?;
            let mut copies = Vec::new();
            for (file, content) in files.iter().zip(contents) {
                let Some(content) = content else { continue };
                copies.push(File { path: layout.last_good(&file.path), content, ..file.clone() });
            }
            put_all(&host, copies).await
        });
        most_severe(last_good.await)?;
        self.update_journal(&keys, |_, it| it.previous = Some(previous.clone())).await
    }

    /// Deletes the rollback copy. The journal first marks the copy as obsolete, and drops the entry after the deletion.
    pub(crate) async fn remove_rollback_copy(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let over =
            |state: &mut HostState| state.previous.iter_mut().for_each(|it| it.is_over = true);
        self.update_journal(keys, |_, it| over(it)).await?;
        let layouts = &self.layouts;
        let removed = self
            .fleet
            .some(keys, async |key, host| host.remove(&layouts[&key].previous(), true).await);
        most_severe(removed.await)?;
        self.update_journal(keys, |_, it| it.previous = None).await
    }

    /// Removes secret files that the API server no longer uses, such as the credentials of a removed webhook.
    pub(crate) async fn remove_credentials(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let version = self.run_config.desired.version;
        let wanted = self.all_wanted(keys, &[Component::ApiServer], version)?;
        let layouts = &self.layouts;
        let removed = self.fleet.some(keys, async |key, host| {
            let dir = layouts[&key].dir();
            let files = wanted[&key].iter().flat_map(|(_, it)| &it.files);
            let files: BTreeSet<_> = files.map(|it| &it.path).collect();
            for name in host.names(&dir).await?.iter().filter(|it| is_secret_file(it)) {
                let path = format!("{dir}/{name}");
                if !files.contains(&path) {
                    host.remove(&path, false).await?;
                }
            }
            Ok(())
        });
        most_severe(removed.await).map(drop)
    }

    /// Returns the paths and modes of what a rollback restores: the units, files and records of all components of a node.
    fn files(&self, host: &Name) -> Result<Vec<File>, HostError> {
        let key = BTreeSet::from([FleetKey::current(host)]);
        let wanted = self.all_wanted(&key, Component::ALL, self.run_config.desired.version)?;
        let all = wanted.values().flatten().flat_map(|(_, it)| it.all());
        let layout = &self.layouts[&FleetKey::current(host)];
        let records = Component::ALL.iter().map(|it| File {
            path: launches::path(&layout.unit(*it)),
            mode: 0o600,
            ..File::default()
        });
        Ok(all.cloned().chain(records).collect())
    }

    /// Reads from the log why a component is not ready. A rollback calls this first, because its restart fills the log.
    async fn failure_cause(&mut self, key: &FleetKey) -> Option<FailureCause> {
        let component = Component::ALL.iter().copied().find(|it| self.round.is_stuck(key, *it))?;
        let unit = self.layouts[key].unit(component);
        let log = self.fleet.one(key, async |_, host| host.logs(&unit, LOG_LINES).await).await;
        let line = decisive_line(&log.ok()??)?;
        tracing::warn!(host = %key, %component, line, "the component is not ready with the new settings; rolling back");
        Some(FailureCause { component, line })
    }

    pub(crate) async fn roll_back(&mut self, host: &Name) -> Result<(), HostError> {
        let key = FleetKey::current(host);
        let previous = self.observations.get(&key).and_then(|it| it.host_state.previous.clone());
        let keys = BTreeSet::from([key.clone()]);
        if previous.as_ref().is_some_and(|it| it.is_over) {
            return self.remove_rollback_copy(&keys).await;
        }
        // Record the failure first, so that this run does not try the new settings again even if the rollback fails.
        if !self.failed.contains_key(host) {
            let cause = self.failure_cause(&key).await;
            self.failed.insert(host.clone(), cause);
        }
        if previous.is_none() {
            return Ok(());
        }
        let files = self.files(host)?;
        let layouts = &self.layouts;
        let restored = self.fleet.some(&keys, async |key, host| {
            for file in &files {
                let last_good = layouts[&key].last_good(&file.path);
                match content(&host, &last_good).await? {
                    Some(content) => host.put(File { content, ..file.clone() }).await?,
                    // A node of an earlier release had no record, and the new one describes the settings that have failed.
                    None if file.path.starts_with(launches::DIRECTORY) => {
                        host.remove(&file.path, false).await?
                    }
                    None => false,
                };
            }
            host.service(Action::ReadUnits, "").await.map(drop)
        });
        most_severe(restored.await)?;
        self.run(&keys, Component::ALL, Action::Restart).await?;
        self.remove_rollback_copy(&keys).await
    }
}

async fn make_directories(host: &Locked, layout: &HostLayout) -> Result<(), HostError> {
    let server = crate::drivers::control_plane::layout::user(Component::ApiServer);
    let (log, units) = tokio::join!(
        host.make_directory(layout.log(), 0o700, (server, server), true),
        host.make_shared_directory(UNITS)
    );
    log.and(units)
}

/// Splits the files of components into batches that are written one after the other: the files that others refer to come first.
fn batches(wanted: &[(Component, Wanted)]) -> [Vec<File>; 2] {
    let mut batches = [Vec::new(), Vec::new()];
    for (_, component) in wanted {
        for file in component.all() {
            let is_first = file.path == component.environment.path || is_secret_file(&file.path);
            batches[usize::from(!is_first)].push(file.clone());
        }
    }
    batches
}
