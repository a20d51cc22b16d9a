//! Random sequences of rotations, restores and recoveries, performed as an operator would perform them.
//!
//! After each step the API answers, every Secret that should exist is readable, every retired credential is refused, no
//! process has an edit that was made by hand, and the plan is empty. A step may be refused first, but only before any change, and the advice in the message must work.
//! An apply may postpone work, which the next apply must finish.
//!
//! The same sequences run on every [`System`]: on hosts in memory, and with real Terraform, etcd and Kubernetes. A system with
//! [`Hazards`] gets other sequences, which also check that no plan that has passed loses a Secret or a key.
#![allow(clippy::print_stderr, reason = "a test reports its progress")]

mod advice;
mod check;
mod config;
mod credentials;
mod edits;
mod hand_edits;
mod hazards;
mod loss;
mod operator;
mod step;
mod system;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use self::config::{Config, IDENTITY, Key, MACHINES, Machine, Resource, Versions};
pub use self::credentials::Credential;
use self::hand_edits::HandEdit;
use self::operator::Operator;
pub use self::step::{Interrupt, Kind};
use self::step::{Layout, Step};
pub use self::system::{Error, Hazards, Outcome, System};
use crate::Rng;

/// The number of steps in a sequence, after the cluster was created.
const LENGTH: usize = 6;

/// How often one kind of operation was performed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Steps that succeeded without a refusal.
    pub accepted: usize,
    /// Steps that were refused, and succeeded by following the advice.
    pub refused: usize,
}

/// The counts of all kinds of operations.
#[derive(Debug, Default)]
pub struct Counts(pub BTreeMap<Kind, Count>);

impl Counts {
    /// Asserts that each of these kinds succeeded without a refusal at least `min` times, and in at least a quarter of its steps.
    ///
    /// # Panics
    /// A kind succeeded too rarely.
    #[track_caller]
    pub fn assert_kinds_succeed(&self, kinds: &[Kind], min: usize) {
        for kind in kinds {
            let Count { accepted, refused } = self.0.get(kind).copied().unwrap_or_default();
            assert!(
                min <= accepted && refused <= 3 * accepted,
                "{kind:?} succeeded {accepted} times and was refused {refused} times"
            );
        }
    }
}

/// Runs the sequence of each seed on a new system. `SEEDS=3,10-19` in the environment replaces the seeds.
///
/// A failing sequence is shortened, with at most `max_retries` further runs.
///
/// # Panics
/// A sequence failed. The message has its seed, its steps and what was observed.
pub fn run<S: System>(
    seeds: impl IntoIterator<Item = u64>,
    max_retries: usize,
    new_system: impl Fn() -> S,
) -> Counts {
    let (mut counts, mut failed) = (Counts::default(), Vec::new());
    let max_retries = std::env::var("RETRIES").map_or(max_retries, |it| it.parse().unwrap());
    for seed in selected_seeds().unwrap_or_else(|| seeds.into_iter().collect()) {
        // Small seeds would begin with small numbers.
        let mut rng = Rng((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let (mut layout, mut system) = (Layout::random(&mut rng, S::MAX_NODES), new_system());
        let has_hazards = system.hazards().is_some();
        if has_hazards && !rng.one_in(4) {
            layout.members = 3;
        }
        let draw = if has_hazards { Step::hazardous } else { Step::random };
        // The edits have a generator of their own, so that each seed keeps the operations with which it has found a fault.
        let mut edits = Rng(rng.0.rotate_left(32));
        let steps = std::iter::repeat_with(|| Step {
            hand_edit: HandEdit::random(&mut edits),
            ..draw(&mut rng)
        });
        let attempt = Attempt::run(system, layout, steps, &mut counts);
        if attempt.failure.is_none() {
            eprintln!("seed {seed} passed");
            continue;
        }
        let shortest = attempt.shorten(max_retries, &new_system);
        eprintln!("seed {seed} FAILED\n{}", shortest.report());
        failed.push(seed);
    }
    for (kind, Count { accepted, refused }) in &counts.0 {
        eprintln!("{kind:?}: {accepted} accepted, {refused} refused first");
    }
    assert!(failed.is_empty(), "these seeds failed, as shown above: {failed:?}");
    counts
}

/// Returns the seeds in `SEEDS`, if that variable is set.
///
/// # Panics
/// The variable is not a list such as `3,10-19`.
pub fn selected_seeds() -> Option<Vec<u64>> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        first.parse::<u64>().unwrap()..=last.parse().unwrap()
    };
    Some(std::env::var("SEEDS").ok()?.split(',').flat_map(range).collect())
}

/// One run of a sequence.
struct Attempt {
    layout: Layout,
    /// The steps that were begun. Steps that did not apply to the cluster at that time are left out.
    steps: Vec<Step>,
    log: Vec<String>,
    failure: Option<String>,
}

impl Attempt {
    fn run<S: System>(
        system: S,
        layout: Layout,
        candidates: impl IntoIterator<Item = Step>,
        counts: &mut Counts,
    ) -> Self {
        let (mut operator, mut steps) = (Operator::new(system, layout), Vec::new());
        let perform_all = || {
            operator.create()?;
            let mut candidates = candidates.into_iter();
            while steps.len() < LENGTH
                && let Some(step) = candidates.next()
            {
                steps.push(step);
                if !operator.perform(step, counts)? {
                    steps.pop();
                }
            }
            operator.settle()
        };
        let result = catch_unwind(AssertUnwindSafe(perform_all));
        let failure = result.unwrap_or_else(|_| Err("a panic, shown above".to_owned())).err();
        Self { layout, steps, log: operator.log, failure }
    }

    /// Removes steps, edits by hand, interrupts and targets one at a time, as long as the sequence still fails.
    fn shorten<S: System>(mut self, mut retries: usize, new_system: impl Fn() -> S) -> Self {
        let mut tried = 0;
        while let Some(steps) = self.simpler_sequences().nth(tried).filter(|_| 0 < retries) {
            retries -= 1;
            let attempt = Self::run(new_system(), self.layout, steps, &mut Counts::default());
            if attempt.failure.is_some() {
                self = attempt;
            } else {
                tried += 1;
            }
        }
        self
    }

    fn simpler_sequences(&self) -> impl Iterator<Item = Vec<Step>> + use<> {
        let mut all = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let (before, after) = (&self.steps[..index], &self.steps[index + 1..]);
            all.push([before, after].concat());
            all.extend(step.simpler().map(|simpler| [before, &[simpler], after].concat()));
        }
        all.into_iter()
    }

    fn report(&self) -> String {
        let mut text = String::new();
        for line in &self.log {
            writeln!(text, "  {line}").unwrap();
        }
        text + "  FAILURE: " + self.failure.as_deref().unwrap_or_default()
    }
}
