//! The decision whether a host defragments its member now, while etcd accepts writes.

use std::fmt;

use super::{Facts, Member, Obstacle, Shortage, Status, fits_quota};
use crate::backup::UnixSeconds;

/// Seconds after a slot (a scheduled time) during which a member may take its turn. etcd remembers a turn for as long, which limits
/// the turns near the quota to one an hour.
pub const WINDOW: UnixSeconds = 3600;
/// Seconds that the leader waits for a follower that could take its turn and does not, such as one whose service is stopped.
const PATIENCE: UnixSeconds = 30;
/// The percentage of free pages from which a file is mostly empty.
const MOSTLY_EMPTY: u64 = 50;
/// The smallest cluster that keeps a quorum if a member fails during its defragmentation.
const MIN_MEMBERS: usize = 3;

/// The reason to consider a defragmentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// A slot of the schedule is due, for each file with at least this percentage of free pages.
    Slot(u8),
    /// A mostly empty file nears this quota.
    NearQuota(u64),
}

/// The next action of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Do nothing more in this slot.
    Skip(Skip),
    /// Decide again in a moment.
    Wait(Obstacle),
    /// Defragment the member.
    Defragment,
}

/// The reason why a member is not defragmented in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The member has had its turn.
    Done,
    /// The occasion does not apply to the file, of which this percentage is free pages.
    NotNeeded(u64),
    /// The cluster is too small for a pause that the user has not scheduled.
    FewMembers,
    /// The disk has no room for the copy.
    NoRoom(Shortage),
}

impl Occasion {
    /// Returns true if a member with this status needs a defragmentation.
    pub fn applies_to(self, status: Status) -> bool {
        match self {
            Self::Slot(min_free_percent) => u64::from(min_free_percent) <= status.free_percent(),
            Self::NearQuota(quota) => {
                !fits_quota(status.size, quota) && MOSTLY_EMPTY <= status.free_percent()
            }
        }
    }
}

