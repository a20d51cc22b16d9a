//! Verification and decompression of a stored snapshot.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::sync::Arc;

use agent_api::{UnpackSnapshotReply, UnpackSnapshotRequest};
use formats::backup::pages::check;
use formats::backup::{Compression, MAX_MANIFEST, Manifest, Proof};
use sha256::{Sha256, hex};

use super::temp_file::Draft;
use crate::backup::snapshot::{DIGEST, Pages};
use crate::backup::{Hashing, unpack};
use crate::error::AgentError;
use crate::files::observe;
use crate::files::path_handle::{HostPath, Root};
use crate::server::change::{Host, JournaledChange};

/// Verifies a stored snapshot by its digest, its pages and its manifest, if there is one, and writes the decompressed data to a file.
pub(crate) async fn unpack_snapshot(
    host: &Arc<Host>,
    mut request: UnpackSnapshotRequest,
) -> Result<UnpackSnapshotReply, AgentError> {
    let claim = request.claim.take();
    let (from, into) = (HostPath::parse(&request.path)?, HostPath::parse(&request.into)?);
    let journaled =
        JournaledChange::new(format!("prove {from} and lay it open as {into}"), &request);
    let work = move |root: &Root| lay_open(root, &from, &request.manifest, &into);
    host.change_files(claim, journaled, work).await
}

fn lay_open(
    root: &Root,
    from: &HostPath,
    manifest: &[u8],
    into: &HostPath,
) -> Result<UnpackSnapshotReply, AgentError> {
    let damaged = |why: &dyn std::fmt::Display| {
        AgentError::Refused(format!("{from} cannot be restored: {why}"))
    };
    let manifest = match manifest {
        [] => None,
        path => Some(described(root, from, &HostPath::parse(path)?)?),
    };
    let Some((file, stat)) = observe::open(&root.handle(from)?)? else {
        return Err(damaged(&"the file does not exist"));
    };
    let known = manifest.as_ref().map(|it| it.database_size);
    let stored = u64::try_from(stat.st_size).unwrap_or_default();
    let draft = Draft::begin(root, into, known.unwrap_or(stored))?;
    let compression = manifest.as_ref().map_or(Compression::None, |it| it.compression);
    let mut reader = Hashing::new(file);
    let (digest, proof) = lay(&mut reader, compression, draft.part.file(), known.unwrap_or(stored))
        .map_err(|it| damaged(&it))?;
    let (sha256, size) = reader.finish().map_err(AgentError::failed(format!("read {from}")))?;
    if let Some(manifest) = &manifest
        && (size != manifest.size || hex(&sha256) != manifest.sha256)
    {
        return Err(damaged(&"the file does not match its manifest"));
    }
    let size = proof.finish().map_err(|it| damaged(&it))?;
    let facts = check(&Pages(draft.part.file()), size - DIGEST).map_err(|it| damaged(&it))?;
    if let Some(manifest) = &manifest
        && (size != manifest.database_size || facts.revision != manifest.revision)
    {
        return Err(damaged(&"the database in the file does not match its manifest"));
    }
    draft.keep()?;
    let text = manifest.map(|it| it.print()).transpose();
    let text = text.map_err(|it| AgentError::Refused(it.to_string()))?.unwrap_or_default();
    Ok(UnpackSnapshotReply {
        manifest: text.into(),
        digest: digest.to_vec().into(),
        size,
        revision: facts.revision,
    })
}

/// Reads the manifest at the path `manifest`, and verifies that it describes the file `from`.
fn described(root: &Root, from: &HostPath, manifest: &HostPath) -> Result<Manifest, AgentError> {
    let file = from.split().map(|it| it.1.to_string_lossy().into_owned()).unwrap_or_default();
    let name = Compression::before_end(&file).unwrap_or(&file);
    let text = observe::read(&root.handle(manifest)?, MAX_MANIFEST)?.1;
    let found = Manifest::parse(&text, name);
    let found = found.map_err(|it| AgentError::Refused(format!("{manifest} is invalid: {it}")))?;
    if found.file() != file {
        return Err(AgentError::Refused(format!(
            "{manifest} is the manifest of another file, {}",
            found.file()
        )));
    }
    Ok(found)
}

