//! The agent binaries that ship with the provider, one for each architecture.
#![expect(clippy::disallowed_methods, reason = "reads the agents next to the program")]

use std::env;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use sha256::Sha256;

/// The environment variable that names the directory of the agents, for builds from source.
const VARIABLE: &str = "HA_AGENT_DIRECTORY";

/// The file name of each agent, with its architecture as `uname -m` and Rust name it.
const FILES: [(&str, &str); 2] =
    [("ha-agent_linux_amd64", "x86_64"), ("ha-agent_linux_arm64", "aarch64")];

/// The available agent binaries. Reading each takes milliseconds, so load them once per process.
#[derive(Clone, Debug)]
pub struct Binaries(Vec<Binary>);

/// An agent for one architecture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binary {
    /// The architecture that the agent runs on: `x86_64` or `aarch64`.
    pub machine: &'static str,
    /// The path of the binary on this machine.
    pub path: PathBuf,
    /// The size of the binary in bytes.
    pub size: u64,
    /// The SHA-256 of the binary.
    pub sha256: [u8; 32],
}

/// A failure to load the agent binaries.
#[derive(Debug, thiserror::Error)]
pub enum BinariesError {
    /// The directory contains no agent for any architecture.
    #[error(
        "no agent binary was found in {}: put `{}` and `{}` next to the provider binary, or in the directory that {VARIABLE} names",
        directory.display(), FILES[0].0, FILES[1].0
    )]
    Missing {
        /// The directory that was searched.
        directory: PathBuf,
    },
    /// An agent binary exists but cannot be read.
    #[error("the agent binary {} cannot be read", path.display())]
    Unreadable {
        /// The path of the binary.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The path of the running provider cannot be determined.
    #[error("cannot determine the path of the provider binary")]
    Lost(#[source] io::Error),
}

impl Binaries {
    /// Loads the agents from the directory that `HA_AGENT_DIRECTORY` names, or else from the directory of the running binary.
    ///
    /// # Errors
    /// Fails like [`Binaries::in_directory`], or if the path of the running binary cannot be determined.
    pub fn find() -> Result<Self, BinariesError> {
        if let Some(directory) = env::var_os(VARIABLE) {
            return Self::in_directory(Path::new(&directory));
        }
        let program = env::current_exe().map_err(BinariesError::Lost)?;
        // On macOS, this may be the path of a symlink to the binary.
        let program = program.canonicalize().unwrap_or(program);
        Self::in_directory(program.parent().unwrap_or(Path::new("/")))
    }

    /// Loads the agents from `directory`. An agent for one architecture is enough.
    ///
    /// # Errors
    /// Fails if the directory contains no agent, or if an agent cannot be read.
    pub fn in_directory(directory: &Path) -> Result<Self, BinariesError> {
        let mut all = Vec::new();
        for (file, machine) in FILES {
            let path = directory.join(file);
            match fs::read(&path) {
                Ok(content) => {
                    let (size, sha256) = (content.len() as u64, Sha256::digest(&content));
                    all.push(Binary { machine, path, size, sha256 });
                }
                Err(source) if source.kind() == io::ErrorKind::NotFound => (),
                Err(source) => return Err(BinariesError::Unreadable { path, source }),
            }
        }
        if all.is_empty() {
            return Err(BinariesError::Missing { directory: directory.to_owned() });
        }
        Ok(Self(all))
    }

    /// Returns the agent for the architecture `machine`, as Rust names it.
    pub fn of(&self, machine: &str) -> Option<&Binary> {
        self.0.iter().find(|it| it.machine == machine)
    }

    /// Returns all available agents.
    pub fn all(&self) -> &[Binary] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifies_agent_by_digest() {
        let directory = tempfile::tempdir().unwrap();
        assert!(matches!(
            Binaries::in_directory(directory.path()),
            Err(BinariesError::Missing { .. })
        ));
        let path = directory.path().join("ha-agent_linux_amd64");
        fs::write(&path, "abc").unwrap();
        let agents = Binaries::in_directory(directory.path()).unwrap();
        let expected = Binary { machine: "x86_64", path, size: 3, sha256: Sha256::digest("abc") };
        assert_eq!(
            sha256::hex(&agents.all()[0].sha256),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_eq!(agents.all(), std::slice::from_ref(&expected));
        assert_eq!(agents.of("x86_64"), Some(&expected));
        assert_eq!(agents.of("aarch64"), None);
        fs::create_dir(directory.path().join("ha-agent_linux_arm64")).unwrap();
        assert!(matches!(
            Binaries::in_directory(directory.path()),
            Err(BinariesError::Unreadable { .. })
        ));
    }
}
