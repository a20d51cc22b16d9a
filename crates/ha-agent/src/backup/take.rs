//! Taking one snapshot from the local etcd member. It is verified as it is received, and again after it is written to disk.
//!
//! If a store is configured, the snapshot stays on disk until `upload` has copied it there.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;

use clients::etcd::{Api, CoverKey, StatusResponse};
use formats::backup::{
    Compression, Manifest, Proof, Schedule, Settings, UnixSeconds, stamp, surplus,
};
use formats::consumers::Consumers;
use sha256::{Sha256, hex};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;

use super::snapshot_dir::{SnapshotDir, note_disk};
use crate::backup::partial_file::Part;
use crate::backup::snapshot::{WAITING, credentials, receive, send, snapshot_error};
use crate::daemon::log;
use crate::error::{AgentError, chain};
use crate::files::path_handle::{HostPath, Root};
use crate::network::forward;
use crate::state::record::get_records;
use crate::system::clock;

/// The size of the read buffer.
const CHUNK: usize = 64 << 10;
/// The Zstandard compression level. This is the library's default, which keeps up with a disk.
const LEVEL: i32 = 3;

/// The result of taking a snapshot.
#[derive(Debug)]
pub(super) enum Outcome {
    Stored(Box<Manifest>),
    /// Another host already has a snapshot for this slot.
    OnOtherHost,
}

/// A connection to an etcd member, and the status that the member reported.
pub(super) struct Voter {
    pub(super) api: Api,
    pub(super) status: StatusResponse,
}

/// Connects to the member on this host and requests its status.
pub(super) async fn ask(root: &Arc<Root>, settings: &Settings) -> Result<Voter, AgentError> {
    let member = &settings.member;
    let (at, paths) =
        (Arc::clone(root), [&member.ca, &member.certificate, &member.key].map(String::clone));
    let read = move || credentials(&at, [&paths[0], &paths[1], &paths[2]].map(String::as_bytes));
    let credentials = blocking(read).await?;
    let (stream, address) = forward::connect(&member.endpoint).await?;
    let api = Api::open(stream, address.ip(), &credentials).await;
    let api = api.map_err(|it| snapshot_error(&member.endpoint, it))?;
    let status = api.status().await.map_err(|it| snapshot_error(&member.endpoint, it))?;
    Ok(Voter { api, status })
}

