//! Several checks on one cluster, whose creation takes a minute.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

/// A check with its name.
pub(crate) type Chapter<T> = (&'static str, fn(&mut T));

/// Runs all chapters, also after one has failed, and names the failed ones at the end.
pub(crate) fn run_all<T>(scene: &mut T, chapters: &[Chapter<T>]) {
    let mut failed = Vec::new();
    for (name, chapter) in chapters {
        if !passes(&format!("the chapter {name}"), || chapter(scene)) {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "these chapters have failed: {failed:?}");
}

/// Runs a part of the test, and prints its result and its duration. Returns false if it has panicked.
pub(crate) fn passes(part: &str, run: impl FnOnce()) -> bool {
    let began = Instant::now();
    let has_passed = catch_unwind(AssertUnwindSafe(run)).is_ok();
    let result = if has_passed { "passed" } else { "FAILED" };
    eprintln!("{part} {result} in {:.0?}", began.elapsed());
    has_passed
}
