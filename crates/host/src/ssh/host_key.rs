//! Verification of SSH host keys against pinned keys, known_hosts files and certificate authorities. Pure.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use russh::Preferred;
use russh::keys::ssh_key::Fingerprint;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, EcdsaCurve, HashAlg, PublicKey, PublicKeyOrCertificate};

use super::known_hosts::{Key, KnownHosts, Name, Verdict, matches};
use super::{HostKeyPolicy, SYSTEM_KNOWN_HOSTS};

/// The host key types whose signatures can be verified. RSA is excluded because the `rsa` crate has an open advisory, RUSTSEC-2023-0071.
const KINDS: [Algorithm; 4] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 },
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP384 },
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP521 },
];

/// The keys and the policy against which a host's key is verified.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    pub(super) name: Name,
    /// The pinned key. If set, the known_hosts files are ignored, and no other key than this one and `previous` is accepted.
    pub(super) pin: Option<Key>,
    /// The key that is pinned for the host's previous address. It is accepted in addition to all other trusted keys.
    previous: Option<Key>,
    /// The entries of all known_hosts files, merged.
    known: KnownHosts,
    /// The entries of each known_hosts file, with its path.
    files: Vec<(PathBuf, KnownHosts)>,
    pub(super) policy: HostKeyPolicy,
}

/// The reason why a host key is not trusted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HostKeyError {
    #[error(
        "the host key {} is not known: {}, set `host_key = \"{}\"`, or accept it with `host_key_policy = \"accept-new\"`",
        shown.fingerprint(), way_to_store(file), shown.text()
    )]
    Unknown { shown: Key, file: PathBuf },
    #[error(
        "the host key does not match the pinned key: {} is pinned, but the host presented {}. If the machine has another \
         address now, correct `address`. If the machine was rebuilt, accept its new key with `host_key = \"{}\"`; otherwise the \
         connection may be intercepted",
        pinned.fingerprint(), shown.fingerprint(), shown.text()
    )]
    NotPinned { pinned: Key, shown: Key },
    #[error(
        "the host key has changed: {} has {}, but the host presented {}. If the machine was rebuilt, correct that \
         file or accept the new key with `host_key = \"{}\"`; otherwise the connection may be intercepted",
        file.display(), fingerprints(known), shown.fingerprint(), shown.text()
    )]
    Changed { known: Vec<Key>, shown: Key, file: PathBuf },
    #[error(
        "{} lists only other key types for this host: it has {}, but the host presented {}. Add the presented key, or accept it \
         with `host_key = \"{}\"`; the provider cannot verify RSA host keys",
        file.display(), fingerprints(known), shown.fingerprint(), shown.text()
    )]
    OtherKind { known: Vec<Key>, shown: Key, file: PathBuf },
    #[error("the host key {} is marked as revoked in {}", shown.fingerprint(), file.display())]
    Revoked { shown: Key, file: PathBuf },
    #[error(
        "the host certificate {id:?} cannot be trusted: {why}. To trust the key itself, set `host_key = \"{}\"`",
        shown.text()
    )]
    Certificate { id: String, why: &'static str, shown: Key },
    #[error("the host key has a type that cannot be encoded")]
    Unwritable,
}

/// Returns the advice on storing a key in a known_hosts file.
fn way_to_store(file: &Path) -> String {
    if file == Path::new("/dev/null") {
        return "name a `known_hosts_file` that has it, because /dev/null keeps no keys".to_owned();
    }
    format!("add it to {}", file.display())
}

/// Returns true if host keys of this type can be verified.
fn is_checked(algorithm: &str) -> bool {
    KINDS.iter().any(|it| it.as_str() == algorithm)
}

fn fingerprints(keys: &[Key]) -> String {
    keys.iter().map(Key::fingerprint).collect::<Vec<_>>().join(", ")
}

