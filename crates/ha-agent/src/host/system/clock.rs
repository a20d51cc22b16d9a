//! The clock of the host.
#![expect(clippy::disallowed_methods, reason = "reads the clock")]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum sleep of a scheduled task. The clock is checked this often, because it may be adjusted or the machine suspended.
pub(crate) const MAX_SLEEP: Duration = Duration::from_secs(20);

/// Returns the Unix time in nanoseconds, or 0 if the clock is set before 1970.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Returns the Unix time in seconds.
pub(crate) fn seconds() -> i64 {
    now() / 1_000_000_000
}
