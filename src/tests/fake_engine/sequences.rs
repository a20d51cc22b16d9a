//! [Random sequences of operations](testkit::sequences) on hosts in memory.
//!
//! Here they also check that an apply succeeds unless its plan has warned.
//!
//! `CHANGES=1` in the environment prints each change that an apply makes.

mod careless;
mod hazards;
mod poisoned;
mod workspace;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use planner::control_plane::Postponed;
use tempfile::TempDir;
use testkit::hosts::FakeHost;
use testkit::sequences::{
    self, Config, Credential, Hazards, Interrupt, Kind, MACHINES, Machine, Outcome, Resource,
    System,
};
use tokio::runtime::{Builder, Runtime};

use self::workspace::Workspace;
use crate::drivers::fake::machines::SimulatedPrograms as _;
use crate::drivers::fake::stack::Stack;

/// The largest number of runs that shorten a failing sequence.
const RETRIES: usize = 40;

mod soak {
    use super::*;

    /// Each of these seeds has found a fault. They run without retries, which would exceed the time limit of the test.
    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
    fn passes_fixed_sequences() {
        sequences::run([2, 5, 19, 21, 49, 66, 150, 274, 380, 482, 495, 642], 0, InMemory::new);
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
    fn passes_even_seeds_below_1000() {
        sequences::run((0..1000).step_by(2), RETRIES, InMemory::new)
            .assert_kinds_succeed(&Kind::ORDINARY, 30);
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
    fn passes_odd_seeds_below_1000() {
        sequences::run((1..1000).step_by(2), RETRIES, InMemory::new)
            .assert_kinds_succeed(&Kind::ORDINARY, 30);
    }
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

struct InMemory {
    /// A runtime whose clock advances whenever all tasks wait.
    runtime: Runtime,
    workspace: Workspace,
    /// The number of machines that were replaced.
    replaced: usize,
    /// The directory with the copies of snapshots.
    directory: TempDir,
}

impl InMemory {
    fn new() -> Self {
        let runtime =
            Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let (workspace, directory) = (Workspace::new(), tempfile::tempdir().unwrap());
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
        // No refresh can see wrong data before etcd has raised an alarm.
        let has_wrong_data = self
            .hazards()
            .is_some_and(|it| (1..=MACHINES).any(|machine| it.is_corrupt(Machine(machine))));
        let surprises = self.workspace.surprises.len();
        let apply = Box::pin(self.workspace.apply(config, target, &cancelled));
        let errors = if interrupt.is_some_and(|it| it.kills) {
            self.runtime.block_on(cancelled.run_until_cancelled(apply)).unwrap_or_default()
        } else {
            self.runtime.block_on(apply)
        };
        if has_wrong_data {
            self.workspace.surprises.truncate(surprises);
        }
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

    fn restart_with(&mut self, machine: Machine, unit: &str, name: &str, value: &str) -> bool {
        let _clock = self.runtime.enter();
        let host = self.workspace.machines.host(&address(machine));
        let runs = host.runs(unit) && !host.is_unreachable();
        if runs {
            host.restart_with(unit, name, value);
            self.workspace.machines.forgive();
        }
        runs
    }

    fn started_with(&self, machine: Machine, text: &str) -> Vec<String> {
        self.workspace.machines.host(&address(machine)).started_with(text)
    }

    fn hazards(&mut self) -> Option<&mut dyn Hazards> {
        self.workspace.cloud.is_some().then_some(self)
    }

    fn has_no_violations(&mut self) -> Result<(), String> {
        let _clock = self.runtime.enter();
        self.workspace
            .machines
            .violations()
            .pop()
            .or(self.workspace.surprises.pop())
            .map_or(Ok(()), Err)
    }
}
