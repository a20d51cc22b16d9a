//! Losses of hosts and of the state, and their remedies in the guide to disaster recovery.

use super::config::Hosts;
use super::operator::Operator;
use super::step::{Loss, Pick, Replacement};
use super::{Key, Kind, Resource, System};

impl<S: System> Operator<S> {
    /// Deletes the state, and imports these resources.
    pub(super) fn lose_state(&mut self, imported: &[Resource]) -> Result<(), String> {
        self.system.lose_state();
        imported.iter().try_for_each(|it| self.import(*it))
    }

    /// Imports a resource from one of the machines that it runs on.
    pub(super) fn import(&mut self, resource: Resource) -> Result<(), String> {
        // The configuration may name machines that an interrupted apply has not reached.
        let configs = self.history.iter().chain([&self.config]);
        let mut machines: Vec<_> = configs.flat_map(|it| it.hosts(resource).values()).collect();
        machines.retain(|it| self.has_keys(**it, resource));
        let mut result = Err("no machine has it".to_owned());
        for machine in machines {
            self.log.push(format!("  import {resource:?} from {machine:?}"));
            result = self.system.import(&self.config, resource, *machine);
            if result.is_ok() {
                break;
            }
        }
        result.map_err(|why| format!("cannot import {resource:?}: {why}"))
    }

    /// Loses hosts, and edits the configuration for the repair. Returns None if the cluster is too small for this loss.
    pub(super) fn lose_hosts(
        &mut self,
        extent: Loss,
        replacement: Replacement,
        loses_state: bool,
        pick: Pick,
    ) -> Result<Option<Vec<Kind>>, String> {
        let Some(lost) = self.select(extent, pick) else { return Ok(None) };
        let survivors = |hosts: &Hosts| hosts.keys().filter(|it| !lost.contains_key(it)).count();
        let (members, nodes) = (survivors(&self.config.members), survivors(&self.config.nodes));
        let has_quorum = self.config.members.len() < 2 * members;

        for (key, machine) in &lost {
            let keeps_key = replacement == Replacement::UnderSameKey;
            if replacement != Replacement::Reinstalled && self.replace(*key, keeps_key).is_some() {
                self.destroyed.insert(*machine);
                self.system.destroy(*machine);
            } else {
                self.system.reinstall(*machine);
            }
        }
        let mut kinds = vec![Kind::LoseHosts];
        if !has_quorum {
            let snapshot = pick.among(self.snapshots.clone()).filter(|_| members == 0);
            self.request_restore(snapshot, false);
        }
        if nodes == 0 {
            self.config.recover_from = Some(self.system.recovery_bundle().ok_or("no bundle")?);
            kinds.push(Kind::Recover);
        }
        if !has_quorum || nodes == 0 {
            self.config.lost_hosts = lost.into_keys().collect();
        }
        if loses_state {
            let mut imported = Resource::ALL.to_vec();
            imported.retain(|it| 0 < if *it == Resource::ControlPlane { nodes } else { members });
            self.lose_state(&imported)?;
            kinds.push(Kind::LoseState);
        }
        if members == 0 {
            // The CA of etcd was only on its hosts. Its clients need certificates of the new one.
            self.credentials.retain(|it| it.credential.signer != Key::EtcdCa);
        }
        Ok(Some(kinds))
    }

    pub(super) fn select(&self, loss: Loss, pick: Pick) -> Option<Hosts> {
        let (mut members, all) = (self.config.members.clone(), self.config.all_hosts());
        Some(match loss {
            Loss::OneHost => pick.among(all).into_iter().collect(),
            Loss::TwoMembers if members.len() < 3 => return None,
            Loss::TwoMembers => {
                members.remove(&pick.among(members.keys().copied())?);
                members
            }
            Loss::AllMembers => members,
            Loss::AllNodes => self.config.nodes.clone(),
            Loss::Everything => all,
        })
    }
}
