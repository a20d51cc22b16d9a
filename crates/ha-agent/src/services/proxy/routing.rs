//! The decisions of a proxy: which backend gets a new connection, and which backend loses its connections. Does no I/O.
//!
//! A backend is judged against the others, not against a timeout. Slow disks, busy cores or an expired certificate affect the checks of
//! all backends alike, so they move no client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The pause between two checks of a backend.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);

/// A backend is left behind once another has passed this many checks in a row while it has passed none.
const BEHIND: u8 = 5;

/// The number of checks that takes the place of [`BEHIND`] if both backends may have had the same failure.
const SETTLED: u8 = 16;

/// A backend that was left behind within this time needs [`SETTLED`] checks to leave another behind. Under overload, a backend recovers
/// because it has lost its clients, and their handshakes delay the one that gets them. Moving them back would sustain the overload.
const RECOVERY: Duration = Duration::from_secs(10);

/// A backend that has missed this many checks of another one gets no new connections.
const LATE: u8 = 3;

/// A backend that has failed is preferred again after this many checks in a row.
const PROBATION: u8 = 8;

/// A new Raft term after this long without a passed check means a lost leader. A transfer of the leadership is much faster.
const INTERRUPTION: Duration = Duration::from_millis(600);

/// The pause between two checks of a backend that no client uses, while the others pass theirs on time.
pub(crate) const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// The delay of a used backend's check after which the checks of the unused backends resume.
const PATIENCE: Duration = Duration::from_millis(50);

/// The maximum age of a passed check in the proxy's status. A backend with an older result is checked again first.
pub(super) const OUTDATED: Duration = INTERVAL.saturating_mul(LATE as u32);

/// The backends, in the order of preference.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    backends: Vec<Backend>,
    /// The time that is added to each wait before a cut, for backends that are meant to ride out longer pauses.
    grace: Duration,
}

#[derive(Debug)]
struct Backend {
    address: SocketAddr,
    last_pass: Option<Instant>,
    /// The Raft term of the last passed check.
    term: Option<u64>,
    has_failed: bool,
    /// The number of checks that each other backend has passed in a row since this one last passed.
    missed: BTreeMap<SocketAddr, u8>,
    /// The other backends that must pass [`SETTLED`] checks to leave this one behind.
    awaited: BTreeSet<SocketAddr>,
    /// The number of checks that this backend must still pass to be preferred again.
    probation: u8,
    /// The last time at which this backend had missed at least [`BEHIND`] checks that another backend passed.
    last_behind: Option<Instant>,
    /// True if the last passed check has revealed a lost leader.
    has_lost_leader: bool,
    pace: Pace,
}

/// The state of a backend's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    Steady,
    /// The checks are paused, because the backend is unused. Checks that other backends pass meanwhile do not count against it.
    Resting,
    /// The first check after a pause has begun at this time.
    Resumed(Instant),
}

impl Backend {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            last_pass: None,
            term: None,
            has_failed: false,
            missed: BTreeMap::new(),
            awaited: BTreeSet::new(),
            probation: 0,
            last_behind: None,
            has_lost_leader: false,
            pace: Pace::Steady,
        }
    }

    /// Returns true if `other` has left this backend behind. That takes `grace` more checks than usual.
    fn is_behind(&self, other: &Self, grace: u8) -> bool {
        let is_doubtful = self.awaited.contains(&other.address) || other.is_recovering();
        let enough = if is_doubtful { SETTLED } else { BEHIND }.saturating_add(grace);
        self.missed.get(&other.address).is_some_and(|it| enough <= *it)
    }

    fn is_recovering(&self) -> bool {
        self.last_behind.zip(self.last_pass).is_some_and(|(behind, pass)| pass - behind < RECOVERY)
    }

    fn is_suspect(&self) -> bool {
        self.has_failed || self.missed.values().any(|it| LATE <= *it)
    }
}

impl Routing {
    /// Replaces the list of backends. Those that stay keep their history.
    pub(crate) fn set(&mut self, addresses: &[SocketAddr]) {
        let mut known: BTreeMap<_, _> =
            self.backends.drain(..).map(|it| (it.address, it)).collect();
        for address in addresses {
            let mut backend = known.remove(address).unwrap_or_else(|| Backend::new(*address));
            backend.missed.retain(|other, _| addresses.contains(other));
            self.backends.push(backend);
        }
    }

    pub(super) fn set_grace(&mut self, grace: Duration) {
        self.grace = grace;
    }

