//! The decision to transfer the leadership away from an etcd member that slows the whole cluster. Does no I/O.
//!
//! A leader that loses packets or lacks processor time may send just enough heartbeats to stay the leader. It then slows the requests of
//! all members alike, so moving the clients does not help. Two kinds of requests show whether the leader is the cause:
//!
//! - A check is a linearizable read, so it needs the leader and a quorum.
//! - A status request is answered by the member alone, so it shows whether that member is slow itself.
//!
//! The leader is the cause if it has at least two followers, all of them answer status requests on time, and either:
//!
//! - the leader answers status requests late, or
//! - the checks of all followers are stuck, as when only the packets between the leader and its peers are lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::services::lateness::{LATE_THRESHOLD, LATE_WINDOW, Lateness};

/// The maximum age of a follower's status, if that follower is to count as healthy.
const MAX_STATUS_AGE: Duration = Duration::from_millis(600);

/// The duration after which a check counts as stuck. An API server that waits this long for etcd reports that it is not ready.
const STUCK_THRESHOLD: Duration = Duration::from_secs(2);

/// The time for which the request for a transfer is repeated. etcd abandons a transfer if the successor has not caught up within one
/// election timeout, which is likely while packets are lost.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The minimum time between two transfers. It limits the harm if every leader is slow.
const MIN_TRANSFER_INTERVAL: Duration = Duration::from_secs(20);

/// etcd's default election timeout, for which the thresholds of the proxy are chosen.
const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's answer to a status request.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberStatus {
    pub(super) id: u64,
    /// The ID of the leader that the member knows, or 0.
    pub(super) leader: u64,
    pub(super) latency: Duration,
}

/// The recent latencies of the members, and the last transfer.
#[derive(Debug, Default)]
pub(super) struct TransferPolicy {
    /// The start of each member's running check.
    running_checks: BTreeMap<SocketAddr, Instant>,
    /// The end of each member's last passed check.
    last_passes: BTreeMap<SocketAddr, Instant>,
    /// The end of the last check that was late.
    last_late_check: Option<Instant>,
    /// The last time at which a follower had a recent late answer to a status request.
    last_late_follower: Option<Instant>,
    last_transfer: Option<Transfer>,
    /// The election timeout of each member that has reported one.
    election_timeouts: BTreeMap<SocketAddr, Duration>,
    /// The members that have answered a status request.
    members: BTreeMap<SocketAddr, Member>,
}

/// A decision to replace a leader.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    old_leader: u64,
    decided: Instant,
}

#[derive(Debug)]
struct Member {
    status: MemberStatus,
    received: Instant,
    lateness: Lateness,
}

impl TransferPolicy {
    /// Records the election timeout of a member, or forgets it.
    pub(super) fn set_election_timeout(&mut self, member: SocketAddr, timeout: Option<Duration>) {
        match timeout {
            Some(timeout) => self.election_timeouts.insert(member, timeout),
            None => self.election_timeouts.remove(&member),
        };
    }

    /// Returns the time by which etcd's election timeout exceeds the default. The user wants a stall of that length to have no consequence.
    pub(super) fn grace_period(&self) -> Duration {
        let longest = self.election_timeouts.values().max().copied().unwrap_or_default();
        longest.saturating_sub(DEFAULT_ELECTION_TIMEOUT)
    }

    pub(super) fn record_check_start(&mut self, member: SocketAddr, now: Instant) {
        self.running_checks.insert(member, now);
    }

    pub(super) fn record_check_end(&mut self, member: SocketAddr, has_passed: bool, now: Instant) {
        if has_passed {
            self.last_passes.insert(member, now);
        }
        let Some(began) = self.running_checks.remove(&member) else { return };
        if now - began >= LATE_THRESHOLD {
            self.last_late_check = Some(now);
        }
    }

    /// Returns true if the member should be asked for its status: once to learn its usual latency, and then only while checks are late.
    pub(super) fn needs_status(&self, member: SocketAddr, now: Instant) -> bool {
        if !self.members.contains_key(&member) {
            return true;
        }
        let is_recent = |time: Instant| now - time < LATE_WINDOW;
        // If a follower is late too, the whole cluster is slow, and the requests would add to its load.
        if self.last_late_follower.is_some_and(is_recent) {
            return false;
        }
        let was_recently_late = self.last_late_check.is_some_and(is_recent);
        let is_late_now = self.running_checks.values().any(|&began| now - began >= LATE_THRESHOLD);
        was_recently_late || is_late_now
    }

