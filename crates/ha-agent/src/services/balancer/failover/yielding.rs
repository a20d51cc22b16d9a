//! The decision whether this node yields the virtual IP: it releases the address, or does not take it. Does no I/O.
//!
//! A node yields only on evidence that it is the broken one; [`Reason`] lists the four kinds. Silent peers alone are no evidence, because
//! they may be dead, or their port may be blocked. A node also keeps the virtual IP if its peers answer but none reaches a backend.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::protocol::NodeState;
use crate::services::lateness::Lateness;
use crate::services::proxy::Routing;

/// The time for which [`Reason::NoBackend`] and [`Reason::PacketLoss`] last after their latest evidence. A peer takes the virtual IP in
/// that time, even if the fault comes and goes.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(3);

/// The number of answers from one peer, without a poll from any peer, at which this node counts as unreachable. They take about 2 s.
const ANSWERS_TO_UNREACHABLE: u8 = 10;

/// The time without a backend after which a node with silent peers counts as isolated. It is longer than an election of etcd.
const ISOLATION_THRESHOLD: Duration = Duration::from_secs(3);

/// The longest time for which the backends may still seem to work after a network failure has silenced the peers.
const BACKEND_FAILURE_DELAY: Duration = Duration::from_secs(5);

/// The evidence that makes a node yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// This node reaches no backend, while a peer has passed several backend checks in a row.
    NoBackend,
    /// All peers answer this node late, but answer each other on time. This needs three nodes.
    PacketLoss,
    /// A peer answers and can serve, but no peer polls this node, as behind a firewall or after this node's removal. The peer that answers
    /// is being polled, so it does not yield for the same reason.
    Unreachable,
    /// This node has lost all backends and all peers at about the same time, and one of the peers could serve until then.
    Isolated,
}

/// The observations of this node and of its peers.
#[derive(Debug)]
pub(super) struct YieldPolicy {
    own_address: SocketAddr,
    /// The comparison of the nodes, by the same rule as for backends: a node passes a check whenever one of its backends does.
    nodes: Routing,
    /// The latest evidence for [`Reason::NoBackend`] or [`Reason::PacketLoss`].
    evidence: Option<Evidence>,
    has_backend: bool,
    last_had_backend: Option<Instant>,
    /// The number of polls from peers that this node has answered.
    answered_polls: u64,
    peers: BTreeMap<SocketAddr, Peer>,
}

#[derive(Clone, Copy, Debug)]
struct Evidence {
    reason: Reason,
    time: Instant,
}

#[derive(Debug, Default)]
struct Peer {
    lateness: Lateness,
    /// True if the last poll of the peer has succeeded.
    is_answering: bool,
    /// The time of the peer's last answer, or `None` if that answer said that the peer cannot serve.
    could_serve_at: Option<Instant>,
    /// The value of [`NodeState::passed_checks`] in the last answer.
    passed_checks: u64,
    /// The number of answers in a row with "can serve" since any peer last polled this node.
    answers_since_polled: u8,
}

impl Peer {
    fn can_take_over(&self) -> bool {
        self.is_answering && self.could_serve_at.is_some()
    }

    fn record_answer(&mut self, state: &NodeState, latency: Duration, now: Instant) {
        self.is_answering = true;
        self.passed_checks = state.passed_checks;
        self.lateness.record(latency, now);
        if state.can_serve {
            self.could_serve_at = Some(now);
            self.answers_since_polled = self.answers_since_polled.saturating_add(1);
        } else {
            self.could_serve_at = None;
            self.answers_since_polled = 0;
        }
    }
}

impl YieldPolicy {
    pub(super) fn new(
        own_address: SocketAddr,
        peers: impl IntoIterator<Item = SocketAddr>,
    ) -> Self {
        let peers: BTreeMap<_, _> = peers.into_iter().map(|it| (it, Peer::default())).collect();
        let addresses: Vec<_> = peers.keys().copied().chain([own_address]).collect();
        let mut nodes = Routing::default();
        nodes.set_backends(&addresses);
        Self {
            own_address,
            nodes,
            evidence: None,
            has_backend: false,
            last_had_backend: None,
            answered_polls: 0,
            peers,
        }
    }

