//! A certificate authority (CA), stored as a directory with a private key and a certificate.

use agent_api::file::Kind;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PublicKeyData as _,
};
use rustix::fs::{Mode, fsync, renameat};
use rustix::io::Errno;
use time::Duration;
use x509_parser::pem::Pem;

use super::{failed, key, subject};
use crate::error::AgentError;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::put::{Wanted, put, temporary_name};
use crate::host::files::{directory, observe, remove};

const KEY: &str = "ca.key";
const CERTIFICATE: &str = "ca.crt";
/// The maximum file size. A certificate has about 600 bytes.
const MAX_BYTES: u64 = 64 << 10;

/// A CA's private key and certificate. It does not implement `Debug`, so that the key cannot be printed.
pub(crate) struct Ca {
    pub(crate) key: KeyPair,
    /// The certificate in PEM.
    pub(crate) certificate: String,
    /// The certificate in DER.
    pub(super) der: Vec<u8>,
}

impl Ca {
    /// Loads the CA in `directory`. Returns `None` if neither the key nor the certificate exists.
    ///
    /// # Errors
    /// Fails if only one of the files exists, or if the certificate is for another key or is not a CA certificate.
    pub(crate) fn find(root: &Root, directory: &HostPath) -> Result<Option<Self>, AgentError> {
        let handle = |name: &str| root.find(&directory.join(name.as_ref()));
        let (Some(at_key), Some(at_certificate)) = (handle(KEY)?, handle(CERTIFICATE)?) else {
            return Ok(None);
        };
        let (seen, content) = observe::read(&at_certificate, MAX_BYTES)?;
        let is_certified = seen.kind() != Kind::Absent;
        match key::find(&at_key)? {
            None if !is_certified => Ok(None),
            Some(key) if is_certified => Self::join(key, &content).map(Some).ok_or_else(|| {
                AgentError::Refused(format!(
                    "{} is not a CA certificate that matches the key in its directory",
                    at_certificate.path()
                ))
            }),
            _ => Err(AgentError::Refused(format!(
                "the CA in {directory} is incomplete: its certificate or its key is missing"
            ))),
        }
    }

    /// Generates a self-signed CA that is valid for `days` days.
    pub(crate) fn generate(common_name: &str, days: u32, now: i64) -> Result<Self, AgentError> {
        if days == 0 {
            return Err(AgentError::Invalid(
                "the lifetime of a CA must be at least one day".to_owned(),
            ));
        }
        let mut params = CertificateParams::default();
        let now = subject::begin(&mut params, now)?;
        let ends = now.checked_add(Duration::days(days.into()));
        params.not_after = ends.ok_or_else(|| {
            AgentError::Invalid(format!("the lifetime of {days} days is out of range"))
        })?;
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, subject::name("common name", common_name)?);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = key::generate()?;
        let made = params.self_signed(&key).map_err(failed("self-sign the CA certificate"))?;
        Ok(Self { key, certificate: made.pem(), der: made.der().to_vec() })
    }

    /// Writes both files into a temporary directory and renames it, so that a reader sees either a complete CA or none. An empty
    /// directory at the path is replaced.
    ///
    /// # Errors
    /// Fails if the path is a non-empty directory or a file.
    pub(crate) fn put(&self, handle: &PathHandle) -> Result<(), AgentError> {
        let sibling = handle.sibling(&temporary_name(handle))?;
        // Remove the leftovers of a killed agent. No process has loaded that CA, so it has signed nothing.
        remove::remove(&sibling, true)?;
        let written = self.write(&sibling).and_then(|()| {
            renameat(sibling.parent(), sibling.name(), handle.parent(), handle.name()).map_err(
                |it| match it {
                    Errno::NOTEMPTY | Errno::EXIST | Errno::NOTDIR => AgentError::Refused(format!(
                        "{} already exists and does not contain a CA",
                        handle.path()
                    )),
                    error => handle.failed("move the new CA to")(error),
                },
            )
        });
        if let Err(error) = written {
            // Report the first error. A leftover temporary directory is harmless.
            let _ = remove::remove(&sibling, true);
            return Err(error);
        }
        fsync(handle.parent()).map_err(handle.failed("sync the parent directory of"))
    }

    fn write(&self, sibling: &PathHandle) -> Result<(), AgentError> {
        let owner = Owner::of_agent();
        let readable = Mode::RUSR | Mode::WUSR | Mode::RGRP | Mode::ROTH;
        let mode = readable | Mode::XUSR | Mode::XGRP | Mode::XOTH;
        directory::make(sibling, mode, owner)?;
        key::put(&sibling.below(KEY)?, &self.key, owner)?;
        let wanted = Wanted { content: self.certificate.as_bytes(), mode: readable, owner };
        put(&sibling.below(CERTIFICATE)?, wanted).map(drop)
    }

    /// Combines a key and a certificate. Returns `None` if they do not match or the certificate is not a CA certificate.
    fn join(key: KeyPair, certificate: &[u8]) -> Option<Self> {
        let blocks: Vec<_> = Pem::iter_from_buffer(certificate).collect::<Result<_, _>>().ok()?;
        let [block] = blocks.as_slice() else { return None };
        let parsed = block.parse_x509().ok()?;
        let is_one = parsed.is_ca() && parsed.public_key().raw == key.subject_public_key_info();
        let (certificate, der) =
            (String::from_utf8(certificate.to_vec()).ok()?, block.contents.clone());
        is_one.then_some(Self { key, certificate, der })
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use super::*;

    /// 2030-01-01.
    const NOW: i64 = 1_893_456_000_000_000_000;

    #[test]
    fn removes_leftovers_of_killed_agent() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/ca").unwrap();
        let handle = root.handle(&path).unwrap();
        let left = dir.path().join(temporary_name(&handle));
        fs::create_dir(&left).unwrap();
        fs::write(left.join(KEY), "half").unwrap();
        assert!(Ca::find(&root, &path).unwrap().is_none());

        let made = Ca::generate("etcd-prod", 3652, NOW).unwrap();
        made.put(&handle).unwrap();
        let found = Ca::find(&root, &path).unwrap().unwrap();
        assert!(found.der == made.der && found.certificate == made.certificate);
        let names = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().file_name());
        assert_eq!(names.collect::<Vec<_>>(), ["ca"]);
        // An existing CA is never overwritten.
        let another = Ca::generate("etcd-prod", 3652, NOW).unwrap();
        another.put(&handle).unwrap_err();
        assert!(Ca::find(&root, &path).unwrap().unwrap().der == made.der);
    }

    #[test]
    fn limits_lifetime() {
        for days in [0, 4_000_000, u32::MAX] {
            assert!(matches!(Ca::generate("a", days, NOW), Err(AgentError::Invalid(_))));
        }
        assert!(matches!(Ca::generate("", 1, NOW), Err(AgentError::Invalid(_))));
    }
}