impl Trust {
    /// Creates the verifier's state. `files` holds the path and the content of each known_hosts file.
    pub(super) fn new(
        name: Name,
        pin: Option<Key>,
        files: Vec<(PathBuf, String)>,
        policy: HostKeyPolicy,
    ) -> Self {
        let parse = |(path, text): (PathBuf, String)| {
            let known = KnownHosts::parse(&text);
            // With accept-new, entries of the system-wide file that cannot be compared with the host's key must not cause a refusal.
            let is_lax =
                policy == HostKeyPolicy::AcceptNew && path == Path::new(SYSTEM_KNOWN_HOSTS);
            (path, if is_lax { known.comparable(is_checked) } else { known })
        };
        let files: Vec<_> = files.into_iter().map(parse).collect();
        let known = KnownHosts::joined(files.iter().map(|(_, known)| known));
        Self { name, pin, previous: None, known, files, policy }
    }

    /// Also accepts the key that is pinned for the host's previous address, unless a known_hosts file revokes it.
    pub(super) fn with_previous(self, previous: Option<Key>) -> Self {
        let previous = previous.filter(|it| !self.known.is_revoked(&self.name, it));
        Self { previous, ..self }
    }

    /// Returns the file that revokes or contradicts the key, or else the first file.
    fn file(&self, shown: &Key) -> PathBuf {
        let objects = |known: &KnownHosts| {
            matches!(known.verdict(&self.name, shown), Verdict::Revoked | Verdict::Differs(_))
        };
        let found = self.files.iter().find(|(_, known)| objects(known)).or(self.files.first());
        found.map(|(path, _)| path.clone()).unwrap_or_default()
    }

    /// Sets the host key algorithms to negotiate. The types of the host's known keys come first, in the order of the files. Certificates
    /// are requested if a CA is trusted for the host.
    pub(super) fn ask(&self, mut preferred: Preferred) -> Preferred {
        let mut known = match &self.pin {
            Some(pin) => vec![vec![pin.algorithm()]],
            None => self.files.iter().map(|(_, known)| known.algorithms(&self.name)).collect(),
        };
        known.push(self.previous.iter().map(Key::algorithm).collect());
        let mut kinds = KINDS.to_vec();
        kinds.sort_by_key(|kind| {
            let found = known.iter().position(|it| it.contains(&kind.as_str()));
            found.unwrap_or(known.len())
        });
        preferred.key = Cow::Owned(kinds);
        if self.pin.is_none() && !self.known.cas(&self.name).is_empty() {
            preferred.host_key_certificates = Cow::Borrowed(&KINDS);
        }
        preferred
    }

    /// Verifies the key or certificate that the host presented, and returns the key if it is trusted. `now` is in seconds since 1970.
    pub(super) fn judge(
        &self,
        proved: &PublicKeyOrCertificate,
        now: u64,
    ) -> Result<Key, HostKeyError> {
        let blob = proved.public_key().to_bytes().map_err(|_| HostKeyError::Unwritable)?;
        let shown = Key::from_blob(blob).ok_or(HostKeyError::Unwritable)?;
        if self.previous.as_ref() == Some(&shown) {
            return Ok(shown);
        }
        if let Some(pin) = &self.pin {
            if *pin == shown {
                return Ok(shown);
            }
            return Err(HostKeyError::NotPinned { pinned: pin.clone(), shown });
        }
        let verdict = self.known.verdict(&self.name, &shown);
        if verdict == Verdict::Revoked {
            return Err(HostKeyError::Revoked { file: self.file(&shown), shown });
        }
        // The certificate of a known key need not be valid, because the host could present the key without it.
        if let Some(certificate) = proved.certificate().filter(|_| verdict != Verdict::Known) {
            return match self.verify_certificate(certificate, now) {
                Ok(()) => Ok(shown),
                Err(why) => {
                    let id = certificate.key_id().to_owned();
                    Err(HostKeyError::Certificate { id, why, shown })
                }
            };
        }
        match verdict {
            Verdict::Known => Ok(shown),
            Verdict::Unknown if self.policy == HostKeyPolicy::AcceptNew => Ok(shown),
            Verdict::Unknown | Verdict::Revoked => {
                Err(HostKeyError::Unknown { file: self.file(&shown), shown })
            }
            Verdict::Differs(known) => {
                let known: Vec<_> = known.into_iter().cloned().collect();
                let file = self.file(&shown);
                if known.iter().any(|it| it.algorithm() == shown.algorithm()) {
                    return Err(HostKeyError::Changed { known, shown, file });
                }
                Err(HostKeyError::OtherKind { known, shown, file })
            }
        }
    }

