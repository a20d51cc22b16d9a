//! The deadline and cancellation token that every operation receives.
#![expect(clippy::disallowed_methods, reason = "a deadline is counted from now")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

/// The deadline of an operation, and the token that is cancelled when the user interrupts it.
#[derive(Clone, Debug)]
pub struct Context {
    cancelled: CancellationToken,
    deadline: Instant,
    is_replacement: bool,
    /// The private data from the first plan of the replacement.
    pub(crate) replaced_private: Bytes,
}

impl Context {
    /// Creates the context of an operation that starts now and times out after `limit`.
    pub fn new(cancelled: CancellationToken, limit: Duration) -> Self {
        let now = Instant::now();
        // A very large limit would overflow `Instant`, so it is capped at one year.
        let deadline = now + limit.min(Duration::from_hours(365 * 24));
        Self { cancelled, deadline, is_replacement: false, replaced_private: Bytes::new() }
    }

    /// Marks the operation as the plan of the object that replaces an existing one.
    #[must_use]
    pub fn replacing(self) -> Self {
        Self { is_replacement: true, ..self }
    }

    /// Returns true in the plan of a create that is the second half of a replacement, as with `-replace`. Terraform reveals this only
    /// by sending the private data of the old object. The result is therefore false for a tainted object, and for one without such data.
    pub fn is_replacement(&self) -> bool {
        self.is_replacement
    }

    /// Returns the token that is cancelled when the user interrupts the run. The operation should then continue to its next safe point
    /// and return its progress. It is never killed, however long that takes.
    pub fn cancelled(&self) -> &CancellationToken {
        &self.cancelled
    }

    /// Returns the deadline, which comes from the `timeouts` attribute or from the resource's default.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the time left until the deadline, or zero if the deadline has passed.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
