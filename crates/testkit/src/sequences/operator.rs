//! The operator: edits the configuration, applies it, follows the advice of refusals, and remembers what should exist.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::advice::MEMBER_IS_NEEDED;
use super::config::Restore;
use super::credentials::Held;
use super::step::{AfterInterrupt, Layout, Manner, Operation, Step};
use super::{Config, Counts, Error, Interrupt, Key, Kind, Machine, Outcome, Resource, System};

/// The largest number of refusals in one step. More means that the advice leads in a circle.
const MAX_REFUSALS: usize = 10;

/// The copy of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) file: PathBuf,
    pub(super) secrets: BTreeSet<String>,
}

/// How much of the configuration is known to be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Applied {
    All,
    /// Everything, except for rotations in resources that a target left out.
    AllHosts,
    /// An apply was interrupted.
    Unknown,
}

pub(super) struct Operator<S> {
    pub(super) system: S,
    pub(super) layout: Layout,
    pub(super) config: Config,
    /// The configuration before the last edit. None: hosts were lost since.
    pub(super) before_edit: Option<Config>,
    /// Every configuration that was applied, completely or in part, the oldest first.
    pub(super) history: Vec<Config>,
    applied: Applied,
    pub(super) destroyed: BTreeSet<Machine>,
    pub(super) secrets: BTreeSet<String>,
    pub(super) credentials: Vec<Held>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The next check copies the newest snapshot.
    pub(super) wants_snapshot: bool,
    /// Every `restore` that was written, by generation.
    pub(super) restores: BTreeMap<u32, Restore>,
    /// The Secrets in each restore since the last check, by generation.
    pub(super) unchecked_restores: BTreeMap<u32, BTreeSet<String>>,
    /// The Secrets in each restore that was taken back before it had an effect. Its generation still restores when it is applied again.
    pub(super) abandoned_restores: BTreeMap<u32, BTreeSet<String>>,
    /// The number of refusals so far.
    refusals: usize,
    pub(super) log: Vec<String>,
}

/// Returns the directory with the keys and certificates of a resource on its hosts.
pub(super) fn certificates(resource: Resource) -> &'static str {
    if resource == Resource::ControlPlane { "/etc/kubernetes-prod/pki" } else { "/etc/etcd-prod" }
}

impl<S: System> Operator<S> {
    pub(super) fn new(system: S, layout: Layout) -> Self {
        Self {
            system,
            layout,
            config: Config::default(),
            before_edit: None,
            history: Vec::new(),
            applied: Applied::Unknown,
            destroyed: BTreeSet::new(),
            secrets: BTreeSet::new(),
            credentials: Vec::new(),
            snapshots: Vec::new(),
            wants_snapshot: false,
            restores: BTreeMap::new(),
            unchecked_restores: BTreeMap::new(),
            abandoned_restores: BTreeMap::new(),
            refusals: 0,
            log: vec![format!("{layout:?}")],
        }
    }

    /// Creates the cluster, and takes a snapshot with a Secret in it.
    pub(super) fn create(&mut self) -> Result<(), String> {
        let Layout { members, nodes, .. } = self.layout;
        self.grow(Resource::Etcd, members).and(self.grow(Resource::ControlPlane, nodes)).unwrap();
        self.settle()?;
        self.request_snapshot();
        self.apply(Some(Resource::Backup), None)?;
        self.check(Some(Resource::Backup))
    }

