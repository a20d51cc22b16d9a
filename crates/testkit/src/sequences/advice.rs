//! The operator's reading of a refusal. A refusal that is not listed here fails the sequence.

use super::operator::Operator;
use super::{Config, Error, Key, Machine, Resource, System};

/// The words of the refusal to remove a member that an API server needs. It comes when that removal is next, possibly after other changes.
pub(super) const MEMBER_IS_NEEDED: &str = "is the last etcd member that the API server";

/// Part of the refusal to create etcd on a host that has only half of a CA. An apply leaves such a host behind if it is killed while it
/// copies the CA to a new member.
const HALF_OF_CA: &str = "still has the CA key without its certificate";

/// Returns the first number after `words` in a text.
fn number_after(text: &str, words: &str) -> Option<u32> {
    let (_, rest) = text.split_once(words)?;
    rest.split(|it: char| !it.is_ascii_digit()).find(|it| !it.is_empty())?.parse().ok()
}

impl<S: System> Operator<S> {
    /// Does what an error says: edits the last of the `pending` configurations, adds one to apply before it, or imports.
    pub(super) fn follow_advice(
        &mut self,
        error: &Error,
        pending: &mut Vec<Config>,
    ) -> Result<(), String> {
        let Error { resource, text } = error;
        if self.follow_hazard_advice(text, pending) {
            return Ok(());
        }
        let config = pending.last_mut().unwrap();
        let ca = if *resource == Resource::Etcd { Key::EtcdCa } else { Key::Ca };
        let last_applied = self.history.last().unwrap_or(&self.config);

        if text.contains("`terraform import ") {
            return self.import(*resource);
        } else if let Some((key, number)) = Self::rotation_number(error) {
            config.rotations.insert(key, number);
        } else if text.contains("Set it to true for this apply") {
            let is_of_tokens = text.contains("service_account_key");
            config.ended.remove(&if is_of_tokens { Key::ServiceAccount } else { ca });
        } else if text.contains("a rotation is not finished") {
            let mut first = config.clone();
            for key in Key::ALL.into_iter().filter(|it| it.ended_with() == Some(ca)) {
                first.rotations.insert(key, last_applied.generation(key));
            }
            first.ended.insert(ca);
            pending.push(first);
        } else if text.contains("apply both etcd and the control plane, then set it to false") {
            let mut first = config.clone();
            first.ended.remove(&ca);
            pending.push(first);
        } else if text.contains("keep one of them") {
            let mut earlier = self.history.iter().rev().flat_map(|it| it.hosts(*resource));
            let is_new = |it: &Machine| config.hosts(*resource).values().any(|new| new == it);
            let present = earlier.find(|it| !is_new(it.1) && self.has_keys(*it.1, *resource));
            let (key, present) = present.ok_or("no earlier host can be kept")?;
            let mut first = config.clone();
            // The present host keeps its key meanwhile, so its successor needs another one at first.
            if let Some(successor) = first.hosts_mut(*resource).remove(key) {
                first.hosts_mut(*resource).insert('z', successor);
                pending.push(first.clone());
            }
            first.hosts_mut(*resource).insert(*key, *present);
            pending.push(first);
        } else if text.contains(MEMBER_IS_NEEDED) {
            let mut earlier = self.history.iter().rev().flat_map(|it| &it.members);
            let needed = earlier.find(|(key, machine)| {
                text.contains(&format!("keep the member {key} "))
                    && !config.members.values().any(|kept| kept == *machine)
                    && self.has_keys(**machine, Resource::Etcd)
            });
            let (key, machine) = needed.ok_or("the member is not among the removed ones")?;
            let mut first = config.clone();
            first.members.insert(*key, *machine);
            pending.push(first);
        } else if text.contains("would leave only one that serves") {
            let nodes = config.nodes.len();
            config.nodes.retain(|_, machine| !self.destroyed.contains(machine));
            if config.nodes.len() == nodes {
                return Err("no node in the configuration is dead".to_owned());
            }
        } else if let Some(generation) = number_after(text, "the restore of generation ") {
            config.restore = self.restores.get(&generation).cloned();
        } else if let Some(generation) = number_after(text, "raise `restore.generation` to ") {
            for machine in last_applied.members.values() {
                if !config.all_hosts().values().any(|it| it == machine) {
                    self.system.reinstall(*machine);
                }
            }
            let restore = config.restore.as_mut().ok_or("no restore is set")?;
            let secrets = self.unchecked_restores.get(&restore.generation).cloned();
            restore.generation = generation;
            restore.discard_current_data = true;
            self.unchecked_restores.extend(secrets.map(|it| (generation, it)));
            self.restores.insert(generation, restore.clone());
        } else if text.contains("apply that configuration again") {
            let interrupted = self.history.iter().rfind(|it| {
                it.members.values().any(|machine| {
                    !config.members.values().any(|kept| kept == machine)
                        && self.has_keys(*machine, Resource::Etcd)
                })
            });
            let members = interrupted.ok_or("no apply has added a member")?.members.clone();
            let first = Config { members, ..config.clone() };
            pending.push(first);
        } else if text.contains("etcd cluster was not created") && text.contains(HALF_OF_CA) {
            for machine in config.members.values() {
                self.system.reinstall(*machine);
            }
        } else if text.contains("The restore generation is lower than before") {
            config.restore = None;
        } else if text.contains("set `restore.clients_stopped = true`") {
            config.restore.iter_mut().for_each(|it| it.clients_stopped = true);
        } else {
            return Err("the operator cannot follow this error".to_owned());
        }
        Ok(())
    }

    /// Returns the rotation number that an error asks for.
    fn rotation_number(Error { resource, text }: &Error) -> Option<(Key, u32)> {
        Key::ALL.into_iter().filter(|it| it.resource() == *resource).find_map(|key| {
            let name = key.attribute();
            // The bundle is the latest one, so a target has kept this number from being applied.
            let unapplied = number_after(text, &format!("sealed before `rotations.{name}` was "));
            let number = number_after(text, &format!("`rotations.{name}` to "));
            Some((key, number.or(unapplied.map(|it| it - 1))?))
        })
    }
}
