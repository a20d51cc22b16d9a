//! Tests of every format and every kind of bad input.
#![allow(clippy::disallowed_methods, reason = "a test reads files and runs xz")]

use std::fs;
use std::io::Write as _;
use std::process::Command;

use formats::backup::pages::testing::{
    database, history, image, member_file, oversized, single, snapshot, with_digest,
};
use formats::recovery::{Encryptor, Identity, file_key};
use sha256::Sha256;
use tempfile::TempDir;

use super::*;

const SECRET: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

/// Stores a snapshot at revision 9 with its manifest in a temporary directory.
fn stored(compression: Compression) -> (TempDir, Manifest) {
    let dir = tempfile::tempdir().unwrap();
    let bytes = match compression {
        Compression::None => snapshot(),
        Compression::Zstd => zstd::stream::encode_all(&snapshot()[..], 3).unwrap(),
    };
    let manifest = Manifest {
        name: "p.n.1".to_owned(),
        compression,
        revision: 9,
        size: bytes.len() as u64,
        sha256: hex(&Sha256::digest(&bytes)),
        database_size: snapshot().len() as u64,
        ..Manifest::empty()
    };
    fs::write(dir.path().join(manifest.file()), bytes).unwrap();
    describe(&dir, &manifest);
    (dir, manifest)
}

fn describe(dir: &TempDir, manifest: &Manifest) {
    fs::write(dir.path().join("p.n.1.json"), manifest.print().unwrap()).unwrap();
}

fn open(dir: &TempDir, file: &str) -> Result<UnpackSnapshotReply, String> {
    call(dir, &UnpackSnapshotRequest { manifest: "/p.n.1.json".into(), ..request(file) })
}

fn request(file: &str) -> UnpackSnapshotRequest {
    let (path, into) = (format!("/{file}").into(), "/var/restore/it.db".into());
    UnpackSnapshotRequest { path, into, ..UnpackSnapshotRequest::default() }
}

/// Makes the call as a client does: again with the file key if the file is encrypted.
fn call(dir: &TempDir, request: &UnpackSnapshotRequest) -> Result<UnpackSnapshotReply, String> {
    let root = Root::open(Some(dir.path())).unwrap();
    let done = answer(&root, request, None).and_then(|reply| {
        if reply.age_header.is_empty() {
            return Ok(reply);
        }
        assert!(reply.digest.is_empty() && !dir.path().join("var/restore/it.db").exists());
        answer(&root, request, Some(file_key(&reply.age_header, SECRET).unwrap()))
    });
    let there = fs::read_dir(dir.path().join("var/restore"));
    let names = there.map(Iterator::count).unwrap_or_default();
    assert_eq!(names, usize::from(done.is_ok()), "nothing else is left");
    done.map_err(|it| tonic::Status::from(it).message().to_owned())
}

#[test]
fn unpacks_snapshot() {
    for compression in [Compression::None, Compression::Zstd] {
        let (dir, manifest) = stored(compression);
        let reply = open(&dir, &manifest.file()).unwrap();
        assert_eq!((reply.size, reply.revision), (snapshot().len() as u64, 9));
        assert_eq!(reply.digest, Sha256::digest(snapshot()).to_vec());
        assert_eq!(reply.manifest, manifest.print().unwrap());
        assert_eq!(fs::read(dir.path().join("var/restore/it.db")).unwrap(), snapshot());
    }
}