/// Decides what a host does next on this occasion.
pub fn decide(occasion: Occasion, facts: &Facts) -> Decision {
    let is_fragmented = |it: Status| occasion.applies_to(it);
    let (own, status) = match facts.own_member() {
        Ok(found) => found,
        Err(obstacle) => return Decision::Wait(obstacle),
    };
    if own.is_done {
        return Decision::Skip(Skip::Done);
    }
    if !is_fragmented(status) {
        return Decision::Skip(Skip::NotNeeded(status.free_percent()));
    }
    if matches!(occasion, Occasion::NearQuota(_)) && facts.members.len() < MIN_MEMBERS {
        return Decision::Skip(Skip::FewMembers);
    }
    if let Some(obstacle) = facts.obstacle().or(facts.alarm.map(Obstacle::Alarm)) {
        return Decision::Wait(obstacle);
    }
    if let Some(shortage) = Shortage::find(status.in_use, facts.free_space) {
        return Decision::Skip(Skip::NoRoom(shortage));
    }
    // The leader keeps its role: it still replicates while it is defragmented, whereas a transfer would drop concurrent writes.
    let is_pending =
        |it: &&Member| it.id != own.id && !it.is_done && it.status.is_some_and(is_fragmented);
    match facts.members.iter().find(is_pending) {
        Some(it) if facts.leader == own.id && facts.waited < PATIENCE => {
            Decision::Wait(Obstacle::Follower(it.name.clone()))
        }
        _ => Decision::Defragment,
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skip(Skip::Done) => f.write_str("skipped: the member has had its turn"),
            Self::Skip(Skip::NotNeeded(percent)) => {
                write!(
                    f,
                    "skipped: not needed, with {percent} % of free pages in the database file"
                )
            }
            Self::Skip(Skip::FewMembers) => {
                write!(f, "skipped: the cluster has fewer than {MIN_MEMBERS} members")
            }
            Self::Skip(Skip::NoRoom(shortage)) => {
                write!(f, "skipped: the disk has no room for a copy of the database: {shortage}")
            }
            Self::Wait(obstacle) => write!(f, "waiting: {obstacle}"),
            Self::Defragment => f.write_str("defragmenting"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defragmentation::Alarm;

    const HALF_FREE: Status =
        Status { size: 1600 << 20, in_use: 800 << 20, backlog: 0, revision: 9 };
    const COMPACT: Status = Status { size: 800 << 20, ..HALF_FREE };

    /// Checks the decision of the host of member `own`. Before `edit`, a, b and c are healthy and half free, and a is the leader.
    #[track_caller]
    fn check_on(occasion: Occasion, own: &str, edit: fn(&mut Facts), expected: &str) {
        let mut facts = Facts::sample(own, HALF_FREE);
        edit(&mut facts);
        let found = decide(occasion, &facts).to_string();
        assert!(found.starts_with(expected), "{found}");
    }

    #[track_caller]
    fn check(own: &str, edit: fn(&mut Facts), expected: &str) {
        check_on(Occasion::Slot(50), own, edit, expected);
    }

    #[test]
    fn defragments_mostly_empty_file_near_quota() {
        let near = Occasion::NearQuota((2000 << 20) - 1);
        check_on(near, "b", |_| (), "defragmenting");
        check_on(near, "a", |_| (), "waiting: b goes first");
        check_on(Occasion::NearQuota(2000 << 20), "b", |_| (), "skipped: not needed");
        let mostly_used = |it: &mut Facts| {
            it.members[1].status = Some(Status { in_use: (800 << 20) + 1, ..HALF_FREE });
        };
        check_on(near, "b", mostly_used, "skipped: not needed");
        check_on(near, "b", |it| it.members[1].is_done = true, "skipped: the member has had");
        check_on(near, "b", |it| it.members.truncate(2), "skipped: the cluster has fewer than 3");
        check_on(near, "a", |it| it.members.truncate(1), "skipped: the cluster has fewer than 3");
        check_on(near, "b", |it| it.members[2].status = None, "waiting: c is not");
        check_on(near, "b", |it| it.alarm = Some(Alarm::Corrupt), "waiting: the cluster has the");
        check_on(near, "b", |it| it.free_space = 1 << 20, "skipped: the disk has no room");
    }

    #[test]
    fn skips_member_without_need_or_room() {
        check("b", |_| (), "defragmenting");
        check("b", |it| it.members[1].is_done = true, "skipped: the member has had its turn");
        let one_byte_more = |it: &mut Facts| {
            it.members[1].status = Some(Status { in_use: (800 << 20) + 1, ..HALF_FREE });
        };
        check("b", one_byte_more, "skipped: not needed, with 49 %");
        let empty = |it: &mut Facts| it.members[1].status = Some(Status { size: 0, ..HALF_FREE });
        check("b", empty, "skipped: not needed, with 0 %");
        let no_room = "skipped: the disk has no room for a copy of the database: 1010827264 bytes are needed and 10827264 are free, so 1000000000 are missing";
        check("b", |it| it.free_space = 10_827_264, no_room);
        check("a", |it| it.free_space = 10_827_264, no_room);
    }

    #[test]
    fn waits_for_healthy_idle_cluster() {
        check("b", |it| it.is_host_locked = true, "waiting: an apply");
        check("b", |it| it.is_turn_taken = true, "waiting: another member");
        check("b", |it| it.alarm = Some(Alarm::NoSpace), "waiting: the cluster has the alarm");
        check("b", |it| it.members[2].status = None, "waiting: c is not");
        check("b", |it| it.members[1].status = None, "waiting: b is not");
        check("b", |it| it.own = 9, "waiting: this host's member is not");
        let behind =
            |it: &mut Facts| it.members[2].status = Some(Status { backlog: 1001, ..COMPACT });
        check("b", behind, "waiting: c is not");
        let corrupt = |it: &mut Facts| (it.waited, it.alarm) = (PATIENCE, Some(Alarm::Corrupt));
        check("a", corrupt, "waiting: the cluster has the alarm CORRUPT");
    }

    #[test]
    fn defragments_leader_last() {
        check("a", |_| (), "waiting: b goes first");
        check("a", |it| it.members[1].is_done = true, "waiting: c goes first");
        let done_or_compact =
            |it: &mut Facts| (it.members[1].is_done, it.members[2].status) = (true, Some(COMPACT));
        check("a", done_or_compact, "defragmenting");
        check("a", |it| it.waited = PATIENCE - 1, "waiting: b goes first");
        let b_is_absent = |it: &mut Facts| (it.members[2].is_done, it.waited) = (true, PATIENCE);
        check("a", b_is_absent, "defragmenting");
        check("a", |it| it.leader = 2, "defragmenting");
        check("a", |it| it.members.truncate(1), "defragmenting");
    }
}
