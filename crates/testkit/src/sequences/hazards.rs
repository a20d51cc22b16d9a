//! The operations of a system with [`Hazards`], and the advice that only they lead to.

use super::config::Origin;
use super::operator::Operator;
use super::step::{Loss, Pick, Source};
use super::{Config, Error, Hazards, Key, Kind, Machine, Resource, System};

/// The words of the refusal to destroy too many machines.
const MAY_DESTROY: &str = "Terraform may destroy the machines of";

impl<S: System> Operator<S> {
    /// Returns the hazards. Only a system that has them gets the steps that need them.
    pub(super) fn hazards(&mut self) -> &mut dyn Hazards {
        self.system.hazards().unwrap()
    }

    /// Replaces machines without asking whether that is safe. The plan decides: once it has passed, the sequence fails unless the
    /// Secrets and keys come back.
    pub(super) fn replace_machines(
        &mut self,
        (extent, keeps_keys): (Loss, bool),
        source: Source,
        has_bundle: bool,
        pick: Pick,
    ) -> Option<Vec<Kind>> {
        let (before, restores) = (self.config.clone(), self.restores.clone());
        // A machine without `instance_id` is the operator's own responsibility.
        let old = self.select(extent, pick).filter(|_| before.kept.is_empty())?;
        old.keys().try_for_each(|key| self.replace(*key, keeps_keys))?;
        let staying = |resource| {
            let hosts = before.hosts(resource).iter();
            hosts.filter(|it| !old.contains_key(it.0)).map(|it| *it.1).collect::<Vec<_>>()
        };
        let (members, nodes) = (staying(Resource::Etcd), staying(Resource::ControlPlane));
        let has_quorum = before.members.len() < 2 * members.len();
        if !has_quorum {
            self.choose_source(source, &members, pick);
        }
        if nodes.is_empty() && has_bundle {
            self.config.recover_from = self.system.recovery_bundle();
        }

        let config = self.config.clone();
        if let Err(Error { text, .. }) = self.hazards().plan(&config) {
            self.log.push(format!("  plan: {config}\n      refused: {text}"));
            (self.config, self.restores) = (before, restores);
            self.unchecked_restores.clear();
            return Some(Vec::new());
        }
        if members.is_empty() {
            // The CA of etcd was only on its hosts. Its clients need certificates of the new one.
            self.credentials.retain(|it| it.credential.signer != Key::EtcdCa);
        }
        let is_minority = has_quorum && !nodes.is_empty();
        Some(vec![if is_minority { Kind::ReplaceMachines } else { Kind::ReplaceMajority }])
    }

    fn choose_source(&mut self, source: Source, staying: &[Machine], pick: Pick) {
        let current = self.secrets.clone();
        match source {
            Source::Nothing => {}
            Source::Survivor => self.request_restore(None, true),
            Source::Copy => self.request_restore(pick.among(self.snapshots.clone()), true),
            Source::Directory => {
                let secrets = self.hazards().newest_snapshot(staying).unwrap_or(current);
                self.set_restore(Origin::Latest, secrets, true);
            }
            Source::MissingFile => {
                let file = self.system.safe_place().join("missing.db");
                self.set_restore(Origin::File(file), current, true);
            }
        }
    }

    /// Returns None if the cluster has no majority besides the member, or if no machine is left.
    pub(super) fn corrupt(
        &mut self,
        member: Pick,
        is_checked: bool,
        replaced: Option<Pick>,
    ) -> Option<()> {
        let members = Some(self.config.members.clone()).filter(|it| 3 <= it.len())?;
        if let Some(pick) = replaced {
            self.replace(pick.among(members.keys().copied())?, false)?;
        }
        self.hazards().corrupt(member.among(members.into_values())?, is_checked);
        Some(())
    }

    /// Takes both snapshots, and sets `restore` to `latest`.
    pub(super) fn jump_clocks(&mut self) -> Result<(), String> {
        self.hazards().advance_clocks();
        for name in ["with-wrong-clock", "with-right-clock"] {
            let name = format!("{name}-{}", self.log.len());
            self.system.write_secret(self.first(Resource::ControlPlane), &name)?;
            self.secrets.insert(name);
            self.request_snapshot();
            self.apply(Some(Resource::Backup), None)?;
        }
        self.wants_snapshot = false;
        self.set_restore(Origin::Latest, self.secrets.clone(), true);
        Ok(())
    }

    /// Fails if a member still has wrong data after an apply.
    pub(super) fn check_data(&mut self) -> Result<(), String> {
        let Some(hazards) = self.system.hazards() else { return Ok(()) };
        let corrupt = self.config.members.iter().find(|it| hazards.is_corrupt(*it.1));
        corrupt.map_or(Ok(()), |(key, _)| Err(format!("{key} has wrong data")))
    }

    /// Does what an error about a hazard says. Returns false if the error is of another kind.
    pub(super) fn follow_hazard_advice(&mut self, text: &str, pending: &mut Vec<Config>) -> bool {
        if self.system.hazards().is_none() {
            return false;
        }
        let mut config = pending.pop().unwrap();
        let (applied, mut first) = (self.history[0].clone(), None);
        if text.contains(MAY_DESTROY) {
            let leaves = |resource: Resource| {
                let (was, is) = (applied.hosts(resource), config.hosts(resource));
                was.iter()
                    .filter(|it| is.get(it.0) != Some(it.1))
                    .map(|(key, it)| (*key, *it))
                    .collect::<Vec<_>>()
            };
            let leaving = [leaves(Resource::Etcd), leaves(Resource::ControlPlane)].concat();
            let (running, gone): (Vec<_>, Vec<_>) = leaving.into_iter().partition(|it| {
                Resource::ALL.into_iter().any(|resource| self.has_keys(it.1, resource))
            });
            config.lost_hosts.extend(gone.iter().map(|it| it.0));
            config.kept.extend(running.iter().map(|it| it.1));
            first = gone.is_empty().then(|| Config { kept: config.kept.clone(), ..applied });
        } else if text.contains("the `member` whose data to keep") {
            let mut members =
                config.members.iter().filter(|it| applied.members.get(it.0) == Some(it.1));
            let intact = members.find(|it| !self.hazards().is_corrupt(*it.1)).map(|it| *it.0);
            self.set_restore(Origin::Survivor(intact), self.secrets.clone(), false);
            config.restore.clone_from(&self.config.restore);
        } else if !text.contains("the new plan will show this step") {
            pending.push(config);
            return false;
        }
        pending.extend([config].into_iter().chain(first));
        true
    }
}
