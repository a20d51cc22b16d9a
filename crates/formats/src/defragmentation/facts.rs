//! The state of a cluster as one of its hosts observes it, and the reasons to leave it alone.

use std::fmt;

use crate::backup::UnixSeconds;

/// Maximum number of committed entries that a healthy member has not applied. etcd refuses a member's writes from 5,000 on.
const MAX_BACKLOG: u64 = 1000;

/// The state of the cluster and of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// ID of this host's member.
    pub own: u64,
    /// ID of the leader.
    pub leader: u64,
    /// All members, from a linearizable member list.
    pub members: Vec<Member>,
    /// The most severe alarm of any member.
    pub alarm: Option<Alarm>,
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
    /// The newest revision that the member has applied.
    pub revision: u64,
}

/// The most severe alarm of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// A database has reached its quota, so etcd refuses writes.
    NoSpace,
    /// The members' data differ. An unknown alarm counts as this one.
    Corrupt,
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
    Alarm(Alarm),
    /// The leader lets this follower go first.
    Follower(String),
    /// The next step of a recovery from NOSPACE is up to the host of this member.
    TurnOf(String),
}

impl Status {
    /// Returns the share of free pages in the file, rounded down.
    pub(super) fn free_percent(self) -> u64 {
        let free = self.size.saturating_sub(self.in_use);
        free.saturating_mul(100).checked_div(self.size).unwrap_or_default()
    }
}

impl Facts {
    /// Returns this host's member and its status, if it is a healthy voter.
    pub(super) fn own_member(&self) -> Result<(&Member, Status), Obstacle> {
        let Some(own) = self.members.iter().find(|it| it.id == self.own) else {
            return Err(Obstacle::Unhealthy("this host's member".to_owned()));
        };
        let status = own.status.ok_or_else(|| Obstacle::Unhealthy(own.name.clone()))?;
        Ok((own, status))
    }

    /// Returns the reason why no member may be paused now, whatever the alarms are.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        if self.is_host_locked {
            return Some(Obstacle::HostLocked);
        }
        if self.is_turn_taken {
            return Some(Obstacle::TurnTaken);
        }
        // This check also covers a member that is being defragmented without the lock in etcd.
        let is_unhealthy =
            |it: &&Member| it.status.is_none_or(|status| MAX_BACKLOG < status.backlog);
        self.members.iter().find(is_unhealthy).map(|it| Obstacle::Unhealthy(it.name.clone()))
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostLocked => f.write_str("an apply or a maintenance is running"),
            Self::TurnTaken => f.write_str("another member is being defragmented"),
            Self::Unhealthy(name) => {
                write!(f, "{name} is not a healthy voter, or cannot be reached")
            }
            Self::Alarm(Alarm::NoSpace) => f.write_str("the cluster has the alarm NOSPACE"),
            Self::Alarm(Alarm::Corrupt) => f.write_str("the cluster has the alarm CORRUPT"),
            Self::Follower(name) => {
                write!(f, "{name} goes first, because this member is the leader")
            }
            Self::TurnOf(name) => write!(f, "it is the turn of {name}"),
        }
    }
}

#[cfg(test)]
impl Facts {
    /// Returns the facts of the host of member `own`. The members a, b and c have this status, and a is the leader.
    pub(super) fn sample(own: &str, status: Status) -> Self {
        let member = |(name, id): (&str, u64)| Member {
            id,
            name: name.to_owned(),
            is_done: false,
            status: Some(status),
        };
        let members: Vec<_> = ["a", "b", "c"].into_iter().zip(1..).map(member).collect();
        Self {
            own: members.iter().find(|it| it.name == own).unwrap().id,
            leader: 1,
            members,
            alarm: None,
            is_turn_taken: false,
            is_host_locked: false,
            free_space: 1 << 30,
            waited: 0,
        }
    }
}
