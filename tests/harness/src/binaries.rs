//! Real binaries that tests start.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use crate::paths;

/// What runs on each node of a control plane.
pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The directory with the binaries of a version. None: there are none, and that is reported; with CI in the environment it fails.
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
