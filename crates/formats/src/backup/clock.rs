//! Times that a wrong clock has produced. One host's clock may be far ahead for a while, and the times that it stores outlast that.

use super::schedule::{Schedule, UnixSeconds};

/// The difference in seconds that correct clocks may have.
const TOLERANCE: UnixSeconds = 300;

/// Returns true if `time` is too far after `now` to come from a correct clock.
pub fn is_future(time: UnixSeconds, now: UnixSeconds) -> bool {
    now.saturating_add(TOLERANCE) < time
}

/// Returns the time up to which the retention may trust the times of snapshots. `covered` is the time that was covered before the
/// newest snapshot was taken.
///
/// A host cannot tell a jump of its own clock from a long outage. After a gap of more than one slot, the newest snapshot therefore
/// displaces no older one until a further snapshot confirms the time.
pub fn trusted_until(
    schedule: &Schedule,
    covered: Option<UnixSeconds>,
    now: UnixSeconds,
) -> UnixSeconds {
    let expected = covered.and_then(|it| schedule.next(schedule.next(it)?));
    expected.map_or(now, |it| it.min(now))
}
