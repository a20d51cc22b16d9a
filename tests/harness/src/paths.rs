//! Paths of the sources and of Cargo's output.

use std::env;
use std::path::{Path, PathBuf};

/// Returns the root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the path of a file in `scripts`.
pub fn script(name: &str) -> String {
    format!("{}/scripts/{name}", repository().display())
}

/// Returns the directory with the binaries of this test's build profile, such as `target/debug`.
pub fn built() -> PathBuf {
    env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned()
}