#[test]
fn refuses_changed_snapshot() {
    for compression in [Compression::None, Compression::Zstd] {
        let (dir, manifest) = stored(compression);
        let file = dir.path().join(manifest.file());
        let bytes = fs::read(&file).unwrap();
        for at in (0..bytes.len()).step_by(211) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&file, damaged).unwrap();
            let printed = open(&dir, &manifest.file()).unwrap_err();
            assert!(printed.contains("cannot be restored: "), "{printed}");
        }
        for length in [0, 1, bytes.len() / 2, bytes.len() - 1] {
            fs::write(&file, &bytes[..length]).unwrap();
            open(&dir, &manifest.file()).unwrap_err();
        }
        fs::write(&file, &bytes).unwrap();
        let check = |edit: fn(&mut Manifest), expected: &str| {
            let mut edited = manifest.clone();
            edit(&mut edited);
            describe(&dir, &edited);
            let printed = open(&dir, &manifest.file()).unwrap_err();
            assert!(printed.contains(expected), "{printed}");
        };
        check(|it| it.name = "p.n.2".to_owned(), "the manifest belongs to the snapshot \"p.n.2\"");
        check(|it| it.sha256 = "0".repeat(64), "the file does not match its manifest");
        check(|it| it.size += 1, "the file does not match its manifest");
        check(|it| it.revision = 8, "the database in the file does not match its manifest");
        check(|it| it.database_size -= 1, "the database in the file does not match its manifest");
        check(|it| it.database_size += 1, "the database in the file does not match its manifest");
        fs::remove_file(dir.path().join("p.n.1.json")).unwrap();
        open(&dir, &manifest.file()).unwrap_err();
    }
}

/// Unpacks a file without a manifest, and verifies that the reply describes the result.
fn foreign(bytes: &[u8], allow_missing_checksum: bool) -> Result<UnpackSnapshotReply, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), bytes).unwrap();
    let reply = call(&dir, &UnpackSnapshotRequest { allow_missing_checksum, ..request("file") })?;
    let result = fs::read(dir.path().join("var/restore/it.db")).unwrap();
    assert_eq!(reply.digest, Sha256::digest(&result).to_vec());
    assert_eq!(reply.size, result.len() as u64);
    Ok(reply)
}

#[track_caller]
fn assert_restores(bytes: &[u8], allow_missing_checksum: bool) {
    let reply = foreign(bytes, allow_missing_checksum).unwrap();
    assert_eq!(reply.digest, Sha256::digest(snapshot()).to_vec());
    assert_eq!((reply.revision, reply.etcd_version.as_str()), (9, "3.6"));
}

#[track_caller]
fn assert_refuses(bytes: &[u8], cause: &str) {
    let printed = foreign(bytes, false).unwrap_err();
    assert!(printed.starts_with(&format!("/file cannot be restored: {cause}")), "{printed}");
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zstandard(bytes: &[u8]) -> Vec<u8> {
    zstd::stream::encode_all(bytes, 1).unwrap()
}

fn bzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn xz(bytes: &[u8]) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), bytes).unwrap();
    let output = Command::new("xz").args(["-1", "--stdout"]).arg(file.path()).output().unwrap();
    assert!(output.status.success());
    output.stdout
}

fn age(bytes: &[u8]) -> Vec<u8> {
    let recipient = SECRET.parse::<Identity>().unwrap().recipient();
    let mut encryptor = Encryptor::new(Vec::new(), &[recipient]).unwrap();
    encryptor.write_all(bytes).unwrap();
    encryptor.finish().unwrap()
}

/// Writes the sizes after each file, in data descriptors, as Go's `archive/zip` does for K3s and RKE2.
fn zip_of(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut archive = zip::ZipWriter::new_stream(&mut bytes);
    for (name, content) in files {
        archive.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
        archive.write_all(content).unwrap();
    }
    archive.finish().unwrap();
    bytes
}

fn tar_of(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        let is_directory = name.ends_with('/');
        header.set_entry_type(if is_directory {
            tar::EntryType::Directory
        } else {
            tar::EntryType::Regular
        });
        archive.append_data(&mut header, name, *content).unwrap();
    }
    archive.into_inner().unwrap()
}

fn zipped(bytes: &[u8]) -> Vec<u8> {
    zip_of(&[("snapshot", bytes)])
}

fn tarred(bytes: &[u8]) -> Vec<u8> {
    tar_of(&[("snapshot", bytes)])
}