    /// Returns the number of checks that a backend passes during the grace.
    fn grace_checks(&self) -> u8 {
        self.grace.as_millis().div_ceil(INTERVAL.as_millis()).try_into().unwrap_or(u8::MAX)
    }

    /// Records a passed check, with the Raft term if the backend has reported one.
    pub(crate) fn pass(&mut self, at: SocketAddr, term: Option<u64>, now: Instant) {
        let behind = BEHIND.saturating_add(self.grace_checks());
        let interruption = INTERRUPTION + self.grace;
        let Some(own) = self.backends.iter_mut().find(|it| it.address == at) else { return };
        let was_interrupted = match std::mem::replace(&mut own.pace, Pace::Steady) {
            Pace::Resumed(began) => interruption <= INTERVAL + (now - began),
            _ => own.last_pass.is_some_and(|it| interruption <= now - it),
        };
        let has_lost_leader = was_interrupted && own.term.is_some() && own.term < term;
        own.probation = own.probation.saturating_sub(1);
        own.missed.clear();
        own.awaited.clear();
        (own.last_pass, own.term, own.has_failed) = (Some(now), term, false);
        own.has_lost_leader = has_lost_leader;
        for other in
            self.backends.iter_mut().filter(|it| it.address != at && it.pace != Pace::Resting)
        {
            let missed = other.missed.entry(at).or_default();
            *missed = missed.saturating_add(1);
            // A backend that has missed the election too gets only one more interval.
            if has_lost_leader && other.term < term {
                *missed = (behind - 1).max(*missed);
            }
            if behind <= *missed {
                (other.probation, other.last_behind) = (PROBATION, Some(now));
            }
        }
    }

    /// Records a failed check.
    pub(crate) fn fail(&mut self, at: SocketAddr) {
        for backend in &mut self.backends {
            backend.has_failed |= backend.address == at;
            backend.missed.remove(&at);
        }
    }

    /// Returns the time at which an unused backend is due for its next check, which may be in the past. That is after [`IDLE_PAUSE`], or
    /// as soon as the check of a used backend is overdue. A backend is used if it has clients, or is the first choice for new ones.
    ///
    /// Returns `None` if the backend needs a check at every interval: it is used, or it or a used backend has failed recently.
    pub(super) fn rest_until(
        &self,
        at: SocketAddr,
        has_clients: impl Fn(SocketAddr) -> bool,
    ) -> Option<Instant> {
        let preferred = *self.order().first()?;
        let is_used = |it: &Backend| it.address == preferred || has_clients(it.address);
        let own = self.backends.iter().find(|it| it.address == at)?;
        if is_used(own) || own.is_suspect() || 0 < own.probation {
            return None;
        }
        let mut until = own.last_pass? + IDLE_PAUSE;
        for used in self.backends.iter().filter(|it| is_used(it)) {
            until = until.min(used.last_pass.filter(|_| !used.has_failed)? + INTERVAL + PATIENCE);
        }
        Some(until)
    }

    /// Records that the checks of an unused backend are paused.
    pub(super) fn rest(&mut self, at: SocketAddr) {
        self.backends
            .iter_mut()
            .filter(|it| it.address == at)
            .for_each(|it| it.pace = Pace::Resting);
    }

    /// Records that the checks of a backend resume.
    pub(super) fn resume(&mut self, at: SocketAddr, now: Instant) {
        self.backends
            .iter_mut()
            .filter(|it| it.address == at)
            .for_each(|it| it.pace = Pace::Resumed(now));
    }

    /// Returns true if a backend counts as passing by a result older than [`OUTDATED`], because its checks were paused.
    pub(super) fn has_outdated_result(&self, now: Instant) -> bool {
        let is_old = |it: &Backend| it.last_pass.is_some_and(|time| OUTDATED <= now - time);
        self.backends.iter().any(|it| it.pace != Pace::Steady && !it.is_suspect() && is_old(it))
    }

    /// Forgets the checks that a backend has missed, because none of its own is overdue.
    pub(crate) fn excuse(&mut self, at: SocketAddr) {
        self.backends.iter_mut().filter(|it| it.address == at).for_each(|it| it.missed.clear());
    }

    /// Makes `other` pass its checks for several seconds before it leaves `at` behind. This lasts until `at` passes a check.
    pub(crate) fn await_longer(&mut self, at: SocketAddr, other: SocketAddr) {
        for backend in self.backends.iter_mut().filter(|it| it.address == at) {
            backend.awaited.insert(other);
        }
    }

