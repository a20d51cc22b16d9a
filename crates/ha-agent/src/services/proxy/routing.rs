//! The decisions of a proxy: which backend gets a new connection, and which backend loses its connections. Does no I/O.
//!
//! A backend is compared with the other backends, not with a timeout. Each check that one backend passes counts as a missed check for every
//! other backend whose checks are not paused, until that backend passes a check itself. A backend with enough missed checks has fallen
//! behind, and its connections are cut.
//!
//! Slow disks, busy cores or an expired certificate affect the checks of all backends alike, so they cut nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The time between two checks of an etcd member.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time between two checks of a backend that no client uses, while the used backends pass their checks on time.
pub(crate) const UNUSED_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The number of missed checks at which a backend is suspect. New connections try suspect backends last.
const MISSES_TO_SUSPECT: u8 = 3;

/// The number of missed checks at which a backend has fallen behind, and is cut.
const MISSES_TO_CUT: u8 = 5;

/// The threshold that replaces [`MISSES_TO_CUT`] if the passing backend may have had the same failure, or is still recovering.
const EXTENDED_MISSES_TO_CUT: u8 = 16;

/// The time for which a backend counts as recovering after it has fallen behind. Under overload, a backend recovers because it has lost its
/// clients, and their handshakes delay the backend that gets them. Moving them back at once would sustain the overload.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// The number of checks that a backend must pass after it has fallen behind, before new connections prefer it again.
const PASSES_TO_PREFER: u8 = 8;

/// The shortest gap between two passed checks after which a new Raft term means a lost leader. A leader transfer is much faster.
const LEADER_LOSS_GAP: Duration = Duration::from_millis(600);

/// The delay of a used backend's check at which the paused checks of the unused backends resume.
const OVERDUE_MARGIN: Duration = Duration::from_millis(50);

/// The maximum age of a passed check in the proxy's status. A backend with an older result is checked again first.
pub(super) const MAX_RESULT_AGE: Duration = CHECK_INTERVAL.saturating_mul(MISSES_TO_SUSPECT as u32);

/// The backends of a proxy, with the history of their checks.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// The backends, in the configured order of preference.
    backends: Vec<Backend>,
    /// The extra wait before each cut, for an etcd whose election timeout is longer than the default.
    grace_period: Duration,
}

#[derive(Debug)]
struct Backend {
    address: SocketAddr,
    last_pass: Option<Instant>,
    /// The Raft term of the last passed check.
    term: Option<u64>,
    /// True if the last check has failed.
    has_failed: bool,
    /// The number of checks that each other backend has passed in a row since this backend last passed one.
    missed_checks: BTreeMap<SocketAddr, u8>,
    /// The other backends against which [`EXTENDED_MISSES_TO_CUT`] applies, until this backend passes a check.
    extended_threshold_for: BTreeSet<SocketAddr>,
    /// The number of checks that this backend must still pass before new connections prefer it again.
    passes_until_preferred: u8,
    /// The last time at which this backend had [`MISSES_TO_CUT`] missed checks or more.
    last_behind: Option<Instant>,
    /// True if the last passed check has shown that etcd has lost its leader and elected a new one.
    has_seen_election: bool,
    checks: CheckState,
}

/// The state of a backend's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckState {
    Running,
    /// The checks are paused, because the backend is unused. It misses no checks meanwhile.
    Paused,
    /// The checks have resumed at this time, and none has passed yet.
    Resumed(Instant),
}