    /// Records the status of a member. Returns the ID of a successor if the member is the leader, and should be asked now to hand over.
    pub(super) fn record_status(
        &mut self,
        member: SocketAddr,
        status: MemberStatus,
        all_members: &[SocketAddr],
        now: Instant,
    ) -> Option<u64> {
        let mut lateness = self.members.remove(&member).map(|old| old.lateness).unwrap_or_default();
        lateness.record(status.latency, now);
        let is_leader = status.id == status.leader;
        if !is_leader && !lateness.is_on_time() {
            self.last_late_follower = Some(now);
        }
        let is_slow = lateness.is_slow();
        self.members.insert(member, Member { status, received: now, lateness });
        self.forget_removed_members(all_members);
        if !is_leader {
            return None;
        }

        let followers: Vec<_> = all_members.iter().copied().filter(|&it| it != member).collect();
        let successor = self.choose_successor(status.id, &followers, now)?;
        if let Some(transfer) = self.last_transfer
            && now - transfer.decided < MIN_TRANSFER_INTERVAL
        {
            // etcd abandons a transfer after one election timeout, so a decision stands for a while without new evidence.
            let is_same_leader = transfer.old_leader == status.id;
            let should_retry = is_same_leader && now - transfer.decided < RETRY_PERIOD;
            return should_retry.then_some(successor);
        }
        let are_followers_stuck = followers.iter().all(|&it| self.has_stuck_check(it, now));
        if !is_slow && !are_followers_stuck {
            return None;
        }
        self.last_transfer = Some(Transfer { old_leader: status.id, decided: now });
        Some(successor)
    }

    fn forget_removed_members(&mut self, all_members: &[SocketAddr]) {
        self.members.retain(|member, _| all_members.contains(member));
        self.running_checks.retain(|member, _| all_members.contains(member));
        self.last_passes.retain(|member, _| all_members.contains(member));
    }

    fn has_stuck_check(&self, member: SocketAddr, now: Instant) -> bool {
        let Some(&began) = self.running_checks.get(&member) else { return false };
        now - began >= STUCK_THRESHOLD + self.grace_period()
    }

    /// Returns true if the member has just answered a status request, has no recent late answer, and follows `leader`.
    fn is_healthy_follower(&self, member: SocketAddr, leader: u64, now: Instant) -> bool {
        let Some(member) = self.members.get(&member) else { return false };
        let is_fresh = now - member.received < MAX_STATUS_AGE;
        is_fresh && member.lateness.is_on_time() && member.status.leader == leader
    }

