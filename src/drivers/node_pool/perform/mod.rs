//! Execution of the node pool planner's steps.

pub(super) mod api_proxy;
mod default_runtime;
pub(super) mod drain;
pub(super) mod endpoint;
mod objects;
pub mod preinstall;
pub(super) mod registries;
mod removal;
pub(super) mod software;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use host::messages::service_request::Action as Service;
use host::messages::{Artifact, Member};
use host::{File, HostError, Locked, Origin};
use planner::health::CommonCause;
use planner::node_pool::node::{ENDPOINTS, STARTED_WITH};
use planner::node_pool::objects::kubeconfig;
use planner::node_pool::{Action, ClusterSettings, Files, Health, HostSettings, Step, paths};
use serde_json::json;
use sha256::{Sha256, hex};

use self::removal::{clean, ctr};
use super::backlog::{NodeWriter, Skipped};
use super::observe::launch::{RESTARTING, SERVICES, STARTED};
use super::observe::records;
use super::{HostObservation, KUBELET, Pool, RUNTIME, RunConfig};
use crate::drivers::control_plane::issue;
use crate::drivers::services::put_stamp;
use crate::drivers::{Act, launches, run_service, write_record};
use crate::engine::{FleetKey, most_severe};

/// Lifetime of the bootstrap certificate, with which a kubelet requests its own certificate.
const BOOTSTRAP_LIFETIME: Duration = Duration::from_hours(1);

impl Pool<'_> {
    pub(super) async fn perform_step(
        &mut self,
        Step { action, nodes, .. }: &Step,
    ) -> Result<(), HostError> {
        let is_former = *action == Action::Clean && !self.leaves;
        let keys: BTreeSet<_> = nodes
            .iter()
            .map(|it| if is_former { FleetKey::former(it) } else { FleetKey::current(it) })
            .collect();
        if *action == Action::Drain && !self.leaves {
            self.require_effect(&keys)?;
            self.note_ready_daemons(&keys).await?;
        }
        let (config, layouts, seen) = (&self.config, &self.layouts, &self.observations);
        let answers = match (action, &self.cluster) {
            (Action::TakeOwnership | Action::Record, _) => {
                self.fleet
                    .some(&keys, async |_, host| {
                        let record = config.own.record_for(host.name(), *action == Action::Record);
                        write_record(&host, &config.own.claim, &record).await?;
                        records::remove_former(&host, &config.own).await
                    })
                    .await
            }
            (Action::Install, _) => {
                self.install(&keys).await?;
                return self.choose_runtime().await;
            }
            (Action::ImportImages, _) => {
                self.fleet
                    .some(&keys, async |key, host| {
                        import_images(&host, config, &layouts[&key]).await
                    })
                    .await
            }
            (Action::Rewrite, _) => {
                self.fleet
                    .some(&keys, async |key, host| rewrite(&host, config, &seen[&key]).await)
                    .await
            }
            (Action::Switch, _) => return self.switch(&keys).await,
            (Action::TestSandbox, _) => return self.test_sandboxes(&keys).await,
            (Action::Clean, _) => {
                self.fleet
                    .some(&keys, async |key, host| clean(&host, config, &layouts[&key]).await)
                    .await
            }
            (Action::Start, Some(cluster)) => {
                self.sandboxes.retain(|key, _| !keys.contains(key));
                software::replace_outdated(self.fleet, config, nodes).await?;
                let answers = self
                    .fleet
                    .some(&keys, async |key, host| {
                        start(&host, config, &cluster.settings, &layouts[&key], &seen[&key]).await
                    })
                    .await;
                self.remember_all(answers, |_| true)
            }
            (Action::Resume, _) => {
                let answers = self.fleet.some(&keys, async |_, host| resume(&host).await).await;
                self.resumed
                    .extend(answers.iter().filter(|it| it.1.is_ok()).map(|it| it.0.clone()));
                answers
            }
            (Action::CatchUp, Some(cluster)) => {
                let answers = self.fleet.some(&keys, async |key, host| {
                    let writer =
                        NodeWriter::new(&host, &config.session, key.as_str(), &seen[&key].backlog);
                    writer.catch_up(&cluster.settings.endpoint).await
                });
                let answers = answers.await;
                self.remember_all(answers, |_| false)
            }
            (Action::Note, _) => return self.note(&keys).await,
            (Action::ApplyObjects | Action::ReleaseObjects, _) => {
                return self.change_objects(*action).await;
            }
            _ => return self.change_nodes(*action, nodes).await,
        };
        most_severe(answers).map(drop)
    }

    async fn install(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (config, seen) = (&self.config, &self.observations);
        let install = async |key: FleetKey, host: Locked| {
            software::install(&host, config, &seen[&key].software).await
        };
        most_severe(self.fleet.some(keys, install).await).map(drop)
    }

    /// Refuses to drain a serving node for new settings that a drop-in would defeat.
    fn require_effect(&self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let nodes = keys.iter().filter_map(|key| self.observations.get(key));
        let mut serving = nodes.filter(|it| it.facts.health == Health::Serving);
        serving.try_for_each(|it| it.launches.require_effect(&it.host))
    }

    async fn switch(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        self.annotate_endpoints().await?;
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let (config, seen) = (&self.config, &self.observations);
        let answers = self
            .fleet
            .some(keys, async |key, host| {
                endpoint::switch(
                    &host,
                    key.as_str(),
                    &cluster.settings.endpoint,
                    config,
                    &seen[&key],
                )
                .await
            })
            .await;
        // A kubelet that was down may need more than this, so the planner is still free to start it.
        most_severe(self.remember_all(answers, |seen| seen.facts.health == Health::Serving))
            .map(drop)
    }

    /// Remembers the writes that a step has skipped, and the kubelets that the run has to wait for.
    fn remember_all(
        &mut self,
        answers: BTreeMap<FleetKey, Result<Skipped, HostError>>,
        is_awaited: fn(&HostObservation) -> bool,
    ) -> BTreeMap<FleetKey, Result<(), HostError>> {
        let mut results = BTreeMap::new();
        for (key, answer) in answers {
            let is_awaited = is_awaited(&self.observations[&key]);
            let result = answer.map(|skipped| self.remember(&key, skipped, is_awaited));
            results.insert(key, result);
        }
        results
    }

    async fn note(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let mut backlogs = BTreeMap::new();
        for key in keys {
            let mut backlog = self.observations[key].backlog.clone();
            backlog.refusals = self.note_for(key);
            backlogs.insert(key.clone(), backlog);
        }
        let answers =
            self.fleet.some(keys, async |key, host| backlogs[&key].put(&host).await).await;
        most_severe(answers).map(drop)
    }
}

