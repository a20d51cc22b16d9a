//! Where the sources are, and what Cargo has made of them.

use std::env;
use std::path::{Path, PathBuf};

/// The root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// The path of a file in `scripts`.
pub fn script(name: &str) -> String {
    format!("{}/scripts/{name}", repository().display())
}

/// The directory with the binaries of the profile that this test is built with, such as `target/debug`.
pub fn built() -> PathBuf {
    env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned()
}
