//! Files with webhook credentials or private keys. The Terraform state does not store their content, so the first line of each file
//! holds its version and a digest of the rest. A deployed file can then be verified without knowing the secret.

use std::fmt;

use sha256::{Sha256, hex};

/// A secret file that comes from a write-only attribute and is stored only on the nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    /// The version, which the user raises when the content changes.
    pub version: i64,
    /// The content, or `None` if the current run does not have to write it.
    pub content: Option<String>,
}

/// The common prefix of the names of webhook credential files.
const FILE_PREFIX: &str = "webhook-";
const VERSION: &str = "# Version ";
const DIGEST: &str = ", SHA-256 ";

impl SecretFile {
    /// Returns the file name for the credentials of the webhook `of`.
    pub(crate) fn name(of: &str) -> String {
        format!("{FILE_PREFIX}{of}.conf")
    }

    /// Renders the file, including its header line.
    pub(crate) fn print(&self) -> String {
        let content = self.content.as_deref().unwrap_or_default();
        format!("{VERSION}{}{}{content}", self.version, digest_suffix(content))
    }
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretFile({})", self.version)
    }
}

fn digest_suffix(content: &str) -> String {
    format!("{DIGEST}{}\n", hex(&Sha256::digest(content)))
}

/// Returns true if the path or file name belongs to webhook credentials or to a serving certificate.
pub fn is_secret_file(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|it| it.starts_with(FILE_PREFIX))
        || crate::control_plane::desired::serving_certificates::is_serving_file(path)
}

/// Returns true if `found` has the version of `wanted` and has not been edited.
pub fn has_version(wanted: &[u8], found: &[u8]) -> bool {
    version(found).is_some_and(|it| Some(it) == version(wanted))
}

/// Returns the version part of the header line, or `None` if the digest does not match the content.
fn version(content: &[u8]) -> Option<&[u8]> {
    let (first, rest) = std::str::from_utf8(content).ok()?.split_once('\n')?;
    let (version, _) = first.split_once(DIGEST)?;
    (first[version.len()..] == *digest_suffix(rest).trim_end()).then_some(version.as_bytes())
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
