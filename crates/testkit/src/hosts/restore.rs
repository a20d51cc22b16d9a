//! Snapshots and restores on a fake host. A snapshot is any content, which may be encrypted with age.
//!
//! If the content is a JSON object, its fields describe the database: `etcd_version`, `secrets` as a list of `[provider, key, count]`,
//! `"damaged": true` and `"checksum": false`.

use std::io::{self, Read as _};

use agent_api::put_snapshot_request::Message;
use agent_api::{
    Backup, FetchBackupReply, ListBackupsReply, PrepareMemberReply, PrepareMemberRequest,
    PutSnapshotOpen, PutSnapshotRequest, SecretEncryption, SwitchMemberReply, SwitchMemberRequest,
    UnpackSnapshotReply, UnpackSnapshotRequest,
};
use formats::recovery::{Decryptor, FileKey, is_encrypted, read_header};
use serde_json::Value as Json;
use sha256::Sha256;
use tonic::{Status, Streaming};

use super::files::text;
use super::state::State;

/// The directory in which a fake host keeps the files of the object store.
pub(super) const STORE: &str = "/store";
const MARK: &str = "member/ha-restored";

/// Receives an uploaded snapshot, and verifies its digest.
pub(super) async fn received(
    mut requests: Streaming<PutSnapshotRequest>,
) -> Result<(PutSnapshotOpen, Vec<u8>), Status> {
    let (mut open, mut content) = (PutSnapshotOpen::default(), Vec::new());
    while let Some(request) = requests.message().await? {
        match request.message {
            Some(Message::Open(it)) => open = it,
            Some(Message::Data(data)) => content.extend(data),
            None => {}
        }
    }
    if Sha256::digest(&content)[..] != open.digest[..] {
        return Err(Status::failed_precondition("what came has another digest"));
    }
    Ok((open, content))
}

/// Decrypts an age file.
fn decrypt(mut file: &[u8], key: &[u8]) -> io::Result<Vec<u8>> {
    let header = read_header(&mut file)?;
    let key = FileKey::try_from(key).map_err(io::Error::other)?;
    let mut content = Vec::new();
    Decryptor::new(file, &header, &key)?.read_to_end(&mut content)?;
    Ok(content)
}

impl State {
    /// Lists a backup for every manifest in the directory, without verifying it.
    pub(super) fn backups(&self, directory: &str) -> ListBackupsReply {
        let name = |path: &String| {
            let name = path.strip_prefix(directory)?.strip_prefix('/')?.strip_suffix(".json")?;
            (!name.contains('/')).then(|| name.to_owned())
        };
        let backups = self.files.iter().filter_map(|(path, entry)| {
            let manifest = entry.content.clone().into();
            Some(Backup { name: name(path)?, manifest, ..Backup::default() })
        });
        ListBackupsReply { backups: backups.collect(), ..ListBackupsReply::default() }
    }

    /// Copies a snapshot and its manifest from the object store into `directory`. An object with exactly this name is another
    /// tool's, and is copied alone.
    pub(super) fn fetch_backup(
        &mut self,
        name: &str,
        directory: &str,
    ) -> Result<FetchBackupReply, Status> {
        let object = self.files.get(&format!("{STORE}/{name}")).map(|it| it.content.clone());
        if let Some(content) = object {
            let changed = self.put(format!("{directory}/snapshot"), &content, 0o600);
            return Ok(FetchBackupReply { changed, ..FetchBackupReply::default() });
        }
        let begin = format!("{STORE}/{name}.");
        let found = self.files.iter().filter_map(|(path, entry)| {
            Some((path.strip_prefix(&begin)?.to_owned(), entry.content.clone()))
        });
        let found: Vec<_> = found.collect();
        if found.is_empty() {
            return Err(Status::failed_precondition(format!("{name} is not in the store")));
        }
        let mut reply = FetchBackupReply::default();
        for (end, content) in found {
            if end == "json" {
                reply.manifest = content.clone().into();
            }
            reply.changed |= self.put(format!("{directory}/{name}.{end}"), &content, 0o600);
        }
        Ok(reply)
    }

