//! Snapshots of the etcd member on this host. The data goes directly to a local file and never leaves the host.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use agent_api::{SaveSnapshotReply, SaveSnapshotRequest};
use bytes::Bytes;
use clients::etcd::{Api, CallError, Credentials};
use formats::backup::Proof;
use formats::backup::pages::{Facts, Source, check, snapshot_head};
use rustix::fs::{AtFlags, FlockOperation, Mode, RenameFlags, flock, statat, unlinkat};
use sha256::Sha256;
use tokio::sync::{mpsc, watch};

use super::encoding::in_chunks;
use super::partial_file::{Part, names};
use crate::error::AgentError;
use crate::files::growing::{Growing, both};
use crate::files::owner::Owner;
use crate::files::path_handle::{HostPath, Root};
use crate::files::{directory, observe};
use crate::network::forward;
use crate::server::change::{Host, JournaledChange};
use crate::system::program::ended;

/// The suffix of snapshot file names.
const WHOLE: &str = ".db";
/// The size of the SHA-256 digest that follows the database pages.
pub(crate) const DIGEST: u64 = 32;
/// The maximum size of a certificate or key file.
const MAX_PEM: u64 = 64 << 10;
/// The number of chunks buffered for writing. etcd sends chunks of 32 KiB.
pub(crate) const WAITING: usize = 32;
const MAX_NAME_LENGTH: usize = 200;

/// Takes a snapshot and stores it once its digest is verified. If verification fails, nothing is stored and existing snapshots remain.
pub(crate) async fn save(
    host: &Arc<Host>,
    mut request: SaveSnapshotRequest,
) -> Result<SaveSnapshotReply, AgentError> {
    let claim = request.claim.take();
    let (into, name) = (HostPath::parse(&request.directory)?, request.name.clone());
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
    if !(1..=MAX_NAME_LENGTH).contains(&name.len())
        || !name.bytes().all(is_fine)
        || name.starts_with('.')
    {
        return Err(AgentError::Invalid(format!("{name:?} is not a snapshot name")));
    }
    let journaled = JournaledChange::new(
        format!("keep a snapshot of {} as {into}/{name}{WHOLE}", request.member),
        &request,
    );
    let at = Arc::clone(host);
    let work = async move {
        if request.database.is_empty() {
            download(&at, request, into, name).await
        } else {
            copy(&at, request, into, name).await
        }
    };
    host.change(claim, journaled, work).await
}

async fn download(
    host: &Arc<Host>,
    request: SaveSnapshotRequest,
    into: HostPath,
    name: String,
) -> Result<SaveSnapshotReply, AgentError> {
    let (keep, revision, member) = (request.keep, request.revision, request.member.clone());
    let explain = |error| snapshot_error(&member, error);
    let credentials = host.blocking(move |it| {
        let SaveSnapshotRequest { ca, certificate, key, .. } = &request;
        credentials(&it.root, [ca, certificate, key])
    });
    let credentials = credentials.await?;
    let (stream, address) = forward::connect(&member).await?;
    let api = Api::open(stream, address.ip(), &credentials).await.map_err(explain)?;
    let size = api.status().await.map_err(explain)?.db_size;
    let size = u64::try_from(size).unwrap_or_default();
    let saving = host.blocking(move |it| Saving::begin(&it.root, &into, name, size)).await?;
    let (sender, parts) = mpsc::channel(WAITING);
    let sending = send(&api, &member, sender, Some(host.life.ending()));
    let filling = host.blocking(move |_| saving.fill(parts, keep, revision));
    let (sent, retained) = tokio::join!(sending, filling);
    // Report a transfer error first, because an interrupted snapshot also looks damaged. A full disk does not cause a transfer error.
    sent?;
    retained
}

