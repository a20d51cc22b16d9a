//! The decision whether a node leaves the virtual IP to others. Does no I/O.
//!
//! A node yields only on evidence that it is the broken one. Silence alone is no evidence: the others may be dead, or their port may be
//! blocked.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::peers::State;
use crate::services::lateness::Lateness;
use crate::services::proxy::Routing;

/// The time for which this node yields after another was last found to serve better. Another node takes the address in that time,
/// even if the fault comes and goes.
const YIELD_TIME: Duration = Duration::from_secs(3);

/// This node counts as unreachable once a peer has answered it this many times, about two seconds, and no peer has asked it anything.
const UNASKED: u8 = 10;

/// The time without a backend after which a node without peers counts as cut off. It is longer than an election of etcd.
const CUT_OFF: Duration = Duration::from_secs(3);

/// The longest time for which the backends may still seem to work after the cut that has silenced the other nodes.
const SAME_CAUSE: Duration = Duration::from_secs(5);

/// The evidence that makes a node yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Another node has a backend, and this one has none.
    LeftBehind,
    /// All other nodes answer this one late, but answer each other promptly.
    Lossy,
    /// Another node answers and can serve, but no node gets through to this one. The node that answers is being asked, so it does not
    /// yield for the same reason.
    Unreachable,
    /// The node has lost all backends together with all other nodes, of which one could serve.
    CutOff,
}

/// The observations of this node and of the others.
#[derive(Debug)]
pub(super) struct Standing {
    own: SocketAddr,
    /// The nodes, judged like backends: a node passes a check whenever one of its backends does.
    routing: Routing,
    /// The last evidence that another node serves better.
    outdone: Option<Evidence>,
    has_backend: bool,
    /// The last time at which this node had a backend.
    had_backend: Option<Instant>,
    /// The number of questions that this node has answered.
    questions: u64,
    others: BTreeMap<SocketAddr, Other>,
}

#[derive(Clone, Copy, Debug)]
struct Evidence {
    reason: Reason,
    time: Instant,
}

#[derive(Debug, Default)]
struct Other {
    lateness: Lateness,
    answers: bool,
    /// The time of the last answer, if it said that the node can serve.
    could_serve: Option<Instant>,
    passes: u64,
    /// The number of answers in a row with "can serve" since any node has asked this one.
    unasked: u8,
}

impl Standing {
    pub(super) fn new(own: SocketAddr, others: impl IntoIterator<Item = SocketAddr>) -> Self {
        let others: BTreeMap<_, _> = others.into_iter().map(|at| (at, Other::default())).collect();
        let mut routing = Routing::default();
        routing.set(&others.keys().copied().chain([own]).collect::<Vec<_>>());
        Self {
            own,
            routing,
            outdone: None,
            has_backend: false,
            had_backend: None,
            questions: 0,
            others,
        }
    }

    /// Records the state of this node. `questions` counts the questions that it has answered.
    pub(super) fn note_own(&mut self, has_backend: bool, questions: u64, now: Instant) {
        self.has_backend = has_backend;
        if has_backend {
            self.had_backend = Some(now);
        }
        if std::mem::replace(&mut self.questions, questions) != questions {
            self.others.values_mut().for_each(|other| other.unasked = 0);
        }
    }

    /// Returns true if one other node answers promptly and another late. Load that slows all nodes alike causes no such difference.
    pub(super) fn sees_laggard(&self) -> bool {
        self.others.values().any(|other| other.answers && other.lateness.is_prompt())
            && self.others.values().any(|other| other.lateness.limps())
    }

    /// Records the answer of another node, and the time that it `took`.
    pub(super) fn note_answer(
        &mut self,
        at: SocketAddr,
        state: &State,
        took: Duration,
        now: Instant,
    ) {
        let Some(other) = self.others.get_mut(&at) else { return };
        let has_served = other.answers && other.could_serve.is_some();
        // An idle standby checks its backends only every 5 s. Those gaps must not count as failures of that node.
        self.routing.excuse(at);
        if !state.can_serve {
            self.routing.fail(at);
        } else if !has_served {
            self.routing.await_longer(self.own, at);
        } else if state.passes != other.passes {
            self.routing.pass(at, None, now);
        }
        other.answers = true;
        other.could_serve = state.can_serve.then_some(now);
        other.passes = state.passes;
        other.unasked = if state.can_serve { other.unasked.saturating_add(1) } else { 0 };
        other.lateness.note(took, now);
        let are_all_late = self.others.values().all(|other| other.lateness.limps());
        if are_all_late && state.can_serve && state.sees_laggard {
            self.outdone = Some(Evidence { reason: Reason::Lossy, time: now });
        }
        if self.has_backend {
            self.routing.pass(self.own, None, now);
        } else if self.routing.to_cut(at).contains(&self.own) {
            self.outdone = Some(Evidence { reason: Reason::LeftBehind, time: now });
        }
    }

    /// Records that another node has failed to answer.
    pub(super) fn note_silence(&mut self, at: SocketAddr) {
        self.routing.fail(at);
        if let Some(other) = self.others.get_mut(&at) {
            other.answers = false;
            other.unasked = 0;
        }
    }

    /// Returns the reason why this node should not hold the virtual IP, if there is one.
    pub(super) fn reason(&self, now: Instant) -> Option<Reason> {
        let has_substitute = self.others.values().any(|it| it.answers && it.could_serve.is_some());
        if self.others.values().any(|other| UNASKED <= other.unasked) {
            Some(Reason::Unreachable)
        } else if has_substitute
            && let Some(evidence) = self.outdone
            && now - evidence.time < YIELD_TIME
        {
            Some(evidence.reason)
        } else if self.has_backend {
            None
        } else {
            self.is_cut_off(now).then_some(Reason::CutOff)
        }
    }

