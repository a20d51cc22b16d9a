//! The directory in which hosts keep installed binaries.

/// The default install directory.
const DEFAULT_DIRECTORY: &str = "/usr/local/lib/ha";

/// The install directory on hosts. It contains only characters that need no quoting in shells, unit files or configuration files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallDirectory(String);

impl InstallDirectory {
    /// Parses an absolute path of letters, digits, `-`, `_`, `.` and `/`. Returns `None` for any other text, or if a component is empty,
    /// `.` or `..`.
    pub fn parse(text: &str) -> Option<Self> {
        let is_fine = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
        let is_part = |it: &str| !matches!(it, "" | "." | "..") && it.bytes().all(is_fine);
        let is_path = text.strip_prefix('/')?.split('/').all(is_part);
        is_path.then(|| Self(text.to_owned()))
    }

    /// Returns the directory for release binaries and for the copy of the agent that services run. A custom install directory gets a
    /// `bin` subdirectory, because SELinux labels files in a `bin` below `/opt` as executables that services may run.
    pub fn binaries(&self) -> String {
        if self.0 == DEFAULT_DIRECTORY { self.0.clone() } else { format!("{}/bin", self.0) }
    }

    /// Returns the directory for agent binaries, which are stored by digest. It must hold nothing else, because old entries are removed.
    pub(super) fn agents(&self) -> String {
        if self.0 == DEFAULT_DIRECTORY {
            format!("{DEFAULT_DIRECTORY}-agent")
        } else {
            format!("{}/bin/ha-agent", self.0)
        }
    }

    /// Returns the install directory that has `binaries` as its binaries directory.
    pub(super) fn of(binaries: &str) -> &str {
        binaries.strip_suffix("/bin").unwrap_or(binaries)
    }
}

impl Default for InstallDirectory {
    fn default() -> Self {
        Self(DEFAULT_DIRECTORY.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_special_signs() {
        for text in ["/opt/ha", "/opt", "/var/lib/ha-1.0_x"] {
            assert!(InstallDirectory::parse(text).is_some(), "{text}");
        }
        for text in
            ["", "/", "opt/ha", "/opt/ha/", "/opt//ha", "/opt/../ha", "/a b", "/a'", "/$a", "/a\n"]
        {
            assert_eq!(InstallDirectory::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn keeps_usual_paths() {
        let paths = |it: &InstallDirectory| [it.binaries(), it.agents()];
        let usual = InstallDirectory::default();
        assert_eq!(paths(&usual), ["/usr/local/lib/ha", "/usr/local/lib/ha-agent"]);
        let other = InstallDirectory::parse("/opt/ha").unwrap();
        assert_eq!(paths(&other), ["/opt/ha/bin", "/opt/ha/bin/ha-agent"]);
        for it in [usual, other] {
            assert_eq!(InstallDirectory::of(&it.binaries()), it.0);
        }
    }
}
