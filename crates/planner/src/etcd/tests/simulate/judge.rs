//! The invariants that no step may break.

use std::collections::BTreeSet;

use super::world::{Peer, World};
use crate::etcd::*;

impl World {
    /// Checks that the step is safe now, even if it fails at the worst moment.
    pub(super) fn judge(&self, step: &Step) -> Result<(), String> {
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
            Step::Purge { host } => {
                ensure(!self.is_in_use(self.former_at(host)), "wipes a member")?;
                let is_healthy = ring.is_some_and(|it| self.active(it) == self.voters(it));
                ensure(is_healthy, "deletes data while a member is down")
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
                ensure(self.reads_data(at, *version), "starts on data of a later version")?;
                // A member that is down only rejoins the others, and a downgrade has begun with a snapshot.
                let is_first =
                    is_minor && self.ring_of(at).is_some_and(|(ring, id)| self.is_active(ring, id));
                let is_downgrading =
                    ring.is_some_and(|it| self.rings[it].versions.downgrade.is_some());
                ensure(
                    !is_first || is_downgrading || self.done.snapshot,
                    "upgrades without a snapshot",
                )?;
                let reads_log = is_first && 7 <= version.minor && !self.done.forced_raft_snapshot;
                ensure(!reads_log, "starts 3.7 on the log of 3.5")?;
                self.may_pause(at)
            }
            Step::EnableDowngrade { minor } => {
                ensure(self.done.snapshot, "downgrades without a snapshot")?;
                let is_allowed =
                    ring.is_some_and(|it| self.rings[it].versions.allows_downgrade(*minor));
                ensure(is_allowed, "requests a downgrade that etcd refuses")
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
