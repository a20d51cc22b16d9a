//! A test of etcd archives that contain another version than their name says.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::local_etcd::{Local, VERSION};
use harness::processes::until;
use harness::relabeled::{mislabel, relabel};
use rustix::process::{Signal, kill_process};

use crate::etcd::mirror::{provider, provider_that, serve, urls};
use crate::support::engines::for_each_engine_with_etcd;

for_each_engine_with_etcd![refuses_and_repairs_mislabeled_etcd];

const LATER: &str = "3.7.9";
const BINARIES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// Puts an archive of this version into a directory, with binaries that report `printed`.
fn pack(on: &Local, into: &Path, version: &str, printed: &str) {
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let name = format!("etcd-v{version}-linux-{arch}");
    fs::create_dir_all(into.join(&name)).unwrap();
    for binary in BINARIES {
        relabel(&on.programs.join(binary), &into.join(&name).join(binary), VERSION, printed);
    }
    // Use the fastest compression: the archive has about 100 MB and is read only once.
    let tar = format!("tar -I 'gzip -1' -cf {name}.tar.gz {name}");
    let script = format!("{tar} && sha256sum *.tar.gz > SHA256SUMS");
    let done = Command::new("sh").args(["-c", &script]).current_dir(into).status().unwrap();
    assert!(done.success());
}

fn refuses_and_repairs_mislabeled_etcd(on: &Local) {
    let releases = on.path("releases");
    pack(on, &releases, VERSION, VERSION);
    pack(on, &releases, LATER, VERSION);
    let directory = format!("directory = \"{}\"", releases.display());
    provider(on, &directory);
    let spec = |version: &str| {
        on.spec(&["a"], "deletion_protection = false\n  on_destroy = \"purge\"");
        let text = fs::read_to_string(on.path("main.tf")).unwrap();
        on.config(&text.replace(VERSION, version));
    };
    spec(VERSION);
    on.apply_until_clean();

    // The mismatch is detected for every source of the archive.
    let before = on.processes("a", "etcd");
    spec(LATER);
    let (port, _) = serve(&releases);
    let mirror = urls(&format!("127.0.0.1:{port}"), "whole");
    for (fetch, artifacts) in [("host", &mirror), ("provider", &mirror), ("host", &directory)] {
        provider_that(on, fetch, artifacts);
        on.apply_fails()
            .prints(&format!("etcd is version {VERSION}, not {LATER}"))
            .prints(&format!("set `version` to {VERSION}"));
        assert_eq!(on.processes("a", "etcd"), before, "it was restarted");
        assert_eq!(on.attributes()["version"], VERSION);
    }

    pack(on, &releases, LATER, LATER);
    on.apply_until_clean();
    runs(on, LATER);

    // Simulate an earlier provider version, which installed binaries without checking their version.
    let installed = on.root("a").join("usr/local/lib/ha/etcd").join(LATER);
    mislabel(&installed, &on.programs, &BINARIES);
    for pid in on.processes("a", "etcd") {
        kill_process(pid, Signal::KILL).unwrap();
    }
    until("the earlier version runs", || on.serves("a").then_some(()));
    runs(on, VERSION);
    on.plan().prints(&format!("a: etcd-prod.service runs etcd {VERSION} instead of {LATER}"));
    on.apply_until_clean();
    runs(on, LATER);
    on.destroy();
}

#[track_caller]
fn runs(on: &Local, version: &str) {
    let status = on.etcdctl("a", &["endpoint", "status"]);
    assert!(status.contains(&format!(" {version},")), "{status}");
}
