//! One snapshot: from the member on this host to the disk, proven on the way and once more as it is there.
//!
//! Where snapshots go to a store it stays on the disk until the store has it; `upload` brings it there.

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
use crate::clock;
use crate::daemon::log;
use crate::error::{AgentError, chain};
use crate::forward;
use crate::part::Part;
use crate::path_handle::{HostPath, Root};
use crate::record::get_records;
use crate::snapshot::{WAITING, credentials, receive, send, unasked};

/// A step of reading.
const CHUNK: usize = 64 << 10;
/// Of Zstandard: its own default, which keeps up with a disk.
const LEVEL: i32 = 3;

/// What became of a snapshot.
#[derive(Debug)]
pub(super) enum Outcome {
    Stored(Box<Manifest>),
    /// Another host has one of this slot.
    OnOtherHost,
}

/// A member, by its own report.
pub(super) struct Voter {
    pub(super) api: Api,
    pub(super) status: StatusResponse,
}

/// Asks the member on this host.
pub(super) async fn ask(root: &Arc<Root>, settings: &Settings) -> Result<Voter, AgentError> {
    let member = &settings.member;
    let (at, paths) =
        (Arc::clone(root), [&member.ca, &member.certificate, &member.key].map(String::clone));
    let read = move || credentials(&at, [&paths[0], &paths[1], &paths[2]].map(String::as_bytes));
    let credentials = blocking(read).await?;
    let (stream, address) = forward::connect(&member.endpoint).await?;
    let api = Api::open(stream, address.ip(), &credentials).await;
    let api = api.map_err(|it| unasked(&member.endpoint, it))?;
    let status = api.status().await.map_err(|it| unasked(&member.endpoint, it))?;
    Ok(Voter { api, status })
}

/// Takes the snapshot of a slot, or one outside the schedule.
///
/// # Guarantees
/// What is kept has a right digest, pages that hold together, and every change that a quorum had at the beginning.
/// Of a slot one host at most keeps one, unless the cluster takes no note of it. What was kept stays until there is more
/// than is specified, and a newer one is verified.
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
        return Err(AgentError::Refused(format!("{endpoint} is a learner, whose data may be old")));
    }
    let key = CoverKey::of(&settings.name);
    // A linearizable read: a quorum is there, and this is what it had.
    let before = api.cover(&key).await.map_err(|it| unasked(endpoint, it))?;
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
    // What broke off on its way is damaged too. A disk that is full is not the member's fault.
    sent?;
    let (snapshot_dir, manifest) = stored?;
    // It is noted once the store has it: until then another host is welcome to take one.
    let is_remote =
        settings.store.is_none() && !note(root, settings, &manifest).await && slot.is_some();
    let (at, settings, schedule) = (Arc::clone(root), settings.clone(), schedule.clone());
    let rest = move || clean_up(&at, &snapshot_dir, (&settings, &schedule), manifest, is_remote);
    blocking(rest).await
}

/// Removes what is not to be kept now that there is a new snapshot. Where another host has one of its slot, that is the new
/// one, and no other.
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

/// As this host remembers who uses the cluster. What it does not know or cannot read it does not report.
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

/// Reports in the cluster that there is this one. False: there was one of its moment, or a later one. What the cluster takes
/// no note of counts all the same: one too many is better than none.
pub(super) async fn note(root: &Arc<Root>, settings: &Settings, manifest: &Manifest) -> bool {
    cover(root, settings, manifest.covers()).await.unwrap_or_else(|error| {
        log(&format!("the cluster takes no note of {}: {}", manifest.name, chain(&error)));
        true
    })
}

async fn cover(
    root: &Arc<Root>,
    settings: &Settings,
    until: UnixSeconds,
) -> Result<bool, AgentError> {
    let key = &CoverKey::of(&settings.name);
    let explain = |it| unasked(&settings.member.endpoint, it);
    // Again: much may have happened to the connection while the data came.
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

/// Puts what was proven where it counts.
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
    // As it is there now.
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

/// Whether what is stored is a snapshot, by the digest at its end.
fn prove(stored: &mut impl Read, compression: Compression) -> io::Result<()> {
    let mut proof = Proof::default();
    unpack(stored, compression, |part| {
        proof.push(part);
        Ok(())
    })?;
    proof.finish().map(drop).map_err(io::Error::other)
}

/// Hands on what was stored, part by part, as it was before it was compressed.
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

/// Hands on what is read, part by part.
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

/// Hashes and counts what is read.
pub(crate) struct Hashing<R> {
    reader: R,
    digest: Sha256,
    size: u64,
}

impl<R: Read> Hashing<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, digest: Sha256::new(), size: 0 }
    }

    /// With what no reader has read.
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
    spawn_blocking(work).await.map_err(AgentError::failed("finish the work"))?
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
                // A bit that means nothing to Zstandard may be flipped; then the digest of the file is another.
                let is_same = prove(&mut &damaged[..], compression).is_ok();
                assert!(!is_same || hex(&Sha256::digest(&damaged)) != stored.sha256);
                assert!(!is_same || compression == Compression::Zstd, "at {at}");
            }
            prove(&mut &bytes[..bytes.len() / 2], compression).unwrap_err();
        }
    }
}
