//! The edit of the configuration that each operation consists of.

use std::collections::BTreeSet;

use super::config::{Origin, Restore};
use super::credentials::Expectation;
use super::operator::{Operator, Snapshot};
use super::step::{Operation, Pick};
use super::{Config, Key, Kind, MACHINES, Machine, Resource, System};

impl<S: System> Operator<S> {
    /// Edits the configuration, or breaks things. Returns the kinds that the operation counts for, or None if it does not apply.
    pub(super) fn begin(&mut self, operation: Operation) -> Result<Option<Vec<Kind>>, String> {
        self.config.lost_hosts.clear();
        self.config.kept = &self.config.kept & &self.config.machines();
        let kind = match operation {
            Operation::Scale(resource, pick) => self.scale(resource, pick).map(|()| Kind::Scale),
            Operation::ReplaceHost { host, keeps_key } => {
                let key = host.among(self.config.all_hosts().into_keys()).unwrap();
                self.replace(key, keeps_key).map(|()| Kind::ReplaceHost)
            }
            Operation::Rotate { key, is_careless } => {
                self.config.rotations.insert(key, self.config.generation(key) + 1);
                if let Some(ending) = key.ended_with().filter(|_| !is_careless) {
                    self.config.ended.remove(&ending);
                }
                Some(Kind::Rotate(key))
            }
            Operation::EndRotation(pick) => self.end_rotation(pick).map(Kind::EndRotation),
            Operation::Snapshot => {
                self.request_snapshot();
                Some(Kind::Snapshot)
            }
            Operation::Restore(pick) => {
                self.request_restore(pick.among(self.snapshots.clone()), true);
                Some(Kind::Restore)
            }
            Operation::TakeBack => self.before_edit.take().map(|before| {
                self.config = before;
                Kind::TakeBack
            }),
            Operation::LoseState { imports_first } => {
                self.lose_state(if imports_first { &Resource::ALL } else { &[] })?;
                Some(Kind::LoseState)
            }
            Operation::LoseHosts { hosts, replacement, loses_state, pick } => {
                return self.lose_hosts(hosts, replacement, loses_state, pick);
            }
            Operation::ReplaceMachines { hosts, keeps_keys, source, has_bundle, pick } => {
                return Ok(self.replace_machines((hosts, keeps_keys), source, has_bundle, pick));
            }
            Operation::Corrupt { member, is_checked, replaced } => {
                self.corrupt(member, is_checked, replaced).map(|()| Kind::Corrupt)
            }
            Operation::ClockJump => Some(self.jump_clocks().map(|()| Kind::ClockJump)?),
        };
        Ok(kind.map(|it| vec![it]))
    }

    fn scale(&mut self, resource: Resource, pick: Pick) -> Option<()> {
        let sizes =
            if resource == Resource::Etcd { vec![1, 3] } else { (1..=S::MAX_NODES).collect() };
        let hosts = self.config.hosts_mut(resource);
        let size = pick.among(sizes.into_iter().filter(|it| *it != hosts.len()))?;
        while size < hosts.len() {
            hosts.remove(&pick.among(hosts.keys().copied())?);
        }
        self.grow(resource, size)
    }

    /// Adds hosts to a resource until it has `size`. None: no machine is left.
    pub(super) fn grow(&mut self, resource: Resource, size: usize) -> Option<()> {
        while self.config.hosts(resource).len() < size {
            let mut shared = self.config.all_hosts();
            shared.retain(|key, _| {
                self.layout.is_stacked && !self.config.hosts(resource).contains_key(key)
            });
            let (key, machine) = shared.pop_first().or_else(|| self.spare_host())?;
            self.config.hosts_mut(resource).insert(key, machine);
        }
        Some(())
    }

    /// Moves a host to a spare machine. None: no machine is left.
    pub(super) fn replace(&mut self, key: char, keeps_key: bool) -> Option<()> {
        let (new_key, machine) = self.spare_host()?;
        for hosts in [&mut self.config.members, &mut self.config.nodes] {
            if hosts.remove(&key).is_some() {
                hosts.insert(if keeps_key && S::MOVES_KEYS { key } else { new_key }, machine);
            }
        }
        Some(())
    }

    /// Returns a key and a machine that are not in use. The machine may have been removed from the cluster earlier.
    fn spare_host(&self) -> Option<(char, Machine)> {
        let used: Vec<_> =
            self.history.iter().chain([&self.config]).flat_map(Config::all_hosts).collect();
        let key = ('a'..='z').find(|key| used.iter().all(|it| it.0 != *key))?;
        let is_spare =
            |it: &Machine| !self.destroyed.contains(it) && used.iter().all(|used| used.1 != *it);
        Some((key, (1..=MACHINES).map(Machine).find(is_spare)?))
    }

    fn end_rotation(&mut self, pick: Pick) -> Option<Key> {
        let open = self.credentials.iter().filter(|it| {
            let key = it.credential.signer;
            it.expectation == Expectation::Accepted
                && it.generation != self.config.generation(key)
                && self.config.trusts_previous(key)
        });
        let key = pick.among(open)?.credential.signer.ended_with()?;
        self.config.ended.insert(key);
        Some(key)
    }

    pub(super) fn request_snapshot(&mut self) {
        // An edit that was taken back may have used the next number already.
        self.config.snapshot_trigger = self.log.len().try_into().unwrap();
        self.wants_snapshot = true;
    }

    /// Sets `restore` to a snapshot, or without one to the data of a surviving member.
    pub(super) fn request_restore(&mut self, snapshot: Option<Snapshot>, discards: bool) {
        match snapshot {
            Some(it) => self.set_restore(Origin::File(it.file), it.secrets, discards),
            None => self.set_restore(Origin::Survivor(None), self.secrets.clone(), discards),
        }
    }

    /// Sets `restore` with the next generation. `secrets` are the Secrets that it must bring back.
    pub(super) fn set_restore(
        &mut self,
        origin: Origin,
        secrets: BTreeSet<String>,
        discards: bool,
    ) {
        let generation = self.restores.keys().last().unwrap_or(&0) + 1;
        self.unchecked_restores.insert(generation, secrets);
        let restore =
            Restore { generation, origin, discard_current_data: discards, clients_stopped: false };
        self.restores.insert(generation, restore.clone());
        self.config.restore = Some(restore);
    }
}
