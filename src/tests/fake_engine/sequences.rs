//! [Random sequences of operations](testkit::sequences) on hosts in memory.
//!
//! `CHANGES=1` in the environment prints each change that an apply makes.

mod hazards;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use planner::control_plane::Postponed;
use serde_json::{Value as Json, json};
use tempfile::TempDir;
use testkit::hosts::FakeHost;
use testkit::sequences::{
    self, Config, Credential, Error, Hazards, IDENTITY, Interrupt, Kind, MACHINES, Machine,
    Outcome, Resource, System,
};
use tfplugin::api::{Saved, erase_resource};
use tfplugin::value::Datum;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use self::hazards::{Cloud, Maintenance};
use super::{Terraform, cancellable};
use crate::actions::fake_stack::{Machines, Stack};
use crate::actions::machines::SimulatedPrograms as _;
use crate::provider::Client;
use crate::resources::control_plane::ControlPlane;
use crate::resources::etcd_backup::EtcdBackup;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::shared::host_resource::OnHosts;

/// The largest number of runs that shorten a failing sequence.
const RETRIES: usize = 40;

/// Each of these seeds has found a fault. They run without retries, which would exceed the time limit of `make test`.
#[test]
fn passes_fixed_sequences() {
    sequences::run([2, 5, 19, 21, 49, 66, 150, 274, 380, 482, 495, 642], 0, InMemory::new);
}

#[test]
#[ignore = "run by `make soak`"]
fn passes_even_seeds_below_1000() {
    sequences::run((0..1000).step_by(2), RETRIES, InMemory::new)
        .assert_kinds_succeed(&Kind::ORDINARY, 30);
}

#[test]
#[ignore = "run by `make soak`"]
fn passes_odd_seeds_below_1000() {
    sequences::run((1..1000).step_by(2), RETRIES, InMemory::new)
        .assert_kinds_succeed(&Kind::ORDINARY, 30);
}

fn address(machine: Machine) -> String {
    format!("192.0.2.{}", 100 + machine.0)
}

fn switch_off(host: &FakeHost) {
    host.set_unreachable(true);
    for (unit, ..) in host.processes() {
        host.crash(&unit);
    }
}

/// Returns whether the plan inside an apply keeps every value that was known in the plan that the user saw.
fn is_consistent(shown: &Datum, planned: &Datum) -> bool {
    match (shown, planned) {
        (Datum::Map(shown), Datum::Map(planned)) => {
            shown.iter().all(|(key, it)| planned.get(key).is_some_and(|now| is_consistent(it, now)))
        }
        _ => shown == planned || !shown.is_wholly_known(),
    }
}

struct InMemory {
    /// A runtime whose clock advances whenever all tasks wait.
    runtime: Runtime,
    workspace: Workspace,
    /// The number of machines that were replaced.
    replaced: usize,
    /// The directory with the copies of snapshots.
    directory: TempDir,
}

/// The three resources of one configuration.
#[derive(Clone)]
struct Workspace {
    machines: Arc<Machines>,
    resources: BTreeMap<Resource, Terraform>,
    /// The machines as Terraform resources. `None` in a system without hazards.
    cloud: Option<Cloud>,
    /// The maintenance that starts after the next plan.
    maintenance: Option<Maintenance>,
}

impl Workspace {
    /// Returns the configuration of a resource, with `access` of this state or plan of etcd.
    fn config(&self, config: &Config, resource: Resource, etcd: Option<&Saved>) -> Datum {
        let host = |machine| {
            let host_key = self.machines.host(&address(machine)).host_key();
            // Without `host_key`, the provider pins the first key that it sees.
            let is_original = host_key == FakeHost::new(&address(machine)).host_key();
            let host = json!({"address": address(machine), "host_key": (!is_original).then_some(host_key)});
            self.cloud.as_ref().map_or(host.clone(), |it| it.host(config, machine, host))
        };
        let mut arguments = self.resources[&resource].config(&config.arguments(resource, host));
        if let (Datum::Map(all), Some(name)) = (&mut arguments, resource.etcd_attribute()) {
            all.insert(name.to_owned(), etcd.unwrap().state.get("access").unwrap().clone());
        }
        arguments
    }

    fn client(&self) -> Client {
        self.resources[&Resource::Etcd].client(&self.machines)
    }

    /// Refreshes and plans all resources before anything is applied, as Terraform does. Returns the plans that change something.
    async fn plan(
        &mut self,
        client: &Client,
        config: &Config,
        target: Option<Resource>,
    ) -> Result<BTreeMap<Resource, Saved>, Error> {
        let mut plans = BTreeMap::new();
        for resource in Resource::ALL.into_iter().filter(|it| it.is_included_in(target)) {
            let failed = |text| Error { resource, text };
            let arguments = self.config(config, resource, plans.get(&Resource::Etcd));
            let terraform = self.resources.get_mut(&resource).unwrap();
            terraform.refresh(client).await.map_err(failed)?;
            plans.insert(resource, terraform.plan(client, &arguments).await.map_err(failed)?);
        }
        plans.retain(|resource, planned| self.state(*resource) != Some(&planned.state));
        Ok(plans)
    }

