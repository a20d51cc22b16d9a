//! Real binaries that tests start.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use crate::paths;

/// The components that run on each control plane node.
pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Returns the directory with the binaries of a version. If they are unavailable, prints why and returns `None`, or panics if `CI` is
/// set.
pub fn binaries(name: &str, version: &str) -> Option<PathBuf> {
    let output = Command::new(paths::script("lab-binaries"))
        .args([name, version])
        .current_dir(paths::repository())
        .output()
        .expect("the script can be started");
    if output.status.success() {
        return Some(String::from_utf8(output.stdout).unwrap().trim().into());
    }
    let why = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(env::var_os("CI").is_none(), "no {name} {version}: {why}");
    eprintln!("left out: no {name} {version}: {why}");
    None
}
