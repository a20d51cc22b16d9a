//! Directories with an agent for this machine.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::paths;

fn name() -> &'static str {
    if cfg!(target_arch = "aarch64") { "ha-agent_linux_arm64" } else { "ha-agent_linux_amd64" }
}

/// The agent that `scripts/agents` has built, else [the one next to the provider](built), which is ten times as large: provider
/// and agents take digests of it again and again.
pub fn agent() -> PathBuf {
    let small = std::env::var_os("HA_AGENT_DIRECTORY").map(|it| Path::new(&it).join(name()));
    small.filter(|it| it.exists()).unwrap_or_else(built)
}

/// The agent next to the provider. `cargo test` builds it with `--workspace` alone, as it is of another package.
pub fn built() -> PathBuf {
    let agent = paths::built().join("ha-agent");
    assert!(agent.exists(), "`cargo build --workspace --all-features --bins` builds the agent");
    agent
}

/// A directory in which this binary is the agent.
pub fn agents_made_of(program: impl AsRef<Path>) -> PathBuf {
    agents_in(tempfile::tempdir().unwrap().keep(), program)
}

/// The same, in a directory that may be missing.
pub fn agents_in(directory: PathBuf, program: impl AsRef<Path>) -> PathBuf {
    fs::create_dir_all(&directory).unwrap();
    symlink(program, directory.join(name())).unwrap();
    directory
}