impl Backend {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            last_pass: None,
            term: None,
            has_failed: false,
            missed_checks: BTreeMap::new(),
            extended_threshold_for: BTreeSet::new(),
            passes_until_preferred: 0,
            last_behind: None,
            has_seen_election: false,
            checks: CheckState::Running,
        }
    }

    /// Returns true if this backend has missed so many of the checks that `passing` has passed that it must be cut.
    fn is_behind(&self, passing: &Self, grace_checks: u8) -> bool {
        let Some(&missed) = self.missed_checks.get(&passing.address) else { return false };
        let may_share_failure = self.extended_threshold_for.contains(&passing.address);
        let threshold = if may_share_failure || passing.is_recovering() {
            EXTENDED_MISSES_TO_CUT
        } else {
            MISSES_TO_CUT
        };
        missed >= threshold.saturating_add(grace_checks)
    }

    /// Returns true if the backend had fallen behind a short time ago.
    fn is_recovering(&self) -> bool {
        let (Some(last_behind), Some(last_pass)) = (self.last_behind, self.last_pass) else {
            return false;
        };
        last_pass - last_behind < RECOVERY_TIME
    }

    /// Returns true if the backend has failed or missed its last checks, even if that is not enough for a cut.
    fn is_suspect(&self) -> bool {
        self.has_failed || self.missed_checks.values().any(|&missed| missed >= MISSES_TO_SUSPECT)
    }

    /// Returns true if the backend must pass more checks before it is preferred again.
    fn is_on_probation(&self) -> bool {
        self.passes_until_preferred > 0
    }

    /// Returns the time since the last passed check. A pause of the checks counts as one interval.
    fn gap_since_last_pass(&self, now: Instant) -> Option<Duration> {
        if let CheckState::Resumed(resumed) = self.checks {
            return Some(CHECK_INTERVAL + (now - resumed));
        }
        Some(now - self.last_pass?)
    }

    fn record_pass(&mut self, term: Option<u64>, grace_period: Duration, now: Instant) {
        let gap = self.gap_since_last_pass(now);
        let was_interrupted = gap.is_some_and(|gap| gap >= LEADER_LOSS_GAP + grace_period);
        let is_new_term = self.term.is_some() && term > self.term;
        self.has_seen_election = was_interrupted && is_new_term;
        self.last_pass = Some(now);
        self.term = term;
        self.has_failed = false;
        self.checks = CheckState::Running;
        self.passes_until_preferred = self.passes_until_preferred.saturating_sub(1);
        self.missed_checks.clear();
        self.extended_threshold_for.clear();
    }
}

impl Routing {
    /// Replaces the list of backends. Those that stay keep their history.
    pub(crate) fn set_backends(&mut self, addresses: &[SocketAddr]) {
        let mut known: BTreeMap<_, _> =
            self.backends.drain(..).map(|backend| (backend.address, backend)).collect();
        for address in addresses {
            let mut backend = known.remove(address).unwrap_or_else(|| Backend::new(*address));
            backend.missed_checks.retain(|other, _| addresses.contains(other));
            self.backends.push(backend);
        }
    }

    pub(super) fn set_grace_period(&mut self, grace_period: Duration) {
        self.grace_period = grace_period;
    }

    /// Returns the number of checks that fit into the grace period.
    fn grace_checks(&self) -> u8 {
        let checks = self.grace_period.as_millis().div_ceil(CHECK_INTERVAL.as_millis());
        checks.try_into().unwrap_or(u8::MAX)
    }

    fn find(&self, address: SocketAddr) -> Option<&Backend> {
        self.backends.iter().find(|backend| backend.address == address)
    }

    fn with_address(&mut self, address: SocketAddr) -> impl Iterator<Item = &mut Backend> {
        self.backends.iter_mut().filter(move |backend| backend.address == address)
    }

    /// Records a passed check, with the Raft term if the backend has reported one. Counts it as a missed check for the other backends.
    pub(crate) fn record_pass(&mut self, address: SocketAddr, term: Option<u64>, now: Instant) {
        let misses_to_cut = MISSES_TO_CUT.saturating_add(self.grace_checks());
        let grace_period = self.grace_period;
        let Some(passing) = self.with_address(address).next() else { return };
        passing.record_pass(term, grace_period, now);
        let has_seen_election = passing.has_seen_election;

        for other in &mut self.backends {
            if other.address == address || other.checks == CheckState::Paused {
                continue;
            }
            let missed = other.missed_checks.entry(address).or_default();
            *missed = missed.saturating_add(1);
            // A member that is still in the old term may be the lost leader, so it gets only one more interval.
            let has_missed_election = has_seen_election && other.term < term;
            if has_missed_election {
                *missed = (*missed).max(misses_to_cut - 1);
            }
            if *missed >= misses_to_cut {
                other.passes_until_preferred = PASSES_TO_PREFER;
                other.last_behind = Some(now);
            }
        }
    }

    /// Records a failed check. The backend's earlier passes no longer count against the other backends.
    pub(crate) fn record_failure(&mut self, address: SocketAddr) {
        for backend in &mut self.backends {
            if backend.address == address {
                backend.has_failed = true;
            }
            backend.missed_checks.remove(&address);
        }
    }

    /// Resets the missed checks of a backend. For a backend that is checked less often than the others, and has no overdue check.
    pub(crate) fn reset_missed_checks(&mut self, address: SocketAddr) {
        for backend in self.with_address(address) {
            backend.missed_checks.clear();
        }
    }

    /// Makes `passing` pass [`EXTENDED_MISSES_TO_CUT`] checks before `address` is cut, because both may have had the same failure. This
    /// lasts until `address` passes a check.
    pub(crate) fn extend_threshold(&mut self, address: SocketAddr, passing: SocketAddr) {
        for backend in self.with_address(address) {
            backend.extended_threshold_for.insert(passing);
        }
    }

