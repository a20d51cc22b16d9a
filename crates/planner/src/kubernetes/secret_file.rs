//! Credentials that API servers have for webhooks, and keys of certificates. No state has them, so the first line of such a file contains
//! which version it is and proves the rest: what is on a host is judged without them.

use std::fmt;

use sha256::{Sha256, hex};

/// A file that is sent with a configuration and stored on nodes alone.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    /// Is raised for another content.
    pub version: i64,
    /// None where no run has to write it.
    pub content: Option<String>,
}

/// How the names of all these files begin.
const NAMES: &str = "webhook-";
const VERSION: &str = "# Version ";
const DIGEST: &str = ", SHA-256 ";

impl SecretFile {
    /// What the file is called that is for this.
    pub(super) fn name(of: &str) -> String {
        format!("{NAMES}{of}.conf")
    }

    /// As it is written.
    pub(super) fn print(&self) -> String {
        let content = self.content.as_deref().unwrap_or_default();
        format!("{VERSION}{}{}{content}", self.version, proof(content))
    }
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretFile({})", self.version)
    }
}

fn proof(content: &str) -> String {
    format!("{DIGEST}{}\n", hex(&Sha256::digest(content)))
}

/// Whether a file is one of these, by its path or name.
pub fn is_secret_file(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|it| it.starts_with(NAMES))
        || super::serving::is_serving_file(path)
}

/// Whether a file has the version that is wanted, and is as it was written.
pub fn has_version(wanted: &[u8], found: &[u8]) -> bool {
    version(found).is_some_and(|it| Some(it) == version(wanted))
}

/// The part that states which version it is. None: it is not as it was written.
pub(super) fn version(content: &[u8]) -> Option<&[u8]> {
    let (first, rest) = std::str::from_utf8(content).ok()?.split_once('\n')?;
    let (version, _) = first.split_once(DIGEST)?;
    (first[version.len()..] == *proof(rest).trim_end()).then_some(version.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judges_file_by_its_version() {
        let file = |version, content: Option<&str>| {
            SecretFile { version, content: content.map(str::to_owned) }.print()
        };
        let found = file(3, Some("kind: Config\n, SHA-256 x\n"));
        assert!(found.starts_with("# Version 3, SHA-256 ") && found.ends_with(" x\n"), "{found}");
        let check = |version, found: &str, expected: bool| {
            let wanted = file(version, None);
            assert_eq!(has_version(wanted.as_bytes(), found.as_bytes()), expected, "{found}");
        };
        check(3, &found, true);
        check(4, &found, false);
        check(3, &found.replace("Config", "config"), false);
        check(3, &found.replace("Version 3", "Version 4"), false);
        check(3, "", false);
        check(3, "kind: Config\n", false);
        assert_eq!(version(found.as_bytes()), Some(&b"# Version 3"[..]));
        assert!(is_secret_file("/etc/kubernetes-prod/webhook-audit.conf"));
        assert!(!is_secret_file("/etc/webhook-a/audit.conf"));
        let secret = SecretFile { version: 1, content: Some("hunter2".to_owned()) };
        assert_eq!(format!("{secret:?}"), "SecretFile(1)");
    }
}
