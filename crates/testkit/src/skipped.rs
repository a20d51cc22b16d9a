//! The record of tests that cannot run on this machine. The test runner counts them as passed, so `scripts/stages` lists them from this
//! record.
//!
//! Only a missing prerequisite is a reason to skip. A component that is present but does not start must fail the test, with its log.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "writes the record, and repeats it in the test's output"
)]

use std::fs::{self, File};
use std::io::Write as _;
use std::{env, thread};

/// Records that the current test is skipped for a reason that is acceptable in CI too.
///
/// # Panics
/// The record cannot be written.
pub fn record(reason: &str) {
    let line = format!("{}: {}\n", thread::current().name().unwrap_or("?"), reason.trim_end());
    eprint!("skipped {line}");
    // The test binary is in `target/PROFILE/deps`.
    let directory = env::current_exe().unwrap().ancestors().nth(3).unwrap().join("tmp");
    fs::create_dir_all(&directory).unwrap();
    let mut file =
        File::options().create(true).append(true).open(directory.join("skipped")).unwrap();
    file.write_all(line.as_bytes()).unwrap();
}

/// Like [`record`], for a prerequisite that `make test` installs or that CI has, such as root.
///
/// # Panics
/// The environment variable `CI` is set.
#[track_caller]
pub fn record_or_fail_in_ci(reason: &str) {
    assert!(env::var_os("CI").is_none(), "CI must run this test: {reason}");
    record(reason);
}
