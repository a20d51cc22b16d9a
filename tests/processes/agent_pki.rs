//! Keys, CAs and certificates on real agents, requested and checked with the provider's own code.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use harness::agents::{agent, agents_made_of};
use host::messages::key::Kind;
use host::messages::{FactsRequest, SignRequest, Subject};
use host::{File, Host, HostError, Hosts, Locked, Target, Transport, WaitPolicy};
use planner::pki::{Certificate, Profile, Reason, Usage, due};
use tempfile::TempDir;
use testkit::hosts::FakeHost;
use time::{Duration, OffsetDateTime};

const CA: &str = "/pki/ca";
const NAMES: [&str; 3] = ["etcd-a.example.test", "10.0.0.1", "fd00::1"];

/// A local host in a temporary directory, with its lock held.
struct Lab {
    root: TempDir,
    locked: Locked,
}

impl Lab {
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("pki")).unwrap();
        let locked = lock(root.path()).await;
        Self { root, locked }
    }

    fn path(&self, path: &str) -> std::path::PathBuf {
        self.root.path().join(path.trim_start_matches('/'))
    }

    async fn ca(&self) -> Certificate {
        let made = self.locked.make_ca(CA, "etcd-prod", 3652).await.unwrap();
        Certificate::parse(made.certificate.as_bytes()).unwrap()
    }

    /// Generates a key at the path `key` if there is none, and signs a certificate for it with this host's CA.
    async fn issue_certificates(
        &self,
        key: &str,
        change: impl Fn(&mut SignRequest),
    ) -> Result<Certificate, HostError> {
        self.locked.make_key(key, ("", "")).await?;
        let csr = self.locked.make_csr(key, subject()).await?;
        let mut request = request(csr);
        change(&mut request);
        let pem = self.locked.sign(request).await?;
        Ok(Certificate::parse(pem.as_bytes()).unwrap())
    }
}

async fn lock(root: &Path) -> Locked {
    let agent = Some(agents_made_of(agent()));
    let hosts = Hosts::new("anna@desk".to_owned(), agent);
    let transport = Transport::Local { root: root.to_owned() };
    let target = Target { name: "a".parse().unwrap(), transport };
    hosts.connect(&target, WaitPolicy::Once).await.unwrap().lock("etcd", 0).await.unwrap()
}

fn subject() -> Subject {
    Subject {
        common_name: "etcd-a".to_owned(),
        organization: "ha".to_owned(),
        dns_names: vec![NAMES[0].to_owned()],
        addresses: NAMES[1..].iter().map(|&it| it.to_owned()).collect(),
    }
}

fn request(csr: String) -> SignRequest {
    SignRequest {
        ca: CA.to_owned().into(),
        csr,
        subject: Some(subject()),
        server: true,
        client: true,
        lifetime: 8760 * 3600,
        ..SignRequest::default()
    }
}

fn profile() -> Profile {
    let usages = [Usage::Server, Usage::Client];
    Profile::new(("etcd-a", Some("ha")), NAMES, usages, Duration::hours(8760)).unwrap()
}

fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

async fn key_of(host: &Host, path: &str) -> (Kind, Vec<u8>) {
    let request = FactsRequest { keys: vec![path.to_owned().into()], ..FactsRequest::default() };
    let key = host.facts(request).await.unwrap().keys[0].clone();
    (key.kind(), key.public_key.to_vec())
}

