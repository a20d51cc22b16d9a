//! The decision to take the leadership from an etcd member that slows the whole cluster. Does no I/O.
//!
//! A leader that loses packets or lacks processor time may send just enough heartbeats to stay the leader. It then slows the requests of
//! all members alike, so no other member is a better place for clients. A request for a member's status needs no quorum, so it shows
//! whether that member is slow itself. The leader is at fault if all followers answer such requests promptly, and either:
//!
//! - the leader answers them late, or
//! - the checks of all followers are stuck, as when only the packets between the leader and its peers are lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::services::lateness::{LATE, Lateness, MEMORY};

/// The maximum age of a follower's last answer, if that follower is to count as prompt.
const RECENT: Duration = Duration::from_millis(600);

/// The duration after which a check counts as stuck. An API server that waits this long for etcd reports that it is not ready.
const STUCK: Duration = Duration::from_secs(2);

/// The time for which the request for a transfer is repeated. etcd abandons a transfer if the successor has not caught up within one
/// election timeout, which is likely while packets are lost.
const PERSISTENCE: Duration = Duration::from_secs(10);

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

/// etcd's default election timeout, for which the times of the proxy are chosen.
const USUAL_ELECTION: Duration = Duration::from_secs(1);

/// The recent answers of the members.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The start of each member's running check. A check reads with a quorum, so it needs the leader.
    checks: BTreeMap<SocketAddr, Instant>,
    /// The end of each member's last passed check.
    passes: BTreeMap<SocketAddr, Instant>,
    /// The end of the last check that was late.
    slow_check: Option<Instant>,
    /// The last time at which a follower was found to be late too.
    slow_follower: Option<Instant>,
    transfer: Option<Transfer>,
    /// The election timeout of each member that has reported one.
    elections: BTreeMap<SocketAddr, Duration>,
    members: BTreeMap<SocketAddr, Member>,
}

/// The last decision to replace a leader.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    leader: u64,
    decided: Instant,
}

#[derive(Debug)]
struct Member {
    last: Answer,
    answered: Instant,
    lateness: Lateness,
}

impl Leadership {
    /// Records the election timeout of a member, or forgets it.
    pub(super) fn set_election(&mut self, at: SocketAddr, timeout: Option<Duration>) {
        match timeout {
            Some(timeout) => self.elections.insert(at, timeout),
            None => self.elections.remove(&at),
        };
    }

    /// Returns the time by which etcd's election timeout exceeds the default. The user wants such a pause to have no consequence.
    pub(super) fn grace(&self) -> Duration {
        self.elections.values().max().copied().unwrap_or_default().saturating_sub(USUAL_ELECTION)
    }

    /// Records that a check of the member begins.
    pub(super) fn begin_check(&mut self, at: SocketAddr, now: Instant) {
        self.checks.insert(at, now);
    }

    /// Records that the check of the member has passed or failed.
    pub(super) fn end_check(&mut self, at: SocketAddr, has_passed: bool, now: Instant) {
        if has_passed {
            self.passes.insert(at, now);
        }
        if self.checks.remove(&at).is_some_and(|began| LATE <= now - began) {
            self.slow_check = Some(now);
        }
    }

