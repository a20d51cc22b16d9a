//! Export of keys as a recovery bundle. The keys leave the host only encrypted to the given recipients.

use std::sync::Arc;

use agent_api::file::Kind;
use agent_api::{SealFilesReply, SealFilesRequest};
use formats::recovery::{Bundle, Recipient, RecipientError, seal_to};

use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::path_handle::{HostPath, Root};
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
    host.blocking(move |it| sealed(&it.root, request, &recipients)).await
}

fn sealed(
    root: &Root,
    request: SealFilesRequest,
    recipients: &[Recipient],
) -> Result<SealFilesReply, AgentError> {
    let mut files = Vec::new();
    for file in request.files {
        let content = if file.path.is_empty() {
            file.text
        } else {
            text(root, &HostPath::parse(&file.path)?)?
        };
        files.push((file.name, content));
    }
    let bundle = Bundle::new(request.kind, request.name, request.id, files);
    let plain = bundle.print().map_err(AgentError::failed("serialise the recovery bundle"))?;
    let bundle = seal_to(&plain, recipients);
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

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a directory of its own")]
mod tests {
    use agent_api::SealedFile;
    use formats::recovery::{Identity, open};

    use super::*;

    const PUBLIC: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

    fn request(path: &str) -> SealFilesRequest {
        let file = SealedFile {
            name: "sa.key".to_owned(),
            path: path.to_owned().into(),
            text: String::new(),
        };
        SealFilesRequest { files: vec![file], kind: "k".to_owned(), ..SealFilesRequest::default() }
    }

    #[test]
    fn seals_files_and_reports_missing() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sa.key"), "hunter2").unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let to: [Recipient; 1] = [PUBLIC.parse().unwrap()];
        let one = sealed(&root, request("/sa.key"), &to).unwrap().bundle;
        let other = sealed(&root, request("/sa.key"), &to).unwrap().bundle;
        assert!(one.starts_with("-----BEGIN AGE ENCRYPTED FILE-----") && one != other, "{one}");
        let error = |path: &str, to: &[Recipient]| {
            sealed(&root, request(path), to).unwrap_err().to_string()
        };
        assert_eq!(error("/absent", &to), "/absent does not exist");
        assert_eq!(error("/sa.key", &[]), "the bundle has no recipient");
    }

    #[test]
    fn opens_own_bundle() {
        let secret = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sa.key"), "hunter2").unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let bundle = sealed(&root, request("/sa.key"), &[PUBLIC.parse().unwrap()]).unwrap();
        let opened = open(&bundle.bundle, &secret.parse::<Identity>().unwrap()).unwrap();
        assert_eq!((opened.kind.as_str(), opened.files["sa.key"].as_str()), ("k", "hunter2"));
    }
}