    /// Records whether this node reaches a backend, and how many polls it has answered in total.
    pub(super) fn record_own_state(
        &mut self,
        has_backend: bool,
        answered_polls: u64,
        now: Instant,
    ) {
        self.has_backend = has_backend;
        if has_backend {
            self.last_had_backend = Some(now);
        }
        let was_polled = answered_polls != self.answered_polls;
        self.answered_polls = answered_polls;
        if was_polled {
            for peer in self.peers.values_mut() {
                peer.answers_since_polled = 0;
            }
        }
    }

    /// Records the answer of a peer to a poll.
    pub(super) fn record_answer(
        &mut self,
        address: SocketAddr,
        state: &NodeState,
        latency: Duration,
        now: Instant,
    ) {
        let Some(peer) = self.peers.get_mut(&address) else { return };
        // A passive standby checks its backends only every 5 s. Those gaps must not count against it.
        self.nodes.reset_missed_checks(address);
        if !state.can_serve {
            self.nodes.record_failure(address);
        } else if !peer.can_take_over() {
            // The peer has only just recovered, perhaps from a failure that this node is about to recover from too.
            self.nodes.extend_threshold(self.own_address, address);
        } else if state.passed_checks != peer.passed_checks {
            self.nodes.record_pass(address, None, now);
        }
        peer.record_answer(state, latency, now);

        // If all peers seem slow from here, the slow node that this peer sees is this one.
        let are_all_peers_slow = self.peers.values().all(|peer| peer.lateness.is_slow());
        if are_all_peers_slow && state.can_serve && state.sees_slow_peer {
            self.evidence = Some(Evidence { reason: Reason::PacketLoss, time: now });
        }

        if self.has_backend {
            self.nodes.record_pass(self.own_address, None, now);
            return;
        }
        // A node yields by the rule by which a backend is cut.
        let has_fallen_behind = self.nodes.backends_to_cut(address).contains(&self.own_address);
        if has_fallen_behind {
            self.evidence = Some(Evidence { reason: Reason::NoBackend, time: now });
        }
    }