    /// Returns true if the key is trusted whether or not the host presents it with a certificate.
    pub(super) fn accepts(&self, key: &Key) -> bool {
        if let Some(pin) = &self.pin {
            return pin == key;
        }
        let verdict = self.known.verdict(&self.name, key);
        let accepts_new =
            self.policy == HostKeyPolicy::AcceptNew && self.known.cas(&self.name).is_empty();
        verdict == Verdict::Known || verdict == Verdict::Unknown && accepts_new
    }

    /// Checks a host certificate as OpenSSH does, according to its PROTOCOL.certkeys.
    fn verify_certificate(&self, certificate: &Certificate, now: u64) -> Result<(), &'static str> {
        let signer = PublicKey::from(certificate.signature_key().clone()).to_bytes();
        let signer = signer.ok().and_then(Key::from_blob).ok_or("its signer cannot be read")?;
        if certificate.cert_type() != CertType::Host {
            return Err("it is not a host certificate");
        }
        if self.known.is_revoked(&self.name, &signer) {
            return Err("its signer is revoked");
        }
        if !self.known.cas(&self.name).contains(&&signer) {
            return Err("its signer is not among the CAs for this host");
        }
        let names = certificate.valid_principals();
        let is_named = |it: &String| matches(&it.to_ascii_lowercase(), self.name.host());
        if !names.is_empty() && !names.iter().any(is_named) {
            return Err("it was issued for other hosts");
        }
        if certificate.critical_options().iter().next().is_some() {
            return Err("it has unsupported critical options");
        }
        if now < certificate.valid_after() || certificate.valid_before() <= now {
            return Err("it has expired or is not valid yet");
        }
        let signer: [Fingerprint; 1] = [certificate.signature_key().fingerprint(HashAlg::Sha256)];
        certificate
            .validate_at(now, &signer)
            .map_err(|_| "its signature is invalid or uses RSA, which is not supported")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The private keys of these test keys were discarded.
    const A: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINlYVhx+CToGrQJH4H/XBXtQ+YOdZnMNrrCt9F8nOzjy";
    const B: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIE43RZBLLyT/6L1e5n2V1OYocWF3OrACecPNqfke9+Bg";
    const E: &str = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBN4JZM+gvtaCK9j4bqR3a8+lhdRBGDIJ1g97ZbNWKGv2LoSjqZPrQhf9blLwzYMge0aUbsJOt7M/jktxeokhNA0=";
    const CA: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAICe/uD21QgFb4JFYPGxjFb5pss8TBAGWTlbLin3NO8iY";
    /// Signed by `CA` for `h`, `*.example.com`, from 2001 to 2101, with the key `A`.
    const CERTIFICATE: &str = "ssh-ed25519-cert-v01@openssh.com AAAAIHNzaC1lZDI1NTE5LWNlcnQtdjAxQG9wZW5zc2guY29tAAAAIE3ZdcYGtbnWiD0qd5a0gFm5Z0GZbC0jskzBSp1fu6umAAAAINlYVhx+CToGrQJH4H/XBXtQ+YOdZnMNrrCt9F8nOzjyAAAAAAAAAAAAAAACAAAABGhvc3QAAAAWAAAAAWgAAAANKi5leGFtcGxlLmNvbQAAAAA6T8iAAAAAAPZnioAAAAAAAAAAAAAAAAAAAAAzAAAAC3NzaC1lZDI1NTE5AAAAICe/uD21QgFb4JFYPGxjFb5pss8TBAGWTlbLin3NO8iYAAAAUwAAAAtzc2gtZWQyNTUxOQAAAEDuu9OONa+b8DHkTwUUWiSHKwUGK1yWx0StPdYhoY0xtqbSNxwoz3AUmj7gK54saIN8tJ6G1S0FYcyFZTmpOdwD";
    /// A user certificate for the same key, from the same CA.
    const USER: &str = "ssh-ed25519-cert-v01@openssh.com AAAAIHNzaC1lZDI1NTE5LWNlcnQtdjAxQG9wZW5zc2guY29tAAAAICtIv1ynoEfndyzvyHBQdZ++FpKxPkCbjgr7A9NT9uJ6AAAAINlYVhx+CToGrQJH4H/XBXtQ+YOdZnMNrrCt9F8nOzjyAAAAAAAAAAAAAAABAAAABHVzZXIAAAAFAAAAAWgAAAAAOk/IgAAAAAD2Z4qAAAAAAAAAAIIAAAAVcGVybWl0LVgxMS1mb3J3YXJkaW5nAAAAAAAAABdwZXJtaXQtYWdlbnQtZm9yd2FyZGluZwAAAAAAAAAWcGVybWl0LXBvcnQtZm9yd2FyZGluZwAAAAAAAAAKcGVybWl0LXB0eQAAAAAAAAAOcGVybWl0LXVzZXItcmMAAAAAAAAAAAAAADMAAAALc3NoLWVkMjU1MTkAAAAgJ7+4PbVCAVvgkVg8bGMVvmmyzxMEAZZOVsuKfc07yJgAAABTAAAAC3NzaC1lZDI1NTE5AAAAQPnrZcnABIRmIAmr5h9IcjYvRHW2d+6viQep3QBypfWulFTnmIqQLfQvrnr8mB70elxy+SoPGRrfZI2iGCq1hwU=";

