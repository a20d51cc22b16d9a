//! Private keys.

use agent_api::Key;
use agent_api::key::Kind;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustix::fs::Mode;

use super::{failed, public_digest};
use crate::error::AgentError;
use crate::files::observe;
use crate::files::owner::Owner;
use crate::files::put::{self, Wanted};
use crate::path_handle::{HostPath, PathHandle, Root};

/// A key has some 250 bytes.
const MOST_BYTES: u64 = 64 << 10;

pub(super) fn generate() -> Result<KeyPair, AgentError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed("make a key"))
}

/// The key at a place. None when nothing is there.
pub(super) fn find(handle: &PathHandle) -> Result<Option<KeyPair>, AgentError> {
    let (seen, content) = observe::read(handle, MOST_BYTES)?;
    if seen.kind() == agent_api::file::Kind::Absent {
        return Ok(None);
    }
    // Why it is none could repeat a part of it.
    let text = std::str::from_utf8(&content).ok();
    // The CA of a company may have a key of another kind.
    let is_allowed = |it: &KeyPair| {
        it.algorithm() == &PKCS_ECDSA_P256_SHA256 || handle.path().bytes().ends_with(b"/ca.key")
    };
    let key = text.and_then(|it| KeyPair::from_pem(it).ok()).filter(is_allowed);
    key.map(Some).ok_or_else(|| {
        let path = handle.path();
        AgentError::Refused(format!("{path} is not a private key, ECDSA P-256 in PKCS#8 PEM"))
    })
}

/// True when it was not there, or had another mode or owner.
pub(super) fn put(handle: &PathHandle, key: &KeyPair, owner: Owner) -> Result<bool, AgentError> {
    let content = key.serialize_pem();
    let mode = Mode::RUSR | Mode::WUSR;
    put::put(handle, Wanted { content: content.as_bytes(), mode, owner })
}

/// What is seen from outside. An error becomes "unobserved", which is not "absent".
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