    /// Returns true if the member should be asked for its status: once to learn its usual time, and then only while checks are slow.
    /// The requests pause after a late answer of a follower: the whole cluster is then slow, and they would add to its load.
    pub(super) fn needs_answer(&self, at: SocketAddr, now: Instant) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now - time < MEMORY);
        let is_slow =
            is_recent(self.slow_check) || self.checks.values().any(|began| LATE <= now - *began);
        !self.members.contains_key(&at) || is_slow && !is_recent(self.slow_follower)
    }

    /// Records an answer. Returns the ID of a successor if the member is the leader, and should be asked now to hand over.
    ///
    /// `order` has all members.
    pub(super) fn note(
        &mut self,
        at: SocketAddr,
        answer: Answer,
        order: &[SocketAddr],
        now: Instant,
    ) -> Option<u64> {
        let mut lateness = self.members.remove(&at).map(|it| it.lateness).unwrap_or_default();
        lateness.note(answer.took, now);
        let is_leader = answer.id == answer.leader;
        if !is_leader && !lateness.is_prompt() {
            self.slow_follower = Some(now);
        }
        let limps = lateness.limps();
        self.members.insert(at, Member { last: answer, answered: now, lateness });
        self.members.retain(|address, _| order.contains(address));
        self.checks.retain(|address, _| order.contains(address));
        self.passes.retain(|address, _| order.contains(address));
        if !is_leader {
            return None;
        }
        let followers: Vec<_> = order.iter().copied().filter(|address| *address != at).collect();
        let successor = self.successor(answer.id, &followers, now)?;
        if let Some(Transfer { leader, decided }) = self.transfer
            && now - decided < PAUSE
        {
            return (leader == answer.id && now - decided < PERSISTENCE).then_some(successor);
        }
        let stuck = STUCK + self.grace();
        let is_stuck = |follower| self.checks.get(follower).is_some_and(|it| stuck <= now - *it);
        if !limps && !followers.iter().all(is_stuck) {
            return None;
        }
        self.transfer = Some(Transfer { leader: answer.id, decided: now });
        Some(successor)
    }

    /// Chooses the next leader and returns its ID, if there are at least two followers, and all answer promptly and follow `leader`.
    ///
    /// A follower whose checks lag behind those of the others is not chosen, because its own link may be the bad one. Of the rest, the
    /// one with the highest address is chosen. All proxies must agree, because a request for another successor aborts a transfer.
    fn successor(&self, leader: u64, followers: &[SocketAddr], now: Instant) -> Option<u64> {
        let is_fit = |member: &Member| {
            member.lateness.is_prompt()
                && now - member.answered < RECENT
                && member.last.leader == leader
        };
        let are_fit = followers.iter().all(|at| self.members.get(at).is_some_and(is_fit));
        if followers.len() < 2 || !are_fit {
            return None;
        }
        let newest = *followers.iter().filter_map(|at| self.passes.get(at)).max()?;
        let keeps_up =
            |at: &&SocketAddr| self.passes.get(at).is_some_and(|it| newest - *it < STUCK);
        Some(self.members.get(followers.iter().filter(keeps_up).max()?)?.last.id)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;
    use crate::services::proxy::routing::INTERVAL;

    fn address(name: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name], 2379))
    }

    /// Plays rounds of answers of the members in `order`, of which a leads at first. Returns the successors.
    ///
    /// An upper-case letter is a late answer. A sign before a letter changes its meaning: with `!` the member reports no leader, with `*`
    /// it becomes the leader, and with `(` and `)` its check begins and passes.
    fn play(order: &str, rounds: &str) -> String {
        play_with_election(USUAL_ELECTION, order, rounds)
    }

    fn play_with_election(timeout: Duration, order: &str, rounds: &str) -> String {
        let order: Vec<_> = order.bytes().map(address).collect();
        let (mut leadership, mut now) = (Leadership::default(), Instant::now());
        let (mut leader, mut successors) = (b'a', String::new());
        for at in &order {
            leadership.end_check(*at, true, now);
            leadership.set_election(*at, Some(timeout));
        }
        let mut signs = rounds.bytes();
        while let Some(sign) = signs.next() {
            match sign {
                b' ' => now += INTERVAL,
                b'*' => leader = signs.next().unwrap(),
                b'(' => leadership.begin_check(address(signs.next().unwrap()), now),
                b')' => leadership.end_check(address(signs.next().unwrap()), true, now),
                _ => {
                    let (letter, known) =
                        if sign == b'!' { (signs.next().unwrap(), 0) } else { (sign, leader) };
                    let name = letter.to_ascii_lowercase();
                    let took = if letter == name { Duration::ZERO } else { LATE };
                    let answer = Answer { id: name.into(), leader: known.into(), took };
                    let successor = leadership.note(address(name), answer, &order, now);
                    successors.extend(successor.map(|id| char::from(u8::try_from(id).unwrap())));
                }
            }
        }
        successors
    }

    #[test]
    fn replaces_leader_that_alone_is_late() {
        assert_eq!(play("bca", "bcA bca bcA bca"), "");
        assert_eq!(play("bca", "bcA bca bcA bca bcA"), "c");
    }

    #[test]
    fn replaces_leader_for_which_all_followers_wait() {
        let two_seconds = "bca ".repeat(8);
        assert_eq!(play("bca", &format!("(b(c{two_seconds}bca")), "c");
        assert_eq!(play("bca", &format!("(b(c{two_seconds})cbca")), "", "one check has ended");
        assert_eq!(play("bca", &format!("(a(b{}", two_seconds.repeat(5))), "", "c does not wait");
        assert_eq!(play("bca", &format!("(b(c{two_seconds}Bca")), "", "b is slow itself");
    }

    #[test]
    fn waits_longer_with_longer_election_timeout() {
        let stall = |rounds| format!("(b(c{}bca", "bca ".repeat(rounds));
        assert_eq!(play_with_election(Duration::from_secs(5), "bca", &stall(23)), "");
        assert_eq!(play_with_election(Duration::from_secs(5), "bca", &stall(24)), "c");
    }

    #[test]
    fn chooses_same_successor_on_all_hosts() {
        for order in ["abc", "bca", "cab"] {
            assert_eq!(play(order, "bcA bca bcA bca bcA"), "c", "{order}");
        }
    }

    #[test]
    fn passes_over_follower_that_lags() {
        let two_seconds = "bca ".repeat(8);
        assert_eq!(play("bca", &format!("{two_seconds})bbcA bcA bcA")), "b");
        assert_eq!(play("bca", &format!("(c{two_seconds})b(b{two_seconds}bca")), "b");
    }

    #[test]
    fn repeats_request_for_ten_seconds_and_then_pauses() {
        let requests = |rounds| play("cab", &format!("abcA bcA {}", "bcA ".repeat(rounds)));
        assert_eq!(requests(40), "c".repeat(40));
        assert_eq!(requests(80), "c".repeat(40));
        assert_eq!(requests(81), "c".repeat(41));
    }

    #[test]
    fn leaves_successor_alone_during_pause() {
        let still_stuck = format!("(a(b(c{}*c{}", "bca ".repeat(9), "abc ".repeat(79));
        assert_eq!(play("bca", &still_stuck), "c");
    }

    #[test]
    fn asks_for_status_while_check_hangs() {
        let (mut leadership, now, at) = (Leadership::default(), Instant::now(), address(b'a'));
        leadership.note(at, Answer { id: 1, leader: 1, took: Duration::ZERO }, &[at], now);
        leadership.begin_check(at, now);
        assert!(!leadership.needs_answer(at, now));
        assert!(leadership.needs_answer(at, now + LATE));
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
