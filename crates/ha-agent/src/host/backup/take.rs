//! Taking one snapshot from the local etcd member. Its verification, its compression and the check of the result all run while it is
//! received.
//!
//! If a store is configured, the snapshot stays on disk until `upload` has copied it there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clients::etcd::{Api, CoverKey, DataHash, StatusResponse};
use formats::backup::{
    Compression, KeyValueHash, Manifest, Schedule, Settings, UnixSeconds, stamp,
};
use formats::consumers::Consumers;
use sha256::hex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::blocking;
use super::encoding::encode;
use super::history::History;
use super::member::{Connection, connect, is_superseded, past, record_cover, superseded_error};
use super::private_dir::{private_directory, private_path};
use super::report::Reporter;
use super::snapshot_dir::{SnapshotDir, is_on_every_member, note_disk};
use crate::error::{AgentError, chain};
use crate::host::backup::partial_file::{Part, unique};
use crate::host::backup::snapshot::{Intact, WAITING, receive, send, snapshot_error};
use crate::host::files::growing::Growing;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::log::log;
use crate::host::state::record::get_records;
use crate::host::system::clock;

/// The private directory for the plaintext of a snapshot that will be encrypted.
const PLAINTEXT: &str = "plaintext";

/// A verified snapshot in a temporary file, as the member sent it.
pub(crate) struct Received {
    history: History,
    pub(super) raw: Part,
    /// True if `raw` is already in the snapshot directory, so that an uncompressed snapshot needs no copy.
    is_in_place: bool,
    /// The stored form of the snapshot, if it was written during the transfer.
    encoded: Option<Encoded>,
    /// The manifest, with the size and digest of `raw` instead of those of the stored file.
    pub(crate) manifest: Manifest,
    /// True if the host's settings are superseded, so that `history` is on its own disk.
    is_superseded: bool,
}

/// The verified stored form of a snapshot, in a temporary file.
struct Encoded {
    part: Part,
    sha256: [u8; 32],
    size: u64,
}

/// The result of taking a snapshot.
#[derive(Debug)]
pub(crate) enum Outcome {
    Stored(Box<Manifest>),
    /// Another host already has a snapshot for this slot.
    OnOtherHost,
    /// The settings of this host are superseded, so the snapshot stays on its own disk. The error says where.
    SetAside(AgentError),
}

/// Takes the snapshot for `slot`, or an unscheduled snapshot if `slot` is `None`.
///
/// # Guarantees
/// A stored snapshot has a correct digest, consistent pages, and every change that a quorum had committed when the call began. At most
/// one host keeps a snapshot for a slot, unless every member keeps its own or the slot cannot be recorded in the cluster. An older
/// snapshot is removed only when it exceeds the retention or the disk needs its space, and three newer ones have been verified. If the
/// settings have recipients, no plaintext is written to the snapshot directory. If they are superseded, nothing is written to their
/// destination or removed from it.
pub(crate) async fn take(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    slot: Option<UnixSeconds>,
) -> Result<Outcome, AgentError> {
    let received = Box::pin(request(root, settings, schedule, slot, None)).await?;
    Box::pin(keep(root, settings, schedule, received)).await
}

