//! Tests of `scripts/tools/fetch`. A directory stands in for the release site of Kubernetes, and shell scripts for its binaries.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use harness::binaries::COMPONENTS;
use harness::paths;
use harness::relabeled::digest;
use harness::run::Run;
use harness::versions::KUBERNETES_NEWEST;
use tempfile::TempDir;

/// A release site and an empty cache.
struct Site(TempDir);

impl Site {
    /// Publishes binaries that report this version.
    fn new(version: &str) -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        for program in COMPONENTS.into_iter().chain(["kubectl"]) {
            let file = site.path(program);
            fs::write(&file, format!("#!/bin/sh\necho Kubernetes v{version}\n")).unwrap();
            fs::write(file.with_extension("sha256"), digest(&file)).unwrap();
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Fetches Kubernetes with this value of the variable `KUBERNETES`.
    fn fetch(&self, choice: &str) -> Run {
        let mut command = Command::new(paths::script("tools/fetch"));
        command
            .arg("kubernetes")
            .env("KUBERNETES", choice)
            .env("XDG_CACHE_HOME", self.path("cache"));
        command.env("KUBERNETES_RELEASES", format!("file://{}", self.0.path().display()));
        Run::new("fetch", &command.output().unwrap())
    }
}

#[test]
fn downloads_newest_kubernetes_once() {
    let site = Site::new(KUBERNETES_NEWEST);
    site.fetch("").succeeds().prints(&format!("downloading kubernetes {KUBERNETES_NEWEST}"));
    site.fetch("").succeeds().never_prints("downloading");
}

#[test]
fn tries_no_other_source_after_wrong_checksum() {
    let site = Site::new(KUBERNETES_NEWEST);
    fs::write(site.path("kubectl"), "damaged").unwrap();
    // The second attempt shows that the first has left nothing in the cache.
    for _ in 0..2 {
        site.fetch("prebuilt")
            .exits_with(1)
            .prints("kubectl has the checksum")
            .never_prints("conda");
    }
}

#[test]
fn refuses_binary_of_other_version() {
    Site::new("1.2.3").fetch("newest").exits_with(1).prints("does not report version");
}

#[test]
fn lists_versions_for_unknown_label() {
    Site::new(KUBERNETES_NEWEST)
        .fetch("latest")
        .exits_with(1)
        .prints("has no kubernetes latest; it has newest");
}