    const NOW: u64 = 2_000_000_000;

    fn trust(host: &str, pin: Option<&str>, known: &str, policy: HostKeyPolicy) -> Trust {
        let pin = pin.map(|it| Key::parse(it).unwrap());
        let files = vec![("/known".into(), known.to_owned()), ("/system".into(), String::new())];
        Trust::new(Name::new(host, 22), pin, files, policy)
    }

    fn shown(text: &str) -> PublicKeyOrCertificate {
        match Certificate::from_openssh(text) {
            Ok(certificate) => certificate.into(),
            Err(_) => PublicKey::from_openssh(text).unwrap().into(),
        }
    }

    #[test]
    fn does_not_advise_adding_key_to_dev_null() {
        let files = vec![("/dev/null".into(), String::new())];
        let trust = Trust::new(Name::new("h", 22), None, files, HostKeyPolicy::Strict);
        check(&trust, A, 0, "name a `known_hosts_file` that has it");
    }

    fn check(trust: &Trust, proved: &str, now: u64, expected: &str) {
        let judged = trust.judge(&shown(proved), now);
        let text = judged.as_ref().map_or_else(ToString::to_string, |_| "trusted".to_owned());
        assert!(text.contains(expected), "{text}");
        if expected == "trusted" {
            let plain = if proved == CERTIFICATE { A } else { proved };
            assert_eq!(judged.unwrap().text(), plain);
        }
    }

    #[test]
    fn accepts_key_of_other_connection_only_if_trusted() {
        use HostKeyPolicy::{AcceptNew, Strict};

        for (pin, known, policy, expected) in [
            (Some(A), String::new(), Strict, true),
            (Some(B), format!("h {A}"), AcceptNew, false),
            (None, format!("h {A}"), Strict, true),
            (None, String::new(), Strict, false),
            (None, String::new(), AcceptNew, true),
            (None, format!("h {B}"), AcceptNew, false),
            (None, format!("@revoked h {A}"), AcceptNew, false),
            (None, format!("@cert-authority h {CA}"), AcceptNew, false),
        ] {
            let is_accepted = trust("h", pin, &known, policy).accepts(&Key::parse(A).unwrap());
            assert_eq!(is_accepted, expected, "{pin:?} {known} {policy:?}");
        }
    }