    fn is_cut_off(&self, now: Instant) -> bool {
        let Some(had_backend) = self.had_backend else { return false };
        let mut could_serve = self.others.values().filter_map(|other| other.could_serve);
        CUT_OFF <= now - had_backend
            && self.others.values().all(|other| !other.answers)
            && could_serve.any(|time| had_backend <= time + SAME_CAUSE)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeftBehind => "another node reaches a backend, and this one does not",
            Self::Lossy => "the other nodes answer each other promptly, but this one late",
            Self::Unreachable => "this node reaches another node, but none connects to it: it is behind a firewall, or was removed",
            Self::CutOff => "this node has lost the other nodes and all backends at once",
        })
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;
    use crate::services::balancer::service::TICK;

    fn address(name: char) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name as u8], 18_471))
    }

    /// Plays phases on the node a, after a healthy one. Each has its seconds, and its events: `a` has a backend, `?` is asked, `b` and
    /// `c` answer that they can serve, and `B` and `C` that they cannot. With `~` the answers are late, and with `+` they say that the
    /// node sees a laggard. With `z`, the other nodes have paused their health checks, as idle standbys do. Returns the first reason for
    /// node a to give up the virtual IP, and the time since the beginning of the last phase.
    fn play(others: &str, phases: &[(u32, &str)]) -> Option<(Reason, Duration)> {
        let mut standing = Standing::new(address('a'), others.chars().map(address));
        let (mut now, mut count) = (Instant::now(), 0);
        let mut questions = 0;
        let phases = [&[(5, "a?bc")], phases].concat();
        for (number, (seconds, events)) in phases.iter().enumerate() {
            for tick in 1..=5 * seconds {
                now += TICK;
                count += u64::from(!events.contains('z'));
                questions += u64::from(events.contains('?'));
                standing.note_own(events.contains('a'), questions, now);
                for other in others.chars() {
                    let can_serve = events.contains(other);
                    if can_serve || events.contains(other.to_ascii_uppercase()) {
                        let sees_laggard = events.contains('+');
                        let state =
                            State { can_serve, sees_laggard, passes: count, ..State::default() };
                        let took = TICK * u32::from(events.contains('~'));
                        standing.note_answer(address(other), &state, took, now);
                    } else {
                        standing.note_silence(address(other));
                    }
                }
                if let Some(reason) = standing.reason(now) {
                    assert_eq!(number + 1, phases.len(), "{reason} too early");
                    return Some((reason, tick * TICK));
                }
            }
        }
        None
    }

    #[test]
    fn yields_on_evidence() {
        for others in ["b", "bc"] {
            let reason = |events| play(others, &[(9, events)]).unwrap();
            assert_eq!(reason("?bc"), (Reason::LeftBehind, 5 * TICK));
            assert_eq!(reason("abc"), (Reason::Unreachable, 9 * TICK));
            assert_eq!(reason(""), (Reason::CutOff, CUT_OFF));
            assert_eq!(play(others, &[(3, "a"), (9, "")]), Some((Reason::CutOff, CUT_OFF)));
        }
    }

    #[test]
    fn yields_as_fast_to_nodes_that_have_rested() {
        let phases = [(4, "a?bcz"), (9, "?bc")];
        assert_eq!(play("bc", &phases), Some((Reason::LeftBehind, 5 * TICK)));
    }

    #[test]
    fn keeps_address_without_better_node() {
        let situations: [&[(u32, &str)]; 8] = [
            // All nodes are slow.
            &[(60, "a?bc~")],
            // The others are dead, or their port is blocked.
            &[(60, "a")],
            &[(60, "a"), (60, "")],
            // The last other node dies with etcd's leader.
            &[(2, ""), (60, "a")],
            // No node has a backend.
            &[(60, "?BC")],
            &[(60, "?B")],
            &[(2, "?BC"), (60, "")],
            // The others do not get through, but cannot serve either.
            &[(60, "aBC")],
        ];
        for phases in situations {
            assert_eq!(play("b", phases), None, "{phases:?}");
            assert_eq!(play("bc", phases), None, "{phases:?}");
        }
    }

    #[test]
    fn yields_after_return_of_backend_only_to_node_that_serves() {
        let (mut standing, mut now) = (Standing::new(address('a'), [address('b')]), Instant::now());
        let mut reason = |has_backend, can_serve, passes| {
            now += TICK;
            standing.note_own(has_backend, passes, now);
            standing.note_answer(
                address('b'),
                &State { can_serve, passes, ..State::default() },
                Duration::ZERO,
                now,
            );
            standing.reason(now)
        };
        for passes in 0..10 {
            reason(passes < 2, true, passes);
        }
        assert_eq!(reason(true, true, 10), Some(Reason::LeftBehind));
        assert_eq!(reason(true, false, 11), None);
    }

    #[test]
    fn yields_as_only_laggard() {
        assert_eq!(play("bc", &[(9, "a?bc~+")]), Some((Reason::Lossy, 3 * TICK)));
        for (others, late, expected) in [("b", "b", false), ("bc", "bc", false), ("bc", "c", true)]
        {
            let mut standing = Standing::new(address('a'), others.chars().map(address));
            for (round, other) in (0..5).flat_map(|round| others.chars().map(move |it| (round, it)))
            {
                let took = TICK * u32::from(0 < round && late.contains(other));
                standing.note_answer(address(other), &State::default(), took, Instant::now());
            }
            assert_eq!(standing.sees_laggard(), expected, "{late} of {others}");
        }
    }

    #[test]
    fn waits_for_others_to_reconnect() {
        assert_eq!(play("bc", &[(9, "a"), (1, "abc"), (60, "a?bc")]), None);
    }
}