    /// Records that a peer has not answered a poll.
    pub(super) fn record_failed_poll(&mut self, address: SocketAddr) {
        self.nodes.record_failure(address);
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.is_answering = false;
            peer.answers_since_polled = 0;
        }
    }

    /// Returns true if one peer answers on time and another is slow. Load that slows all nodes alike causes no such difference.
    pub(super) fn sees_slow_peer(&self) -> bool {
        let has_fast_peer =
            self.peers.values().any(|peer| peer.is_answering && peer.lateness.is_on_time());
        let has_slow_peer = self.peers.values().any(|peer| peer.lateness.is_slow());
        has_fast_peer && has_slow_peer
    }

    /// Returns the reason why this node should not have the virtual IP, if there is one.
    pub(super) fn reason_to_yield(&self, now: Instant) -> Option<Reason> {
        if self.is_unreachable() {
            return Some(Reason::Unreachable);
        }
        if let Some(evidence) = self.evidence
            && now - evidence.time < EVIDENCE_LIFETIME
            && self.peers.values().any(Peer::can_take_over)
        {
            return Some(evidence.reason);
        }
        if self.is_isolated(now) {
            return Some(Reason::Isolated);
        }
        None
    }

    fn is_unreachable(&self) -> bool {
        self.peers.values().any(|peer| peer.answers_since_polled >= ANSWERS_TO_UNREACHABLE)
    }

    fn is_isolated(&self, now: Instant) -> bool {
        if self.has_backend || self.peers.values().any(|peer| peer.is_answering) {
            return false;
        }
        let Some(last_had_backend) = self.last_had_backend else { return false };
        if now - last_had_backend < ISOLATION_THRESHOLD {
            return false;
        }
        // Peers that fell silent long before the backends did may simply be dead.
        let last_working_peer = self.peers.values().filter_map(|peer| peer.could_serve_at).max();
        last_working_peer.is_some_and(|time| last_had_backend <= time + BACKEND_FAILURE_DELAY)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoBackend => "another node reaches a backend, and this one does not",
            Self::PacketLoss => "the other nodes answer each other promptly, but this one late",
            Self::Unreachable => "this node reaches another node, but none connects to it: it is behind a firewall, or was removed",
            Self::Isolated => "this node has lost the other nodes and all backends at once",
        })
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use self::Fact::*;
    use super::*;
    use crate::services::balancer::service::TICK;

    /// Something that the node a observes during a phase. A peer of which a phase says nothing is silent.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Fact {
        HasBackend,
        IsPolled,
        PeersCanServe,
        PeersCannotServe,
        OnlyThisPeerAnswersAndCannotServe(char),
        PeersAnswerLate,
        PeersSeeSlowPeer,
        PeersArePassive,
    }

    /// A duration in seconds, and the facts during that time.
    type Phase<'a> = (u32, &'a [Fact]);

    const HEALTHY: &[Fact] = &[HasBackend, IsPolled, PeersCanServe];
    const NOTHING_ANSWERS: &[Fact] = &[];
    const ONE_PEER: &[char] = &['b'];
    const TWO_PEERS: &[char] = &['b', 'c'];

    fn address(name: char) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, name as u8], 18_471))
    }

    fn policy(peers: &[char]) -> YieldPolicy {
        YieldPolicy::new(address('a'), peers.iter().copied().map(address))
    }

    /// Plays phases on the node a, after a healthy one. Returns its first reason to yield, and the time since the last phase began.
    fn play(peers: &[char], phases: &[Phase]) -> Option<(Reason, Duration)> {
        let mut policy = policy(peers);
        let (mut now, mut passed_checks, mut answered_polls) = (Instant::now(), 0, 0);
        let phases = [&[(5, HEALTHY)], phases].concat();
        for (number, (seconds, facts)) in phases.iter().enumerate() {
            let has = |fact| facts.contains(&fact);
            for tick in 1..=5 * seconds {
                now += TICK;
                passed_checks += u64::from(!has(PeersArePassive));
                answered_polls += u64::from(has(IsPolled));
                policy.record_own_state(has(HasBackend), answered_polls, now);
                let state = NodeState {
                    can_serve: has(PeersCanServe),
                    sees_slow_peer: has(PeersSeeSlowPeer),
                    passed_checks,
                    ..NodeState::default()
                };
                let latency = if has(PeersAnswerLate) { TICK } else { Duration::ZERO };
                let all_answer = has(PeersCanServe) || has(PeersCannotServe);
                for &peer in peers {
                    if all_answer || has(OnlyThisPeerAnswersAndCannotServe(peer)) {
                        policy.record_answer(address(peer), &state, latency, now);
                    } else {
                        policy.record_failed_poll(address(peer));
                    }
                }
                if let Some(reason) = policy.reason_to_yield(now) {
                    assert_eq!(number + 1, phases.len(), "{reason} too early");
                    return Some((reason, tick * TICK));
                }
            }
        }
        None
    }

    #[test]
    fn yields_on_evidence() {
        for peers in [ONE_PEER, TWO_PEERS] {
            let reason = |facts: &[Fact]| play(peers, &[(9, facts)]).unwrap();
            let isolated = (Reason::Isolated, ISOLATION_THRESHOLD);
            assert_eq!(reason(&[IsPolled, PeersCanServe]), (Reason::NoBackend, 5 * TICK));
            assert_eq!(reason(&[HasBackend, PeersCanServe]), (Reason::Unreachable, 9 * TICK));
            assert_eq!(reason(NOTHING_ANSWERS), isolated);
            assert_eq!(play(peers, &[(3, &[HasBackend]), (9, NOTHING_ANSWERS)]), Some(isolated));
        }
    }

    #[test]
    fn yields_as_fast_to_passive_peers() {
        let phases: [Phase; 2] = [
            (4, &[HasBackend, IsPolled, PeersCanServe, PeersArePassive]),
            (9, &[IsPolled, PeersCanServe]),
        ];
        assert_eq!(play(TWO_PEERS, &phases), Some((Reason::NoBackend, 5 * TICK)));
    }

    #[test]
    fn keeps_virtual_ip_without_better_peer() {
        let situations: [&[Phase]; 8] = [
            // All nodes are slow.
            &[(60, &[HasBackend, IsPolled, PeersCanServe, PeersAnswerLate])],
            // The peers are dead, or their port is blocked.
            &[(60, &[HasBackend])],
            &[(60, &[HasBackend]), (60, NOTHING_ANSWERS)],
            // The last peer dies with etcd's leader.
            &[(2, NOTHING_ANSWERS), (60, &[HasBackend])],
            // No node has a backend.
            &[(60, &[IsPolled, PeersCannotServe])],
            &[(60, &[IsPolled, OnlyThisPeerAnswersAndCannotServe('b')])],
            &[(2, &[IsPolled, PeersCannotServe]), (60, NOTHING_ANSWERS)],
            // The peers do not get through, but cannot serve either.
            &[(60, &[HasBackend, PeersCannotServe])],
        ];
        for phases in situations {
            assert_eq!(play(ONE_PEER, phases), None, "{phases:?}");
            assert_eq!(play(TWO_PEERS, phases), None, "{phases:?}");
        }
    }

    #[test]
    fn yields_after_return_of_backend_only_to_peer_that_can_serve() {
        let (mut policy, mut now) = (policy(ONE_PEER), Instant::now());
        let mut reason = |has_backend, can_serve, round| {
            now += TICK;
            policy.record_own_state(has_backend, round, now);
            let state = NodeState { can_serve, passed_checks: round, ..NodeState::default() };
            policy.record_answer(address('b'), &state, Duration::ZERO, now);
            policy.reason_to_yield(now)
        };
        for round in 0..10 {
            reason(round < 2, true, round);
        }
        assert_eq!(reason(true, true, 10), Some(Reason::NoBackend));
        assert_eq!(reason(true, false, 11), None);
    }

    #[test]
    fn yields_as_only_slow_node() {
        let facts = [HasBackend, IsPolled, PeersCanServe, PeersAnswerLate, PeersSeeSlowPeer];
        assert_eq!(play(TWO_PEERS, &[(9, &facts)]), Some((Reason::PacketLoss, 3 * TICK)));
    }

    #[test]
    fn sees_slow_peer_only_next_to_fast_one() {
        let cases =
            [(ONE_PEER, ONE_PEER, false), (TWO_PEERS, TWO_PEERS, false), (TWO_PEERS, &['c'], true)];
        for (peers, slow, expected) in cases {
            let mut policy = policy(peers);
            for round in 0..5 {
                for peer in peers {
                    let is_late = round > 0 && slow.contains(peer);
                    let latency = if is_late { TICK } else { Duration::ZERO };
                    let state = NodeState::default();
                    policy.record_answer(address(*peer), &state, latency, Instant::now());
                }
            }
            assert_eq!(policy.sees_slow_peer(), expected, "{slow:?} of {peers:?}");
        }
    }

    #[test]
    fn waits_for_peers_to_reconnect() {
        let phases: [Phase; 3] =
            [(9, &[HasBackend]), (1, &[HasBackend, PeersCanServe]), (60, HEALTHY)];
        assert_eq!(play(TWO_PEERS, &phases), None);
    }
}