    #[test]
    fn trusts_only_known_key() {
        let strict = |pin, known: &str| trust("h", pin, known, HostKeyPolicy::Strict);
        let known_a = format!("h {A}");
        check(&strict(None, &known_a), A, NOW, "trusted");
        check(
            &strict(None, ""),
            A,
            NOW,
            "is not known: add it to /known, set `host_key = \"ssh-ed25519 ",
        );
        check(
            &strict(None, &known_a),
            B,
            NOW,
            "the host key has changed: /known has ssh-ed25519 SHA256:",
        );
        check(&strict(None, &known_a), E, NOW, "lists only other key types");
        check(&strict(None, &format!("@revoked * {A}\n{known_a}")), A, NOW, "is marked as revoked");
        check(&strict(Some(A), ""), A, NOW, "trusted");
        check(&strict(Some(B), &known_a), A, NOW, "does not match the pinned key");
        check(&strict(Some(B), &known_a), B, NOW, "trusted");
    }

    #[test]
    fn accepts_key_of_previous_address() {
        let moved = |pin, known: &str| {
            trust("h", pin, known, HostKeyPolicy::Strict).with_previous(Key::parse(A))
        };
        let known_b = format!("h {B}");
        for trust in [moved(Some(B), ""), moved(None, &known_b)] {
            check(&trust, A, NOW, "trusted");
            check(&trust, B, NOW, "trusted");
        }
        check(&moved(None, ""), A, NOW, "trusted");
        check(&moved(None, ""), B, NOW, "is not known");
        check(&moved(Some(B), ""), E, NOW, "does not match the pinned key");
        check(&moved(None, &format!("@revoked * {A}")), A, NOW, "is marked as revoked");
        let ecdsa = trust("h", None, "", HostKeyPolicy::Strict).with_previous(Key::parse(E));
        assert_eq!(ecdsa.ask(Preferred::DEFAULT).key[0].as_str(), "ecdsa-sha2-nistp256");
    }

    fn by_files(user: &str, system: &str, policy: HostKeyPolicy) -> Trust {
        let files =
            vec![("/user".into(), user.to_owned()), (SYSTEM_KNOWN_HOSTS.into(), system.to_owned())];
        Trust::new(Name::new("h", 22), None, files, policy)
    }

    #[test]
    fn reads_every_known_hosts_file() {
        let trust = |user: &str, system: &str| by_files(user, system, HostKeyPolicy::Strict);
        let knows = |key: &str| format!("h {key}");
        check(&trust("", &knows(A)), A, NOW, "trusted");
        check(&trust(&knows(A), &knows(B)), A, NOW, "trusted");
        check(&trust(&knows(B), &knows(A)), A, NOW, "trusted");
        check(&trust("g x", ""), A, NOW, "add it to /user");
        check(&trust("", &knows(B)), A, NOW, "has changed: /etc/ssh/ssh_known_hosts has");
        check(&trust(&knows(A), &format!("@revoked * {A}")), A, NOW, "as revoked in /etc/ssh/");
    }

