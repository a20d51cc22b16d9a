//! A test of etcd archives that contain another version than their name says.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::local_etcd::Local;
use harness::processes::until;
use harness::relabeled::{mislabel, relabel};
use harness::versions::{ETCD, later_patch};
use rustix::process::{Signal, kill_process};

use crate::engines::for_each_engine;
use crate::etcd::mirror::{provider, provider_that, serve, urls};

for_each_engine! {
    with Local::new;
    refuses_and_repairs_mislabeled_etcd: terraform in soak, tofu in soak;
}

const BINARIES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// Puts an archive of this version into a directory, with binaries that report `printed`.
fn pack(on: &Local, into: &Path, version: &str, printed: &str) {
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let name = format!("etcd-v{version}-linux-{arch}");
    fs::create_dir_all(into.join(&name)).unwrap();
    for binary in BINARIES {
        relabel(&on.programs.join(binary), &into.join(&name).join(binary), ETCD, printed);
    }
    // Use the fastest compression: the archive has about 100 MB and is read only once.
    let tar = format!("tar -I 'gzip -1' -cf {name}.tar.gz {name}");
    let script = format!("{tar} && sha256sum *.tar.gz > SHA256SUMS");
    let done = Command::new("sh").args(["-c", &script]).current_dir(into).status().unwrap();
    assert!(done.success());
}

fn refuses_and_repairs_mislabeled_etcd(on: &Local) {
    let later = &later_patch(ETCD);
    let releases = on.path("releases");
    pack(on, &releases, ETCD, ETCD);
    pack(on, &releases, later, ETCD);
    let directory = format!("directory = \"{}\"", releases.display());
    provider(on, &directory);
    let spec = |version: &str| {
        on.spec(&["a"], "deletion_protection = false\n  on_destroy = \"purge\"");
        let text = fs::read_to_string(on.path("main.tf")).unwrap();
        on.config(&text.replace(ETCD, version));
    };
    spec(ETCD);
    on.apply_until_clean();

    // The mismatch is detected for every source of the archive.
    let before = on.processes("a", "etcd");
    spec(later);
    let (port, _) = serve(&releases);
    let mirror = urls(&format!("127.0.0.1:{port}"), "whole");
    for (fetch, artifacts) in [("host", &mirror), ("provider", &mirror), ("host", &directory)] {
        provider_that(on, fetch, artifacts);
        on.apply_fails()
            .prints(&format!("etcd is version {ETCD}, not {later}"))
            .prints(&format!("set `version` to {ETCD}"));
        assert_eq!(on.processes("a", "etcd"), before, "it was restarted");
        assert_eq!(on.attributes()["version"], ETCD);
    }

    pack(on, &releases, later, later);
    on.apply_until_clean();
    runs(on, later);

    // Simulate an earlier provider version, which installed binaries without checking their version.
    let installed = on.root("a").join("usr/local/lib/ha/etcd").join(later);
    mislabel(&installed, &on.programs, &BINARIES);
    for pid in on.processes("a", "etcd") {
        kill_process(pid, Signal::KILL).unwrap();
    }
    until("the earlier version runs", || on.serves("a").then_some(()));
    runs(on, ETCD);
    on.plan().prints(&format!("a: etcd-prod.service runs etcd {ETCD} instead of {later}"));
    on.apply_until_clean();
    runs(on, later);
    on.destroy();
}

#[track_caller]
fn runs(on: &Local, version: &str) {
    let status = on.etcdctl("a", &["endpoint", "status"]);
    assert!(status.contains(&format!(" {version},")), "{status}");
}
