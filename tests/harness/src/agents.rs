//! Locations of the agent binary for this machine's architecture.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::paths;

fn name() -> &'static str {
    if cfg!(target_arch = "aarch64") { "ha-agent_linux_arm64" } else { "ha-agent_linux_amd64" }
}

/// Returns the agent that `scripts/build/agents` has built, or else [the one next to the provider](built). The latter is ten times as
/// large, which slows tests down because provider and agents hash it repeatedly.
pub fn agent() -> PathBuf {
    let small = std::env::var_os("HA_AGENT_DIRECTORY").map(|it| Path::new(&it).join(name()));
    small.filter(|it| it.exists()).unwrap_or_else(built)
}

/// Returns the agent next to the provider. It belongs to another package, so `cargo test` builds it only with `--workspace`.
pub fn built() -> PathBuf {
    let agent = paths::built().join("ha-agent");
    assert!(agent.exists(), "`scripts/stage build` builds the agent");
    agent
}

/// Creates a temporary agent directory in which `program` is the agent.
pub fn agents_made_of(program: impl AsRef<Path>) -> PathBuf {
    agents_in(tempfile::tempdir().unwrap().keep(), program)
}

/// Creates `directory` if it is missing, and links `program` into it as the agent.
pub fn agents_in(directory: PathBuf, program: impl AsRef<Path>) -> PathBuf {
    fs::create_dir_all(&directory).unwrap();
    symlink(program, directory.join(name())).unwrap();
    directory
}
