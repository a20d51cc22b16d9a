//! Test support that several crates share: fake hosts, reproducible random numbers, the number of cases that a run tries, and the record
//! of skipped tests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(feature = "hosts")]
pub mod hosts;
#[cfg(feature = "hosts")]
pub mod sequences;
pub mod skipped;

use serde_json::{Map, Value};

/// A small, fast random number generator (xorshift). The same seed gives the same numbers.
#[derive(Debug)]
pub struct Rng(pub u64);

impl Rng {
    /// Returns a number below `end`.
    ///
    /// # Panics
    /// `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % end as u64).unwrap()
    }

    /// Returns true with a probability of 1 in `odds`.
    pub fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }
}

/// Returns how many of `all` cases a test run tries: a fifth, or all of them with `SWEEP=every`.
pub fn some_of(all: u64) -> u64 {
    let is_full = std::env::var("SWEEP").is_ok_and(|it| it == "every");
    if is_full { all } else { all / 5 }
}

/// Applies a JSON merge patch (RFC 7396), as a Kubernetes API server does.
pub fn merge_patch(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        target.clone_from(patch);
        return;
    };
    let mut fields = if let Value::Object(it) = target.take() { it } else { Map::new() };
    for (key, change) in changes {
        if change.is_null() {
            fields.remove(key);
        } else {
            merge_patch(fields.entry(key.as_str()).or_insert(Value::Null), change);
        }
    }
    *target = Value::Object(fields);
}
