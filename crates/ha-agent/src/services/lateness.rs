//! The late answers of a peer, which show that packets are lost or that the peer lacks processor time. Does no I/O.

use std::time::Duration;

use tokio::time::Instant;

/// The delay at which an answer counts as late. It is TCP's minimum retransmission timeout.
pub(crate) const LATE: Duration = Duration::from_millis(200);

/// The time for which a late answer counts.
pub(crate) const MEMORY: Duration = Duration::from_secs(10);

/// The number of late answers within [`MEMORY`] after which a peer counts as persistently slow.
const LIMPS: usize = 3;

/// The recent late answers of one peer.
#[derive(Debug, Default)]
pub(crate) struct Lateness {
    /// The time of the quickest answer, so that a peer does not count as late for being far away.
    quickest: Option<Duration>,
    times: Vec<Instant>,
}

impl Lateness {
    /// Records an answer. It may have taken a second round trip for a new connection.
    pub(crate) fn note(&mut self, took: Duration, now: Instant) {
        let usual = self.quickest.map_or(Duration::ZERO, |quickest| 2 * quickest);
        self.times.retain(|time| now - *time < MEMORY);
        if usual + LATE <= took {
            self.times.push(now);
        }
        self.quickest = Some(self.quickest.map_or(took, |quickest| quickest.min(took)));
    }

    /// Returns true if no recent answer was late.
    pub(crate) fn is_prompt(&self) -> bool {
        self.times.is_empty()
    }

    /// Returns true if the peer is persistently slow.
    pub(crate) fn limps(&self) -> bool {
        LIMPS <= self.times.len()
    }
}