    /// Lists the backends whose connections should be cut, given that `at` has just passed a check.
    ///
    /// The list has `at` itself after an election: etcd does not repeat a write that it has forwarded to the lost leader, so its client
    /// would wait 7 s for the failure.
    pub(crate) fn to_cut(&self, at: SocketAddr) -> Vec<SocketAddr> {
        let Some(own) = self.backends.iter().find(|it| it.address == at) else { return Vec::new() };
        let is_due = |it: &&Backend| {
            it.address == at && it.has_lost_leader || it.is_behind(own, self.grace_checks())
        };
        self.backends.iter().filter(is_due).map(|it| it.address).collect()
    }

    /// Lists all backends in the order in which a new connection tries them.
    pub(super) fn order(&self) -> Vec<SocketAddr> {
        let mut all: Vec<_> = self.backends.iter().collect();
        all.sort_by_key(|it| (it.is_suspect(), 0 < it.probation));
        all.into_iter().map(|it| it.address).collect()
    }

    /// Returns true if the backend has passed its last check, and keeps up with the others.
    pub(super) fn is_passing(&self, at: SocketAddr) -> bool {
        self.backends
            .iter()
            .any(|it| it.address == at && it.last_pass.is_some() && !it.is_suspect())
    }

    /// Returns the time of the last check that any backend has passed.
    pub(super) fn last_pass(&self) -> Option<Instant> {
        self.backends.iter().filter_map(|it| it.last_pass).max()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;

    fn address(name: char) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name as u8], 2379))
    }

    fn name(address: SocketAddr) -> char {
        "abc".chars().find(|it| self::address(*it) == address).unwrap()
    }

    /// Plays rounds of checks of the backends a, b and c, one interval apart. A lower-case letter passes, an upper-case letter fails,
    /// and `+` begins a new term. Returns the first round in which each backend is cut, and the order at the end.
    fn play(rounds: &str) -> (String, String) {
        play_with_grace(Duration::ZERO, rounds)
    }

    fn play_with_grace(grace: Duration, rounds: &str) -> (String, String) {
        let mut routing = Routing::default();
        routing.set_grace(grace);
        routing.set(&['a', 'b', 'c'].map(address));
        let (mut now, mut term, mut cuts) = (Instant::now(), 1, BTreeMap::new());
        for (round, checks) in rounds.split(' ').enumerate() {
            now += INTERVAL;
            for check in checks.chars() {
                match check {
                    '+' => term += 1,
                    'A'..='C' => routing.fail(address(check.to_ascii_lowercase())),
                    'a'..='c' => {
                        routing.pass(address(check), Some(term), now);
                        for cut in routing.to_cut(address(check)) {
                            cuts.entry(name(cut)).or_insert(round);
                        }
                    }
                    _ => {}
                }
            }
        }
        let cuts: Vec<_> = cuts.iter().map(|(name, round)| format!("{name}{round}")).collect();
        (cuts.join(" "), routing.order().into_iter().map(name).collect())
    }

    #[track_caller]
    fn check(rounds: &str, cuts: &str, order: &str) {
        assert_eq!(play(rounds), (cuts.to_owned(), order.to_owned()));
    }

    #[test]
    fn cuts_backend_that_others_leave_behind() {
        check("bca bc bc bc bc", "", "bca");
        check("bca bc bc bc bc bc", "a5", "bca");
        check("bca Abc Abc Abc Abc Abc", "a5", "bca");
    }

    #[test]
    fn rides_out_pause_within_grace() {
        let cuts = |rounds: String| play_with_grace(Duration::from_secs(4), &rounds).0;
        assert_eq!(cuts(format!("bca{} abc", " bc".repeat(20))), "");
        assert_eq!(cuts(format!("bca{}", " bc".repeat(21))), "a21");
        assert_eq!(cuts(format!("abc{} +abc", " -".repeat(10))), "", "a transfer ends a pause");
        assert_eq!(cuts(format!("abc{} +bc bc", " -".repeat(20))), "a22 b21 c21");
    }

    #[test]
    fn keeps_clients_when_no_backend_is_better() {
        check("abc ABC ABC ABC ABC ABC ABC ABC", "", "abc");
        check("abc - - - - - - - - b bc bc abc", "", "abc");
        check("abc - - - - - abc - - - - - cba", "", "abc");
        check("ca bC Bc bC Bc bC Bc bC Bc bC Bc bC Bc", "", "acb");
    }

    #[test]
    fn tolerates_backend_at_half_the_speed() {
        check(&"abc bc ".repeat(20), "", "abc");
    }

    #[test]
    fn cuts_backend_that_takes_a_second_to_answer() {
        check(&"abc bc bc bc bc ".repeat(2), "a4", "bca");
    }

    #[test]
    fn cuts_all_connections_after_lost_leader() {
        check("abc - - - - +BC bc bc", "a7 b6 c6", "bca");
    }

    #[test]
    fn prefers_same_backend_after_election() {
        check("abc - - - - +ba ba", "a5 b5 c6", "abc");
    }

    #[test]
    fn ignores_transfer_of_leadership() {
        check("abc abc +abc abc", "", "abc");
    }

    #[test]
    fn hesitates_to_move_clients_back() {
        let failure = "bca bc bc bc bc bc";
        check(&format!("{failure}{}", " a".repeat(15)), "a5", "abc");
        check(&format!("{failure}{}", " a".repeat(16)), "a5 b21 c21", "abc");
        // A backend that has kept up all along moves them as fast as ever, and so does one that has had time to recover.
        check(&format!("{failure}{}", " ac".repeat(4)), "a5 b9", "cab");
        check(&format!("{failure}{}{}", " abc".repeat(40), " a".repeat(5)), "a5 b50 c50", "abc");
    }

    #[test]
    fn prefers_backend_again_once_it_is_stable() {
        let failure = "bca bc bc bc bc bc";
        check(&format!("{failure}{}", " abc".repeat(7)), "a5", "bca");
        check(&format!("{failure}{}", " abc".repeat(8)), "a5", "abc");
    }

    #[test]
    fn cuts_nothing_for_backend_that_returns_in_new_term() {
        check("abc ab +ab ab ab ab ab abc abc", "c5", "abc");
    }

    /// Returns the backends a, b and c after one passed check of each, and the time of those checks.
    fn healthy() -> (Routing, Instant) {
        let (mut routing, now) = (Routing::default(), Instant::now());
        routing.set(&['a', 'b', 'c'].map(address));
        "abc".chars().for_each(|it| routing.pass(address(it), Some(1), now));
        (routing, now)
    }

    #[test]
    fn rests_only_while_used_backends_pass_on_time() {
        let (mut routing, began) = healthy();
        let rests = |routing: &Routing, with_clients: &str| {
            let has_clients = |it| with_clients.contains(name(it));
            ['a', 'b', 'c'].map(|it| Some(routing.rest_until(address(it), has_clients)? - began))
        };
        let overdue = Some(INTERVAL + PATIENCE);
        assert_eq!(rests(&routing, ""), [None, overdue, overdue]);
        assert_eq!(rests(&routing, "b"), [None, None, overdue]);
        routing.pass(address('a'), Some(1), began + IDLE_PAUSE);
        assert_eq!(rests(&routing, "a"), [None, Some(IDLE_PAUSE), Some(IDLE_PAUSE)]);
        routing.fail(address('b'));
        assert_eq!(rests(&routing, "a"), [None, None, Some(IDLE_PAUSE)]);
        assert_eq!(rests(&routing, "b"), [None; 3]);
    }

    #[test]
    fn counts_missed_checks_only_after_rest() {
        let (mut routing, began) = healthy();
        let (a, b, later) = (address('a'), address('b'), began + IDLE_PAUSE);
        routing.rest(b);
        (0..20).for_each(|_| routing.pass(a, Some(1), later));
        assert!(routing.is_passing(b) && routing.has_outdated_result(later));
        routing.resume(b, later);
        (0..LATE).for_each(|_| routing.pass(a, Some(1), later));
        assert!(!routing.is_passing(b) && !routing.has_outdated_result(later));
    }

    #[test]
    fn tells_rest_from_lost_leader() {
        for (took, is_cut) in [(Duration::ZERO, false), (INTERRUPTION, true)] {
            let (mut routing, began) = healthy();
            let (b, later) = (address('b'), began + IDLE_PAUSE);
            routing.rest(b);
            routing.resume(b, later);
            routing.pass(b, Some(2), later + took);
            assert_eq!(routing.to_cut(b).contains(&b), is_cut);
        }
    }

    #[test]
    fn forgets_checks_of_removed_backend() {
        let mut routing = Routing::default();
        routing.set(&['a', 'b'].map(address));
        routing.pass(address('a'), None, Instant::now());
        for _ in 0..LATE {
            routing.pass(address('b'), None, Instant::now());
        }
        assert!(!routing.is_passing(address('a')));
        routing.set(&['c', 'a'].map(address));
        assert!(routing.is_passing(address('a')) && !routing.is_passing(address('c')));
    }
}
