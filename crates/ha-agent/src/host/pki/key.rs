//! Private keys.

use agent_api::Key;
use agent_api::key::Kind;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustix::fs::Mode;

use super::{failed, public_digest};
use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::put::{self, Wanted};

/// The maximum file size. A key has about 250 bytes.
const MAX_BYTES: u64 = 64 << 10;

pub(super) fn generate() -> Result<KeyPair, AgentError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed("generate a key"))
}

/// Loads a private key. Returns `None` if the file does not exist.
pub(super) fn find(handle: &PathHandle) -> Result<Option<KeyPair>, AgentError> {
    let (seen, content) = observe::read(handle, MAX_BYTES)?;
    if seen.kind() == agent_api::file::Kind::Absent {
        return Ok(None);
    }
    // Discard parse errors, because they could quote part of the key.
    let text = std::str::from_utf8(&content).ok();
    // An organisation's own CA, and the keys of a migrated cluster, may use another algorithm.
    let may_be_imported =
        [b"/ca.key", b"/sa.key"].iter().any(|it| handle.path().bytes().ends_with(*it));
    let is_allowed = |it: &KeyPair| it.algorithm() == &PKCS_ECDSA_P256_SHA256 || may_be_imported;
    let key = text.and_then(|it| KeyPair::from_pem(it).ok()).filter(is_allowed);
    key.map(Some).ok_or_else(|| {
        let path = handle.path();
        AgentError::Refused(format!(
            "{path} is not an ECDSA P-256 private key in PKCS#8 PEM format"
        ))
    })
}

/// Writes a key with mode 0600. Returns true if the file was missing or differed, including in mode or owner.
pub(super) fn put(handle: &PathHandle, key: &KeyPair, owner: Owner) -> Result<bool, AgentError> {
    let content = key.serialize_pem();
    let mode = Mode::RUSR | Mode::WUSR;
    put::put(handle, Wanted { content: content.as_bytes(), mode, owner })
}

/// Describes the key at `path` by the digest of its public key. A failure is reported in the `error` field, never as an absent key.
pub(crate) fn describe(root: &Root, path: &[u8]) -> Key {
    let found = HostPath::parse(path)
        .and_then(|it| root.find(&it)?.as_ref().map(find).transpose().map(Option::flatten));
    let key = Key { path: path.to_vec().into(), ..Key::default() };
    match found {
        Ok(None) => Key { kind: Kind::Absent.into(), ..key },
        Ok(Some(it)) => Key { kind: Kind::Key.into(), public_key: public_digest(&it), ..key },
        Err(error) => Key { error: tonic::Status::from(error).message().to_owned(), ..key },
    }
}
