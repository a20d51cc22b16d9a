//! Helpers that make binaries report a different version, or install them under the wrong version.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use sha2::{Digest as _, Sha256};

/// Copies a binary, and replaces the version string `from` with `to`. Both must have the same length.
pub(crate) fn relabel(source: &Path, target: &Path, from: &str, to: &str) {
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
pub(crate) fn mislabel(installed: &Path, sources: &Path, binaries: &[&str]) {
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

pub(crate) fn digest(path: &Path) -> String {
    let digest = Sha256::digest(fs::read(path).unwrap());
    digest.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

fn make_executable(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;

    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}
