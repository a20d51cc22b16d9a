//! The state of a systemd unit, and the rules that decide whether its process stays up.

use std::time::Duration;

use formats::service::{LONGEST_LOOP, RECENT_RESTARTS};

use super::Fault;

/// A process that has never exited counts as running after this long.
const STARTED: Duration = Duration::from_secs(1);
/// A process that replaces one that exited counts as running after this long.
const RECOVERED: Duration = Duration::from_secs(5);
/// The maximum time for which a unit is watched.
const MAX_WATCH: Duration = Duration::from_secs(8);
/// A process that is younger than this may still be starting.
const YOUNG: Duration = Duration::from_mins(1);

/// The state of a unit at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// The state that the service manager reports.
    pub activity: Activity,
    /// The unit starts when the host boots.
    pub is_enabled: bool,
    /// A process of the unit is stopped by a signal or by the cgroup freezer.
    pub is_frozen: bool,
    /// Automatic restarts since the last requested start.
    pub restarts: u32,
    /// The time since the main process started.
    pub age: Duration,
    /// The longest life of the last processes, if they all ended within a short time. Otherwise zero.
    pub earlier_life: Duration,
}

/// The state that the service manager reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The unit was stopped, or does not exist.
    Stopped,
    /// The process has failed and is not restarted.
    Failed,
    /// The process has exited and is restarted after a pause.
    AwaitsRestart,
    /// The unit is starting or stopping.
    Changing,
    /// The main process runs.
    Running,
}

/// The result of watching a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The process runs and stays up.
    Runs,
    /// The unit has this fault.
    Faulty(Fault),
    /// The unit has to be watched for longer.
    Open,
}

impl Service {
    /// Derives [`Self::earlier_life`] from the times of the last automatic restarts, in seconds and the oldest first.
    pub fn earlier_life(restart_times: &[i64]) -> Duration {
        let lives = restart_times.windows(2).map(|pair| pair[1].abs_diff(pair[0]));
        let longest = Duration::from_secs(lives.max().unwrap_or_default());
        let is_loop = RECENT_RESTARTS <= restart_times.len() && longest <= LONGEST_LOOP;
        if is_loop { longest } else { Duration::ZERO }
    }

    /// Returns true if the process has not yet outlived the ones that exited before it.
    pub fn is_unstable(&self) -> bool {
        !self.earlier_life.is_zero() && self.age <= self.earlier_life
    }

    /// Counts the exits since the last requested start.
    pub fn exits(&self) -> u32 {
        self.restarts.saturating_add((self.activity == Activity::AwaitsRestart).into())
    }

    /// Returns true if there is no process, or if the process may still be starting.
    pub fn is_young(&self) -> bool {
        self.age < YOUNG
    }

    /// Judges a unit by comparing its current state with the state `first`, which it had `watched` ago.
    ///
    /// A single poll is not enough: a unit in a restart loop is running, starting or waiting, depending on the moment.
    pub fn verdict(&self, first: &Self, watched: Duration) -> Verdict {
        let stable = if self.restarts == 0 { STARTED } else { RECOVERED };
        let is_over = MAX_WATCH <= watched;
        let may_prove_itself =
            self.is_unstable() && self.earlier_life + watched < self.age + MAX_WATCH;
        match self.activity {
            Activity::Stopped | Activity::Failed => Verdict::Faulty(Fault::Stopped),
            _ if self.is_frozen => Verdict::Faulty(Fault::Frozen),
            _ if first.exits() < self.exits() => Verdict::Faulty(Fault::RestartLoop),
            Activity::Running if may_prove_itself && !is_over => Verdict::Open,
            Activity::Running if stable <= self.age || is_over => Verdict::Runs,
            _ if !is_over => Verdict::Open,
            _ if 0 < self.exits() => Verdict::Faulty(Fault::RestartLoop),
            _ => Verdict::Faulty(Fault::Stopped),
        }
    }

    /// Returns true if a process that does not answer is part of a restart loop. Some services try for a while before they exit.
    pub fn keeps_exiting(&self, first: &Self) -> bool {
        first.exits() < self.exits() || (2 <= self.exits() && self.is_young())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u64 = 250;

    /// The state of a unit after `at` milliseconds. Each process lives for `life`, and the pause before the next is 1 s.
    fn looping(life: u64, at: u64) -> Service {
        let (restarts, into) = (at / (life + 1000), at % (life + 1000));
        let is_running = into < life;
        let last = restarts.saturating_sub(2).max(1)..=restarts;
        let times: Vec<_> = last.map(|it| (it * (life + 1000) / 1000).cast_signed()).collect();
        Service {
            activity: if is_running { Activity::Running } else { Activity::AwaitsRestart },
            is_enabled: true,
            is_frozen: false,
            restarts: restarts.try_into().unwrap(),
            age: Duration::from_secs(if is_running { into / 1000 } else { 0 }),
            earlier_life: Service::earlier_life(&times),
        }
    }

    fn watch(state: impl Fn(u64) -> Service) -> Verdict {
        let verdict = |at| state(at).verdict(&state(0), Duration::from_millis(at));
        (0..100).map(|it| verdict(it * STEP)).find(|it| *it != Verdict::Open).unwrap()
    }

    #[test]
    fn finds_loop_at_any_moment() {
        for life in [10, 300, 2000, 4900] {
            for begin in (life..30_000).step_by(70) {
                let verdict = watch(|at| looping(life, begin + at));
                assert_eq!(verdict, Verdict::Faulty(Fault::RestartLoop), "{life} ms at {begin}");
            }
        }
    }

    #[test]
    fn finds_slow_loop_at_any_moment() {
        for life in [6_000, 20_000, 45_000, 300_000] {
            for begin in (4 * life..6 * life).step_by(370) {
                let is_looping = watch(|at| looping(life, begin + at)) != Verdict::Runs;
                assert!(is_looping || looping(life, begin).is_unstable(), "{life} ms at {begin}");
            }
        }
        let outlived = Service { age: Duration::from_secs(22), ..looping(20_000, 100_000) };
        assert!(!outlived.is_unstable() && !looping(3_600_000, 20_000_000).is_unstable());
    }

    #[test]
    fn accepts_process_that_recovered() {
        let hour = 3_600_000;
        for begin in (hour..hour + 7000).step_by(70) {
            assert_eq!(watch(|at| looping(hour, begin + at)), Verdict::Runs, "at {begin}");
        }
    }

    #[test]
    fn judges_stable_unit_at_once() {
        let old = looping(u64::from(u32::MAX), 100_000);
        let check = |it: Service, expected| assert_eq!(it.verdict(&it, Duration::ZERO), expected);
        check(old, Verdict::Runs);
        check(Service { restarts: 200, ..old }, Verdict::Runs);
        check(Service { is_frozen: true, ..old }, Verdict::Faulty(Fault::Frozen));
        check(Service { activity: Activity::Failed, ..old }, Verdict::Faulty(Fault::Stopped));
        let stuck = Service { activity: Activity::Changing, ..old };
        assert_eq!(watch(|_| stuck), Verdict::Faulty(Fault::Stopped));
    }
}
