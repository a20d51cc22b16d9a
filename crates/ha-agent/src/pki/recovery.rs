//! Export of keys as a recovery bundle. The keys leave the host only encrypted to the given recipients.

use std::sync::Arc;

use agent_api::file::Kind;
use agent_api::{SealFilesReply, SealFilesRequest};
use formats::recovery::{Bundle, Recipient, RecipientError, Share, seal};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::error::AgentError;
use crate::files::observe;
use crate::files::path_handle::{HostPath, Root};
use crate::server::change::Host;

/// The maximum file size. A key file has about 250 bytes, and a certificate less than 2 KiB.
const MAX_BYTES: u64 = 64 << 10;

/// Reads the requested files and returns them as a bundle encrypted to the recipients.
pub(crate) async fn seal_files(
    host: &Arc<Host>,
    request: SealFilesRequest,
) -> Result<SealFilesReply, AgentError> {
    let invalid = |it: RecipientError| AgentError::Invalid(it.to_string());
    let recipients: Result<Vec<Recipient>, _> =
        request.recipients.iter().map(|it| it.parse()).collect();
    let recipients = recipients.map_err(invalid)?;
    host.blocking(move |it| sealed(&it.root, request, recipients)).await
}

fn sealed(
    root: &Root,
    request: SealFilesRequest,
    recipients: Vec<Recipient>,
) -> Result<SealFilesReply, AgentError> {
    let mut files = Vec::new();
    for file in request.files {
        files.push((file.name, text(root, &HostPath::parse(&file.path)?)?));
    }
    let bundle = Bundle::new(request.kind, request.name, request.id, files);
    let plain = bundle.print().map_err(AgentError::failed("serialise the recovery bundle"))?;
    let shares = recipients.into_iter().map(share).collect::<Result<Vec<_>, _>>()?;
    let bundle = seal(&plain, &random()?, &random()?, &shares);
    Ok(SealFilesReply { bundle: bundle.map_err(|it| AgentError::Refused(it.to_string()))? })
}

fn text(root: &Root, path: &HostPath) -> Result<String, AgentError> {
    let missing = || AgentError::Refused(format!("{path} does not exist"));
    let handle = root.find(path)?.ok_or_else(missing)?;
    let (seen, content) = observe::read(&handle, MAX_BYTES)?;
    if seen.kind() == Kind::Absent {
        return Err(missing());
    }
    String::from_utf8(content).map_err(|_| AgentError::Refused(format!("{path} is not UTF-8 text")))
}

/// Performs an X25519 key agreement with a recipient, using an ephemeral key that is then discarded.
fn share(to: Recipient) -> Result<Share, AgentError> {
    let own = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(unspecified)?;
    let public = own.compute_public_key().map_err(unspecified)?;
    let public = public.as_ref().try_into().map_err(|_| unspecified(ring::error::Unspecified))?;
    let theirs = UnparsedPublicKey::new(&X25519, to.bytes().to_vec());
    agree_ephemeral(own, &theirs, |secret| Share::new(to, public, secret)).map_err(unspecified)
}

fn random() -> Result<[u8; 16], AgentError> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(unspecified)?;
    Ok(bytes)
}

/// Converts an error from `ring`, which carries no details.
fn unspecified(_: ring::error::Unspecified) -> AgentError {
    AgentError::failed("encrypt the recovery bundle")(std::io::Error::other(
        "the cipher or the random number generator failed",
    ))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a directory of its own")]
mod tests {
    use agent_api::SealedFile;
    use formats::recovery::{Identity, open};

    use super::*;

    const PUBLIC: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

    fn request(path: &str) -> SealFilesRequest {
        let file = SealedFile { name: "sa.key".to_owned(), path: path.to_owned().into() };
        SealFilesRequest { files: vec![file], kind: "k".to_owned(), ..SealFilesRequest::default() }
    }

    #[test]
    fn seals_files_and_reports_missing() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sa.key"), "hunter2").unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let to = || vec![PUBLIC.parse().unwrap()];
        let one = sealed(&root, request("/sa.key"), to()).unwrap().bundle;
        let other = sealed(&root, request("/sa.key"), to()).unwrap().bundle;
        assert!(one.starts_with("-----BEGIN AGE ENCRYPTED FILE-----") && one != other, "{one}");
        let error = |path, to| sealed(&root, request(path), to).unwrap_err().to_string();
        assert_eq!(error("/absent", to()), "/absent does not exist");
        assert_eq!(error("/sa.key", vec![]), "the bundle has no recipient");
    }

    #[test]
    fn opens_own_bundle() {
        let secret = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sa.key"), "hunter2").unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let bundle = sealed(&root, request("/sa.key"), vec![PUBLIC.parse().unwrap()]).unwrap();
        let opened = open(&bundle.bundle, &secret.parse::<Identity>().unwrap()).unwrap();
        assert_eq!((opened.kind.as_str(), opened.files["sa.key"].as_str()), ("k", "hunter2"));
    }
}