/// Decompresses `stored` into `to`, and returns the SHA-256 and the `Proof` of the output. Fails if the output exceeds `most` bytes.
fn lay(
    stored: &mut impl Read,
    compression: Compression,
    mut to: &File,
    most: u64,
) -> io::Result<([u8; 32], Proof)> {
    let (mut proof, mut digest, mut done) = (Proof::default(), Sha256::new(), 0_u64);
    unpack(stored, compression, |part| {
        done += part.len() as u64;
        if most < done {
            return Err(io::Error::other(format!("the unpacked snapshot exceeds {most} bytes")));
        }
        proof.push(part);
        digest.update(part);
        to.write_all(part)
    })?;
    Ok((digest.finalize(), proof))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use formats::backup::pages::sample::snapshot;
    use tempfile::TempDir;

    use super::*;

    /// Stores a snapshot at revision 9 with its manifest in a temporary directory.
    fn stored(compression: Compression) -> (TempDir, Manifest) {
        let dir = tempfile::tempdir().unwrap();
        let bytes = match compression {
            Compression::None => snapshot(),
            Compression::Zstd => zstd::stream::encode_all(&snapshot()[..], 3).unwrap(),
        };
        let manifest = Manifest {
            name: "p.n.1".to_owned(),
            compression,
            revision: 9,
            size: bytes.len() as u64,
            sha256: hex(&Sha256::digest(&bytes)),
            database_size: snapshot().len() as u64,
            ..Manifest::empty()
        };
        fs::write(dir.path().join(manifest.file()), bytes).unwrap();
        describe(&dir, &manifest);
        (dir, manifest)
    }

    fn describe(dir: &TempDir, manifest: &Manifest) {
        fs::write(dir.path().join("p.n.1.json"), manifest.print().unwrap()).unwrap();
    }

    fn open(dir: &TempDir, file: &str) -> Result<UnpackSnapshotReply, String> {
        let root = Root::open(Some(dir.path())).unwrap();
        let path = |it: &str| HostPath::parse(it.as_bytes()).unwrap();
        let into = path("/var/restore/it.db");
        let done = lay_open(&root, &path(&format!("/{file}")), b"/p.n.1.json", &into);
        let there = fs::read_dir(dir.path().join("var/restore"));
        let names = there.map(Iterator::count).unwrap_or_default();
        assert_eq!(names, usize::from(done.is_ok()), "nothing else is left");
        done.map_err(|it| tonic::Status::from(it).message().to_owned())
    }

    #[test]
    fn unpacks_snapshot() {
        for compression in [Compression::None, Compression::Zstd] {
            let (dir, manifest) = stored(compression);
            let reply = open(&dir, &manifest.file()).unwrap();
            assert_eq!((reply.size, reply.revision), (snapshot().len() as u64, 9));
            assert_eq!(reply.digest, Sha256::digest(snapshot()).to_vec());
            assert_eq!(reply.manifest, manifest.print().unwrap());
            assert_eq!(fs::read(dir.path().join("var/restore/it.db")).unwrap(), snapshot());
        }
    }

    #[test]
    fn refuses_changed_snapshot() {
        for compression in [Compression::None, Compression::Zstd] {
            let (dir, manifest) = stored(compression);
            let file = dir.path().join(manifest.file());
            let bytes = fs::read(&file).unwrap();
            for at in (0..bytes.len()).step_by(211) {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << (at % 8);
                fs::write(&file, damaged).unwrap();
                let printed = open(&dir, &manifest.file()).unwrap_err();
                assert!(printed.contains("cannot be restored: "), "{printed}");
            }
            for length in [0, 1, bytes.len() / 2, bytes.len() - 1] {
                fs::write(&file, &bytes[..length]).unwrap();
                open(&dir, &manifest.file()).unwrap_err();
            }
            fs::write(&file, &bytes).unwrap();
            let check = |edit: fn(&mut Manifest), expected: &str| {
                let mut edited = manifest.clone();
                edit(&mut edited);
                describe(&dir, &edited);
                let printed = open(&dir, &manifest.file()).unwrap_err();
                assert!(printed.contains(expected), "{printed}");
            };
            check(
                |it| it.name = "p.n.2".to_owned(),
                "the manifest belongs to the snapshot \"p.n.2\"",
            );
            check(|it| it.sha256 = "0".repeat(64), "the file does not match its manifest");
            check(|it| it.size += 1, "the file does not match its manifest");
            check(|it| it.revision = 8, "the database in the file does not match its manifest");
            check(|it| it.database_size -= 1, "the unpacked snapshot exceeds");
            check(
                |it| it.database_size += 1,
                "the database in the file does not match its manifest",
            );
            fs::remove_file(dir.path().join("p.n.1.json")).unwrap();
            open(&dir, &manifest.file()).unwrap_err();
        }
    }
}