/// Requests a snapshot from the member, and writes it to a temporary file. That file is in `scratch` if a drill needs it there.
pub(crate) async fn request(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    slot: Option<UnixSeconds>,
    scratch: Option<HostPath>,
) -> Result<Received, AgentError> {
    let endpoint = &settings.member.endpoint;
    let Connection { api, status } = connect(root, settings).await?;
    if status.is_learner {
        return Err(AgentError::Refused(format!(
            "{endpoint} is a learner, whose data may be out of date"
        )));
    }
    let key = CoverKey::of(&settings.name);
    // This linearizable read proves that there is a quorum, and returns the revision that the snapshot must reach.
    let before = api.cover(&key).await.map_err(|error| snapshot_error(endpoint, error))?;
    let is_superseded = is_superseded(&api, settings).await?;
    // Names have a resolution of one second, and a host cannot see the names in the directories of other hosts.
    if slot.is_none() && before.until == Some(clock::seconds()) {
        let elapsed = Duration::from_nanos((clock::now() % 1_000_000_000).unsigned_abs());
        sleep(Duration::from_secs(1).saturating_sub(elapsed)).await;
    }
    let manifest = describe(root, settings, &status, slot).await?;
    let size = u64::try_from(status.db_size).unwrap_or_default();
    let is_in_place = scratch.is_none() && !manifest.is_encrypted();
    // Compress during the transfer, unless a drill comes first and needs the disk space.
    let is_streamed = scratch.is_none() && manifest.compression != Compression::None;
    let begin = {
        let (root, schedule, manifest) = (Arc::clone(root), schedule.clone(), manifest.clone());
        let settings = settings.clone();
        move || {
            let mut history = if is_superseded {
                History::open(root, settings.superseded(), schedule, None)?
            } else {
                note_disk(&root, &HostPath::parse(settings.directory.as_bytes())?)?;
                History::open(root, settings, schedule, past(before.until))?
            };
            let raw = raw_file(&mut history, &manifest, size, scratch.as_ref())?;
            Ok((history, raw))
        }
    };
    let (history, raw) = blocking(begin).await?;

    let (sender, chunks) = mpsc::channel(WAITING);
    let sending = send(&api, endpoint, sender, None);
    let receiving = blocking(move || {
        let encode_meanwhile = |raw: &Growing<'_>| {
            is_streamed.then(|| write_encoded(&history.snapshot_dir, raw, &manifest))
        };
        let (Intact { size, sha256, facts }, encoded) =
            receive(&raw, chunks, &manifest.name, before.revision, encode_meanwhile)?;
        Ok(Received {
            history,
            raw,
            is_in_place,
            encoded: encoded.transpose()?,
            manifest: Manifest {
                database_size: size,
                size,
                sha256: hex(&sha256),
                revision: facts.revision,
                ..manifest
            },
            is_superseded,
        })
    });
    let (sent, received) = tokio::join!(sending, receiving);
    // Report a transfer error first, because an interrupted snapshot also looks damaged. A full disk does not cause a transfer error.
    sent?;
    let mut received = received?;
    if settings.drill.is_some() {
        add_hash(&api, &mut received.manifest).await;
    }
    Ok(received)
}

/// Makes room for a snapshot of `size` bytes, and creates the file that receives it.
fn raw_file(
    history: &mut History,
    manifest: &Manifest,
    size: u64,
    scratch: Option<&HostPath>,
) -> Result<Part, AgentError> {
    let name = unique(&format!("{}.raw", manifest.name));
    if let Some(scratch) = scratch {
        history.make_room(manifest, size, Some(scratch))?;
        return SnapshotDir::make(&history.root, scratch)?.part(&name, size);
    }
    if manifest.is_encrypted() {
        history.make_room(manifest, size, Some(&private_path(PLAINTEXT)?))?;
        return plaintext_file(&history.root, &name, size);
    }
    let is_stored_as_is = manifest.compression == Compression::None;
    let copy = if is_stored_as_is { None } else { Some(history.snapshot_dir.path().clone()) };
    history.make_room(manifest, size, copy.as_ref())?;
    history.snapshot_dir.part(&name, size)
}

/// Adds the member's hash of the data, with which a drill compares the restored data.
async fn add_hash(api: &Api, manifest: &mut Manifest) {
    match api.hash(manifest.revision).await {
        Ok(DataHash { hash, compact_revision, .. }) => {
            manifest.key_value_hash = Some(KeyValueHash { hash, compact_revision });
        }
        // The member may have compacted the revision already. The snapshot is valid without a hash.
        Err(error) => log(&format!("{} gets no hash: {}", manifest.name, chain(&error))),
    }
}