/// Creates a snapshot from the database file of a stopped member. A snapshot is the database followed by its digest.
async fn copy(
    host: &Arc<Host>,
    request: SaveSnapshotRequest,
    into: HostPath,
    name: String,
) -> Result<SaveSnapshotReply, AgentError> {
    let path = HostPath::parse(&request.database)?;
    let found = observe::open(&host.root.handle(&path)?)?;
    let (file, stat) = found.ok_or_else(|| AgentError::Refused(format!("{path} is missing")))?;
    // etcd holds this lock while it runs.
    flock(&file, FlockOperation::NonBlockingLockShared)
        .map_err(AgentError::failed(format!("lock {path}")))?;
    let size = u64::try_from(stat.st_size).unwrap_or_default();
    let saving = host.blocking(move |it| Saving::begin(&it.root, &into, name, size)).await?;
    let (sender, parts) = mpsc::channel(WAITING);
    let sending = host.blocking(move |_| {
        send_file(file, &sender).map_err(AgentError::failed(format!("read {path}")))
    });
    let filling = host.blocking(move |_| saving.fill(parts, request.keep, request.revision));
    let (sent, retained) = tokio::join!(sending, filling);
    sent.and(retained)
}

/// Sends a database file and then its digest. Stops early if the receiver is dropped; the receiver reports the reason. Blocks.
fn send_file(mut file: File, to: &mpsc::Sender<Bytes>) -> io::Result<()> {
    let head = snapshot_head(&Pages(&file)).map_err(io::Error::other)?;
    file.seek(io::SeekFrom::Start(head.len() as u64))?;
    let mut snapshot = head.chain(file);
    let (mut digest, mut buffer) = (Sha256::new(), vec![0; 32 << 10]);
    loop {
        let size = snapshot.read(&mut buffer)?;
        digest.update(&buffer[..size]);
        if size == 0 || to.blocking_send(Bytes::copy_from_slice(&buffer[..size])).is_err() {
            let _ = to.blocking_send(digest.finalize().to_vec().into());
            return Ok(());
        }
    }
}

/// Converts a failed or refused snapshot call to `member` into an [`AgentError`].
pub(crate) fn snapshot_error(member: &str, error: CallError) -> AgentError {
    AgentError::failed(format!("take a snapshot of {member}"))(io::Error::other(error))
}

/// Streams a member's snapshot into `to`. Aborts if the agent shuts down.
pub(crate) async fn send(
    api: &Api,
    member: &str,
    to: mpsc::Sender<Bytes>,
    ending: Option<watch::Receiver<bool>>,
) -> Result<(), AgentError> {
    tokio::select! {
        done = api.snapshot(to) => done.map_err(|it| snapshot_error(member, it)),
        () = ended(ending) => {
            Err(AgentError::Refused("the snapshot was aborted because the agent is shutting down".to_owned()))
        }
    }
}

/// Loads TLS credentials from three PEM files: the trusted CAs, the client certificate and its key.
pub(crate) fn credentials(root: &Root, paths: [&[u8]; 3]) -> Result<Credentials, AgentError> {
    let read = |path| read_pem(root, path);
    let [ca, certificate, key] = paths;
    Credentials::new(&read(ca)?, &read(certificate)?, &read(key)?).map_err(|it| {
        AgentError::Refused(format!("cannot load the client credentials for etcd: {it}"))
    })
}

/// Reads a PEM file. Returns an empty string if the file does not exist.
pub(crate) fn read_pem(root: &Root, path: &[u8]) -> Result<String, AgentError> {
    let path = HostPath::parse(path)?;
    let handle = root.find(&path)?;
    let content = handle.map(|it| observe::read(&it, MAX_PEM)).transpose()?;
    let content = content.map(|it| it.1).unwrap_or_default();
    String::from_utf8(content).map_err(|_| AgentError::Refused(format!("{path} is not PEM")))
}

/// A snapshot that is intact in its temporary file.
#[derive(Debug)]
pub(crate) struct Intact {
    /// The size of the file, including the digest at its end.
    pub(crate) size: u64,
    /// The SHA-256 of the whole file.
    pub(crate) sha256: [u8; 32],
    pub(crate) facts: Facts,
}