    /// Returns the ID of the next leader, provided that there are at least two followers and all of them are healthy.
    ///
    /// A follower whose checks lag behind those of the others is not chosen, because its own link may be the bad one. Of the rest, the
    /// one with the highest address is chosen. With this fixed order, proxies that see the same
    /// followers lag choose the same successor. A request for another successor would abort a transfer.
    fn choose_successor(&self, leader: u64, followers: &[SocketAddr], now: Instant) -> Option<u64> {
        if followers.len() < 2 {
            return None;
        }
        if !followers.iter().all(|&follower| self.is_healthy_follower(follower, leader, now)) {
            return None;
        }
        let mut last_passes = self.last_passes.clone();
        last_passes.retain(|member, _| followers.contains(member));
        let newest_pass = *last_passes.values().max()?;
        last_passes.retain(|_, last_pass| newest_pass - *last_pass < STUCK_THRESHOLD);
        let successor = last_passes.keys().max()?;
        Some(self.members.get(successor)?.status.id)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;
    use crate::services::proxy::routing::CHECK_INTERVAL;

    const ON_TIME: &str = "b answers, c answers, a answers";
    const LEADER_LATE: &str = "b answers, c answers, a answers late";
    const FOLLOWERS_START_CHECKS: &str = "b starts check, c starts check";
    const TWO_SECONDS: usize = 8;
    const NO_TRANSFER: [char; 0] = [];

    fn address(name: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name], 2379))
    }

    /// An etcd cluster whose first leader is a. The ID of a member is its letter.
    struct Cluster {
        policy: TransferPolicy,
        members: Vec<SocketAddr>,
        leader: u8,
        now: Instant,
        /// The successor in each request for a transfer.
        requests: Vec<char>,
    }

    impl Cluster {
        fn new() -> Self {
            Self::of("b c a", DEFAULT_ELECTION_TIMEOUT)
        }

        fn of(names: &str, election_timeout: Duration) -> Self {
            let members: Vec<_> = names.split(' ').map(|it| address(it.as_bytes()[0])).collect();
            let (mut policy, now) = (TransferPolicy::default(), Instant::now());
            for &member in &members {
                policy.record_check_end(member, true, now);
                policy.set_election_timeout(member, Some(election_timeout));
            }
            Self { policy, members, leader: b'a', now, requests: Vec::new() }
        }

        /// Plays events without advancing the time.
        fn play(mut self, events: &str) -> Self {
            for event in events.split(", ") {
                let (name, action) = (event.as_bytes()[0], &event[2..]);
                match action {
                    "starts check" => self.policy.record_check_start(address(name), self.now),
                    "passes check" => self.policy.record_check_end(address(name), true, self.now),
                    "becomes leader" => self.leader = name,
                    "answers" => self.answer(name, self.leader, Duration::ZERO),
                    "answers late" => self.answer(name, self.leader, LATE_THRESHOLD),
                    "answers without leader" => self.answer(name, 0, Duration::ZERO),
                    _ => panic!("unknown event: {event}"),
                }
            }
            self
        }

        /// Plays the events `count` times, and advances the time by one interval after each round.
        fn rounds(mut self, count: usize, events: &str) -> Self {
            for _ in 0..count {
                self = self.play(events);
                self.now += CHECK_INTERVAL;
            }
            self
        }

        fn with_two_late_answers_of_leader(self) -> Self {
            self.rounds(1, LEADER_LATE).rounds(1, ON_TIME).rounds(1, LEADER_LATE).rounds(1, ON_TIME)
        }

        fn answer(&mut self, name: u8, leader: u8, latency: Duration) {
            let status = MemberStatus { id: name.into(), leader: leader.into(), latency };
            let successor =
                self.policy.record_status(address(name), status, &self.members, self.now);
            self.requests.extend(successor.map(|id| char::from(u8::try_from(id).unwrap())));
        }
    }

    #[test]
    fn replaces_leader_that_alone_is_late() {
        let cluster = Cluster::new().with_two_late_answers_of_leader();
        assert_eq!(cluster.requests, NO_TRANSFER);
        assert_eq!(cluster.play(LEADER_LATE).requests, ['c']);
    }

    #[test]
    fn replaces_leader_for_which_all_followers_wait() {
        let stuck = || Cluster::new().play(FOLLOWERS_START_CHECKS).rounds(TWO_SECONDS, ON_TIME);
        assert_eq!(stuck().play(ON_TIME).requests, ['c']);
        assert_eq!(stuck().play("c passes check").play(ON_TIME).requests, NO_TRANSFER);
        assert_eq!(stuck().play("b answers late, c answers, a answers").requests, NO_TRANSFER);
        let c_does_not_wait = Cluster::new().play("a starts check, b starts check");
        assert_eq!(c_does_not_wait.rounds(5 * TWO_SECONDS, ON_TIME).requests, NO_TRANSFER);
    }

    #[test]
    fn waits_longer_with_longer_election_timeout() {
        let cluster = Cluster::of("b c a", Duration::from_secs(5));
        let cluster = cluster.play(FOLLOWERS_START_CHECKS).rounds(3 * TWO_SECONDS, ON_TIME);
        assert_eq!(cluster.requests, NO_TRANSFER);
        assert_eq!(cluster.play(ON_TIME).requests, ['c']);
    }

    #[test]
    fn chooses_same_successor_on_all_hosts() {
        for order in ["a b c", "b c a", "c a b"] {
            let cluster = Cluster::of(order, DEFAULT_ELECTION_TIMEOUT);
            let cluster = cluster.with_two_late_answers_of_leader().play(LEADER_LATE);
            assert_eq!(cluster.requests, ['c'], "{order}");
        }
    }

    #[test]
    fn passes_over_follower_that_lags() {
        let cluster = Cluster::new().rounds(TWO_SECONDS, ON_TIME).play("b passes check");
        assert_eq!(cluster.rounds(3, LEADER_LATE).requests, ['b']);
        let cluster = Cluster::new().play("c starts check").rounds(TWO_SECONDS, ON_TIME);
        let cluster = cluster.play("b passes check, b starts check");
        assert_eq!(cluster.rounds(TWO_SECONDS + 1, ON_TIME).requests, ['b']);
    }

    #[test]
    fn repeats_request_for_ten_seconds_and_then_pauses() {
        let requests = |rounds| {
            let cluster = Cluster::of("c a b", DEFAULT_ELECTION_TIMEOUT).play("a answers");
            cluster.rounds(2, LEADER_LATE).rounds(rounds, LEADER_LATE).requests
        };
        assert_eq!(requests(40), ['c'; 40]);
        assert_eq!(requests(80), ['c'; 40]);
        assert_eq!(requests(81), ['c'; 41]);
    }

    #[test]
    fn leaves_successor_alone_during_pause() {
        let cluster = Cluster::new().play("a starts check").play(FOLLOWERS_START_CHECKS);
        let cluster = cluster.rounds(TWO_SECONDS + 1, ON_TIME).play("c becomes leader");
        assert_eq!(cluster.rounds(79, "a answers, b answers, c answers").requests, ['c']);
    }

    #[test]
    fn asks_for_status_while_check_hangs() {
        let Cluster { policy, now, .. } = Cluster::new().play("a answers, a starts check");
        assert!(!policy.needs_status(address(b'a'), now));
        assert!(policy.needs_status(address(b'a'), now + LATE_THRESHOLD));
    }

    #[test]
    fn keeps_leader_without_better_members() {
        for round in [
            "b answers late, c answers late, a answers late",
            "b answers, c answers late, a answers late",
            "b answers, a answers late",
            "b answers, c answers without leader, a answers late",
            "a answers, b answers late, c answers",
        ] {
            let cluster = Cluster::new().rounds(1, "a answers, b answers, c answers");
            assert_eq!(cluster.rounds(20, round).requests, NO_TRANSFER, "{round}");
        }
        let pair = Cluster::of("b a", DEFAULT_ELECTION_TIMEOUT).rounds(1, "a answers");
        assert_eq!(pair.rounds(20, "b answers, a answers late").requests, NO_TRANSFER);
        let mut seldom_late = Cluster::new();
        for _ in 0..5 {
            seldom_late = seldom_late.rounds(1, LEADER_LATE).rounds(25, ON_TIME);
        }
        assert_eq!(seldom_late.requests, NO_TRANSFER);
    }
}