    /// Finishes what a target or an interrupt has left, and checks the result.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        if self.applied == Applied::All {
            return Ok(());
        }
        self.apply_and_check()
    }

    fn apply_and_check(&mut self) -> Result<(), String> {
        self.apply(None, None)?;
        self.applied = Applied::All;
        self.check(None)
    }

    /// Performs a step and checks the result. Returns false if the step does not apply to this cluster.
    pub(super) fn perform(&mut self, step: Step, counts: &mut Counts) -> Result<bool, String> {
        let Step { operation, manner, hand_edit } = step;
        // The bundle in the state is current only after an apply has finished.
        if matches!(operation, Operation::LoseHosts { .. }) && self.applied == Applied::Unknown {
            self.settle()?;
        }
        if self.applied == Applied::All && self.config.lost_hosts.is_empty() {
            self.history = vec![self.config.clone()];
        }
        let (before, refusals) = (self.config.clone(), self.refusals);
        let is_edited = hand_edit.is_some_and(|it| self.edit_by_hand(it));
        self.log.push(format!("{operation:?}, {manner:?}"));
        let Some(mut kinds) = self.begin(operation)? else {
            self.log.pop();
            self.config = before;
            // The edit is a step of its own then.
            return if is_edited { self.apply_and_check().map(|()| true) } else { Ok(false) };
        };
        kinds.extend(is_edited.then_some(Kind::HandEdit));
        let is_loss =
            matches!(operation, Operation::LoseHosts { .. } | Operation::LoseState { .. });
        self.before_edit = (!is_loss).then_some(before);
        match manner {
            Manner::Plain => self.apply_and_check()?,
            Manner::Target(target) => {
                kinds.push(Kind::Target);
                self.apply_target(target, operation)?;
            }
            Manner::Interrupted(interrupt, then) => {
                kinds.extend(self.apply_interrupted(interrupt, then)?);
            }
            Manner::DuringMaintenance(pick) => {
                kinds.push(Kind::SecondApply);
                let members = &self.config.members;
                let stopped = pick.among(members.values().copied()).filter(|_| 3 <= members.len());
                self.hazards().maintain_meanwhile(stopped);
                self.apply_and_check()?;
            }
        }
        for kind in kinds {
            let count = counts.0.entry(kind).or_default();
            *(if refusals == self.refusals { &mut count.accepted } else { &mut count.refused }) +=
                1;
        }
        Ok(true)
    }

    /// Applies with a target. Only a rotation can stay that way: the API servers must follow new members and restored data.
    fn apply_target(&mut self, target: Resource, operation: Operation) -> Result<(), String> {
        let is_rotation = matches!(operation, Operation::Rotate { .. } | Operation::EndRotation(_));
        self.apply(Some(target), None)?;
        if !is_rotation || self.applied == Applied::Unknown {
            return self.apply_and_check();
        }
        self.applied = Applied::AllHosts;
        self.check(Some(target))
    }

    /// Returns the kinds that the step also counts for.
    fn apply_interrupted(
        &mut self,
        interrupt: Interrupt,
        then: AfterInterrupt,
    ) -> Result<Vec<Kind>, String> {
        if self.apply(None, Some(interrupt))? {
            self.applied = Applied::All;
            return self.check(None).map(|()| Vec::new());
        }
        self.applied = Applied::Unknown;
        let mut kinds = vec![Kind::Interrupt];
        match (then, &mut self.before_edit) {
            (AfterInterrupt::MoveOn, Some(_)) => {
                self.wants_snapshot = false;
                return Ok(kinds);
            }
            (AfterInterrupt::TakeBack, Some(before)) => {
                std::mem::swap(before, &mut self.config);
                self.wants_snapshot = false;
                kinds.push(Kind::TakeBack);
            }
            _ => {}
        }
        self.apply_and_check().map(|()| kinds)
    }

    /// Applies until the configuration is reached, following the advice of each refusal. Returns false after an interrupt.
    pub(super) fn apply(
        &mut self,
        target: Option<Resource>,
        interrupt: Option<Interrupt>,
    ) -> Result<bool, String> {
        // Advice may ask for other configurations to be applied first. The last one is next.
        let (mut pending, first_refusal) = (vec![self.config.clone()], self.refusals);
        let mut has_postponed = false;
        while let Some(config) = pending.last().cloned() {
            let is_last = pending.len() == 1;
            let (target, interrupt) = if is_last { (target, interrupt) } else { (None, None) };
            let keys_before = Resource::ALL.map(|it| self.keys_on_hosts(it));
            let option = target.map(|it| format!(" -target {it:?}")).unwrap_or_default();
            self.log.push(format!("  apply{option}: {config}"));
            let outcome = self.system.apply(&config, target, interrupt);
            // With hazards, Terraform itself destroys machines that have keys, and corruption shows only in the middle of an apply.
            let may_fail_late = self.system.hazards().is_some();
            let has_changed =
                |resource: Resource| keys_before[resource as usize] != self.keys_on_hosts(resource);
            if let Outcome::Failed(errors) = &outcome
                && let Some(Error { text, .. }) = errors.iter().find(|it| has_changed(it.resource))
                && !text.contains(MEMBER_IS_NEEDED)
                && !may_fail_late
            {
                return Err(format!("an apply failed after it had changed keys: {text}"));
            }
            if !matches!(outcome, Outcome::Failed(_)) || has_changed(Resource::Etcd) {
                let is_complete = matches!(outcome, Outcome::Done);
                self.credentials.iter_mut().for_each(|it| it.follow(&config, target, is_complete));
                self.remember(config.clone(), target);
            }
            match outcome {
                Outcome::Done => (self.config, has_postponed) = (pending.pop().unwrap(), false),
                Outcome::Postponed => {
                    self.log.push("    postponed".to_owned());
                    if std::mem::replace(&mut has_postponed, true) {
                        return Err("the second apply has postponed work again".to_owned());
                    }
                }
                Outcome::Interrupted => {
                    self.log.push("    interrupted".to_owned());
                    self.config = config;
                    return Ok(false);
                }
                Outcome::Failed(errors) => {
                    self.refusals += 1;
                    self.log.push(format!("    {:?}: {}", errors[0].resource, errors[0].text));
                    if first_refusal + MAX_REFUSALS < self.refusals {
                        return Err("following the advice does not end the refusals".to_owned());
                    }
                    self.follow_advice(&errors[0], &mut pending)?;
                }
            }
        }
        Ok(true)
    }

    /// Adds a configuration to the history, without the rotations that a target has left out.
    fn remember(&mut self, mut config: Config, target: Option<Resource>) {
        for key in Key::ALL.into_iter().filter(|it| !it.resource().is_included_in(target)) {
            config.rotations.insert(key, self.history.last().map_or(1, |it| it.generation(key)));
        }
        if let Some(restore) = &config.restore {
            self.unchecked_restores
                .extend(self.abandoned_restores.remove_entry(&restore.generation));
        }
        self.history.push(config);
    }

    pub(super) fn has_keys(&self, machine: Machine, resource: Resource) -> bool {
        !self.system.files(machine, certificates(resource)).is_empty()
    }

    /// Returns the keys and certificates of a resource on all machines.
    fn keys_on_hosts(&self, resource: Resource) -> Vec<BTreeMap<String, Vec<u8>>> {
        let machines = (1..=super::MACHINES).map(Machine).filter(|_| resource != Resource::Backup);
        machines.map(|it| self.system.files(it, certificates(resource))).collect()
    }
}
