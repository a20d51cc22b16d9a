//! Retry delays for a host that does not answer or rejects the login. Pure.

use std::time::Duration;

use super::ConnectError;

/// The delay between attempts while no server answers.
const PAUSE: Duration = Duration::from_millis(500);
/// The first delay after a rejected login. sshd adds a 5 s penalty for each rejection and blocks an address whose penalty exceeds 15 s
/// (`PerSourcePenalties` in sshd_config(5), OpenSSH 9.8 and newer). With delays above 5 s, the penalties never accumulate.
pub(super) const FIRST_DELAY: Duration = Duration::from_secs(6);
const MAX_DELAY: Duration = Duration::from_secs(30);
/// Grace period for denied logins, because a user and its key may be set up after sshd has started. After this time a denial is final,
/// unless the host has shown other signs of booting.
const SETTLED: Duration = Duration::from_secs(20);

/// The time that an attempt gives a host to accept the TCP connection. The login that follows always gets the rest of the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    /// The whole connection timeout.
    Full,
    /// Enough for three SYN packets, which are sent after 0, 1 and 3 s. For observations.
    Short,
    /// Enough for two SYN packets. For a host that the user has declared lost.
    Lost,
}

impl Patience {
    /// Returns the limit for the TCP connection. It grows with a `connect_timeout` above the default of 10 s.
    pub(super) fn dial_limit(self, connect_timeout: Duration) -> Option<Duration> {
        let percent = match self {
            Self::Full => return None,
            Self::Short => 35,
            Self::Lost => 15,
        };
        Some(connect_timeout.max(Duration::from_secs(10)) / 100 * percent)
    }
}

/// The retry state of one wait for a host.
#[derive(Debug, Default)]
pub(super) struct Pace {
    is_starting: bool,
    last: Duration,
}

impl Pace {
    /// Returns the delay before the next attempt, given the time `waited` since the first. Returns `None` if a retry would not help.
    pub(super) fn pause(&mut self, error: &ConnectError, waited: Duration) -> Option<Duration> {
        match error {
            ConnectError::NoAnswer(_) => {
                self.is_starting = true;
                return Some(PAUSE);
            }
            ConnectError::Closed(_) => self.is_starting = true,
            ConnectError::Denied(_) if self.is_starting || waited < SETTLED => {}
            ConnectError::Denied(_) | ConnectError::Refused(_) => return None,
        }
        self.last = (self.last * 3 / 2).clamp(FIRST_DELAY, MAX_DELAY);
        Some(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times, in seconds, of the login attempts during the first five minutes.
    fn tries(errors: impl Fn(Duration) -> ConnectError) -> Vec<u64> {
        let (mut pace, mut now, mut tries) = (Pace::default(), Duration::ZERO, Vec::new());
        while now < Duration::from_mins(5) {
            let error = errors(now);
            if !matches!(error, ConnectError::NoAnswer(_)) {
                tries.push(now.as_secs());
            }
            let Some(pause) = pace.pause(&error, now) else { break };
            now += pause;
        }
        tries
    }

    #[test]
    fn scales_dial_limit_with_timeout() {
        let limits = |seconds| {
            [Patience::Full, Patience::Short, Patience::Lost]
                .map(|it| it.dial_limit(Duration::from_secs(seconds)).map(|it| it.as_millis()))
        };
        assert_eq!(limits(1), [None, Some(3_500), Some(1_500)]);
        assert_eq!(limits(10), [None, Some(3_500), Some(1_500)]);
        assert_eq!(limits(60), [None, Some(21_000), Some(9_000)]);
    }

    #[test]
    fn retries_denied_login_without_penalty() {
        let denied = || ConnectError::Denied("its key is not accepted".into());
        assert_eq!(tries(|_| denied()), [0, 6, 15, 28]);
        let booting = |now: Duration| {
            if now.as_secs() < 20 { ConnectError::NoAnswer("no answer".into()) } else { denied() }
        };
        let closed = |_| ConnectError::Closed("System is booting up".into());
        for tries in [tries(booting), tries(closed)] {
            assert!(tries.last().is_some_and(|it| 260 < *it), "{tries:?}");
            // Compute the penalty as sshd does with its default settings.
            let mut penalty = 0;
            for (before, now) in tries.iter().zip(&tries[1..]) {
                penalty = (penalty + 5_u64).saturating_sub(now - before);
                assert!(penalty + 5 <= 15, "{tries:?}");
            }
        }
        assert_eq!(tries(|_| ConnectError::Refused("another host key".into())), [0]);
    }
}