/// Starts the services that do not run. A service that cannot start with its present files is left to the restart with the new ones.
async fn resume(host: &Locked) -> Result<(), HostError> {
    for unit in [RUNTIME, KUBELET] {
        match host.service(Service::Start, unit).await {
            Err(error @ HostError::Failed { .. }) => {
                tracing::warn!(%error, "could not resume a service");
            }
            started => drop(started?),
        }
    }
    Ok(())
}

/// Imports the missing image archives. Each archive is transferred like a release, which verifies its digest, and is deleted after the
/// import.
async fn import_images(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    let imported = host.names(paths::IMAGES).await?;
    for (path, digest) in &config.images {
        let name = hex(&digest.bytes()[..]);
        if imported.contains(&name) {
            continue;
        }
        let (project, version, file) = ("images", &name[..16], "images.tar");
        let artifact = Artifact {
            project: project.to_owned(),
            version: version.to_owned(),
            file: file.to_owned(),
            digest: digest.bytes().to_vec().into(),
            members: vec![Member { path: String::new(), name: file.to_owned() }],
        };
        host.install(artifact, Origin::File(Path::new(path))).await?;
        let archive = format!("{}/{project}/{version}/{file}", layout.binaries);
        let done = ctr(host, config, layout, &["images", "import", &archive]).await;
        host.uninstall(project, version).await?;
        done?;
        host.put(File {
            path: format!("{}/{name}", paths::IMAGES),
            mode: 0o600,
            ..File::default()
        })
        .await?;
    }
    Ok(())
}

/// Writes the files that need no restart. A node that awaits a restart keeps its units and configuration files until it is drained,
/// because a reboot would make them take effect.
async fn rewrite(
    host: &Locked,
    config: &RunConfig,
    seen: &HostObservation,
) -> Result<(), HostError> {
    if seen.facts.files == Files::Current {
        write_files(host, seen).await?;
    }
    if seen.api_proxy.is_due(seen.facts.files) {
        seen.api_proxy.apply(host, false).await?;
    }
    registries::write(host, &config.settings).await
}

