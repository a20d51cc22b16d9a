//! Certificate management: private keys generated on this host, certificate signing requests, and signing with a CA.
//!
//! Private keys are read from and written to files, and never appear in a reply, an error or the journal.

pub(crate) mod ca;
mod certificate;
mod key;
pub(crate) mod leaf;
mod subject;

use agent_api::{
    MakeCaReply, MakeCaRequest, MakeCsrReply, MakeCsrRequest, MakeKeyReply, MakeKeyRequest,
    SignReply, SignRequest, Subject,
};
use clients::kubernetes::Credentials;
use rcgen::PublicKeyData as _;
use sha256::Sha256;

use self::ca::Ca;
use super::files::owner::Owner;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};

pub(crate) use self::key::describe;

/// Generates a private key at `path` unless one exists, and ensures its mode and owner.
pub(crate) fn make_key(
    root: &Root,
    path: &HostPath,
    request: &MakeKeyRequest,
) -> Result<MakeKeyReply, AgentError> {
    let owner = Owner::named(root, &request.user, &request.group)?;
    let handle = root.handle(path)?;
    let key = match key::find(&handle)? {
        Some(key) => key,
        None => key::generate()?,
    };
    let changed = key::put(&handle, &key, owner)?;
    Ok(MakeKeyReply { changed, public_key: public_digest(&key) })
}

/// Creates a certificate signing request for an existing key.
pub(crate) fn make_csr(root: &Root, request: &MakeCsrRequest) -> Result<MakeCsrReply, AgentError> {
    let path = HostPath::parse(&request.path)?;
    let params = subject::params(request.subject.as_ref())?;
    let handle = root.find(&path)?;
    let found = handle.as_ref().map(key::find).transpose()?.flatten();
    let Some(key) = found else {
        return Err(AgentError::Refused(format!("the key {path} does not exist")));
    };
    let csr = params.serialize_request(&key).and_then(|it| it.pem());
    Ok(MakeCsrReply { csr: csr.map_err(failed("create a certificate signing request"))? })
}

/// Creates a CA in `directory` unless one exists. `now` is the Unix time in nanoseconds.
pub(crate) fn make_ca(
    root: &Root,
    directory: &HostPath,
    request: &MakeCaRequest,
    now: i64,
) -> Result<MakeCaReply, AgentError> {
    if let Some(found) = Ca::find(root, directory)? {
        return Ok(MakeCaReply { changed: false, certificate: found.certificate });
    }
    let made = Ca::generate(&request.common_name, request.days, now)?;
    made.put(&root.handle(directory)?)?;
    Ok(MakeCaReply { changed: true, certificate: made.certificate })
}

/// The maximum lifetime, in seconds, of a certificate that can be signed without a lock.
const SHORT_TIME: u32 = 24 * 3600;

/// Returns true if the request is for a client certificate that serves a single run. Signing it changes nothing on the host, and it is
/// never renewed.
pub(crate) fn is_short_lived(request: &SignRequest) -> bool {
    request.client && !request.server && request.lifetime <= SHORT_TIME
}

/// The Kubernetes group with unrestricted access, whose permissions cannot be revoked.
const MASTERS: &str = "system:masters";
/// The lifetime, in seconds, of the agent's own temporary client certificates.
const MINUTES: u32 = 5 * 60;

/// Signs a certificate with the CA in `directory`, except for the group `system:masters`. `now` is the Unix time in nanoseconds.
pub(crate) fn sign(
    root: &Root,
    directory: &HostPath,
    request: &SignRequest,
    now: i64,
) -> Result<SignReply, AgentError> {
    let organization = request.subject.as_ref().map_or("", |it| &it.organization);
    if organization == MASTERS {
        return Err(AgentError::Refused(format!(
            "the agent does not hand out certificates for the group {MASTERS}"
        )));
    }
    let ca = find(root, directory)?;
    Ok(SignReply { certificate: certificate::sign(&ca, request, now)? })
}

/// Creates in-memory `system:masters` credentials for an API server, valid for a few minutes. `now` is the Unix time in nanoseconds.
pub(crate) fn of_masters(
    root: &Root,
    directory: &HostPath,
    now: i64,
) -> Result<Credentials, AgentError> {
    let ca = find(root, directory)?;
    credentials(&ca, &ca.certificate, MASTERS, now)
}

/// Creates short-lived client credentials for `group`, signed by `ca`, that trust the CA certificates in `trusted`.
pub(crate) fn credentials(
    ca: &Ca,
    trusted: &str,
    group: &str,
    now: i64,
) -> Result<Credentials, AgentError> {
    let key = key::generate()?;
    let subject = Some(Subject {
        common_name: "ha-agent".to_owned(),
        organization: group.to_owned(),
        ..Subject::default()
    });
    let csr = subject::params(subject.as_ref())?.serialize_request(&key);
    let csr =
        csr.and_then(|it| it.pem()).map_err(failed("create a certificate signing request"))?;
    let request =
        SignRequest { csr, subject, client: true, lifetime: MINUTES, ..SignRequest::default() };
    let certificate = certificate::sign(ca, &request, now)?;
    Credentials::new(trusted, &certificate, &key.serialize_pem()).map_err(|it| {
        AgentError::Refused(format!("cannot build client credentials for the API server: {it}"))
    })
}

pub(crate) fn find(root: &Root, directory: &HostPath) -> Result<Ca, AgentError> {
    let found = Ca::find(root, directory)?;
    found.ok_or_else(|| AgentError::Refused(format!("there is no CA in {directory}")))
}

/// Returns the SHA-256 of the key's SubjectPublicKeyInfo.
fn public_digest(key: &rcgen::KeyPair) -> bytes::Bytes {
    Sha256::digest(key.subject_public_key_info()).to_vec().into()
}

/// Returns a closure for `map_err` that wraps an `rcgen` error. Such an error describes the failure and never includes the input.
fn failed(doing: &'static str) -> impl FnOnce(rcgen::Error) -> AgentError {
    move |error| AgentError::failed(doing)(std::io::Error::other(error))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a directory of its own")]
mod tests {
    use super::*;

    /// 2030-01-01.
    const NOW: i64 = 1_893_456_000_000_000_000;

    #[test]
    fn protects_master_keys() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let directory = HostPath::parse(b"/ca").unwrap();
        let missing = of_masters(&root, &directory, NOW).unwrap_err();
        assert!(missing.to_string().contains("there is no CA in /ca"));
        let args = MakeCaRequest {
            common_name: "kubernetes".to_owned(),
            days: 10,
            ..MakeCaRequest::default()
        };
        make_ca(&root, &directory, &args, NOW).unwrap();
        of_masters(&root, &directory, NOW).unwrap();
        let organization = MASTERS.to_owned();
        let subject =
            Some(Subject { common_name: "a".to_owned(), organization, ..Subject::default() });
        let request = SignRequest { subject, client: true, lifetime: 60, ..SignRequest::default() };
        let refused = sign(&root, &directory, &request, NOW).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "the agent does not hand out certificates for the group system:masters"
        );
    }
}