    /// Lists the backends whose connections should be cut, given that `passing` has just passed a check.
    ///
    /// After an election, the list has `passing` itself: etcd does not repeat a write that it has forwarded to the lost leader, so the
    /// client would wait 7 s for the failure.
    pub(crate) fn backends_to_cut(&self, passing: SocketAddr) -> Vec<SocketAddr> {
        let Some(passing) = self.find(passing) else { return Vec::new() };
        let mut to_cut = Vec::new();
        for backend in &self.backends {
            let may_have_lost_writes =
                backend.address == passing.address && backend.has_seen_election;
            if may_have_lost_writes || backend.is_behind(passing, self.grace_checks()) {
                to_cut.push(backend.address);
            }
        }
        to_cut
    }

    /// Lists all backends in the order in which a new connection tries them: the healthy ones, those on probation, the suspect ones.
    pub(super) fn connection_order(&self) -> Vec<SocketAddr> {
        let mut backends: Vec<_> = self.backends.iter().collect();
        backends.sort_by_key(|backend| (backend.is_suspect(), backend.is_on_probation()));
        backends.into_iter().map(|backend| backend.address).collect()
    }

    /// Returns true if the backend has passed its last check, and keeps up with the others.
    pub(super) fn is_passing(&self, address: SocketAddr) -> bool {
        self.backends.iter().any(|backend| {
            backend.address == address && backend.last_pass.is_some() && !backend.is_suspect()
        })
    }

    /// Returns the time of the last check that any backend has passed.
    pub(super) fn last_pass(&self) -> Option<Instant> {
        self.backends.iter().filter_map(|backend| backend.last_pass).max()
    }

    /// Returns the time until which the checks of an unused etcd member may pause, which may be in the past. The pause ends after
    /// [`UNUSED_CHECK_INTERVAL`], or as soon as the check of a used member is overdue. A member is used if it has clients, or is the first
    /// choice for new ones. Returns `None` if the member needs a check at every interval.
    ///
    /// Only the etcd proxy pauses checks in this way, which relies on the fixed [`CHECK_INTERVAL`]. The checks of API servers have
    /// configurable intervals, and `Monitor::adjust_intervals` slows those down.
    pub(super) fn pause_checks_until(
        &self,
        address: SocketAddr,
        has_clients: impl Fn(SocketAddr) -> bool,
    ) -> Option<Instant> {
        let first_choice = *self.connection_order().first()?;
        let is_used = |address| address == first_choice || has_clients(address);
        let backend = self.find(address)?;
        if is_used(address) || backend.is_suspect() || backend.is_on_probation() {
            return None;
        }
        let mut until = backend.last_pass? + UNUSED_CHECK_INTERVAL;
        for other in &self.backends {
            if !is_used(other.address) {
                continue;
            }
            if other.has_failed {
                return None;
            }
            let overdue_at = other.last_pass? + CHECK_INTERVAL + OVERDUE_MARGIN;
            until = until.min(overdue_at);
        }
        Some(until)
    }

    /// Records that the checks of an unused backend are paused.
    pub(super) fn record_pause(&mut self, address: SocketAddr) {
        for backend in self.with_address(address) {
            backend.checks = CheckState::Paused;
        }
    }

    /// Records that the checks of a backend resume.
    pub(super) fn record_resume(&mut self, address: SocketAddr, now: Instant) {
        for backend in self.with_address(address) {
            backend.checks = CheckState::Resumed(now);
        }
    }

