//! Helpers that make binaries report a different version, or install them under the wrong version.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use sha2::{Digest as _, Sha256};

use crate::binaries::COMPONENTS;
use crate::versions::{KUBERNETES, later_patch};

/// Replaces the components in the mirror `target`, and their checksums, by those in `sources` with a [later patch number](later_patch).
pub fn relabel_kubernetes(sources: &Path, target: &Path) {
    for program in COMPONENTS {
        let file = target.join(program);
        relabel(
            &sources.join(program),
            &file,
            &format!("v{KUBERNETES}"),
            &format!("v{}", later_patch(KUBERNETES.as_str())),
        );
        // The old checksum is a link into the cache.
        let sum = target.join(format!("{program}.sha256"));
        fs::remove_file(&sum).unwrap();
        fs::write(sum, digest(&file)).unwrap();
    }
}

/// Copies a binary, and replaces the version string `from` with `to`. Both must have the same length.
pub fn relabel(source: &Path, target: &Path, from: &str, to: &str) {
    assert_eq!(from.len(), to.len());
    let script = format!("s/{}/{to}/g", from.replace('.', "\\."));
    // A running binary cannot be overwritten, so it is removed first.
    let _ = fs::remove_file(target);
    let output = File::create(target).unwrap();
    let mut sed = Command::new("sed");
    sed.env("LC_ALL", "C").arg(script).arg(source).stdout(output);
    assert!(sed.status().unwrap().success(), "{sed:?}");
    make_executable(target);
}

/// Replaces the binaries of an installed version with those in `sources`, as an older agent that did not check versions could have
/// installed them.
pub fn mislabel(installed: &Path, sources: &Path, binaries: &[&str]) {
    let note = installed.join(".digests");
    let mut text = fs::read_to_string(&note).unwrap();
    for binary in binaries {
        let target = installed.join(binary);
        let before = digest(&target);
        fs::remove_file(&target).unwrap();
        fs::copy(sources.join(binary), &target).unwrap();
        make_executable(&target);
        text = text.replace(&before, &digest(&target));
    }
    // The new binaries come from a different archive. The archive's digest is the field after the binary's own digest.
    let other = "0".repeat(64);
    let line = |line: &str| {
        let mut fields: Vec<_> = line.split('\t').collect();
        if fields[1] != fields[2] {
            fields[2] = &other;
        }
        fields.join("\t") + "\n"
    };
    fs::write(note, text.lines().map(line).collect::<String>()).unwrap();
    fs::remove_file(installed.join(".versions")).unwrap();
}

/// Returns the SHA-256 of a file, in hexadecimal.
pub fn digest(path: &Path) -> String {
    let digest = Sha256::digest(fs::read(path).unwrap());
    hex::encode(digest)
}

fn make_executable(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;

    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}
