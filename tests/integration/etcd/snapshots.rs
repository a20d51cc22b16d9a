//! Checks of the snapshot that is saved before a cluster is scaled down: its content according to etcdutl, and the detection of damage.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use formats::backup::Proof;
use formats::backup::pages::{Facts, Source, check};
use harness::local_etcd::Local;
use harness::versions::ETCD;
use serde_json::Value;

const DIGEST: usize = 32;
/// The number of damaged copies to check, each with a different fault.
const FAULTS: usize = 1000;

/// The size of a database page, in bytes.
const PAGE: usize = 4096;

struct Pages<'a>(&'a [u8]);

impl Source for Pages<'_> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap();
        let found = self.0.get(start..start + into.len());
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Writes enough data for the database to have branch pages and overflow pages.
pub(crate) fn fill(on: &Local, node: &str) {
    on.etcdctl(node, &["put", "long", &"x".repeat(100_000)]);
    let mut child =
        on.command_of(node, &["txn"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let puts: Vec<_> = (0..128).map(|it| format!("put k{it} {}", "v".repeat(200))).collect();
    // The transaction has no comparisons, the puts as its success branch, and no failure branch.
    child
        .stdin
        .take()
        .unwrap()
        .write_all(format!("\n{}\n\n\n", puts.join("\n")).as_bytes())
        .unwrap();
    assert!(child.wait().unwrap().success());
}

/// Asserts that the node has exactly one snapshot, that etcdutl agrees about its content, and that damage to it is detected.
pub(crate) fn holds_one(on: &Local, node: &str) {
    let dir = on.root(node).join("var/lib/ha/etcd-prod/snapshots");
    let files: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    let [file] = files.as_slice() else { panic!("{files:?}") };
    let name = file.file_name().unwrap().to_str().unwrap();
    assert!(name.starts_with(&format!("prod-{ETCD}-revision-")), "{name}");
    assert_eq!(file.extension().unwrap(), "db");
    let found = fs::metadata(file).unwrap();
    assert_eq!((found.permissions().mode() & 0o7777, found.len() % 512), (0o600, 32));

    let whole = fs::read(file).unwrap();
    let facts = read(&whole[..whole.len() - DIGEST]).unwrap();
    let reported = status(on, file);
    assert_eq!(facts.revision, reported["revision"].as_u64().unwrap());
    assert_eq!(facts.version, Some((3, 7)));
    assert_eq!(facts.size, reported["totalSize"].as_u64().unwrap());
    assert!(129 <= facts.changes, "{facts:?}");
    each_error_is_found(&whole, &facts);
}

fn status(on: &Local, file: &Path) -> Value {
    let status = Command::new(on.programs.join("etcdutl"))
        .args(["snapshot", "status", "--write-out=json"])
        .arg(file)
        .output()
        .unwrap();
    assert!(status.status.success(), "{status:?}");
    serde_json::from_slice(&status.stdout).unwrap()
}

fn read(pages: &[u8]) -> Result<Facts, String> {
    check(&Pages(pages), pages.len() as u64).map_err(|it| it.to_string())
}

/// Asserts that the digest detects every fault. A member with a damaged disk computes the digest after the damage, so the page check
/// must then detect the fault, unless the fault is in a byte that no restore reads.
fn each_error_is_found(whole: &[u8], facts: &Facts) {
    let body = whole.len() - DIGEST;
    let mut found = 0;
    for error in 0..FAULTS {
        // Spread the faults over the whole file, each at a different offset.
        let at = whole.len() / FAULTS * error + error % 7;
        let mut damaged = whole.to_vec();
        if error % 10 == 0 {
            damaged.truncate(at);
        } else {
            damaged[at] ^= 1 << (error % 8);
        }
        let mut proof = Proof::default();
        proof.push(&damaged);
        assert!(proof.finish().is_err(), "fault {error}, at {at}");
        let pages = &damaged[..body.min(damaged.len())];
        match read(pages) {
            Err(_) => found += 1,
            Ok(read) => assert_eq!(&read, facts, "fault {error}, at {at}"),
        }
    }
    assert!(FAULTS / 10 <= found, "{found} of {FAULTS}");
    // Damage the header of each page. The check must fail unless the page is unused.
    let (mut heads, mut free) = (0, 0);
    for page in (0..body).step_by(PAGE) {
        let mut damaged = whole[..body].to_vec();
        damaged[page..page + 16].iter_mut().for_each(|it| *it ^= 0x55);
        match read(&damaged) {
            Err(_) => heads += 1,
            Ok(read) => {
                assert_eq!(&read, facts, "page {}", page / PAGE);
                free += 1;
            }
        }
    }
    assert!(4 <= heads, "{heads} of {}", heads + free);
}
