//! The decision on a host's next step while etcd has the alarm NOSPACE.
//!
//! etcd then refuses the writes that a lock needs. Instead, all hosts derive the same order from the members' status: the turn belongs to
//! the first member whose file does not fit the quota, and passes on only when that file fits. No host compares its clock with another's.

use std::fmt;

use super::{Activity, Alarm, Facts, Member, Obstacle, Shortage, copy_size, fits_quota};
use crate::backup::UnixSeconds;

/// Seconds before a host repeats a step. API servers compact the history at the same interval.
const INTERVAL: UnixSeconds = 300;

/// The next action of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Do nothing, because the cluster has no alarm.
    Done,
    /// Decide again in a moment.
    Wait(Obstacle),
    /// Leave the alarm for now, although it is this host's turn.
    Hindered(Hindrance),
    /// Compact the history up to this revision.
    Compact(u64),
    /// Defragment this host's member.
    Defragment,
    /// Clear the alarm.
    Clear,
}

/// The reason why a host does not use its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// The host has taken the same step a short time ago.
    TooSoon,
    /// The file would not fit the quota after a defragmentation either.
    LiveData {
        /// Bytes of the file that are in use after the compaction.
        in_use: u64,
        /// The quota in bytes.
        quota: u64,
    },
    /// The disk has no room for the copy.
    NoRoom(Shortage),
}

