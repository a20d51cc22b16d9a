//! The effect of each step on the simulated fleet.

use super::world::{Peer, World, key_name};
use crate::etcd::*;

/// The extent to which a step takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The step completes.
    Whole,
    /// The step affects only the first host, or stops a process without starting it again.
    Half,
    /// The step has no effect.
    Nothing,
}

impl World {
    /// Performs the step to the extent given by `outcome`.
    ///
    /// # Errors
    /// Returns the invariant that the step would break.
    pub(super) fn perform(&mut self, step: &Step, outcome: Outcome) -> Result<(), String> {
        self.judge(step).map_err(|fault| format!("{fault}, by: {step}"))?;
        // The journal is written before the change.
        if let Step::Promote { member, .. } = step {
            self.last_voters.insert(*member);
        }
        if outcome == Outcome::Nothing {
            return Ok(());
        }
        let is_whole = outcome == Outcome::Whole;
        if is_whole {
            self.done.note(step);
        }
        let hosts = |world: &Self, hosts: &[Name]| -> Vec<usize> {
            let count = if is_whole { hosts.len() } else { 1 };
            let ats = hosts.iter().take(count).map(|it| world.at(it));
            ats.filter(|it| world.is_visible(*it)).collect()
        };
        match step {
            Step::TakeOwnership { hosts: names } => self.claim(hosts(self, names)),
            Step::CleanUp { hosts: names } => {
                for at in hosts(self, names) {
                    self.clean(at);
                }
            }
            Step::IssueCertificates { hosts: names } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.certificates = Certificates::Good;
                }
            }
            Step::InstallRelease { hosts: names, version } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.installed.insert(*version);
                }
            }
            Step::Prepare { hosts: names, version } => self.prepare(names, *version, is_whole),
            Step::Bootstrap { hosts: names } | Step::Start { hosts: names } => {
                for at in hosts(self, names) {
                    self.start(at);
                }
            }
            Step::RecordFormed { hosts: names } => {
                self.note_voters();
                let ring = self.living().map(|it| self.rings[it].id);
                for at in hosts(self, names) {
                    self.machines[at].formed = ring;
                    self.machines[at].facts.seeds = None;
                }
            }
            Step::Restart { host } | Step::StartLearner { host } => {
                let at = self.at(host);
                if self.is_visible(at) {
                    self.start(at);
                }
            }
            Step::Reconfigure { .. }
            | Step::MoveAside { .. }
            | Step::Decommission { .. }
            | Step::Purge { .. }
            | Step::Defragment { .. } => self.work_on_one(step, is_whole),
            Step::Snapshot { .. }
            | Step::ForceRaftSnapshot { .. }
            | Step::CorrectOwner { .. }
            | Step::RemoveCopies { .. }
            | Step::RestartApiServer { .. }
            | Step::Schedule { .. } => {}
            Step::Rewrite { hosts: names } => {
                for (at, name) in hosts(self, names).into_iter().zip(names) {
                    self.machines[at].on_disk = Some(self.conf_of(name, self.version));
                }
            }
            Step::Record { hosts: names } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.owner = Owner::Ours { is_current: true };
                }
            }
            Step::AddLearner { .. }
            | Step::Promote { .. }
            | Step::DropLearner { .. }
            | Step::ResetLearner { .. }
            | Step::MoveLeader { .. }
            | Step::RemoveMember { .. }
            | Step::UpdatePeerUrl { .. }
            | Step::Compact { .. }
            | Step::EnableDowngrade { .. }
            | Step::CancelDowngrade { .. }
            | Step::AcceptWrites
            | Step::Disarm { .. } => {
                self.change(step);
                if let Step::ResetLearner { host, .. } = step
                    && is_whole
                {
                    self.work_on_one(&Step::MoveAside { host: host.clone() }, true);
                }
                // The journal is not updated if the response was lost.
                if is_whole {
                    self.note_voters();
                }
            }
            Step::Destroy { .. } => return Err("no user asked to destroy".to_owned()),
        }
        Ok(())
    }

    fn work_on_one(&mut self, step: &Step, is_whole: bool) {
        match step {
            Step::Reconfigure { host, version } => {
                let at = self.at(host);
                if self.is_visible(at) {
                    self.machines[at].on_disk = Some(self.conf_of(host, *version));
                    if is_whole {
                        self.start(at);
                    } else {
                        self.machines[at].facts.unit = Unit::Stopped;
                        self.machines[at].running = None;
                    }
                }
            }
            Step::MoveAside { host } => {
                let at = self.at(host);
                let machine = &mut self.machines[at];
                (machine.facts.data, machine.running, machine.opened) = (None, None, None);
                (machine.facts.reported, machine.is_full) = (None, false);
                machine.facts.unit = Unit::Stopped;
            }
            Step::Decommission { host } | Step::Purge { host } => {
                let at = self.former_at(host);
                if self.is_visible(at) {
                    self.clean(at);
                }
            }
            Step::Defragment { member, .. } => {
                if let Some(ring) = self.living()
                    && let Some(at) = self.holder(ring, *member)
                {
                    self.machines[at].is_full &= self.rings[ring].has_history;
                }
            }
            _ => {}
        }
    }

    fn conf_of(&self, name: &Name, version: Version) -> super::world::Conf {
        let key = self.locations.keys().find(|it| key_name(**it) == *name);
        self.conf(*key.unwrap(), version)
    }

    pub(super) fn clean(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let id = machine.facts.machine.0.clone();
        machine.facts = Facts {
            installed: machine.facts.installed.clone(),
            ..super::super::notation::fresh(&id)
        };
        (machine.on_disk, machine.running, machine.opened, machine.formed) =
            (None, None, None, None);
        machine.is_full = false;
    }

    fn prepare(&mut self, names: &[Name], version: Version, is_whole: bool) {
        let ring = self.living().map(|it| self.rings[it].id);
        let seeds = self.desired.members.iter();
        let seeds = seeds.map(|(name, at)| (name.clone(), self.desired.peer_url(*at))).collect();
        let seeds = ring.is_none().then_some(seeds);
        for name in names.iter().take(if is_whole { names.len() } else { 1 }) {
            let (at, conf) = (self.at(name), self.conf_of(name, version));
            if self.is_visible(at) {
                let machine = &mut self.machines[at];
                machine.on_disk = Some(conf);
                machine.facts.seeds.clone_from(&seeds);
                machine.formed = ring;
                machine.facts.unit = Unit::Stopped;
            }
        }
    }

    /// Applies a change to the member list or the alarms. Does nothing without a quorum.
    fn change(&mut self, step: &Step) {
        let Some(at) = self.living() else { return };
        let id = MemberId(self.id());
        let ring = &mut self.rings[at];
        match step {
            Step::AddLearner { peer_url, .. } => {
                let (name, url) = (String::new(), peer_url.clone());
                ring.peers.push(Peer { id, name, url, is_learner: true, behind: 3 });
            }
            Step::Promote { member, .. } => {
                ring.peers
                    .iter_mut()
                    .filter(|it| it.id == *member)
                    .for_each(|it| it.is_learner = false);
                // A learner that has caught up has usable data. A voter with bad data is a different scenario.
                ring.spoilt.remove(member);
                // Only in a small cluster does etcd need the new voter's connection for the next change.
                if ring.peers.len() <= 3 {
                    ring.unsettled = 2;
                }
            }
            Step::DropLearner { member, .. }
            | Step::ResetLearner { member, .. }
            | Step::RemoveMember { member, .. } => {
                ring.peers.retain(|it| it.id != *member);
            }
            Step::MoveLeader { member, .. } => ring.leader = Some(*member),
            Step::UpdatePeerUrl { host, member, peer_url } => {
                let peers = ring.peers.iter_mut().filter(|it| it.id == *member);
                peers.for_each(|it| it.url = peer_url.clone());
                let at = self.at(host);
                let reported = self.desired.members[host].address;
                self.machines[at].facts.reported = Some(reported);
            }
            Step::Compact { .. } => ring.has_history = false,
            Step::AcceptWrites => ring.full = None,
            Step::EnableDowngrade { minor } => ring.versions.downgrade = Some(*minor),
            Step::CancelDowngrade { .. } => ring.versions.downgrade = None,
            Step::Disarm { member } => drop(ring.corrupt.remove(member).then_some(())),
            _ => {}
        }
    }
}
