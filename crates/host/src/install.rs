//! Where hosts keep binaries.

/// By default.
const USUAL: &str = "/usr/local/lib/ha";

/// A directory of hosts for binaries. Its signs mean the same to every shell, unit file and configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallDirectory(String);

impl InstallDirectory {
    /// None: it is no absolute path of letters, digits, `-`, `_`, `.` and `/`, or has a part that is empty, `.` or `..`.
    pub fn parse(text: &str) -> Option<Self> {
        let is_fine = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
        let is_part = |it: &str| !matches!(it, "" | "." | "..") && it.bytes().all(is_fine);
        let is_path = text.strip_prefix('/')?.split('/').all(is_part);
        is_path.then(|| Self(text.to_owned()))
    }

    /// Of releases, and of what services run of ours. SELinux has the label of services for what is in a `bin` below `/opt`.
    pub fn binaries(&self) -> String {
        if self.0 == USUAL { self.0.clone() } else { format!("{}/bin", self.0) }
    }

    /// Of agents, by their digests. Nothing else is in it: old ones are removed.
    pub(super) fn agents(&self) -> String {
        if self.0 == USUAL { format!("{USUAL}-agent") } else { format!("{}/bin/ha-agent", self.0) }
    }

    /// The one that has these binaries.
    pub(super) fn of(binaries: &str) -> &str {
        binaries.strip_suffix("/bin").unwrap_or(binaries)
    }
}

impl Default for InstallDirectory {
    fn default() -> Self {
        Self(USUAL.to_owned())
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