    pub(super) fn unpack_snapshot(
        &mut self,
        request: &UnpackSnapshotRequest,
    ) -> Result<UnpackSnapshotReply, Status> {
        let read = |path: &[u8]| {
            let entry = self.files.get(&text(path));
            entry.map(|it| it.content.clone()).ok_or_else(|| Status::internal("it is not there"))
        };
        let refused = |why: String| {
            let path = text(&request.path);
            Status::data_loss(format!("{path} cannot be restored: {why}"))
        };
        let mut content = read(&request.path)?;
        if is_encrypted(&content) {
            if request.file_key.is_empty() {
                let header =
                    read_header(&mut &content[..]).map_err(|it| refused(it.to_string()))?;
                let age_header = header.into();
                return Ok(UnpackSnapshotReply { age_header, ..UnpackSnapshotReply::default() });
            }
            content = decrypt(&content, &request.file_key).map_err(|it| refused(it.to_string()))?;
        }
        let database: Json = serde_json::from_slice(&content).unwrap_or_default();
        if database["damaged"] == true {
            return Err(refused("it is damaged".to_owned()));
        }
        if database["checksum"] == false && !request.allow_missing_checksum {
            return Err(refused("it has no checksum".to_owned()));
        }
        let secrets: Vec<(String, String, u64)> =
            serde_json::from_value(database["secrets"].clone()).unwrap_or_default();
        let secrets = secrets.into_iter().map(|(provider, key, count)| SecretEncryption {
            provider,
            key,
            count,
        });
        let manifest =
            if request.manifest.is_empty() { Vec::new() } else { read(&request.manifest)? };
        let reported: Json = serde_json::from_slice(&manifest).unwrap_or_default();
        self.put(text(&request.into), &content, 0o600);
        Ok(UnpackSnapshotReply {
            manifest: manifest.into(),
            digest: Sha256::digest(&content).to_vec().into(),
            size: content.len() as u64,
            revision: reported["revision"].as_u64().unwrap_or(7),
            etcd_version: database["etcd_version"].as_str().unwrap_or_default().to_owned(),
            secrets: secrets.collect(),
            ..UnpackSnapshotReply::default()
        })
    }

    /// Creates a restored data directory. It records the cluster's token and members, for the test that simulates etcd.
    pub(super) fn prepare_member(
        &mut self,
        request: &PrepareMemberRequest,
    ) -> Result<PrepareMemberReply, Status> {
        let prepared = self.sibling(&text(&request.data_dir), ".restore");
        let mark = format!("{prepared}/{MARK}");
        if self.files.get(&mark).is_some_and(|it| it.content == request.mark.as_bytes()) {
            return Ok(PrepareMemberReply { changed: false });
        }
        let snapshot = self.files.get(&text(&request.snapshot)).map(|it| it.content.clone());
        let Some(snapshot) = snapshot.filter(|it| Sha256::digest(it)[..] == request.digest[..])
        else {
            return Err(Status::failed_precondition("the snapshot has another digest"));
        };
        self.remove(&prepared, true)?;
        self.make_directory(prepared.clone(), 0o700);
        self.make_directory(format!("{prepared}/member"), 0o700);
        let whose = format!("{} {}", request.token, request.initial_cluster);
        self.put(format!("{prepared}/member/restored"), whose.as_bytes(), 0o600);
        self.put(format!("{prepared}/member/snapshot"), &snapshot, 0o600);
        if !request.wal_dir.is_empty() {
            let log = self.sibling(&text(&request.wal_dir), ".restore");
            self.remove(&log, true)?;
            self.make_directory(log, 0o700);
        }
        self.put(mark, request.mark.as_bytes(), 0o600);
        Ok(PrepareMemberReply { changed: true })
    }

    pub(super) fn switch_member(
        &mut self,
        request: &SwitchMemberRequest,
    ) -> Result<SwitchMemberReply, Status> {
        let data = text(&request.data_dir);
        let has_mark = |at: &str| {
            let entry = self.files.get(&format!("{at}/{MARK}"));
            entry.is_some_and(|it| it.content == request.mark.as_bytes())
        };
        if has_mark(&data) {
            return Ok(SwitchMemberReply::default());
        }
        if !has_mark(&self.sibling(&data, ".restore")) {
            return Err(Status::failed_precondition("it was not prepared as a whole"));
        }
        let mut reply = SwitchMemberReply { changed: true, ..SwitchMemberReply::default() };
        for path in [text(&request.wal_dir), data].iter().filter(|it| !it.is_empty()) {
            if !self.content(path).is_empty() {
                reply.aside = self.move_aside(path, &request.label).path;
            }
            self.rename(&self.sibling(path, ".restore"), path);
        }
        Ok(reply)
    }
}
