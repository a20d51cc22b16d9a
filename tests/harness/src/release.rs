//! The last release, with its binaries and sources.

use std::env;
use std::path::{Path, PathBuf};

use crate::lab::program::run;
use crate::paths;

/// A built release.
pub struct Release {
    directory: PathBuf,
}

impl Release {
    /// Builds the last release, unless the cache has it already.
    pub fn last() -> Self {
        let directory = run(&paths::script("lab/released-binaries"), &[]).unwrap();
        Self { directory: directory.trim().into() }
    }

    /// Returns the last release if `RELEASE=last` is set. With it, a new test can show that it finds a fault.
    pub fn requested() -> Option<Self> {
        env::var("RELEASE").is_ok_and(|it| it == "last").then(Self::last)
    }

    /// Returns the directory with the provider.
    pub fn provider(&self) -> &Path {
        &self.directory
    }

    /// Returns the directory with the agent, for `HA_AGENT_DIRECTORY`.
    pub fn agents(&self) -> PathBuf {
        self.directory.join("agents")
    }

    /// Returns the directory with the release's `README.md` and `modules`.
    pub fn sources(&self) -> PathBuf {
        self.directory.join("sources")
    }
}