/// Takes the snapshot for `slot`, or an unscheduled snapshot if `slot` is `None`.
///
/// # Guarantees
/// A stored snapshot has a correct digest, consistent pages, and every change that a quorum had committed when the call began. At most
/// one host keeps a snapshot for a slot, unless the slot cannot be recorded in the cluster. An older snapshot is removed only when it
/// exceeds the retention and a newer snapshot has been verified.
pub(super) async fn take(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    slot: Option<UnixSeconds>,
    ending: Option<watch::Receiver<bool>>,
) -> Result<Outcome, AgentError> {
    let endpoint = &settings.member.endpoint;
    let Voter { api, status } = ask(root, settings).await?;
    if status.is_learner {
        return Err(AgentError::Refused(format!(
            "{endpoint} is a learner, whose data may be out of date"
        )));
    }
    let key = CoverKey::of(&settings.name);
    // This linearizable read proves that there is a quorum, and returns the revision that the snapshot must reach.
    let before = api.cover(&key).await.map_err(|it| snapshot_error(endpoint, it))?;
    let taken = clock::seconds();
    let manifest = Manifest {
        name: format!("{}{}", settings.prefix(), stamp(slot.unwrap_or(taken))),
        cluster: settings.cluster.name.clone(),
        cluster_resource: settings.cluster.resource.clone(),
        cluster_id: format!("{:x}", status.header.map(|it| it.cluster_id).unwrap_or_default()),
        backup: settings.name.clone(),
        member: settings.member.name.clone(),
        slot,
        taken,
        etcd_version: status.version.clone(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        compression: settings.compression,
        encryption_keys: encryption_keys(root, settings).await?,
        ..Manifest::empty()
    };
    let path = HostPath::parse(settings.directory.as_bytes())?;
    let size = u64::try_from(status.db_size).unwrap_or_default();
    let at = Arc::clone(root);
    let begin = move || {
        note_disk(&at, &path)?;
        let snapshot_dir = SnapshotDir::make(&at, &path)?;
        let manifest = snapshot_dir.named(&at, manifest)?;
        let part = snapshot_dir.part(&format!("{}.raw", manifest.name), size)?;
        Ok((snapshot_dir, part, manifest))
    };
    let (snapshot_dir, part, manifest) = blocking(begin).await?;
    let (sender, parts) = mpsc::channel(WAITING);
    let sending = send(&api, endpoint, sender, ending);
    let (at, least) = (Arc::clone(root), before.revision);
    let filling = blocking(move || {
        let name = manifest.name.clone();
        let (size, facts) = receive(&part, parts, &name, least)?;
        let manifest = Manifest { database_size: size, revision: facts.revision, ..manifest };
        store(&at, &snapshot_dir, part, manifest).map(|it| (snapshot_dir, it))
    });
    let (sent, stored) = tokio::join!(sending, filling);
    // Report a transfer error first, because an interrupted snapshot also looks damaged. A full disk does not cause a transfer error.
    sent?;
    let (snapshot_dir, manifest) = stored?;
    // With a store, the slot is recorded only after the upload. Until then, another host may take a snapshot too.
    let is_remote =
        settings.store.is_none() && !note(root, settings, &manifest).await && slot.is_some();
    let (at, settings, schedule) = (Arc::clone(root), settings.clone(), schedule.clone());
    let rest = move || clean_up(&at, &snapshot_dir, (&settings, &schedule), manifest, is_remote);
    blocking(rest).await
}

/// Applies the retention after a new snapshot. If another host has covered the slot (`is_remote`), removes only the new snapshot
/// instead.
fn clean_up(
    root: &Root,
    snapshot_dir: &SnapshotDir,
    (settings, schedule): (&Settings, &Schedule),
    manifest: Manifest,
    is_remote: bool,
) -> Result<Outcome, AgentError> {
    let mut all = snapshot_dir.list(root, settings.selection())?;
    if is_remote {
        all.retain(|it| it.name == manifest.name);
        all.iter().try_for_each(|it| snapshot_dir.forget(it))?;
        return Ok(Outcome::OnOtherHost);
    }
    surplus(&settings.retention, schedule, &all).try_for_each(|it| snapshot_dir.forget(it))?;
    Ok(Outcome::Stored(Box::new(manifest)))
}

/// Returns the encryption keys listed in this host's record of the cluster's consumers. The result is empty if the record is missing or
/// cannot be parsed.
async fn encryption_keys(
    root: &Arc<Root>,
    settings: &Settings,
) -> Result<BTreeMap<String, String>, AgentError> {
    let (at, name) = (Arc::clone(root), Consumers::record(&settings.cluster.name));
    let records = blocking(move || get_records(&at, &[name])).await?;
    let known =
        records.first().and_then(|it| serde_json::from_slice::<Consumers>(&it.content).ok());
    Ok(known.unwrap_or_default().encryption_keys())
}

/// Records in etcd that this snapshot covers its time. Returns false if that time or a later one is already covered. Returns true if
/// etcd cannot be updated, because a duplicate snapshot is better than none.
pub(super) async fn note(root: &Arc<Root>, settings: &Settings, manifest: &Manifest) -> bool {
    cover(root, settings, manifest.covers()).await.unwrap_or_else(|error| {
        log(&format!("cannot record the snapshot {} in etcd: {}", manifest.name, chain(&error)));
        true
    })
}

async fn cover(
    root: &Arc<Root>,
    settings: &Settings,
    until: UnixSeconds,
) -> Result<bool, AgentError> {
    let key = &CoverKey::of(&settings.name);
    let explain = |it| snapshot_error(&settings.member.endpoint, it);
    // Reconnect, because the earlier connection may have broken during the transfer.
    let api = ask(root, settings).await?.api;
    loop {
        let found = api.cover(key).await.map_err(explain)?;
        if found.until.is_some_and(|it| until <= it) {
            return Ok(false);
        }
        if api.set_cover(key, found, until).await.map_err(explain)? {
            return Ok(true);
        }
    }
}

/// Compresses a verified snapshot if configured, verifies the result, and stores it with its manifest. Returns the completed manifest.
fn store(
    root: &Root,
    snapshot_dir: &SnapshotDir,
    raw: Part,
    manifest: Manifest,
) -> Result<Manifest, AgentError> {
    let failed = |doing: &'static str| {
        let name = manifest.name.clone();
        move |it: io::Error| AgentError::failed(format!("{doing} {name}"))(it)
    };
    let part = match manifest.compression {
        Compression::None => raw,
        Compression::Zstd => {
            let part = snapshot_dir.part(&manifest.name, 0)?;
            let from = raw.rewound().map_err(failed("read"))?;
            compress(from, part.file(), manifest.database_size).map_err(failed("compress"))?;
            part
        }
    };
    let mut stored = Hashing::new(part.rewound().map_err(failed("read"))?);
    // Verify the file as it was written.
    prove(&mut stored, manifest.compression).map_err(failed("read back"))?;
    let (sha256, size) = stored.finish().map_err(failed("read back"))?;
    let manifest = Manifest { sha256: hex(&sha256), size, ..manifest };
    snapshot_dir.keep(root, &part, &manifest)?;
    Ok(manifest)
}

