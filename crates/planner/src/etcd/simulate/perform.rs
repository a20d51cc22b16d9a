//! The effect of each step on the simulated fleet, and the invariants that no step may break.

use std::collections::BTreeSet;

use super::super::*;
use super::world::{Peer, World, key_name};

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
            Step::Decommission { host } => {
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
            Step::Disarm { member } => drop(ring.corrupt.remove(member).then_some(())),
            _ => {}
        }
    }

    /// Checks that the step is safe now, even if it fails at the worst moment.
    fn judge(&self, step: &Step) -> Result<(), String> {
        let ensure =
            |is_fine: bool, fault: &str| if is_fine { Ok(()) } else { Err(fault.to_owned()) };
        let ring = self.living();
        match step {
            Step::Bootstrap { .. } => {
                let all = self.locations.values().all(|it| self.is_visible(it.0));
                ensure(all, "bootstraps while a host is unreachable")?;
                ensure(ring.is_none() && self.known.is_none(), "bootstraps a second cluster")
            }
            Step::CleanUp { hosts } => {
                ensure(self.known.is_none(), "discards a cluster that was created")?;
                let was_formed = hosts.iter().any(|it| self.machines[self.at(it)].formed.is_some());
                ensure(!was_formed, "discards what had a quorum")
            }
            Step::MoveAside { host } => ensure(!self.is_in_use(self.at(host)), "wipes a member"),
            Step::Decommission { host } => {
                ensure(!self.is_in_use(self.former_at(host)), "wipes a member")
            }
            Step::Restart { host } => self.may_pause(self.at(host)),
            Step::Defragment { member, .. } => {
                let at = ring.and_then(|it| self.holder(it, *member));
                let is_tight = at.is_some_and(|it| self.is_visible(it) && self.is_tight(it));
                ensure(!is_tight, "defragments without room for the copy")?;
                at.map_or(Ok(()), |it| self.may_pause(it))
            }
            Step::AcceptWrites => {
                let held = ring.into_iter().flat_map(|ring| {
                    let peers = self.rings[ring].peers.iter();
                    peers.filter_map(move |it| self.holder(ring, it.id))
                });
                let is_full = held.into_iter().any(|it| self.machines[it].is_full);
                ensure(!is_full, "lets clients write to a full member")
            }
            Step::Reconfigure { host, version } => {
                let at = self.at(host);
                // If the host already has the new version on disk, an earlier run began the upgrade and took the snapshot.
                let machine = &self.machines[at];
                let is_new = machine.on_disk.is_none_or(|it| it.version.minor != version.minor);
                let is_minor = is_new && machine.opened.is_some_and(|it| it.minor != version.minor);
                ensure(!is_minor || self.done.snapshot, "upgrades without a snapshot")?;
                let reads_log = is_minor && 7 <= version.minor && !self.done.forced_raft_snapshot;
                ensure(!reads_log, "starts 3.7 on the log of 3.5")?;
                self.may_pause(at)
            }
            Step::Start { hosts } => {
                let wanted = hosts.iter().filter(|it| self.desired.members.contains_key(*it));
                let has_data =
                    wanted.map(|it| self.at(it)).all(|at| self.machines[at].facts.data.is_some());
                ensure(has_data, "starts without data")
            }
            Step::StartLearner { host } => {
                let at = self.at(host);
                ensure(self.machines[at].facts.data.is_none(), "starts a learner on data")
            }
            Step::AddLearner { .. }
            | Step::Promote { .. }
            | Step::DropLearner { .. }
            | Step::ResetLearner { .. }
            | Step::RemoveMember { .. }
            | Step::UpdatePeerUrl { .. } => match ring {
                Some(ring) => self.judge_change(ring, step),
                None => Err("changes the membership without a quorum".to_owned()),
            },
            _ => Ok(()),
        }
    }

    /// Checks that this member may stop briefly: the others must form a quorum, and none of them may be down.
    fn may_pause(&self, at: usize) -> Result<(), String> {
        let Some((ring, id)) = self.ring_of(at).filter(|(ring, id)| self.is_active(*ring, *id))
        else {
            return Ok(());
        };
        let peers = &self.rings[ring].peers;
        if !self.has_quorum(ring) || peers.iter().any(|it| it.id == id && it.is_learner) {
            return Ok(());
        }
        let (voters, active) = (self.voters(ring), self.active(ring));
        let is_small = voters <= 2 && active == voters;
        if !is_small && active - 1 < quorum(voters) {
            return Err("loses quorum".to_owned());
        }
        if 1 < active && self.rings[ring].leader == Some(id) {
            return Err("stops the leader".to_owned());
        }
        let wanted = self.locations.values().filter(|it| it.0 != at && self.is_visible(it.0));
        let mut wanted = wanted.filter_map(|it| self.ring_of(it.0));
        if wanted.any(|(ring, id)| !self.is_active(ring, id)) {
            return Err("stops a second member".to_owned());
        }
        Ok(())
    }

    fn judge_change(&self, ring: usize, step: &Step) -> Result<(), String> {
        let ensure =
            |is_fine: bool, fault: &str| if is_fine { Ok(()) } else { Err(fault.to_owned()) };
        let (voters, active) = (self.voters(ring), self.active(ring));
        let peers = &self.rings[ring].peers;
        let is_settled = self.rings[ring].unsettled == 0;
        match step {
            Step::AddLearner { host, peer_url } => {
                ensure(is_settled, "changes twice at once")?;
                ensure(peers.iter().all(|it| !it.is_learner), "has two learners")?;
                ensure(peers.iter().all(|it| it.url != *peer_url), "adds an address twice")?;
                ensure(voters == active, "adds a member while one is down")?;
                ensure(
                    self.machines[self.at(host)].facts.data.is_none(),
                    "adds a member with old data",
                )
            }
            Step::Promote { member, .. } => {
                ensure(is_settled, "changes twice at once")?;
                let is_ready =
                    |it: &Peer| it.is_learner && it.behind == 0 && self.is_active(ring, it.id);
                ensure(
                    peers.iter().any(|it| it.id == *member && is_ready(it)),
                    "promotes too early",
                )?;
                ensure(quorum(voters + 1) <= active + 1, "loses quorum")
            }
            Step::DropLearner { member, .. } | Step::ResetLearner { member, .. } => {
                ensure(peers.iter().any(|it| it.id == *member && it.is_learner), "drops a voter")
            }
            Step::RemoveMember { member, host, .. } => {
                ensure(is_settled, "changes twice at once")?;
                let was_active = self.is_active(ring, *member);
                ensure(
                    1 < voters && quorum(voters - 1) <= active - usize::from(was_active),
                    "loses quorum",
                )?;
                ensure(self.rings[ring].leader != Some(*member), "removes the leader")?;
                let holder = self.holder(ring, *member);
                let wanted: BTreeSet<_> = self.locations.values().map(|it| it.0).collect();
                let is_corrupt = self.rings[ring].corrupt.contains(member);
                let is_kept = holder.is_some_and(|it| wanted.contains(&it));
                ensure(!is_kept || is_corrupt, "removes a member with intact data")?;
                let is_asked =
                    host.as_ref().is_none_or(|it| !self.desired.members.contains_key(it));
                ensure(
                    !(was_active && is_asked) || self.done.snapshot || is_corrupt,
                    "shrinks without a snapshot",
                )
            }
            Step::UpdatePeerUrl { host, member, peer_url } => {
                ensure(peers.iter().all(|it| it.url != *peer_url), "gives an address twice")?;
                ensure(peers.iter().any(|it| it.id == *member), "moves no member")?;
                self.may_pause(self.at(host))
            }
            _ => Ok(()),
        }
    }
}