    /// Reading the system-wide file must not break configurations that work without it.
    #[test]
    fn system_file_refuses_no_accepted_host() {
        let lax = |system: &str| by_files("", system, HostKeyPolicy::AcceptNew);
        check(&lax("h ssh-rsa AAAAB3NzaC1yc2EB"), A, NOW, "trusted");
        check(&lax(&format!("h {B}")), A, NOW, "the host key has changed");
        check(&lax(&format!("@revoked * {A}")), A, NOW, "is marked as revoked");
        let ca = format!("@cert-authority * {CA}");
        assert_eq!(lax(&ca).ask(Preferred::DEFAULT).host_key_certificates.len(), 0);

        let known = |user: &str, system: &str| {
            by_files(&format!("h {user}"), system, HostKeyPolicy::Strict)
        };
        // The certificate is signed by a CA other than the one in the system-wide file.
        check(&known(A, &format!("@cert-authority * {B}")), CERTIFICATE, NOW, "trusted");
        // The system-wide file has an outdated key of a type that would otherwise be negotiated first.
        let asked = known(E, &format!("h {B}")).ask(Preferred::DEFAULT);
        assert_eq!(asked.key[0].as_str(), "ecdsa-sha2-nistp256");
    }

    #[test]
    fn prints_both_fingerprints_of_changed_key() {
        let text = trust("h", None, &format!("h {A}"), HostKeyPolicy::AcceptNew)
            .judge(&shown(B), NOW)
            .unwrap_err()
            .to_string();
        for key in [A, B] {
            assert!(text.contains(&Key::parse(key).unwrap().fingerprint()), "{text}");
        }
    }

    #[test]
    fn accepts_new_key_once() {
        let lax = |known: &str| trust("h", None, known, HostKeyPolicy::AcceptNew);
        check(&lax(""), A, NOW, "trusted");
        check(&lax(&format!("h {B}")), A, NOW, "the host key has changed");
        check(&lax(&format!("h {E}")), A, NOW, "lists only other key types");
        check(&lax(&format!("@revoked h {A}")), A, NOW, "revoked");
    }

    #[test]
    fn verifies_host_certificate() {
        let of = |host, known: &str| trust(host, None, known, HostKeyPolicy::AcceptNew);
        let ca = format!("@cert-authority * {CA}");
        check(&of("h", &ca), CERTIFICATE, NOW, "trusted");
        check(&of("a.example.com", &ca), CERTIFICATE, NOW, "trusted");
        check(&of("g", &ca), CERTIFICATE, NOW, "it was issued for other hosts");
        check(&of("h", &ca), USER, NOW, "it is not a host certificate");
        check(&of("h", &ca), CERTIFICATE, 0, "it has expired or is not valid yet");
        check(&of("h", &ca), CERTIFICATE, u64::MAX, "it has expired or is not valid yet");
        check(&of("h", ""), CERTIFICATE, NOW, "its signer is not among the CAs");
        check(&of("h", &format!("@cert-authority g {CA}")), CERTIFICATE, NOW, "not among the CAs");
        check(&of("h", &format!("h {CA}")), CERTIFICATE, NOW, "not among the CAs");
        check(&of("h", &format!("{ca}\n@revoked * {CA}")), CERTIFICATE, NOW, "signer is revoked");
        check(&of("h", &format!("{ca}\n@revoked * {A}")), CERTIFICATE, NOW, "marked as revoked");
    }

    #[test]
    fn prefers_known_key_types() {
        let asked = |pin: Option<&str>, known: &str| {
            let asked = trust("h", pin, known, HostKeyPolicy::Strict).ask(Preferred::DEFAULT);
            let names: Vec<_> = asked.key.iter().map(Algorithm::to_string).collect();
            assert_eq!(names.len(), KINDS.len());
            (names[0].clone(), asked.host_key_certificates.len())
        };
        let (ed25519, ecdsa) = ("ssh-ed25519".to_owned(), "ecdsa-sha2-nistp256".to_owned());
        assert_eq!(asked(None, ""), (ed25519.clone(), 0));
        assert_eq!(asked(None, &format!("h {E}")), (ecdsa.clone(), 0));
        assert_eq!(asked(Some(E), &format!("h {A}")), (ecdsa, 0));
        assert_eq!(asked(None, &format!("@cert-authority h {CA}")), (ed25519.clone(), KINDS.len()));
        assert_eq!(asked(Some(A), &format!("@cert-authority h {CA}")), (ed25519, 0));
    }
}
