//! The decision to take the leadership from an etcd member that answers slowly. Does no I/O.
//!
//! A leader that loses packets or lacks processor time may send just enough heartbeats to stay the leader. It then slows the requests of
//! all members alike, so no other member is a better place for clients. But it is also late with answers that need no quorum, and the
//! others are not.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::services::lateness::{LATE, Lateness, MEMORY};

/// The maximum age of a follower's last answer, if that follower is to count as prompt.
const RECENT: Duration = Duration::from_millis(600);

/// The minimum time between two transfers of the leadership. It limits the harm if every leader is slow.
const PAUSE: Duration = Duration::from_secs(20);

/// A member's answer to a request for its status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    pub(super) id: u64,
    /// The ID of the member that it follows, or 0.
    pub(super) leader: u64,
    pub(super) took: Duration,
}

/// The recent answers of the members.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The time of the last read with a quorum that was late.
    slow_read: Option<Instant>,
    /// The last time at which a follower was found to be late too.
    slow_follower: Option<Instant>,
    transfer: Option<Instant>,
    members: BTreeMap<SocketAddr, Member>,
}

#[derive(Debug)]
struct Member {
    last: Answer,
    answered: Instant,
    lateness: Lateness,
}

impl Leadership {
    /// Records the duration of a read with a quorum.
    pub(super) fn note_read(&mut self, took: Duration, now: Instant) {
        if LATE <= took {
            self.slow_read = Some(now);
        }
    }

    /// Returns true if the member should be asked for its status: once to learn its usual time, and then only while reads are slow.
    /// The requests pause after a late answer of a follower: the whole cluster is then slow, and they would add to its load.
    pub(super) fn needs_answer(&self, at: SocketAddr, now: Instant) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now - time < MEMORY);
        !self.members.contains_key(&at)
            || is_recent(self.slow_read) && !is_recent(self.slow_follower)
    }

    /// Records an answer. Returns the ID of a successor if the member is the leader, and the only one that is late.
    ///
    /// `order` has all members, in the proxy's order of preference. The successor is the last of them, and so not the member on this
    /// host: if this host is the one that loses packets, it must not get the leadership.
    pub(super) fn note(
        &mut self,
        at: SocketAddr,
        answer: Answer,
        order: &[SocketAddr],
        now: Instant,
    ) -> Option<u64> {
        let mut lateness = self.members.remove(&at).map(|it| it.lateness).unwrap_or_default();
        lateness.note(answer.took, now);
        if answer.id != answer.leader && !lateness.is_prompt() {
            self.slow_follower = Some(now);
        }
        let limps = answer.id == answer.leader && lateness.limps();
        self.members.insert(at, Member { last: answer, answered: now, lateness });
        self.members.retain(|address, _| order.contains(address));
        if !limps || self.transfer.is_some_and(|time| now - time < PAUSE) {
            return None;
        }
        let mut followers = Vec::new();
        for address in order.iter().filter(|address| **address != at) {
            let member = self.members.get(address)?;
            let is_prompt = member.lateness.is_prompt() && now - member.answered < RECENT;
            if !is_prompt || member.last.leader != answer.id {
                return None;
            }
            followers.push(member.last.id);
        }
        let [_, .., successor] = followers[..] else { return None };
        self.transfer = Some(now);
        Some(successor)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;
    use crate::services::proxy::routing::INTERVAL;

    /// Plays rounds of answers of the members in `order`, of which a leads. An upper-case letter is a late answer, and `!` before a
    /// letter makes that member report no leader. Returns the successors.
    fn play(order: &str, rounds: &str) -> String {
        let address = |name: u8| SocketAddr::from(([192, 0, 2, name], 2379));
        let order: Vec<_> = order.bytes().map(address).collect();
        let (mut leadership, mut now) = (Leadership::default(), Instant::now());
        let (mut leader, mut successors) = (b'a', String::new());
        for sign in rounds.bytes() {
            match sign {
                b' ' => now += INTERVAL,
                b'!' => leader = 0,
                _ => {
                    let name = sign.to_ascii_lowercase();
                    let took = if sign == name { Duration::ZERO } else { LATE };
                    let answer = Answer { id: name.into(), leader: leader.into(), took };
                    let successor = leadership.note(address(name), answer, &order, now);
                    successors.extend(successor.map(|id| char::from(u8::try_from(id).unwrap())));
                    leader = b'a';
                }
            }
        }
        successors
    }

    #[test]
    fn replaces_leader_that_alone_is_late() {
        assert_eq!(play("bca", "bcA bca bcA bca"), "");
        assert_eq!(play("bca", "bcA bca bcA bca bcA"), "c");
        assert_eq!(
            play("cab", &format!("a {}", "bcA ".repeat(100))),
            "bb",
            "pauses between transfers"
        );
    }

    #[test]
    fn keeps_leader_without_better_members() {
        for round in ["BCA ", "bCA ", "bA ", "b!cA ", "aBc "] {
            assert_eq!(play("bca", &format!("abc {}", round.repeat(20))), "", "{round}");
        }
        assert_eq!(play("ba", &format!("a {}", "bA ".repeat(20))), "");
        assert_eq!(play("bca", &format!("bcA {}", "bca ".repeat(25)).repeat(5)), "");
    }
}