    async fn apply(
        &mut self,
        config: &Config,
        target: Option<Resource>,
        cancelled: &CancellationToken,
    ) -> Vec<Error> {
        let client = self.client();
        let plans = match self.plan(&client, config, target).await {
            Ok(plans) => plans,
            Err(error) => return vec![error],
        };
        if let Some(cloud) = &mut self.cloud {
            cloud.apply(config, &self.machines);
        }
        let machines = Arc::clone(&self.machines);
        let maintenance = OptionFuture::from(self.maintenance.take().map(|it| it.start(&machines)));
        tokio::join!(maintenance, self.apply_plans(&client, config, plans, cancelled)).1
    }

    async fn apply_plans(
        &mut self,
        client: &Client,
        config: &Config,
        plans: BTreeMap<Resource, Saved>,
        cancelled: &CancellationToken,
    ) -> Vec<Error> {
        let mut errors: Vec<Error> = Vec::new();
        for (resource, shown) in plans {
            if cancelled.is_cancelled() || errors.iter().any(|it| it.resource == Resource::Etcd) {
                break;
            }
            let etcd = self.resources[&Resource::Etcd].stored.as_ref();
            let arguments = self.config(config, resource, etcd);
            let has_destroyed = self.cloud.as_ref().is_some_and(|it| it.has_destroyed);
            let terraform = self.resources.get_mut(&resource).unwrap();
            let applied = async {
                // Terraform plans again with the values that are known by now.
                let planned = terraform.plan(client, &arguments).await;
                let is_too_late = planned.is_err() && has_destroyed;
                assert!(!is_too_late, "refused after machines were destroyed: {planned:?}");
                let planned = planned?;
                let (first, second) = (&shown.state, &planned.state);
                assert!(
                    is_consistent(first, second),
                    "inconsistent final plan:\n{first:?}\n{second:?}"
                );
                let context = cancellable(cancelled.clone());
                terraform.apply_plan(client, &arguments, &planned, &context).await
            };
            errors.extend(Box::pin(applied).await.err().map(|text| Error { resource, text }));
        }
        errors
    }

    /// Returns true if the apply restores the data of a chosen member. That restore stops a cluster that has a quorum.
    fn begins_restore_from_member(&self, config: &Config) -> bool {
        let planned = self.config(config, Resource::Etcd, None);
        let of = |it: &Datum, name: &str| it.get("restore")?.get(name).cloned();
        of(&planned, "member").is_some_and(|it| !it.is_null())
            && of(&planned, "generation")
                != self.state(Resource::Etcd).and_then(|it| of(it, "generation"))
    }

    fn state(&self, resource: Resource) -> Option<&Datum> {
        Some(&self.resources[&resource].stored.as_ref()?.state)
    }

    fn control_plane(&self, attribute: &str) -> Option<&str> {
        self.state(Resource::ControlPlane)?.get(attribute)?.as_str()
    }
}

impl InMemory {
    fn new() -> Self {
        let binaries = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
        let files = binaries.iter().map(|it| format!("v1.34.4/bin/linux/amd64/{it}"));
        let files = files.chain(["etcd-v3.6.16-linux-amd64.tar.gz".to_owned()]);
        let checksums: serde_json::Map<_, _> =
            files.map(|it| (it, Json::from("a".repeat(64)))).collect();
        let provider =
            json!({"artifacts": {"checksums": checksums}, "recovery_identity": IDENTITY});
        let directory = tempfile::tempdir().unwrap();
        let resources = [
            (Resource::Etcd, erase_resource(OnHosts(EtcdCluster))),
            (Resource::Backup, erase_resource(OnHosts(EtcdBackup))),
            (Resource::ControlPlane, erase_resource(OnHosts(ControlPlane))),
        ];
        let resources = resources.map(|(name, it)| (name, Terraform::new(it, provider.clone())));
        let addresses: Vec<_> = (1..=MACHINES).map(|it| address(Machine(it))).collect();
        let machines = Machines::new(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        machines.programs().kubernetes.skips_delays = true;
        let runtime =
            Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let workspace =
            Workspace { machines, resources: resources.into(), cloud: None, maintenance: None };
        Self { runtime, workspace, replaced: 0, directory }
    }

    fn notice_loss(&self) {
        self.with_stack(|it| it.done("lose a machine"));
        self.with_stack(|it| it.violations().clear());
    }

    fn with_stack<T>(&self, action: impl FnOnce(&mut Stack) -> T) -> T {
        let _clock = self.runtime.enter();
        action(&mut self.workspace.machines.programs())
    }
}

impl System for InMemory {
    const MAX_NODES: usize = 3;
    const MOVES_KEYS: bool = true;

