//! The facts that a host reports about itself, and the comparison of its clock with the local one.
#![expect(clippy::disallowed_methods, reason = "compares clocks")]

use std::ops::Deref;
use std::time::{SystemTime, UNIX_EPOCH};

use async_recursion::async_recursion as boxed;

use super::messages::{FactsReply, FactsRequest};
use super::{Host, HostError};

/// The facts that a host reports about itself, and the offset of its clock from the local clock.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    reply: FactsReply,
    /// Nanoseconds by which the host's clock is ahead of the local clock (negative if behind), beyond what the round trip explains.
    pub ahead: i128,
}

impl Facts {
    /// Creates facts from a given reply and clock offset, for tests of code that evaluates facts.
    pub fn new(reply: FactsReply, ahead: i128) -> Self {
        Self { reply, ahead }
    }
}

impl Deref for Facts {
    type Target = FactsReply;

    fn deref(&self) -> &FactsReply {
        &self.reply
    }
}

/// Returns the offset of the host's `clock` in nanoseconds. The host read its clock between `asked` and `answered`, so any time in that
/// interval counts as no offset.
fn ahead(clock: i64, asked: SystemTime, answered: SystemTime) -> i128 {
    let nanoseconds = |it: SystemTime| match it.duration_since(UNIX_EPOCH) {
        Ok(since) => i128::try_from(since.as_nanos()).unwrap_or(i128::MAX),
        Err(before) => -i128::try_from(before.duration().as_nanos()).unwrap_or(i128::MAX),
    };
    let (clock, asked, answered) = (i128::from(clock), nanoseconds(asked), nanoseconds(answered));
    clock.saturating_sub(clock.clamp(asked, answered.max(asked)))
}

impl Host {
    /// Returns all requested facts about the host, in one round trip.
    ///
    /// # Errors
    /// Fails if the connection fails or the agent cannot collect the facts; see [`HostError`].
    #[boxed]
    pub async fn facts(&self, request: FactsRequest) -> Result<Facts, HostError> {
        let asked = SystemTime::now();
        let call =
            self.call("collect facts about the host", async |mut it| it.facts(request).await);
        let reply = call.await?;
        let ahead = ahead(reply.clock, asked, SystemTime::now());
        Ok(Facts { reply, ahead })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn tolerates_clock_within_round_trip() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let check = |clock: i64, expected: i128| {
            assert_eq!(ahead(clock * 1_000_000_000, at(100), at(102)), expected * 1_000_000_000);
        };
        check(100, 0);
        check(101, 0);
        check(102, 0);
        check(110, 8);
        check(93, -7);
        // The local clock was set back during the call.
        assert_eq!(ahead(101_000_000_000, at(102), at(100)), -1_000_000_000);
    }
}