fn compress(mut from: &File, to: &File, size: u64) -> io::Result<()> {
    let mut encoder = zstd::stream::write::Encoder::new(to, LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(size))?;
    copy(&mut from, |part| encoder.write_all(part))?;
    encoder.finish().map(drop)
}

/// Verifies a stored snapshot against the digest at the end of its uncompressed data.
fn prove(stored: &mut impl Read, compression: Compression) -> io::Result<()> {
    let mut proof = Proof::default();
    unpack(stored, compression, |part| {
        proof.push(part);
        Ok(())
    })?;
    proof.finish().map(drop).map_err(io::Error::other)
}

/// Decompresses a stored snapshot and passes it to `to` in chunks.
pub(crate) fn unpack(
    stored: &mut impl Read,
    compression: Compression,
    to: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    match compression {
        Compression::None => copy(stored, to),
        Compression::Zstd => copy(&mut zstd::stream::read::Decoder::new(stored)?, to),
    }
}

/// Reads `from` to its end and passes each chunk to `to`.
fn copy(from: &mut impl Read, mut to: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => to(&buffer[..read])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// A reader that hashes and counts the bytes that it reads.
pub(crate) struct Hashing<R> {
    reader: R,
    digest: Sha256,
    size: u64,
}

impl<R: Read> Hashing<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, digest: Sha256::new(), size: 0 }
    }

    /// Reads the remaining bytes, then returns the digest and size of the whole input.
    pub(crate) fn finish(mut self) -> io::Result<([u8; 32], u64)> {
        copy(&mut self, |_| Ok(()))?;
        Ok((self.digest.finalize(), self.size))
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(into)?;
        self.digest.update(&into[..read]);
        self.size += read as u64;
        Ok(read)
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AgentError> + Send + 'static,
) -> Result<T, AgentError> {
    spawn_blocking(work).await.map_err(AgentError::failed("complete a background task"))?
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use formats::backup::pages::sample::snapshot;

    use super::*;
    use crate::backup::snapshot_dir::tests::{Fixture, settings};

    #[test]
    fn removes_only_snapshot_of_covered_slot() {
        let at = Fixture::new();
        for name in ["p.n.1", "p.n.2", "p.n.3"] {
            at.keep(name).unwrap();
        }
        let (settings, schedule) = settings();
        let manifest = Manifest { name: "p.n.2".to_owned(), ..Manifest::empty() };
        let done = clean_up(&at.root, &at.snapshot_dir, (&settings, &schedule), manifest, true);
        assert!(matches!(done, Ok(Outcome::OnOtherHost)), "{done:?}");
        assert_eq!(at.listed(), ["p.n.1", "p.n.3"]);
    }

    #[test]
    fn detects_flipped_bit() {
        for compression in [Compression::None, Compression::Zstd] {
            let dir = tempfile::tempdir().unwrap();
            let root = Root::open(Some(dir.path())).unwrap();
            let snapshot_dir = SnapshotDir::make(&root, &HostPath::parse(b"/b").unwrap()).unwrap();
            let raw = snapshot_dir.part("p.n.1.raw", 0).unwrap();
            raw.file().write_all(&snapshot()).unwrap();
            let manifest = Manifest {
                name: "p.n.1".to_owned(),
                compression,
                database_size: snapshot().len() as u64,
                ..Manifest::empty()
            };
            let stored = store(&root, &snapshot_dir, raw, manifest).unwrap();
            let file = dir.path().join("b").join(stored.file());
            let bytes = std::fs::read(&file).unwrap();
            assert_eq!(stored.size, bytes.len() as u64);
            assert_eq!(stored.sha256, hex(&Sha256::digest(&bytes)));
            prove(&mut &bytes[..], compression).unwrap();
            for at in (0..bytes.len()).step_by(37) {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << (at % 8);
                // Zstandard ignores some bits. Flipping such a bit still changes the file's digest.
                let is_same = prove(&mut &damaged[..], compression).is_ok();
                assert!(!is_same || hex(&Sha256::digest(&damaged)) != stored.sha256);
                assert!(!is_same || compression == Compression::Zstd, "at {at}");
            }
            prove(&mut &bytes[..bytes.len() / 2], compression).unwrap_err();
        }
    }
}
