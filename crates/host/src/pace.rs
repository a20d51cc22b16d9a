//! How soon a host is tried again that does not let us in. Pure.

use std::time::Duration;

use super::ConnectError;

/// Between two tries while no server answers.
const PAUSE: Duration = Duration::from_millis(500);
/// The first pause after a login that was not let in. sshd counts 5 s for each, and shuts an address out that has more than
/// 15 s (`PerSourcePenalties` in sshd_config(5), OpenSSH 9.8 and newer): slower than that, they never add up.
pub(super) const FIRST: Duration = Duration::from_secs(6);
const LONGEST: Duration = Duration::from_secs(30);
/// A user and its key may arrive after sshd has started. A host that shows no other sign of starting has them after this.
const SETTLED: Duration = Duration::from_secs(20);

/// For how long observations skip a host that did not answer a try which took so long. Each resource would wait as long again.
pub(super) fn skip(took: Duration) -> Duration {
    (took * 5).min(LONGEST)
}

/// The tries of one wait.
#[derive(Debug, Default)]
pub(super) struct Pace {
    is_starting: bool,
    last: Duration,
}

impl Pace {
    /// How long to wait now, `waited` after the first try. None: another try would give the same.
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
        self.last = (self.last * 3 / 2).clamp(FIRST, LONGEST);
        Some(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which logins are tried within five minutes.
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
    fn retries_denied_login_without_penalty() {
        let denied = || ConnectError::Denied("its key is not accepted".into());
        assert_eq!(tries(|_| denied()), [0, 6, 15, 28]);
        let booting = |now: Duration| {
            if now.as_secs() < 20 { ConnectError::NoAnswer("no answer".into()) } else { denied() }
        };
        let closed = |_| ConnectError::Closed("System is booting up".into());
        for tries in [tries(booting), tries(closed)] {
            assert!(tries.last().is_some_and(|it| 260 < *it), "{tries:?}");
            // As sshd counts, with its defaults.
            let mut penalty = 0;
            for (before, now) in tries.iter().zip(&tries[1..]) {
                penalty = (penalty + 5_u64).saturating_sub(now - before);
                assert!(penalty + 5 <= 15, "{tries:?}");
            }
        }
        assert_eq!(tries(|_| ConnectError::Refused("another host key".into())), [0]);
    }
}