type Pack = fn(&[u8]) -> Vec<u8>;
const COMPRESSORS: [Pack; 4] = [gzip, zstandard, xz, bzip];
const PACKERS: [Pack; 7] = [gzip, zstandard, xz, bzip, zipped, tarred, age];

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs xz")]
fn recognises_every_format_and_nesting() {
    assert_restores(&snapshot(), false);
    for (index, inner) in PACKERS.into_iter().enumerate() {
        let packed = inner(&snapshot());
        assert_restores(&packed, false);
        // The last one is age, which is accepted only once.
        for outer in &PACKERS[..if index == 6 { 6 } else { 7 }] {
            assert_restores(&outer(&packed), false);
        }
    }
    assert_restores(&age(&gzip(&tarred(&snapshot()))), false);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs xz")]
fn reads_concatenated_streams() {
    let whole = snapshot();
    for pack in COMPRESSORS {
        assert_restores(&[pack(&whole[..5000]), pack(&whole[5000..])].concat(), false);
    }
}

#[test]
fn unpacks_encrypted_snapshot_with_manifest() {
    let (dir, manifest) = stored(Compression::Zstd);
    let bytes = age(&zstandard(&snapshot()));
    let (size, sha256) = (bytes.len() as u64, hex(&Sha256::digest(&bytes)));
    let manifest = Manifest { size, sha256, ..manifest }.encrypted_to(vec!["age1x".to_owned()]);
    fs::write(dir.path().join("p.n.1.db.zst.age"), bytes).unwrap();
    describe(&dir, &manifest);
    let reply = open(&dir, "p.n.1.db.zst.age").unwrap();
    assert_eq!(reply.digest, Sha256::digest(snapshot()).to_vec());
}

#[test]
fn refuses_wrong_file_key() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), age(&snapshot())).unwrap();
    let root = Root::open(Some(dir.path())).unwrap();
    let printed = answer(&root, &request("file"), Some([1; 16])).unwrap_err().to_string();
    assert!(printed.ends_with("or the key belongs to another file"), "{printed}");
    assert!(parse_key(&[1; 15]).is_err());
}

