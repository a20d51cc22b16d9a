//! The late answers of a peer, which show that packets are lost or that the peer lacks processor time. Does no I/O.

use std::time::Duration;

use tokio::time::Instant;

/// The delay at which an answer counts as late. It is TCP's minimum retransmission timeout.
pub(crate) const LATE_THRESHOLD: Duration = Duration::from_millis(200);

/// The time for which a late answer counts.
pub(crate) const LATE_WINDOW: Duration = Duration::from_secs(10);

/// The number of late answers within [`LATE_WINDOW`] after which a peer counts as persistently slow.
const LATE_ANSWERS_TO_SLOW: usize = 3;

/// The recent late answers of one peer.
#[derive(Debug, Default)]
pub(crate) struct Lateness {
    /// The time of the quickest answer, so that a peer does not count as late for being far away.
    quickest: Option<Duration>,
    late_answers: Vec<Instant>,
}

impl Lateness {
    /// Records an answer. It may have taken a second round trip for a new connection.
    pub(crate) fn record(&mut self, latency: Duration, now: Instant) {
        let usual = self.quickest.map_or(Duration::ZERO, |quickest| 2 * quickest);
        self.late_answers.retain(|time| now - *time < LATE_WINDOW);
        if usual + LATE_THRESHOLD <= latency {
            self.late_answers.push(now);
        }
        self.quickest = Some(self.quickest.map_or(latency, |quickest| quickest.min(latency)));
    }

    /// Returns true if no recent answer was late.
    pub(crate) fn is_on_time(&self) -> bool {
        self.late_answers.is_empty()
    }

    /// Returns true if the peer is persistently slow.
    pub(crate) fn is_slow(&self) -> bool {
        LATE_ANSWERS_TO_SLOW <= self.late_answers.len()
    }
}