fn refusal<T: std::fmt::Debug>(done: Result<T, HostError>) -> String {
    match done.unwrap_err() {
        HostError::Failed { reason, .. } => reason,
        other => panic!("{other}"),
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

#[tokio::test]
async fn creates_key_once() {
    let lab = Lab::new().await;
    assert_eq!(key_of(&lab.locked, "/pki/a.key").await, (Kind::Absent, vec![]));
    let made = lab.locked.make_key("/pki/a.key", ("", "")).await.unwrap();
    assert!(made.changed && made.public_key.len() == 32);
    let file = lab.path("/pki/a.key");
    let (content, inode) = (fs::read(&file).unwrap(), fs::metadata(&file).unwrap().ino());
    assert_eq!(mode(&file), 0o600);
    let again = lab.locked.make_key("/pki/a.key", ("", "")).await.unwrap();
    assert!(!again.changed && again.public_key == made.public_key);
    assert_eq!(fs::metadata(&file).unwrap().ino(), inode);
    assert_eq!(key_of(&lab.locked, "/pki/a.key").await, (Kind::Key, made.public_key.to_vec()));

    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(lab.locked.make_key("/pki/a.key", ("", "")).await.unwrap().changed);
    assert_eq!((mode(&file), fs::read(&file).unwrap()), (0o600, content));
    let other = lab.locked.make_key("/pki/b.key", ("", "")).await.unwrap();
    assert_ne!(other.public_key, made.public_key);
}

#[tokio::test]
async fn keeps_invalid_key_secret() {
    let lab = Lab::new().await;
    let rsa = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n";
    for text in ["", "canary", rsa] {
        fs::write(lab.path("/pki/a.key"), text).unwrap();
        let printed = refusal(lab.locked.make_key("/pki/a.key", ("", "")).await);
        assert_eq!(printed, "/pki/a.key is not an ECDSA P-256 private key in PKCS#8 PEM format");
        refusal(lab.locked.make_csr("/pki/a.key", subject()).await);
        assert_eq!(key_of(&lab.locked, "/pki/a.key").await.0, Kind::StateUnknown);
        assert_eq!(fs::read_to_string(lab.path("/pki/a.key")).unwrap(), text);
    }
    let printed = refusal(lab.locked.make_csr("/pki/none.key", subject()).await);
    assert_eq!(printed, "the key /pki/none.key does not exist");
}

#[tokio::test]
async fn creates_complete_ca() {
    let lab = Lab::new().await;
    let first = lab.ca().await;
    assert!(first.is_ca && first.is_signed_by(&first) && first.subject_key_id.is_some());
    assert_eq!(first.common_names, ["etcd-prod"]);
    assert!(first.serial.len() == 16);
    let before = now() - first.not_before;
    assert!(before >= Duration::minutes(5) && before < Duration::minutes(6), "{before}");
    assert_eq!((first.not_after - first.not_before).whole_days(), 3652);
    assert_eq!(mode(&lab.path("/pki/ca")), 0o755);
    assert_eq!(mode(&lab.path("/pki/ca/ca.key")), 0o600);
    assert_eq!(mode(&lab.path("/pki/ca/ca.crt")), 0o644);
    assert_eq!(lab.ca().await, first);
    let names: Vec<_> =
        fs::read_dir(lab.path("/pki")).unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(names, ["ca"]);

    // An existing empty directory is replaced by the new CA.
    fs::remove_dir_all(lab.path("/pki/ca")).unwrap();
    fs::create_dir(lab.path("/pki/ca")).unwrap();
    let second = lab.ca().await;
    assert!(second.public_key != first.public_key && second.serial != first.serial);
}

#[tokio::test]
async fn refuses_half_or_foreign_ca() {
    let lab = Lab::new().await;
    lab.ca().await;
    let files = ["/pki/ca/ca.key", "/pki/ca/ca.crt"].map(|it| lab.path(it));
    let whole = files.each_ref().map(|it| fs::read(it).unwrap());
    let printed = async || {
        let made = refusal(lab.locked.make_ca(CA, "etcd-prod", 3652).await);
        let signed = refusal(lab.issue_certificates("/pki/a.key", |_| ()).await);
        (made, signed)
    };
    for (file, content) in files.iter().zip(&whole) {
        fs::remove_file(file).unwrap();
        let half = "the CA in /pki/ca is incomplete: its certificate or its key is missing";
        assert_eq!(printed().await, (half.to_owned(), half.to_owned()));
        fs::write(file, content).unwrap();
    }
    // First a leaf certificate replaces the CA certificate, then an unrelated key replaces the CA key.
    let leaf = lab.issue_certificates("/pki/a.key", |_| ()).await.unwrap();
    fs::write(&files[1], leaf.pem()).unwrap();
    let mismatch = "/pki/ca/ca.crt is not a CA certificate that matches the key in its directory";
    assert_eq!(printed().await.0, mismatch);
    fs::write(&files[1], &whole[1]).unwrap();
    fs::copy(lab.path("/pki/a.key"), &files[0]).unwrap();
    assert_eq!(printed().await.1, mismatch);

    for file in &files {
        fs::remove_file(file).unwrap();
    }
    fs::write(lab.path("/pki/ca/precious"), "precious").unwrap();
    assert_eq!(printed().await.0, "/pki/ca already exists and does not contain a CA");
    assert!(lab.path("/pki/ca/precious").exists());
    let mut names: Vec<_> =
        fs::read_dir(lab.path("/pki")).unwrap().map(|it| it.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["a.key", "ca"]);
}

#[tokio::test]
async fn signs_requested_certificate() {
    let lab = Lab::new().await;
    let ca = lab.ca().await;
    let first = lab.issue_certificates("/pki/a.key", |_| ()).await.unwrap();
    let key = key_of(&lab.locked, "/pki/a.key").await.1.try_into().unwrap();
    assert_eq!(due(&profile(), Some(&first), &ca, &key, now()), None);
    assert_eq!(first.authority_key_id, ca.subject_key_id);
    // A renewal keeps the key, but gets a new serial number.
    let second = lab.issue_certificates("/pki/a.key", |_| ()).await.unwrap();
    assert!(second.public_key == first.public_key && second.serial != first.serial);

    let other = lab.issue_certificates("/pki/b.key", |_| ()).await.unwrap();
    let reason = due(&profile(), Some(&other), &ca, &key, now());
    assert_eq!(reason, Some(Reason::OtherKey));
    // The subject comes from the signing request; the one in the CSR is ignored.
    let change = |it: &mut SignRequest| {
        it.subject = Some(Subject { common_name: "x".to_owned(), ..Subject::default() });
        it.client = false;
    };
    let plain = lab.issue_certificates("/pki/a.key", change).await.unwrap();
    assert_eq!(
        (plain.common_names.as_slice(), plain.organizations.len()),
        (["x".to_owned()].as_slice(), 0)
    );
    assert!(plain.dns_names.is_empty() && plain.addresses.is_empty());
    assert!(plain.usages.iter().eq(&[Usage::Server]) && !plain.is_ca);
    let long = lab.issue_certificates("/pki/a.key", |it| it.lifetime = u32::MAX).await.unwrap();
    assert_eq!(long.not_after, ca.not_after);
}

#[tokio::test]
async fn refuses_unsafe_request() {
    let lab = Lab::new().await;
    lab.ca().await;
    let check = async |change: &dyn Fn(&mut SignRequest), expected: &str| {
        assert_eq!(refusal(lab.issue_certificates("/pki/a.key", change).await), expected);
    };
    let named =
        |change: fn(&mut Subject)| move |it: &mut SignRequest| change(it.subject.as_mut().unwrap());
    check(
        &|it| (it.client, it.server) = (false, false),
        "a certificate must be for a server, a client or both",
    )
    .await;
    check(&|it| it.lifetime = 0, "the lifetime of a certificate must be at least one second").await;
    check(&|it| it.subject = None, "the request has no subject").await;
    check(&|it| it.ca = "/none".into(), "there is no CA in /none").await;
    check(&named(|it| it.dns_names = vec!["a b".to_owned()]), "\"a b\" is not a DNS name").await;
    check(&named(|it| it.addresses = vec!["a".to_owned()]), "\"a\" is not an IP address").await;
    let no_csr = "the CSR is not a valid request for an ECDSA P-256 key";
    check(&|it| it.csr = String::new(), no_csr).await;
    check(&|it| it.csr = it.csr.replacen("\nM", "\nX", 1), no_csr).await;
    // Corrupts the end of the CSR's signature.
    let forge = |it: &mut SignRequest| {
        let end = it.csr.find("-----END").unwrap() - 6;
        let sign = if it.csr.as_bytes()[end] == b'A' { "B" } else { "A" };
        it.csr.replace_range(end..=end, sign);
    };
    check(&forge, no_csr).await;
    let of_rsa = include_str!("../fixtures/pki/rsa.csr");
    check(&|it| it.csr = of_rsa.to_owned(), no_csr).await;
}

#[tokio::test]
async fn issues_day_certificate_without_lock() {
    let lab = Lab::new().await;
    let ca = lab.ca().await;
    lab.locked.make_key("/pki/a.key", ("", "")).await.unwrap();
    let csr = lab.locked.make_csr("/pki/a.key", subject()).await.unwrap();
    let host: &Host = &lab.locked;
    let before = tree(lab.root.path());
    let asked = |change: fn(&mut SignRequest)| {
        let mut request =
            SignRequest { server: false, lifetime: 24 * 3600, ..request(csr.clone()) };
        change(&mut request);
        host.sign_for_client(request)
    };
    let signed = Certificate::parse(asked(|_| ()).await.unwrap().as_bytes()).unwrap();
    assert!(signed.is_signed_by(&ca) && signed.usages.iter().eq(&[Usage::Client]));
    for change in [
        (|it| it.lifetime += 1) as fn(&mut SignRequest),
        |it| it.server = true,
        |it| (it.client, it.server) = (false, true),
    ] {
        assert_eq!(
            refusal(asked(change).await),
            "a call that changes the host must name the lock that it holds"
        );
    }
    assert!(tree(lab.root.path()) == before);
}

/// Lists every entry under the directory, recursively, with its content and modification time.
fn tree(at: &Path) -> Vec<(std::path::PathBuf, Vec<u8>, SystemTime)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(at).unwrap() {
        let (path, metadata) = entry.map(|it| (it.path(), it.metadata().unwrap())).unwrap();
        let content = if metadata.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        if metadata.is_dir() {
            found.extend(tree(&path));
        }
        found.push((path, content, metadata.modified().unwrap()));
    }
    found.sort();
    found
}

#[tokio::test]
async fn journals_without_keys() {
    let lab = Lab::new().await;
    lab.ca().await;
    lab.issue_certificates("/pki/a.key", |_| ()).await.unwrap();
    let reported: Vec<_> =
        lab.locked.journal_entries(0).await.unwrap().into_iter().map(|it| it.what).collect();
    let expected = [
        "make a CA in /pki/ca",
        "make the key /pki/a.key",
        "sign a certificate for \"etcd-a\" with /pki/ca",
    ];
    assert_eq!(reported, expected.map(|it| [it; 2]).concat());
    for key in ["/pki/ca/ca.key", "/pki/a.key"] {
        let key = fs::read_to_string(lab.path(key)).unwrap();
        let secret = key.lines().nth(1).unwrap();
        let journal = fs::read(lab.path("/var/lib/ha-agent/journal/entries")).unwrap();
        assert!(!String::from_utf8_lossy(&journal).contains(&secret[20..]));
    }
}

#[tokio::test]
async fn copies_ca_to_other_host() {
    let (here, there) = (Lab::new().await, Lab::new().await);
    let ca = here.ca().await;
    there.locked.make_directory(CA, 0o755, ("", ""), true).await.unwrap();
    for (name, mode) in [("ca.key", 0o600), ("ca.crt", 0o644)] {
        let path = format!("{CA}/{name}");
        let content = here.locked.read(&path, 0).await.unwrap().content.to_vec();
        let file = File { path, content, mode, ..File::default() };
        assert!(there.locked.put(file).await.unwrap());
    }
    assert_eq!(there.ca().await, ca);
    assert!(there.issue_certificates("/pki/a.key", |_| ()).await.unwrap().is_signed_by(&ca));
}

/// Checks that the fake host handles keys and certificates like the real agent. The tests of planners and actions rely on that.
#[tokio::test]
async fn matches_fake_host() {
    let hosts = Hosts::new("anna@desk".to_owned(), None);
    let target = Target {
        name: "a".parse().unwrap(),
        transport: Transport::Custom(std::sync::Arc::new(FakeHost::new("a"))),
    };
    let host = hosts.connect(&target, WaitPolicy::Once).await.unwrap();
    let locked = host.lock("etcd", 0).await.unwrap();
    let made = locked.make_ca(CA, "etcd-prod", 3652).await.unwrap();
    assert!(made.changed);
    assert!(!locked.make_ca(CA, "etcd-prod", 3652).await.unwrap().changed);
    let ca = Certificate::parse(made.certificate.as_bytes()).unwrap();
    assert!(locked.make_key("/a.key", ("", "")).await.unwrap().changed);
    assert!(!locked.make_key("/a.key", ("", "")).await.unwrap().changed);
    let csr = locked.make_csr("/a.key", subject()).await.unwrap();
    let leaf = Certificate::parse(locked.sign(request(csr)).await.unwrap().as_bytes()).unwrap();
    let key = key_of(&locked, "/a.key").await.1.try_into().unwrap();
    assert_eq!(due(&profile(), Some(&leaf), &ca, &key, now()), None);
    assert_eq!(key_of(&locked, "/none").await.0, Kind::Absent);
    assert_eq!(key_of(&locked, "/pki/ca/ca.crt").await.0, Kind::StateUnknown);
}

/// Verifies the certificates with OpenSSL, as an independent implementation.
#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs openssl")]
async fn matches_openssl() {
    let Ok(version) = Command::new("openssl").arg("version").output() else {
        harness::skipped::record_or_fail_in_ci(
            "openssl is not installed; `scripts/setup` installs it",
        );
        return;
    };
    eprintln!("{}", String::from_utf8_lossy(&version.stdout).trim());
    let (lab, other_lab) = (Lab::new().await, Lab::new().await);
    let [ca, other] = [lab.ca().await, other_lab.ca().await];
    let leaf = lab.issue_certificates("/pki/a.key", |_| ()).await.unwrap();
    let client = lab.issue_certificates("/pki/a.key", |it| it.server = false).await.unwrap();
    for (name, certificate) in
        [("ca", &ca), ("other", &other), ("leaf", &leaf), ("client", &client)]
    {
        fs::write(lab.path(name), certificate.pem()).unwrap();
    }
    let verify = |ca: &str, purpose: &[&str], leaf: &str| {
        let mut command = Command::new("openssl");
        command.args(["verify", "-x509_strict", "-check_ss_sig", "-CAfile", ca]);
        let ended = command.args(purpose).arg(leaf).current_dir(lab.root.path()).output().unwrap();
        ended.status.success()
    };
    let server = ["-purpose", "sslserver", "-verify_hostname", NAMES[0]];
    assert!(verify("ca", &server, "leaf"));
    assert!(verify("ca", &["-purpose", "sslserver", "-verify_ip", NAMES[2]], "leaf"));
    assert!(verify("ca", &["-purpose", "sslclient"], "leaf"));
    assert!(verify("ca", &["-purpose", "sslclient"], "client"));
    assert!(!verify("ca", &["-purpose", "sslserver"], "client"));
    assert!(!verify("ca", &["-verify_hostname", "b.example.test"], "leaf"));
    assert!(!verify("other", &[], "leaf"));
    // OpenSSL can read the private key, and derives the certificate's public key from it.
    let public = |arguments: &[&str], file: &Path| {
        let command = Command::new("openssl").args(arguments).arg("-in").arg(file).output();
        String::from_utf8(command.unwrap().stdout).unwrap()
    };
    let of_key = public(&["pkey", "-pubout"], &lab.path("/pki/a.key"));
    assert!(of_key.starts_with("-----BEGIN PUBLIC KEY-----"));
    assert_eq!(of_key, public(&["x509", "-noout", "-pubkey"], &lab.path("leaf")));
}