#[test]
fn needs_opt_in_for_member_file() {
    for bytes in [member_file(), gzip(&tarred(&member_file()))] {
        assert_refuses(&bytes, "it has no checksum");
        assert_restores(&bytes, true);
    }
    assert_restores(&with_digest(member_file()), false);
    let mut damaged = member_file();
    damaged[4 * 4096] ^= 1;
    assert_refuses(&damaged, "it is damaged: database page 4");
    assert!(foreign(&damaged, true).is_err());
    assert!(foreign(&member_file()[..7 * 4096], true).unwrap_err().contains("it is truncated"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs xz")]
fn refuses_truncated_file() {
    let whole = snapshot();
    for length in [100, 4096, 8192, 8192 + 32, 7 * 4096, 8 * 4096, whole.len() - 1] {
        assert_refuses(&whole[..length], "it is truncated");
        assert_eq!(foreign(&whole[..length], true).is_ok(), length == image().len());
    }
    for pack in PACKERS {
        let packed = pack(&whole);
        let printed = foreign(&packed[..packed.len() * 2 / 3], true).unwrap_err();
        assert!(printed.contains("truncated"), "{printed}");
    }
    // Only the checksum of the outer layer is missing.
    let packed = gzip(&tarred(&whole));
    assert_refuses(&packed[..packed.len() - 4], "its gzip data is truncated or damaged");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs xz")]
fn refuses_flipped_bit() {
    let whole = snapshot();
    for at in [0, 16, 60, 4096 + 60, 4 * 4096, 7 * 4096 + 9, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        assert_refuses(&damaged, "it is damaged: its digest does not match");
        assert!(foreign(&gzip(&damaged), true).is_err(), "byte {at}");
    }
    for pack in PACKERS {
        let packed = pack(&whole);
        let flip = |offset: usize| {
            let mut damaged = packed.clone();
            damaged[packed.len() / 2 + offset] ^= 1;
            foreign(&damaged, true).ok()
        };
        // A changed distance inside a run of equal bytes decodes to the same data.
        let accepted: Vec<_> = (0..8).filter_map(flip).collect();
        assert!(accepted.len() < 8);
        assert!(accepted.iter().all(|it| it.digest[..] == Sha256::digest(&whole)[..]));
    }
}

#[test]
fn names_what_else_the_file_is() {
    assert_refuses(b"", "it is empty");
    assert_refuses(&gzip(b""), "it is empty");
    assert_refuses(b"\n<!DOCTYPE html><title>403</title>", "it is an HTML or XML page");
    assert_refuses(b"Snapshot saved at s.db\n", "it is text");
    assert_refuses(b"\xFF\xFE\0\0\0\0", "it is UTF-16 text");
    assert_refuses(b"SQLite format 3\0\x10", "it is an SQLite database");
    assert_refuses(b"-----BEGIN AGE ENCRYPTED FILE-----\n", "it is encrypted with age in ASCII");
    assert_refuses(&[0; 4096], "it is not an etcd snapshot");
    let other = [database(vec![single("other", b"a", b"b")]), vec![0; 4096]].concat();
    assert_refuses(&other, "the file has no bucket \"key\"");
}

#[test]
fn needs_exactly_one_database_in_archive() {
    let whole = snapshot();
    let (whole, packed) = (whole.as_slice(), gzip(&whole));
    for archive in [zip_of, tar_of] {
        let files: [(&str, &[u8]); 5] = [
            ("a/", b""),
            ("a/notes", b"text"),
            ("a/._db", whole),
            ("a/db", whole),
            ("__MACOSX/db", whole),
        ];
        assert_restores(&archive(&files), false);
        let two = archive(&[("a.db", whole), ("b.db.gz", packed.as_slice())]);
        assert_refuses(&two, "the archive has more than one database, \"a.db\" and \"b.db.gz\"");
        let none = archive(&[("a.db", b"text".as_slice()), ("b", b"".as_slice())]);
        assert_refuses(&none, "the archive has no etcd database, only \"a.db\", \"b\"");
    }
}

#[test]
fn bounds_depth_and_output() {
    let nested = |depth: usize| (0..depth).fold(snapshot(), |it, _| gzip(&it));
    assert_restores(&nested(5), false);
    assert_refuses(&nested(6), "it has more than 5 layers");
    assert_refuses(&age(&age(&snapshot())), "it has more than one encrypted file or layer");
    let zeros = vec![0; 17 << 20];
    let padded = zstandard(&[image().as_slice(), zeros.as_slice()].concat());
    assert_refuses(&padded, "it is damaged: more than 1048576 bytes follow the last page");
    assert_refuses(&zstandard(&tarred(&zeros)), "it unpacks to more than");
}

#[test]
fn checks_space_before_writing() {
    let bytes = oversized();
    let printed = foreign(&gzip(&bytes), true).unwrap_err();
    assert!(printed.starts_with("no space for a snapshot in /var/restore: "), "{printed}");
}

#[test]
fn reports_current_recovery_bundle() {
    let key = formats::recovery::etcd_key("/registry", "prod");
    for (last, expected) in [(Some("new"), "new"), (None, "")] {
        let keys = history(&[(key.as_str(), Some("old")), (key.as_str(), last)]);
        let reply = foreign(&with_digest(database(vec![keys, ("meta", vec![])])), false).unwrap();
        assert_eq!(reply.recovery_bundle, expected);
    }
}

#[test]
fn reports_secrets_and_refuses_lasting_settings() {
    let with = |name: &str, key: &[u8], value: &[u8]| {
        let keys = history(&[("/registry/secrets/a/b", Some("k8s:enc:aescbc:v1:one:data"))]);
        with_digest(database(vec![keys, ("meta", vec![]), single(name, key, value)]))
    };
    let reply = foreign(&with("alarm", b"\x08\x07\x10\x01", b""), false).unwrap();
    let expected =
        SecretEncryption { provider: "aescbc".to_owned(), key: "one".to_owned(), count: 1 };
    assert_eq!((reply.secrets, reply.etcd_version.as_str()), (vec![expected], ""));
    assert_refuses(&with("auth", b"authEnabled", &[1]), "etcd's own authentication is enabled");
    let downgrade = with("cluster", b"downgrade", br#"{"target-version":"3.5.0","enabled":true}"#);
    assert_refuses(&downgrade, "it was taken during a downgrade to etcd 3.5.0");

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), with("auth", b"authEnabled", &[1])).unwrap();
    call(&dir, &UnpackSnapshotRequest { from_member: true, ..request("file") }).unwrap();
}