    fn apply(
        &mut self,
        config: &Config,
        target: Option<Resource>,
        interrupt: Option<Interrupt>,
    ) -> Outcome {
        // Most applies have a few dozen changes, and the longest have several hundred.
        let changes = interrupt.map_or(usize::MAX / 2, |it| it.progress.pow(2) / 60);
        let before = self.workspace.machines.changes().len();
        let cancelled = self.workspace.machines.cancels_after(changes);
        self.workspace.resources.values_mut().for_each(|it| it.warnings.clear());
        let stops_all_members = self.workspace.begins_restore_from_member(config);
        let apply = Box::pin(self.workspace.apply(config, target, &cancelled));
        let errors = if interrupt.is_some_and(|it| it.kills) {
            self.runtime.block_on(cancelled.run_until_cancelled(apply)).unwrap_or_default()
        } else {
            self.runtime.block_on(apply)
        };
        if stops_all_members {
            self.with_stack(|it| it.violations().retain(|it| !it.contains("members are left")));
        }
        if std::env::var_os("CHANGES").is_some() {
            let _clock = self.runtime.enter();
            eprintln!(
                "apply {config}\n  {}",
                self.workspace.machines.changes()[before..].join("\n  ")
            );
        }
        let warnings = &self.workspace.resources[&Resource::ControlPlane].warnings;
        match errors[..] {
            _ if cancelled.is_cancelled() => Outcome::Interrupted,
            [] if warnings.contains(Postponed::TITLE) => Outcome::Postponed,
            [] => Outcome::Done,
            _ => Outcome::Failed(errors),
        }
    }

    fn plan_is_empty(&mut self, config: &Config, target: Option<Resource>) -> Result<(), String> {
        // `terraform plan` does not save what its refresh has found.
        let mut copy = self.workspace.clone();
        let plans =
            self.runtime.block_on(async { copy.plan(&copy.client(), config, target).await });
        let Some((resource, planned)) = plans.map_err(|it| it.text)?.pop_first() else {
            return Ok(());
        };
        let before = |name: &str| copy.state(resource)?.get(name);
        let changes = planned.state.entries().into_iter().flatten();
        let changes = changes.filter(|(name, it)| before(name) != Some(it)).map(|it| it.0);
        Err(format!(
            "{resource:?} changes {:?}: {:?}",
            changes.collect::<Vec<_>>(),
            before("drift")
        ))
    }

    fn import(&mut self, _: &Config, resource: Resource, from: Machine) -> Result<(), String> {
        let Workspace { machines, resources, .. } = &mut self.workspace;
        let id = resource.import_id(&address(from));
        self.runtime.block_on(resources.get_mut(&resource).unwrap().import(machines, &id))
    }

    fn lose_state(&mut self) {
        self.workspace.resources.values_mut().for_each(|it| it.stored = None);
    }

    fn recovery_bundle(&self) -> Option<String> {
        self.workspace.control_plane("recovery_bundle").map(str::to_owned)
    }

    fn destroy(&mut self, machine: Machine) {
        switch_off(self.workspace.machines.host(&address(machine)));
        self.notice_loss();
    }

    fn reinstall(&mut self, machine: Machine) {
        self.replaced += 1;
        let machines = &self.workspace.machines;
        machines.host(&address(machine)).rebuild(&format!("replacement {}", self.replaced));
        self.notice_loss();
    }

    fn files(&self, machine: Machine, directory: &str) -> BTreeMap<String, Vec<u8>> {
        let host = self.workspace.machines.host(&address(machine));
        if host.is_unreachable() { BTreeMap::new() } else { host.files_below(directory) }
    }

    fn safe_place(&self) -> PathBuf {
        self.directory.path().to_owned()
    }

    fn secrets(&mut self, node: Machine) -> Result<BTreeSet<String>, String> {
        let ca = self.workspace.control_plane("ca_certificate").unwrap_or_default();
        self.with_stack(|it| {
            it.answers(&self.workspace.machines.hosts, &address(node), ca)?;
            Ok(it.kubernetes.secret_names())
        })
    }

    fn write_secret(&mut self, node: Machine, name: &str) -> Result<(), String> {
        self.with_stack(|it| {
            it.kubernetes.write_secret(&address(node), name);
            it.started.clear();
        });
        Ok(())
    }

    fn token(&mut self, node: Machine) -> Result<String, String> {
        self.with_stack(|it| it.token(&address(node))).ok_or("no signing key".to_owned())
    }

    fn accepts(&mut self, machine: Machine, credential: &Credential) -> bool {
        self.with_stack(|it| it.accepts(&address(machine), credential))
    }

    fn accepted_meanwhile(&mut self, credential: &Credential) -> bool {
        self.with_stack(|it| it.started.iter().any(|server| server.accepts(credential)))
    }

    fn hazards(&mut self) -> Option<&mut dyn Hazards> {
        self.workspace.cloud.is_some().then_some(self)
    }

    fn has_no_violations(&mut self) -> Result<(), String> {
        let _clock = self.runtime.enter();
        self.workspace.machines.violations().pop().map_or(Ok(()), Err)
    }
}