/// Decides what a host does next to end the alarm NOSPACE. `past` is its own activity, and `now` its own time.
pub fn recover(quota: u64, facts: &Facts, past: &Activity, now: UnixSeconds) -> Recovery {
    match facts.alarm {
        None => return Recovery::Done,
        Some(Alarm::Corrupt) => return Recovery::Wait(Obstacle::Alarm(Alarm::Corrupt)),
        Some(Alarm::NoSpace) => {}
    }
    let (own, status) = match facts.own_member() {
        Ok(found) => found,
        Err(obstacle) => return Recovery::Wait(obstacle),
    };
    // A member that does not answer may be in its turn. If it is down, it would come back with its old size and raise the alarm again.
    if let Some(obstacle) = facts.obstacle() {
        return Recovery::Wait(obstacle);
    }
    // A time far in the future is from a clock that was ahead, and must not keep etcd read-only.
    let is_recent =
        |at: Option<UnixSeconds>| at.is_some_and(|at| now.abs_diff(at) < INTERVAL.unsigned_abs());
    let fits = |it: &Member| it.status.is_some_and(|status| fits_quota(status.size, quota));
    let too_large = facts.members.iter().filter(|it| !fits(it));
    let Some(next) = too_large.min_by_key(|it| (it.id == facts.leader, it.id)) else {
        if own.id != facts.leader {
            return Recovery::Wait(Obstacle::TurnOf("the leader".to_owned()));
        }
        if is_recent(past.cleared) {
            return Recovery::Hindered(Hindrance::TooSoon);
        }
        return Recovery::Clear;
    };
    if next.id != own.id {
        return Recovery::Wait(Obstacle::TurnOf(next.name.clone()));
    }
    if is_recent(past.defragmented) {
        return Recovery::Hindered(Hindrance::TooSoon);
    }
    if !is_recent(past.compacted) {
        // No puts succeed during the alarm, so watchers such as API servers have already seen the slowest member's revision.
        let revisions = facts.members.iter().filter_map(|it| Some(it.status?.revision));
        return Recovery::Compact(revisions.fold(status.revision, u64::min));
    }
    if !fits_quota(copy_size(status.in_use), quota) {
        return Recovery::Hindered(Hindrance::LiveData { in_use: status.in_use, quota });
    }
    if let Some(shortage) = Shortage::find(status.in_use, facts.free_space) {
        return Recovery::Hindered(Hindrance::NoRoom(shortage));
    }
    Recovery::Defragment
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("the alarm has ended"),
            Self::Wait(obstacle) => write!(f, "waiting: {obstacle}"),
            Self::Hindered(hindrance) => write!(f, "postponed: {hindrance}"),
            Self::Compact(revision) => {
                write!(f, "compacting the history up to revision {revision}")
            }
            Self::Defragment => f.write_str("defragmenting"),
            Self::Clear => f.write_str("clearing the alarm"),
        }
    }
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooSoon => {
                write!(f, "its last attempt was less than {} minutes ago", INTERVAL / 60)
            }
            Self::LiveData { in_use, quota } => write!(
                f,
                "the live data use {} MiB of the quota of {} MiB, which leaves too little room",
                in_use >> 20,
                quota >> 20
            ),
            Self::NoRoom(shortage) => {
                write!(f, "the disk has no room for a copy of the database: {shortage}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defragmentation::Status;

    const QUOTA: u64 = 900 << 20;
    const NOW: UnixSeconds = 1_800_000_000;
    const FULL: Status = Status { size: QUOTA, in_use: 100 << 20, backlog: 0, revision: 9 };
    const SHRUNK: Option<Status> = Some(Status { size: 720 << 20, ..FULL });

    type Edit = fn(&mut Facts, &mut Activity);

    /// Returns the decision of the host of member `own`. Before `edit`, a, b and c are full, a leads, and the host has just compacted.
    fn decision(own: &str, edit: impl Fn(&mut Facts, &mut Activity)) -> Recovery {
        let mut facts = Facts { alarm: Some(Alarm::NoSpace), ..Facts::sample(own, FULL) };
        let mut past = Activity { compacted: Some(NOW), ..Activity::default() };
        edit(&mut facts, &mut past);
        recover(QUOTA, &facts, &past, NOW)
    }

    #[track_caller]
    fn check(rows: &[(&str, Edit, &str)]) {
        for (row, (own, edit, expected)) in rows.iter().enumerate() {
            let found = decision(own, edit).to_string();
            assert!(found.starts_with(expected), "row {row}: {found}");
        }
    }

    fn shrink(facts: &mut Facts, names: &str) {
        for member in facts.members.iter_mut().filter(|it| names.contains(&it.name)) {
            member.status = SHRUNK;
        }
    }

    #[test]
    fn takes_turns_with_leader_last() {
        check(&[
            ("b", |_, _| (), "defragmenting"),
            ("c", |_, _| (), "waiting: it is the turn of b"),
            ("c", |it, _| shrink(it, "b"), "defragmenting"),
            ("a", |it, _| shrink(it, "b"), "waiting: it is the turn of c"),
            ("a", |it, _| shrink(it, "bc"), "defragmenting"),
            ("a", |it, _| shrink(it, "abc"), "clearing the alarm"),
            ("b", |it, _| shrink(it, "abc"), "waiting: it is the turn of the leader"),
            ("a", |it, _| it.members.truncate(1), "defragmenting"),
        ]);
    }

    #[test]
    fn lets_exactly_one_host_act() {
        for shrunk in ["", "a", "b", "c", "ab", "ac", "bc", "abc"] {
            for leader in 1..=3 {
                let edit = |it: &mut Facts, _: &mut Activity| {
                    it.leader = leader;
                    shrink(it, shrunk);
                };
                let all = ["a", "b", "c"].map(|own| decision(own, edit));
                let acting = all.iter().filter(|it| !matches!(it, Recovery::Wait(_)));
                assert_eq!(acting.count(), 1, "{shrunk} {leader}: {all:?}");
            }
        }
    }

    #[test]
    fn compacts_up_to_slowest_member() {
        let edit = |it: &mut Facts, past: &mut Activity| {
            past.compacted = None;
            it.members[2].status = Some(Status { revision: 7, ..FULL });
        };
        assert_eq!(decision("b", edit), Recovery::Compact(7));
    }

    #[test]
    fn does_nothing_unless_cluster_is_only_full() {
        type Row = (fn(&mut Facts), &'static str);
        let rows: [Row; 6] = [
            (|it| it.alarm = None, "the alarm has ended"),
            (|it| it.alarm = Some(Alarm::Corrupt), "waiting: the cluster has the alarm CORRUPT"),
            (|it| it.is_host_locked = true, "waiting: an apply"),
            (|it| it.is_turn_taken = true, "waiting: another member"),
            (|it| it.members[2].status = None, "waiting: c is not"),
            (|it| it.own = 9, "waiting: this host's member is not"),
        ];
        // Without the edit, these hosts would compact, defragment and clear the alarm.
        let steps = [("b", None, ""), ("b", Some(NOW), ""), ("a", None, "abc")];
        for (edit, expected) in rows {
            for (own, compacted, shrunk) in steps {
                let found = decision(own, |it, past| {
                    past.compacted = compacted;
                    shrink(it, shrunk);
                    edit(it);
                });
                assert!(found.to_string().starts_with(expected), "{expected}: {found}");
            }
        }
    }

    #[test]
    fn pauses_no_member_in_vain() {
        fn live(facts: &mut Facts, in_use: u64) {
            facts.members[1].status = Some(Status { in_use, ..FULL });
        }
        check(&[
            ("b", |it, _| live(it, 640 << 20), "defragmenting"),
            ("b", |it, _| live(it, 641 << 20), "postponed: the live data use 641 MiB of the quota"),
            ("b", |it, _| it.free_space = 100 << 20, "postponed: the disk has no room"),
        ]);
    }

    #[test]
    fn repeats_no_step_within_interval() {
        let too_soon = "postponed: its last attempt was less than 5 minutes ago";
        check(&[
            ("b", |_, past| past.defragmented = Some(NOW - 299), too_soon),
            ("b", |_, past| past.defragmented = Some(NOW - 300), "defragmenting"),
            ("b", |_, past| past.compacted = Some(NOW - 299), "defragmenting"),
            ("b", |_, past| past.compacted = Some(NOW - 300), "compacting"),
            // The clock was set back.
            ("b", |_, past| past.defragmented = Some(NOW + 1), too_soon),
            ("b", |_, past| past.defragmented = Some(NOW + 86_400), "defragmenting"),
        ]);
        let cleared_before = |seconds: UnixSeconds| {
            decision("a", |it, past| {
                past.cleared = Some(NOW - seconds);
                shrink(it, "abc");
            })
        };
        assert_eq!(cleared_before(299), Recovery::Hindered(Hindrance::TooSoon));
        assert_eq!(cleared_before(300), Recovery::Clear);
    }
}
