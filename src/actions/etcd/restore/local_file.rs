//! A snapshot on the machine that runs Terraform: the search for its manifest, and its upload to a host.

use std::path::Path;

use formats::backup::{Compression, MAX_MANIFEST, Manifest};
use host::{Feed, File, HostError, local_file_digest, read_local_file};

use super::Restore;
use super::verification::Verified;

/// A field that every manifest has, and that the JSON file of another tool does not.
const MANIFEST_FIELD: &str = "\"cluster_resource\"";

/// Returns the manifest next to a snapshot, or `None` if no manifest describes that file. Fails if the manifest is unusable.
pub(super) async fn manifest_of(path: &Path) -> Result<Option<Manifest>, String> {
    let file = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
    // The name of a snapshot with a manifest becomes part of a path on the host.
    let is_plain =
        |name: &&str| name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    let Some(name) = Compression::before_end(file).filter(is_plain) else { return Ok(None) };
    let manifest_file = path.with_file_name(Manifest::file_name_of(name));
    let unusable = |why: String| {
        format!(
            "its manifest {} is unusable: {why}. Repair that file, or remove it to restore the snapshot without a manifest",
            manifest_file.display()
        )
    };
    let text = match read_local_file(&manifest_file, MAX_MANIFEST).await {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            return Err(unusable(error.to_string()));
        }
        // The file is missing, is a directory, or is too large for a manifest.
        Err(_) => return Ok(None),
    };
    match Manifest::parse(&text, name) {
        // After the user has decrypted or decompressed a snapshot, its manifest describes another file.
        Ok(manifest) => Ok((manifest.file() == file).then_some(manifest)),
        Err(error) if String::from_utf8_lossy(&text).contains(MANIFEST_FIELD) => {
            Err(unusable(error.to_string()))
        }
        Err(_) => Ok(None),
    }
}

impl Restore<'_, '_> {
    pub(super) async fn upload_file(&mut self, path: &Path) -> Result<Verified, HostError> {
        let sum = local_file_digest(path).await;
        let sum = sum.map_err(|it| self.failed(&format!("{}: {it}", path.display())))?;
        let manifest = manifest_of(path).await.map_err(|it| self.failed(&it))?;
        let first = self.cluster.observations.keys().find(|it| !it.is_former()).cloned();
        let key = first.ok_or_else(|| self.failed("no host in `members` is reachable"))?;
        let dir = self.staging_dir();
        let (stored, manifest_file) = match &manifest {
            Some(it) => {
                let content = it.print().map_err(|it| self.failed(&it.to_string()))?.into_bytes();
                let path = format!("{dir}/{}", Manifest::file_name_of(&it.name));
                (format!("{dir}/{}", it.file()), Some((path, content)))
            }
            None => (format!("{dir}/snapshot"), None),
        };
        let brought = self.cluster.fleet.one(&key, async |_, host| {
            host.put_snapshot(&stored, (&sum.0, sum.1), Feed::Here(path.to_owned())).await?;
            if let Some((path, content)) = manifest_file.clone() {
                host.put(File { path, content, mode: 0o600, ..File::default() }).await?;
            }
            Ok(())
        });
        let brought = brought.await.map(|_| stored);
        self.verify_staged(key, brought, manifest.as_ref()).await
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test writes files")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn uses_only_manifest_of_same_file() {
        let dir = tempfile::tempdir().unwrap();
        let check = async |file: &str, text: &str| {
            std::fs::write(dir.path().join("p.n.1.json"), text).unwrap();
            manifest_of(&dir.path().join(file)).await.map(|it| it.is_some())
        };
        let text = Manifest { name: "p.n.1".to_owned(), ..Manifest::empty() }.print().unwrap();
        assert_eq!(check("p.n.1.db.zst", &text).await, Ok(true));
        for file in ["p.n.1.db", "p.n.2.db.zst", "p.n.1.zip", "my snapshot"] {
            assert_eq!(check(file, &text).await, Ok(false), "{file}");
        }
        for unrelated in ["", "[1]", r#"{"format": 9, "hash": 1}"#] {
            assert_eq!(check("p.n.1.db.zst", unrelated).await, Ok(false), "{unrelated}");
        }
        let why = check("p.n.1.db.zst", &text[..text.len() / 2]).await.unwrap_err();
        assert!(why.contains("p.n.1.json is unusable"), "{why}");
    }
}
