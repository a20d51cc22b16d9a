//! The commits that count as releases, with their binaries and sources.

use std::path::{Path, PathBuf};

use crate::lab::program::run;
use crate::paths;

/// Returns the commit of the last release.
pub fn last() -> &'static str {
    include_str!("../../fixtures/released/last").trim()
}

/// A built release.
pub struct Release {
    directory: PathBuf,
}

impl Release {
    /// Builds a commit, unless the cache has it already.
    pub fn build(commit: &str) -> Self {
        let directory = run(&paths::script("lab/released-binaries"), &[commit]).unwrap();
        Self { directory: directory.trim().into() }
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