/// Resets systemd's count of the kubelet's restarts, which a stop during a restart loop keeps. The next start would count as failed.
pub(super) async fn forget_crashes(host: &Locked, seen: &HostObservation) -> Result<(), HostError> {
    if 0 < seen.restarts {
        host.service(Service::ResetFailed, KUBELET).await?;
    }
    Ok(())
}

pub(super) async fn write_files(host: &Locked, seen: &HostObservation) -> Result<(), HostError> {
    seen.launches.put(host).await?;
    for directory in [paths::IMAGES, "/etc/sysctl.d"] {
        host.make_directory(directory, 0o755, ("", ""), true).await?;
    }
    for file in &seen.files {
        host.put(file.clone()).await?;
    }
    host.service(Service::ReadUnits, "").await.map(drop)
}

/// Writes the node's files and starts containerd and the kubelet. The kubelet gets bootstrap credentials that are valid only for its own
/// node name, and replaces them with a key that it generates.
async fn start(
    host: &Locked,
    config: &RunConfig,
    cluster: &ClusterSettings,
    layout: &HostSettings,
    seen: &HostObservation,
) -> Result<Skipped, HostError> {
    let (session, name) = (&config.session, layout.name.as_str());
    let issued = issue(
        &session.fleet,
        &session.access,
        (&format!("system:node:{name}"), "system:nodes"),
        BOOTSTRAP_LIFETIME,
    )
    .await;
    let issued = issued.map_err(|it| {
        session.failed("issue a bootstrap certificate for the kubelet", CommonCause::clauses(&it))
    })?;
    let [certificate, key] = [issued.certificate, issued.key].map(|it| BASE64_STANDARD.encode(it));
    let user = json!({ "client-certificate-data": certificate, "client-key-data": key });
    let proxy =
        config.settings.api_proxy.map(|it| planner::node_pool::api_proxy::address(it).to_string());
    let route = ClusterSettings {
        endpoint: proxy.unwrap_or_else(|| cluster.endpoint.clone()),
        ..cluster.clone()
    };
    let content = kubeconfig(&route, Some(&user)).to_string().into_bytes();
    let bootstrap =
        File { path: paths::BOOTSTRAP.to_owned(), content, mode: 0o600, ..File::default() };

    registries::write(host, &config.settings).await?;
    if seen.facts.files == Files::Outdated {
        put_stamp(host, KUBELET, RESTARTING).await?;
    }
    if host.service(Service::Observe, KUBELET).await?.is_some_and(|it| it.load == "loaded") {
        forget_crashes(host, seen).await?;
        host.service(Service::Stop, KUBELET).await?;
    }
    // Delete the kubelet's certificates if the CA bundle has changed. It would otherwise use those of the old CA until they expire.
    if host.read(paths::CA, 0).await?.content != cluster.ca.as_bytes() {
        host.remove(&format!("{}/pki", paths::STATE), true).await?;
    }
    if seen.launches.running().is_some_and(|it| config.settings.outdates_checkpoints(it)) {
        for path in paths::CHECKPOINTS {
            host.remove(path, false).await?;
        }
    }
    host.remove(paths::KUBECONFIG, false).await?;
    write_files(host, seen).await?;
    seen.api_proxy.apply(host, true).await?;
    host.put(bootstrap).await?;
    // The kubelet unit has `Wants=containerd.service`, so containerd does not need to be enabled.
    match host.service(Service::Restart, RUNTIME).await {
        Err(HostError::Failed { host: called, call, .. }) => {
            return Err(HostError::Failed {
                host: called,
                call,
                reason: host.logs(RUNTIME, 8).await?,
            });
        }
        restarted => drop(restarted?),
    }
    import_images(host, config, layout).await?;

    let (ca, mut writer) =
        (hex(&Sha256::digest(&cluster.ca)), NodeWriter::new(host, session, name, &seen.backlog));
    writer.forget_report(&[(STARTED_WITH, &ca), (ENDPOINTS, &cluster.endpoint)]).await?;
    run_service(host, KUBELET, Act::Start, STARTED).await?;
    for unit in SERVICES {
        launches::note_start(host, unit).await?;
    }
    Ok(writer.skipped)
}
