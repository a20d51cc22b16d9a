//! Real binaries that tests start.

use std::path::PathBuf;
use std::process::Command;

use crate::{paths, skipped};

/// The components that run on each control plane node.
pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Returns the directory with the binaries of a tool. `version` is a number or a label in `tests/tools/versions.txt`. If this machine
/// cannot obtain the tool, records why and returns `None`, or panics if `CI` is set.
pub fn binaries(name: &str, version: &str) -> Option<PathBuf> {
    let output = Command::new(paths::script("tools/fetch"))
        .args([name, version])
        .output()
        .expect("the script can be started");
    let why = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(3) {
        skipped::record_or_fail_in_ci(&why);
        return None;
    }
    assert!(output.status.success(), "no {name} {version}: {why}");
    Some(String::from_utf8(output.stdout).unwrap().trim().into())
}

/// Like [`binaries`], for a real provider with a source address such as `hashicorp/helm`.
pub fn provider(source: &str) -> Option<PathBuf> {
    let (_, name) = source.split_once('/').expect("a source address has a namespace");
    binaries(&format!("provider-{name}"), "default")
}
