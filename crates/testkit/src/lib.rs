//! What tests of several crates share, and no binary: chance that is the same each time, and how many cases a run tries.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(feature = "hosts")]
pub mod hosts;
#[cfg(feature = "hosts")]
pub mod sequences;

/// Small, quick, and the same for the same seed (xorshift).
#[derive(Debug)]
pub struct Rng(pub u64);

impl Rng {
    /// A number below `end`.
    ///
    /// # Panics
    /// `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % end as u64).unwrap()
    }

    /// True once in so many times.
    pub fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }
}

/// How many of all cases a run of the tests tries: a fifth, or all of them with `SWEEP=every`.
pub fn some_of(all: u64) -> u64 {
    let is_full = std::env::var("SWEEP").is_ok_and(|it| it == "every");
    if is_full { all } else { all / 5 }
}