/// Writes all `pieces` to `into`, and verifies that the file is an intact snapshot whose revision is at least `least`. `meanwhile` reads
/// the file on another thread while it is written. Blocks.
pub(crate) fn receive<T: Send>(
    into: &Part,
    pieces: mpsc::Receiver<Bytes>,
    (at, least): (&dyn Display, u64),
    meanwhile: impl FnOnce(&Growing<'_>) -> T + Send,
) -> Result<(Intact, T), AgentError> {
    let file = Growing::empty(into.file());
    let (written, (verified, other)) = both(
        || into.fill_through(file.writer(), pieces, at, |_| Ok(())),
        || both(|| verify(&file, into.file()), || meanwhile(&file)),
    );
    written?;
    let intact = verified.map_err(|damage| {
        AgentError::Refused(format!("the snapshot is damaged, and was not kept: {damage}"))
    })?;
    if intact.facts.revision < least {
        return Err(AgentError::Refused(format!(
            "the snapshot ends at revision {}, before the required revision {least}, and was not kept",
            intact.facts.revision
        )));
    }
    Ok((intact, other))
}

/// Verifies the digest and the pages of a snapshot, or describes its damage.
fn verify(growing: &Growing<'_>, file: &File) -> Result<Intact, String> {
    let mut proof = Proof::default();
    let read = in_chunks(&mut growing.reader(), |chunk| {
        proof.push(chunk);
        Ok(())
    });
    read.map_err(|it| format!("it cannot be read back: {it}"))?;
    let sha256 = proof.hasher().finalize();
    let size = proof.finish().map_err(|it| it.to_string())?;
    // The digest covers only the transfer. The member's own pages may already have been damaged.
    let facts = check(&Pages(file), size - DIGEST).map_err(|it| it.to_string())?;
    Ok(Intact { size, sha256, facts })
}

/// A snapshot that is being written to a directory. Only the holder of the cluster's lock writes there.
#[derive(Debug)]
struct Saving {
    directory: OwnedFd,
    path: HostPath,
    name: String,
    part: Part,
}

impl Saving {
    fn begin(root: &Root, path: &HostPath, name: String, size: u64) -> Result<Self, AgentError> {
        directory::make_above(root, path)?;
        directory::make(&root.handle(path)?, Mode::RWXU, Owner::of_agent())?;
        let directory = root.directory(path).map_err(AgentError::failed(format!("open {path}")))?;
        let part = Part::begin(&directory, path, &name, size)?;
        Ok(Self { directory, path: path.clone(), name, part })
    }

    /// Writes and verifies the snapshot, gives it its final name, and removes old snapshots. Blocks.
    fn fill(
        self,
        parts: mpsc::Receiver<Bytes>,
        keep: u32,
        least: u64,
    ) -> Result<SaveSnapshotReply, AgentError> {
        let file = format!("{}{WHOLE}", self.name);
        let at = self.path.join(file.as_ref());
        let (Intact { size, facts, .. }, ()) = receive(&self.part, parts, (&at, least), |_| ())?;
        let revision = facts.revision;
        self.part.make_durable()?;
        self.part.advance(&file, RenameFlags::empty())?;
        self.forget(&file, keep)
            .map_err(AgentError::failed(format!("remove old snapshots from {}", self.path)))?;
        Ok(SaveSnapshotReply { path: at.bytes().to_vec().into(), size, revision })
    }

    /// Removes all snapshots except `own` and the newest `keep - 1` others.
    fn forget(&self, own: &str, keep: u32) -> rustix::io::Result<()> {
        let mut others = Vec::new();
        let is_other = |it: &String| it.ends_with(WHOLE) && it != own;
        for name in names(&self.directory)?.into_iter().filter(is_other) {
            let stat = statat(&self.directory, &name, AtFlags::SYMLINK_NOFOLLOW)?;
            others.push((stat.st_mtime, stat.st_mtime_nsec, name));
        }
        others.sort();
        others.reverse();
        let retained = usize::try_from(keep).unwrap_or(usize::MAX).saturating_sub(1);
        for (.., name) in others.into_iter().skip(retained) {
            unlinkat(&self.directory, &name, AtFlags::empty())?;
        }
        Ok(())
    }
}

/// A [`Source`] that reads database pages from a file.
pub(crate) struct Pages<'a>(pub(crate) &'a File);