/// Returns the manifest of a snapshot that begins now, without the fields that depend on its data.
async fn describe(
    root: &Arc<Root>,
    settings: &Settings,
    status: &StatusResponse,
    slot: Option<UnixSeconds>,
) -> Result<Manifest, AgentError> {
    let taken = clock::seconds();
    // The snapshots that several members take for one slot differ, so their names must differ too.
    let named_after = match slot {
        Some(slot) if !is_on_every_member(root, settings).await? => slot,
        _ => taken,
    };
    let manifest = Manifest {
        name: format!("{}{}", settings.prefix(), stamp(named_after)),
        cluster: settings.cluster.name.clone(),
        cluster_resource: settings.cluster.resource.clone(),
        cluster_id: format!(
            "{:x}",
            status.header.map(|header| header.cluster_id).unwrap_or_default()
        ),
        backup: settings.name.clone(),
        member: settings.member.name.clone(),
        slot,
        taken,
        etcd_version: status.version.clone(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        compression: settings.compression,
        encryption_keys: encryption_keys(root, settings).await?,
        corrupt_alarm: status.errors.iter().any(|error| error.contains("CORRUPT")),
        ..Manifest::empty()
    };
    Ok(manifest.encrypted_to(settings.recipients.clone()))
}

/// Creates a file without a name in the agent's private directory, so that not even a crash leaves plaintext behind.
fn plaintext_file(root: &Root, name: &str, size: u64) -> Result<Part, AgentError> {
    let (_, path) = private_directory(root, PLAINTEXT)?;
    let part = SnapshotDir::make(root, &path)?.part(name, size)?;
    part.unlink()?;
    Ok(part)
}

/// Stores a received snapshot in the snapshot directory, and applies the retention.
pub(crate) async fn keep(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    received: Received,
) -> Result<Outcome, AgentError> {
    let is_superseded = received.is_superseded;
    let (history, manifest) = blocking(move || store(received)).await?;
    if is_superseded {
        let place = format!("{}/{}", history.settings.directory, manifest.file());
        blocking(move || history.trim(&manifest)).await?;
        return Ok(Outcome::SetAside(superseded_error(&format!("its snapshot stays at {place}"))));
    }
    // With a store, the slot is recorded only after the upload. Until then, another host may take a snapshot too.
    let is_covered = settings.store.is_none() && !record_cover(root, settings, &manifest).await;
    if is_covered && manifest.slot.is_some() && !is_on_every_member(root, settings).await? {
        let History { root, snapshot_dir, settings, .. } = history;
        return blocking(move || discard_duplicate(&root, &snapshot_dir, &settings, &manifest))
            .await;
    }
    let stored = manifest.clone();
    let room_left = blocking(move || history.trim(&stored)).await?;
    Reporter { root, settings, schedule }.history_trimmed(room_left).await;
    Ok(Outcome::Stored(Box::new(manifest)))
}

/// Removes a new snapshot whose slot another host has covered, and no other snapshot.
fn discard_duplicate(
    root: &Root,
    snapshot_dir: &SnapshotDir,
    settings: &Settings,
    manifest: &Manifest,
) -> Result<Outcome, AgentError> {
    for snapshot in snapshot_dir.list(root, settings.selection())? {
        if snapshot.name == manifest.name {
            snapshot_dir.forget(&snapshot)?;
        }
    }
    Ok(Outcome::OnOtherHost)
}

/// Returns the encryption keys listed in this host's record of the cluster's consumers. The result is empty if the record is missing or
/// cannot be parsed.
async fn encryption_keys(
    root: &Arc<Root>,
    settings: &Settings,
) -> Result<BTreeMap<String, String>, AgentError> {
    let root = Arc::clone(root);
    let name = Consumers::record(&settings.cluster.name);
    let records = blocking(move || get_records(&root, &[name])).await?;
    let known = records
        .first()
        .and_then(|record| serde_json::from_slice::<Consumers>(&record.content).ok());
    Ok(known.unwrap_or_default().encryption_keys())
}

/// Compresses and encrypts a snapshot into a temporary file in the snapshot directory, as its manifest says.
fn write_encoded(
    snapshot_dir: &SnapshotDir,
    raw: &Growing<'_>,
    manifest: &Manifest,
) -> Result<Encoded, AgentError> {
    // The compressed size is not known in advance.
    let needed = if manifest.compression == Compression::None { manifest.database_size } else { 0 };
    let part = snapshot_dir.part(&unique(&manifest.name), needed)?;
    let (sha256, size) = encode(raw, part.file(), manifest)?;
    Ok(Encoded { part, sha256, size })
}

/// Stores a received snapshot with its manifest, and returns the history and the completed manifest.
fn store(received: Received) -> Result<(History, Manifest), AgentError> {
    let Received { history, raw, is_in_place, encoded, manifest, .. } = received;
    let snapshot_dir = &history.snapshot_dir;
    let Encoded { part, sha256, size } = match encoded {
        Some(encoded) => encoded,
        None if is_in_place => {
            return snapshot_dir.keep_new(&raw, &manifest).map(|stored| (history, stored));
        }
        None => {
            let raw = Growing::complete(raw.file());
            let raw = raw.map_err(AgentError::failed(format!("read {}", manifest.name)))?;
            write_encoded(snapshot_dir, &raw, &manifest)?
        }
    };
    // Remove the raw file first, so that the kernel does not write it to the disk.
    drop(raw);
    let manifest = Manifest { sha256: hex(&sha256), size, ..manifest };
    snapshot_dir.keep_new(&part, &manifest).map(|stored| (history, stored))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::io::Write as _;

    use formats::backup::pages::testing::snapshot;
    use sha256::Sha256;

    use super::*;
    use crate::host::backup::snapshot_dir::tests::{Fixture, settings};

    #[test]
    fn removes_only_snapshot_of_covered_slot() {
        let at = Fixture::new();
        for name in ["p.n.1", "p.n.2", "p.n.3"] {
            at.keep(name).unwrap();
        }
        let (settings, _) = settings();
        let manifest = Manifest { name: "p.n.2".to_owned(), ..Manifest::empty() };
        let done = discard_duplicate(&at.root, &at.snapshot_dir, &settings, &manifest);
        assert!(matches!(done, Ok(Outcome::OnOtherHost)), "{done:?}");
        assert_eq!(at.listed(), ["p.n.1", "p.n.3"]);
    }

    #[test]
    fn stores_only_ciphertext() {
        let recipient = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
        let at = Fixture::new();
        let raw = plaintext_file(&at.root, "p.n.1.raw", 0).unwrap();
        raw.file().write_all(&snapshot()).unwrap();
        let private = at.dir.path().join("var/lib/ha-agent/plaintext");
        assert_eq!(std::fs::read_dir(private).unwrap().count(), 0);
        let manifest = Manifest { name: "p.n.1".to_owned(), ..Manifest::empty() };
        let manifest = manifest.encrypted_to(vec![recipient.to_owned()]);
        let (settings, schedule) = settings();
        let history = History::open(Arc::clone(&at.root), settings, schedule, None).unwrap();
        let received = Received {
            history,
            raw,
            is_in_place: false,
            encoded: None,
            manifest,
            is_superseded: false,
        };
        let (_, stored) = store(received).unwrap();
        assert_eq!(at.files(), [stored.file(), "p.n.1.json".to_owned()]);
        let bytes = std::fs::read(at.dir.path().join("srv/backups").join(stored.file())).unwrap();
        assert_eq!(
            (stored.size, stored.sha256),
            (bytes.len() as u64, hex(&Sha256::digest(&bytes)))
        );
        assert!(bytes.starts_with(b"age-encryption.org/v1"));
    }
}
