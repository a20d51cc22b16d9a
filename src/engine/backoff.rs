//! Exponential backoff with jitter. Pure: the randomness comes from a seed.

use std::time::Duration;

/// Delays that double up to a maximum. Jitter shortens each delay by up to half, so that concurrent runs do not poll at the same moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay, before jitter.
    pub first: Duration,
    /// The maximum delay.
    pub most: Duration,
    /// Seed for the jitter. Different seeds give different delays.
    pub seed: u64,
}

impl Backoff {
    /// Returns the default backoff, from 200 ms to 5 s. The first delay is short compared with a service's startup time (1 to 5 s).
    pub fn seeded(seed: u64) -> Self {
        Self { first: Duration::from_millis(200), most: Duration::from_secs(5), seed }
    }

    /// Returns the delay after `attempts` attempts: between half and all of the exponential delay.
    pub fn pause(&self, attempts: u32) -> Duration {
        let doubled = 2_u32.saturating_pow(attempts);
        self.with_jitter(self.first.saturating_mul(doubled), attempts)
    }

    /// Returns the delay before the next observation of a wait that has lasted `waited` and made `polls` observations. The delay is at
    /// most a tenth of `waited` or the first delay, so a short wait ends promptly and a long wait puts little load on the hosts.
    pub fn poll(&self, waited: Duration, polls: u32) -> Duration {
        self.with_jitter((waited / 10).max(self.first), polls)
    }

    fn with_jitter(&self, whole: Duration, attempts: u32) -> Duration {
        let whole = whole.min(self.most);
        let [high, low, ..] = scatter(self.seed.wrapping_add(u64::from(attempts))).to_be_bytes();
        whole.mul_f64(1.0 - f64::from(u16::from_be_bytes([high, low])) / f64::from(1_u32 << 17))
    }
}

/// Applies the mixing step of splitmix64 (Steele, Lea, Flood 2014), in which every input bit affects every output bit.
fn scatter(seed: u64) -> u64 {
    let mut mixed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn doubles_pauses_to_limit() {
        let backoff = Backoff::seeded(7);
        let check = |attempts, whole: u64| {
            let (whole, pause) = (Duration::from_millis(whole), backoff.pause(attempts));
            assert!(whole / 2 < pause && pause <= whole, "{attempts}: {pause:?} of {whole:?}");
        };
        check(0, 200);
        check(1, 400);
        check(4, 3_200);
        check(5, 5_000);
        check(u32::MAX, 5_000);
    }

    #[test]
    fn polls_at_tenth_of_time_waited() {
        for (waited, whole) in [(0, 200), (2, 200), (8, 800), (30, 3_000), (3_600, 5_000)] {
            let whole = Duration::from_millis(whole);
            let pause = Backoff::seeded(7).poll(Duration::from_secs(waited), 9);
            assert!(whole / 2 < pause && pause <= whole, "{waited}: {pause:?} of {whole:?}");
        }
    }

    #[test]
    fn spreads_concurrent_runs() {
        let pauses: std::collections::BTreeSet<_> =
            (0..100).map(|seed| Backoff::seeded(seed).pause(3)).collect();
        assert!(80 < pauses.len(), "only {} different pauses", pauses.len());
    }

    proptest! {
        #[test]
        fn limits_every_pause(seed: u64, attempts: u32) {
            let backoff = Backoff::seeded(seed);
            let pause = backoff.pause(attempts);
            prop_assert!(backoff.first / 2 <= pause && pause <= backoff.most);
            prop_assert_eq!(pause, backoff.pause(attempts));
        }
    }
}