    /// Returns true if a backend counts as passing by a result older than [`MAX_RESULT_AGE`], because its checks were paused.
    pub(super) fn has_outdated_result(&self, now: Instant) -> bool {
        self.backends.iter().any(|backend| {
            let was_paused = backend.checks != CheckState::Running;
            let is_old = backend.last_pass.is_some_and(|time| now - time >= MAX_RESULT_AGE);
            was_paused && is_old && !backend.is_suspect()
        })
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    fn address(name: &str) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name.as_bytes()[0]], 2379))
    }

    fn name(backend: SocketAddr) -> &'static str {
        NAMES.into_iter().find(|name| address(name) == backend).unwrap()
    }

    /// Rounds of checks, one interval apart: a number of repetitions, and the events of each round.
    type Rounds<'a> = &'a [(usize, &'a str)];

    /// Plays rounds of checks of the backends a, b and c. Returns the first round in which each backend is cut, counted from 0, and the
    /// order for new connections at the end.
    fn play(grace_period: Duration, rounds: Rounds) -> (String, String) {
        let mut routing = Routing::default();
        routing.set_grace_period(grace_period);
        routing.set_backends(&NAMES.map(address));
        let (mut now, mut term, mut cuts) = (Instant::now(), 1, BTreeMap::new());
        let rounds = rounds.iter().flat_map(|&(count, events)| vec![events; count]);
        for (round, events) in rounds.enumerate() {
            now += CHECK_INTERVAL;
            for event in events.split(", ") {
                match &event.split(' ').collect::<Vec<_>>()[..] {
                    ["silence"] => {}
                    ["new", "term"] => term += 1,
                    [names @ .., "fail" | "fails"] => {
                        for failing in names {
                            routing.record_failure(address(failing));
                        }
                    }
                    [names @ .., "pass" | "passes"] => {
                        for passing in names {
                            routing.record_pass(address(passing), Some(term), now);
                            for cut in routing.backends_to_cut(address(passing)) {
                                cuts.entry(name(cut)).or_insert(round);
                            }
                        }
                    }
                    _ => panic!("unknown event: {event}"),
                }
            }
        }
        let cuts: Vec<_> = cuts.iter().map(|(name, round)| format!("{name} at {round}")).collect();
        let order: Vec<_> = routing.connection_order().into_iter().map(name).collect();
        (cuts.join(", "), order.join(" "))
    }

    #[track_caller]
    fn check(rounds: Rounds, cuts: &str, order: &str) {
        assert_eq!(play(Duration::ZERO, rounds), (cuts.to_owned(), order.to_owned()));
    }

    const NO_CUT: &str = "";
    const ALL_PASS: (usize, &str) = (1, "a b c pass");
    const ALL_PASS_A_LAST: (usize, &str) = (1, "b c a pass");

    /// Checks the rounds that follow after a has fallen behind in round 5.
    #[track_caller]
    fn check_after_cut(rounds: Rounds, cuts: &str, order: &str) {
        check(&[&[ALL_PASS_A_LAST, (5, "b c pass")], rounds].concat(), cuts, order);
    }

    #[test]
    fn cuts_backend_that_falls_behind() {
        check(&[ALL_PASS_A_LAST, (4, "b c pass")], NO_CUT, "b c a");
        check(&[ALL_PASS_A_LAST, (5, "b c pass")], "a at 5", "b c a");
        check(&[ALL_PASS_A_LAST, (5, "a fails, b c pass")], "a at 5", "b c a");
    }

    #[test]
    fn tolerates_stall_within_grace_period() {
        let cuts = |rounds: Rounds| play(Duration::from_secs(4), rounds).0;
        assert_eq!(cuts(&[ALL_PASS_A_LAST, (20, "b c pass"), ALL_PASS]), NO_CUT);
        assert_eq!(cuts(&[ALL_PASS_A_LAST, (21, "b c pass")]), "a at 21");
        let transfer = [ALL_PASS, (10, "silence"), (1, "new term, a b c pass")];
        assert_eq!(cuts(&transfer), NO_CUT);
        let election = [ALL_PASS, (20, "silence"), (1, "new term, b c pass"), (1, "b c pass")];
        assert_eq!(cuts(&election), "a at 22, b at 21, c at 21");
    }

    #[test]
    fn keeps_clients_when_no_backend_is_better() {
        check(&[ALL_PASS, (7, "a b c fail")], NO_CUT, "a b c");
        let staggered = [ALL_PASS, (8, "silence"), (1, "b passes"), (2, "b c pass"), ALL_PASS];
        check(&staggered, NO_CUT, "a b c");
        let stalls = [ALL_PASS, (5, "silence"), ALL_PASS, (5, "silence"), (1, "c b a pass")];
        check(&stalls, NO_CUT, "a b c");
        let flapping = [(1, "b passes, c fails"), (1, "b fails, c passes")].repeat(6);
        check(&[&[(1, "c a pass")], &flapping[..]].concat(), NO_CUT, "a c b");
    }

    #[test]
    fn tolerates_backend_at_half_the_speed() {
        check(&[ALL_PASS, (1, "b c pass")].repeat(20), NO_CUT, "a b c");
    }

    #[test]
    fn cuts_backend_that_takes_a_second_to_answer() {
        check(&[ALL_PASS, (4, "b c pass")].repeat(2), "a at 4", "b c a");
    }

    #[test]
    fn cuts_all_connections_after_lost_leader() {
        let rounds = [ALL_PASS, (4, "silence"), (1, "new term, b c fail"), (2, "b c pass")];
        check(&rounds, "a at 7, b at 6, c at 6", "b c a");
    }

    #[test]
    fn prefers_same_backend_after_election() {
        let rounds = [ALL_PASS, (4, "silence"), (1, "new term, b a pass"), (1, "b a pass")];
        check(&rounds, "a at 5, b at 5, c at 6", "a b c");
    }

    #[test]
    fn ignores_leader_transfer() {
        check(&[(2, "a b c pass"), (1, "new term, a b c pass"), ALL_PASS], NO_CUT, "a b c");
    }

    #[test]
    fn hesitates_to_move_clients_back() {
        check_after_cut(&[(15, "a passes")], "a at 5", "a b c");
        check_after_cut(&[(16, "a passes")], "a at 5, b at 21, c at 21", "a b c");
        // The usual threshold applies against a backend that has kept up all along, or that has had time to recover.
        check_after_cut(&[(4, "a c pass")], "a at 5, b at 9", "c a b");
        let recovered = [(40, "a b c pass"), (5, "a passes")];
        check_after_cut(&recovered, "a at 5, b at 50, c at 50", "a b c");
    }

    #[test]
    fn prefers_backend_again_once_it_is_stable() {
        check_after_cut(&[(7, "a b c pass")], "a at 5", "b c a");
        check_after_cut(&[(8, "a b c pass")], "a at 5", "a b c");
    }

    #[test]
    fn cuts_nothing_for_backend_that_returns_in_new_term() {
        let rounds = [
            ALL_PASS,
            (1, "a b pass"),
            (1, "new term, a b pass"),
            (4, "a b pass"),
            (2, "a b c pass"),
        ];
        check(&rounds, "c at 5", "a b c");
    }

    /// Returns the backends a, b and c after one passed check of each, and the time of those checks.
    fn healthy() -> (Routing, Instant) {
        let (mut routing, now) = (Routing::default(), Instant::now());
        routing.set_backends(&NAMES.map(address));
        for name in NAMES {
            routing.record_pass(address(name), Some(1), now);
        }
        (routing, now)
    }

    #[test]
    fn pauses_checks_only_while_used_backends_pass_on_time() {
        let (mut routing, began) = healthy();
        let pauses = |routing: &Routing, with_clients: &[&str]| {
            let has_clients = |backend| with_clients.contains(&name(backend));
            NAMES.map(|name| Some(routing.pause_checks_until(address(name), has_clients)? - began))
        };
        let until_overdue = Some(CHECK_INTERVAL + OVERDUE_MARGIN);
        let longest = Some(UNUSED_CHECK_INTERVAL);
        assert_eq!(pauses(&routing, &[]), [None, until_overdue, until_overdue]);
        assert_eq!(pauses(&routing, &["b"]), [None, None, until_overdue]);
        routing.record_pass(address("a"), Some(1), began + UNUSED_CHECK_INTERVAL);
        assert_eq!(pauses(&routing, &["a"]), [None, longest, longest]);
        routing.record_failure(address("b"));
        assert_eq!(pauses(&routing, &["a"]), [None, None, longest]);
        assert_eq!(pauses(&routing, &["b"]), [None; 3]);
    }

    #[test]
    fn counts_missed_checks_only_after_pause() {
        let (mut routing, began) = healthy();
        let (a, b, later) = (address("a"), address("b"), began + UNUSED_CHECK_INTERVAL);
        routing.record_pause(b);
        (0..20).for_each(|_| routing.record_pass(a, Some(1), later));
        assert!(routing.is_passing(b) && routing.has_outdated_result(later));
        routing.record_resume(b, later);
        (0..MISSES_TO_SUSPECT).for_each(|_| routing.record_pass(a, Some(1), later));
        assert!(!routing.is_passing(b) && !routing.has_outdated_result(later));
    }

    #[test]
    fn tells_pause_from_lost_leader() {
        for (took, is_cut) in [(Duration::ZERO, false), (LEADER_LOSS_GAP, true)] {
            let (mut routing, began) = healthy();
            let (b, later) = (address("b"), began + UNUSED_CHECK_INTERVAL);
            routing.record_pause(b);
            routing.record_resume(b, later);
            routing.record_pass(b, Some(2), later + took);
            assert_eq!(routing.backends_to_cut(b).contains(&b), is_cut);
        }
    }

    #[test]
    fn forgets_checks_of_removed_backend() {
        let mut routing = Routing::default();
        routing.set_backends(&["a", "b"].map(address));
        routing.record_pass(address("a"), None, Instant::now());
        for _ in 0..MISSES_TO_SUSPECT {
            routing.record_pass(address("b"), None, Instant::now());
        }
        assert!(!routing.is_passing(address("a")));
        routing.set_backends(&["c", "a"].map(address));
        assert!(routing.is_passing(address("a")) && !routing.is_passing(address("c")));
    }
}
