//! Verification of a snapshot on a host, and its decryption. The identity stays in the provider: the host receives only the key of the
//! one file.

use formats::backup::Manifest;
use formats::recovery::{FileKeyError, file_key};
use host::HostError;
use host::messages::{UnpackSnapshotReply, UnpackSnapshotRequest};
use planner::etcd::restore::verified_snapshot_path;

use super::Restore;

/// A snapshot that a host has verified and unpacked.
pub(super) struct Verified {
    /// The fleet key of that host.
    pub(super) key: String,
    pub(super) reply: UnpackSnapshotReply,
}

impl Restore<'_, '_> {
    /// Verifies the file at `path`. If it has a manifest, that must be in the same directory.
    pub(super) async fn verify(
        &mut self,
        key: String,
        path: &str,
        manifest: Option<&Manifest>,
    ) -> Result<Verified, HostError> {
        let directory = path.rsplit_once('/').map_or("", |it| it.0);
        let manifest_file =
            manifest.map(|it| format!("{directory}/{}", Manifest::file_name_of(&it.name)));
        let request = UnpackSnapshotRequest {
            path: path.to_owned().into(),
            manifest: manifest_file.unwrap_or_default().into(),
            into: verified_snapshot_path(&self.cluster.run_config.desired.name).into(),
            allow_missing_checksum: manifest.is_none() && self.requested.allows_missing_checksum,
            from_member: self.requested.wanted.is_from_survivor,
            ..UnpackSnapshotRequest::default()
        };
        let mut reply = self.unpack(&key, &request).await?;
        if !reply.age_header.is_empty() {
            let identity = self.requested.identity.as_ref().map(|it| it.expose().as_str());
            let file_key =
                unlock(&reply.age_header, identity, manifest).map_err(|it| self.failed(&it))?;
            let request = UnpackSnapshotRequest { file_key: file_key.into(), ..request };
            reply = self.unpack(&key, &request).await?;
        }
        Ok(Verified { key, reply })
    }

    async fn unpack(
        &mut self,
        key: &str,
        request: &UnpackSnapshotRequest,
    ) -> Result<UnpackSnapshotReply, HostError> {
        let reply = self
            .cluster
            .fleet
            .one(key, async |_, host| host.unpack_snapshot(request.clone()).await);
        reply
            .await?
            .ok_or_else(|| self.failed("the host that has the snapshot is no longer available"))
    }

    /// Verifies a snapshot in the staging directory. `brought` is its path, or the reason why it could not be fetched. Removes the
    /// staging directory in either case.
    pub(super) async fn verify_staged(
        &mut self,
        key: String,
        brought: Result<String, HostError>,
        manifest: Option<&Manifest>,
    ) -> Result<Verified, HostError> {
        let verified = match brought {
            Ok(path) => self.verify(key.clone(), &path, manifest).await,
            Err(error) => Err(error),
        };
        let dir = self.staging_dir();
        let swept = self.clear(&key, &dir).await;
        let verified = verified?;
        swept.map(|()| verified)
    }
}

/// Returns the key of the encrypted file with this age header, or the reason why the identity does not reveal it.
fn unlock(
    header: &[u8],
    identity: Option<&str>,
    manifest: Option<&Manifest>,
) -> Result<Vec<u8>, String> {
    let cause = match identity.map(|it| file_key(header, it)) {
        Some(Ok(key)) => return Ok(key.to_vec()),
        Some(Err(error @ (FileKeyError::Damaged | FileKeyError::Unsupported))) => {
            return Err(error.to_string());
        }
        Some(Err(error)) => error.to_string(),
        None => "no identity is set".to_owned(),
    };
    let (name, recipients) = match manifest {
        Some(it) => (format!("the snapshot {}", it.name), it.recipients.join(" or ")),
        None => ("the snapshot".to_owned(), "one of its recipients".to_owned()),
    };
    Err(format!(
        "{name} is encrypted with age, and {cause}. Set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the private key of {recipients}"
    ))
}
