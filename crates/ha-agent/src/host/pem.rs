//! Certificates and keys in PEM files.

use clients::etcd::Credentials;

use super::files::observe;
use super::files::path_handle::{HostPath, Root};
use crate::error::AgentError;

/// The maximum size of a certificate or key file.
const MAX_PEM: u64 = 64 << 10;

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
