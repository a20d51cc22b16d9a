//! Real binaries that tests start.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::engine::Engine;
use crate::workspace::platform;
use crate::{paths, skipped};

/// The components that run on each control plane node.
pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Returns the directory with the binaries of a version. If they are unavailable, records why and returns `None`, or panics if `CI` is
/// set.
pub fn binaries(name: &str, version: &str) -> Option<PathBuf> {
    let output = Command::new(paths::script("lab/binaries"))
        .args([name, version])
        .current_dir(paths::repository())
        .output()
        .expect("the script can be started");
    if output.status.success() {
        return Some(String::from_utf8(output.stdout).unwrap().trim().into());
    }
    let why = String::from_utf8_lossy(&output.stderr).into_owned();
    skipped::record_or_fail_in_ci(&format!("no {name} {version}: {why}"));
    None
}

/// Returns the directory with the binary of a real provider, given by a source address such as `hashicorp/helm`. If this machine cannot
/// obtain the provider, records why and returns `None`, or panics if `CI` is set.
pub fn provider(engine: Engine, source: &str) -> Option<PathBuf> {
    let (_, name) = source.split_once('/').expect("a source address has a namespace");
    let output = Command::new(paths::script("lab/providers"))
        .arg(name)
        .output()
        .expect("the script can be started");
    let why = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(3) {
        skipped::record_or_fail_in_ci(&why);
        return None;
    }
    assert!(output.status.success(), "no provider {source}: {why}");
    let mirror = PathBuf::from(String::from_utf8(output.stdout).unwrap().trim());
    let mut versions = fs::read_dir(mirror.join(engine.registry()).join(source)).unwrap();
    Some(versions.next().expect("the mirror has one version").unwrap().path().join(platform()))
}
