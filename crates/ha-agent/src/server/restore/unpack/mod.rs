//! Verification and unpacking of a snapshot, from this provider or from any other tool.
//!
//! `format` recognises a file by its content, `layers` finds the database inside it, and `database` writes and verifies the snapshot.

mod database;
mod format;
mod layers;

use std::fs::File;
use std::io;
use std::sync::Arc;

use agent_api::{SecretEncryption, UnpackSnapshotReply, UnpackSnapshotRequest};
use formats::backup::pages::Survey;
use formats::backup::{Compression, MAX_MANIFEST, Manifest};
use formats::recovery::FileKey;
use sha256::hex;

use self::database::Verified;
use crate::error::AgentError;
use crate::host::backup::Hashing;
use crate::host::files::growing::{Growing, both};
use crate::host::files::observe;
use crate::host::files::path_handle::{HostPath, Root};
use crate::server::change::{Host, JournaledChange};

/// A reason why no snapshot was unpacked.
#[derive(Debug)]
enum Stop {
    /// The file is encrypted, and the request has no key. The value is the age header.
    Encrypted(Vec<u8>),
    /// The file is not a usable snapshot, for this reason.
    Unusable(String),
    /// The host failed or has no space.
    Host(AgentError),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Unusable(error.to_string())
    }
}

impl From<AgentError> for Stop {
    fn from(error: AgentError) -> Self {
        Self::Host(error)
    }
}

/// Verifies a snapshot by its digest, its pages and its manifest, if there is one, and writes the unpacked data to a file.
pub(crate) async fn unpack_snapshot(
    host: &Arc<Host>,
    mut request: UnpackSnapshotRequest,
) -> Result<UnpackSnapshotReply, AgentError> {
    let claim = request.claim.take();
    // The key is removed first, so that not even the journal's digest of the request depends on it.
    let key = parse_key(&std::mem::take(&mut request.file_key))?;
    let (from, into) = (HostPath::parse(&request.path)?, HostPath::parse(&request.into)?);
    let journaled =
        JournaledChange::new(format!("verify {from} and unpack it as {into}"), &request);
    host.change_files(claim, journaled, move |root: &Root| answer(root, &request, key)).await
}

fn parse_key(bytes: &[u8]) -> Result<Option<FileKey>, AgentError> {
    let key = (!bytes.is_empty()).then(|| FileKey::try_from(bytes)).transpose();
    key.map_err(|_| AgentError::Invalid("the file key does not have 16 bytes".to_owned()))
}

fn answer(
    root: &Root,
    request: &UnpackSnapshotRequest,
    key: Option<FileKey>,
) -> Result<UnpackSnapshotReply, AgentError> {
    let from = HostPath::parse(&request.path)?;
    match unpack(root, &from, request, key) {
        Ok(reply) => Ok(reply),
        Err(Stop::Encrypted(header)) => {
            Ok(UnpackSnapshotReply { age_header: header.into(), ..UnpackSnapshotReply::default() })
        }
        Err(Stop::Unusable(why)) => {
            Err(AgentError::Damaged(format!("{from} cannot be restored: {why}")))
        }
        Err(Stop::Host(error)) => Err(error),
    }
}

fn unpack(
    root: &Root,
    from: &HostPath,
    request: &UnpackSnapshotRequest,
    key: Option<FileKey>,
) -> Result<UnpackSnapshotReply, Stop> {
    let manifest = match &request.manifest[..] {
        [] => None,
        path => Some(described(root, from, &HostPath::parse(path)?)?),
    };
    let Some((file, _)) = observe::open(&root.handle(from)?)? else {
        return Err(Stop::Unusable("the file does not exist".to_owned()));
    };
    let into = HostPath::parse(&request.into)?;
    let (database, compared) = both(
        || layers::extract(root, &file, key, &into),
        || manifest.as_ref().map_or(Ok(()), |it| compare_stored(&file, it)),
    );
    // Damage also makes the extraction fail, with a less helpful message.
    let database = compared.and(database)?;
    let Verified { draft, digest, size, facts, survey } =
        database.verify(request.allow_missing_checksum).map_err(Stop::Unusable)?;
    match &manifest {
        Some(it) if size != it.database_size || facts.revision != it.revision => {
            return Err(Stop::Unusable(
                "the database in the file does not match its manifest".to_owned(),
            ));
        }
        // The agent took this snapshot, so the cluster was usable with these settings.
        Some(_) => {}
        None if request.from_member => {}
        None => check_settings(&survey).map_err(Stop::Unusable)?,
    }
    draft.keep()?;
    let text = manifest.map(|it| it.print()).transpose();
    let text = text.map_err(|it| AgentError::Refused(it.to_string()))?.unwrap_or_default();
    let secrets = survey.secrets.into_iter();
    Ok(UnpackSnapshotReply {
        manifest: text.into(),
        digest: digest.to_vec().into(),
        size,
        revision: facts.revision,
        etcd_version: facts
            .version
            .map(|(major, minor)| format!("{major}.{minor}"))
            .unwrap_or_default(),
        secrets: secrets
            .map(|it| SecretEncryption { provider: it.provider, key: it.key, count: it.count })
            .collect(),
        recovery_bundle: survey.recovery_bundle.unwrap_or_default(),
        ..UnpackSnapshotReply::default()
    })
}

/// Compares the stored bytes with the size and digest in the manifest.
fn compare_stored(file: &File, manifest: &Manifest) -> Result<(), Stop> {
    let (sha256, size) = Hashing::new(Growing::complete(file)?.reader()).finish()?;
    let difference = if size != manifest.size {
        format!("it has {size} bytes instead of {}", manifest.size)
    } else if hex(&sha256) != manifest.sha256 {
        "it is damaged, because its SHA-256 differs".to_owned()
    } else {
        return Ok(());
    };
    Err(Stop::Unusable(format!("the file does not match its manifest: {difference}")))
}

/// Refuses the settings that `etcdutl snapshot restore` keeps and that no apply can change afterwards. Alarms are also kept, but an
/// apply clears them.
fn check_settings(survey: &Survey) -> Result<(), String> {
    let remedy = |command: &str| {
        format!(
            "Run `{command}` on the source cluster, or on a temporary etcd restored from this file with `etcdutl`, and take a new snapshot"
        )
    };
    if survey.has_auth {
        return Err(format!(
            "etcd's own authentication is enabled in it, which would lock out the provider and the API servers. {}",
            remedy("etcdctl auth disable")
        ));
    }
    if let Some(target) = &survey.downgrade {
        return Err(format!(
            "it was taken during a downgrade to etcd {target}, which would keep the cluster at that version. {}",
            remedy("etcdctl downgrade cancel")
        ));
    }
    Ok(())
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

#[cfg(test)]
mod tests;
