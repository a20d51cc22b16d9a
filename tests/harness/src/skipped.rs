//! The record of tests that cannot run on this machine. The test runner counts them as passed, so `make soak` and the stage `lab` read
//! this record and report NOT CHECKED.

use std::fs::{self, File};
use std::io::Write as _;
use std::{env, thread};

use crate::paths;

/// Records that the current test is skipped for a reason that is acceptable in CI too.
pub fn record(reason: &str) {
    let line = format!("{}: {}\n", thread::current().name().unwrap_or("?"), reason.trim_end());
    eprint!("skipped {line}");
    let directory = paths::built().with_file_name("tmp");
    fs::create_dir_all(&directory).unwrap();
    let mut file =
        File::options().create(true).append(true).open(directory.join("skipped")).unwrap();
    file.write_all(line.as_bytes()).unwrap();
}

/// Like [`record`], but panics if the environment variable `CI` is set.
#[track_caller]
pub fn record_or_fail_in_ci(reason: &str) {
    assert!(env::var_os("CI").is_none(), "CI must run this test: {reason}");
    record(reason);
}
