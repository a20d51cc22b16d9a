//! The decision whether a host defragments its member now.

use std::fmt;

use super::Shortage;
use crate::backup::UnixSeconds;

/// Seconds after a slot (a scheduled time) during which a member may take its turn.
pub const WINDOW: UnixSeconds = 3600;
/// Seconds that the leader waits for a follower that could take its turn and does not, such as one whose service is stopped.
const PATIENCE: UnixSeconds = 30;
/// Maximum number of committed entries that a healthy member has not applied. etcd refuses a member's writes from 5,000 on.
const MAX_BACKLOG: u64 = 1000;

/// The state of the cluster and of one host during a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// ID of this host's member.
    pub own: u64,
    /// ID of the leader.
    pub leader: u64,
    /// All members, from a linearizable member list.
    pub members: Vec<Member>,
    /// True if any member has an alarm.
    pub has_alarm: bool,
    /// True if another host holds the defragmentation lock in etcd.
    pub is_turn_taken: bool,
    /// True if an apply or a maintenance holds a lock of this host.
    pub is_host_locked: bool,
    /// Available bytes on the file system of the data directory.
    pub free_space: u64,
    /// Seconds for which the decision has been [`Obstacle::Follower`] for the same follower.
    pub waited: UnixSeconds,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// ID of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// True if the member has had its turn in this slot, or has given it up.
    pub is_done: bool,
    /// `None` unless the member is a voter that answers a linearizable read.
    pub status: Option<Status>,
}

/// The status that a healthy voter reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Size of the database file in bytes.
    pub size: u64,
    /// Bytes of the file that are not free pages.
    pub in_use: u64,
    /// Number of committed entries that the member has not applied yet.
    pub backlog: u64,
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
    /// Only this percentage of the file is free pages.
    FewFreePages(u64),
    /// The disk has no room for the copy.
    NoRoom(Shortage),
}

/// The reason why a member cannot be defragmented yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// An apply or a maintenance is running.
    HostLocked,
    /// Another host has the turn.
    TurnTaken,
    /// This member is not a healthy voter.
    Unhealthy(String),
    /// The cluster has an alarm.
    Alarm,
    /// The leader lets this follower go first.
    Follower(String),
}

impl Status {
    /// Returns the share of free pages in the file, rounded down.
    fn free_percent(self) -> u64 {
        let free = self.size.saturating_sub(self.in_use);
        free.saturating_mul(100).checked_div(self.size).unwrap_or_default()
    }
}

/// Decides what a host does next for a slot that is due.
pub fn decide(min_free_percent: u8, facts: &Facts) -> Decision {
    let is_fragmented = |it: Status| u64::from(min_free_percent) <= it.free_percent();
    let Some(own) = facts.members.iter().find(|it| it.id == facts.own) else {
        return Decision::Wait(Obstacle::Unhealthy("this host's member".to_owned()));
    };
    let Some(status) = own.status else {
        return Decision::Wait(Obstacle::Unhealthy(own.name.clone()));
    };
    if own.is_done {
        return Decision::Skip(Skip::Done);
    }
    if !is_fragmented(status) {
        return Decision::Skip(Skip::FewFreePages(status.free_percent()));
    }
    if let Some(obstacle) = obstacle(facts) {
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

fn obstacle(facts: &Facts) -> Option<Obstacle> {
    if facts.is_host_locked {
        return Some(Obstacle::HostLocked);
    }
    if facts.is_turn_taken {
        return Some(Obstacle::TurnTaken);
    }
    // This check also covers a member that is still being defragmented after its host's service crashed and lost the lock.
    let is_unhealthy = |it: &&Member| it.status.is_none_or(|status| MAX_BACKLOG < status.backlog);
    if let Some(member) = facts.members.iter().find(is_unhealthy) {
        return Some(Obstacle::Unhealthy(member.name.clone()));
    }
    facts.has_alarm.then_some(Obstacle::Alarm)
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skip(Skip::Done) => f.write_str("skipped: the member has had its turn"),
            Self::Skip(Skip::FewFreePages(percent)) => {
                write!(f, "skipped: only {percent} % of the database file is free pages")
            }
            Self::Skip(Skip::NoRoom(shortage)) => {
                write!(f, "skipped: the disk has no room for a copy of the database: {shortage}")
            }
            Self::Wait(Obstacle::HostLocked) => {
                f.write_str("waiting: an apply or a maintenance is running")
            }
            Self::Wait(Obstacle::TurnTaken) => {
                f.write_str("waiting: another member is being defragmented")
            }
            Self::Wait(Obstacle::Unhealthy(name)) => {
                write!(f, "waiting: {name} is not a healthy voter, or cannot be reached")
            }
            Self::Wait(Obstacle::Alarm) => f.write_str("waiting: the cluster has an alarm"),
            Self::Wait(Obstacle::Follower(name)) => {
                write!(f, "waiting: {name} goes first, because this member is the leader")
            }
            Self::Defragment => f.write_str("defragmenting"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF_FREE: Status = Status { size: 1600 << 20, in_use: 800 << 20, backlog: 0 };
    const COMPACT: Status = Status { size: 800 << 20, ..HALF_FREE };

    /// Checks the decision of the host of member `own`. Before `edit`, a, b and c are healthy and half free, and a is the leader.
    #[track_caller]
    fn check(own: &str, edit: fn(&mut Facts), expected: &str) {
        let member = |(name, id): (&str, u64)| Member {
            id,
            name: name.to_owned(),
            is_done: false,
            status: Some(HALF_FREE),
        };
        let members: Vec<_> = ["a", "b", "c"].into_iter().zip(1..).map(member).collect();
        let mut facts = Facts {
            own: members.iter().find(|it| it.name == own).unwrap().id,
            leader: 1,
            members,
            has_alarm: false,
            is_turn_taken: false,
            is_host_locked: false,
            free_space: 1 << 30,
            waited: 0,
        };
        edit(&mut facts);
        let found = decide(50, &facts).to_string();
        assert!(found.starts_with(expected), "{found}");
    }

    #[test]
    fn skips_member_without_need_or_room() {
        check("b", |_| (), "defragmenting");
        check("b", |it| it.members[1].is_done = true, "skipped: the member has had its turn");
        let one_byte_more = |it: &mut Facts| {
            it.members[1].status = Some(Status { in_use: (800 << 20) + 1, ..HALF_FREE });
        };
        check("b", one_byte_more, "skipped: only 49 %");
        let empty = |it: &mut Facts| it.members[1].status = Some(Status { size: 0, ..HALF_FREE });
        check("b", empty, "skipped: only 0 %");
        let no_room = "skipped: the disk has no room for a copy of the database: 1010827264 bytes are needed and 10827264 are free, so 1000000000 are missing";
        check("b", |it| it.free_space = 10_827_264, no_room);
        check("a", |it| it.free_space = 10_827_264, no_room);
    }

    #[test]
    fn waits_for_healthy_idle_cluster() {
        check("b", |it| it.is_host_locked = true, "waiting: an apply");
        check("b", |it| it.is_turn_taken = true, "waiting: another member");
        check("b", |it| it.has_alarm = true, "waiting: the cluster has an alarm");
        check("b", |it| it.members[2].status = None, "waiting: c is not");
        check("b", |it| it.members[1].status = None, "waiting: b is not");
        check("b", |it| it.own = 9, "waiting: this host's member is not");
        let behind =
            |it: &mut Facts| it.members[2].status = Some(Status { backlog: 1001, ..COMPACT });
        check("b", behind, "waiting: c is not");
        check("a", |it| (it.waited, it.has_alarm) = (PATIENCE, true), "waiting: the cluster");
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