impl Source for Pages<'_> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(into, offset)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use formats::backup::pages::sample::image;
    use sha256::Sha256;
    use tempfile::TempDir;

    use super::*;

    /// Returns a snapshot at revision 9. `seed` changes a byte in a free page, which belongs to no bucket.
    fn whole(seed: u8) -> Vec<u8> {
        let mut data = image();
        *data.last_mut().unwrap() = seed;
        data.extend(Sha256::digest(&data));
        data
    }

    fn save(
        dir: &TempDir,
        name: &str,
        data: &[u8],
        size: u64,
    ) -> Result<SaveSnapshotReply, String> {
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/ha/snapshots").unwrap();
        let saved = Saving::begin(&root, &path, name.to_owned(), size).and_then(|saving| {
            let (sender, parts) = mpsc::channel(64);
            for chunk in data.chunks(1000) {
                sender.try_send(chunk.to_vec().into()).unwrap();
            }
            drop(sender);
            saving.fill(parts, 2, 9)
        });
        saved.map_err(|it| tonic::Status::from(it).message().to_owned())
    }

    fn retained(dir: &TempDir) -> Vec<String> {
        let entries = fs::read_dir(dir.path().join("ha/snapshots")).unwrap();
        let mut names: Vec<_> =
            entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn keeps_old_file_on_damage() {
        let dir = tempfile::tempdir().unwrap();
        let reply = save(&dir, "a", &whole(1), 4096).unwrap();
        assert_eq!((&reply.path[..], reply.size), (&b"/ha/snapshots/a.db"[..], 32800));
        assert_eq!(reply.revision, 9);
        let file = dir.path().join("ha/snapshots/a.db");
        assert_eq!(fs::read(&file).unwrap(), whole(1));
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o7777, 0o600);
        let above = fs::metadata(dir.path().join("ha/snapshots")).unwrap();
        assert_eq!(above.permissions().mode() & 0o7777, 0o700);

        let check = |change: fn(&mut Vec<u8>), expected: &str| {
            let mut data = whole(2);
            change(&mut data);
            let printed = save(&dir, "b", &data, 4096).unwrap_err();
            assert_eq!(printed, format!("the snapshot is damaged, and was not kept: {expected}"));
            assert_eq!(retained(&dir), ["a.db"]);
        };
        check(|it| it[77] ^= 1, "its digest does not match");
        check(
            |it| it.truncate(3000),
            "its size of 3000 bytes is not a whole number of pages plus a digest",
        );
        check(Vec::clear, "it is empty");
        // A member with a damaged page sends it with a valid digest.
        check(
            |it| {
                it[4 * 4096] ^= 1;
                let digest = Sha256::digest(&it[..8 * 4096]);
                it[8 * 4096..].copy_from_slice(&digest);
            },
            "database page 4 has a wrong page number in its header",
        );
        // A damaged snapshot does not replace a good snapshot of the same name either.
        save(&dir, "a", &whole(2)[1..], 4096).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), whole(1));
    }

    #[test]
    fn keeps_two_newest() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a", "b", "c"] {
            save(&dir, name, &whole(1), 4096).unwrap();
            fs::write(dir.path().join("ha/snapshots/.ha-agent-left.part"), "half").unwrap();
            fs::write(dir.path().join("ha/snapshots/other"), "precious").unwrap();
        }
        assert_eq!(retained(&dir), [".ha-agent-left.part", "b.db", "c.db", "other"]);
        save(&dir, "c", &whole(3), 4096).unwrap();
        assert_eq!(retained(&dir), ["b.db", "c.db", "other"]);
        assert_eq!(fs::read(dir.path().join("ha/snapshots/c.db")).unwrap(), whole(3));
    }

    #[test]
    fn reports_full_disk_before_writing() {
        let dir = tempfile::tempdir().unwrap();
        let printed = save(&dir, "a", &whole(1), u64::MAX / 2).unwrap_err();
        assert!(printed.starts_with("no space for a snapshot in /ha/snapshots: "), "{printed}");
        assert!(retained(&dir).is_empty());
    }
}
