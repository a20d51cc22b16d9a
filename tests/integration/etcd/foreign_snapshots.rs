//! Tests of restoring the snapshots of other tools, and of restoring the provider's snapshots with `etcdutl`.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::guide::{blocks, shell};
use harness::hand_made_etcd::HandMadeEtcd;
use harness::local_etcd::Local;
use harness::processes::stdout_of;
use harness::versions::{ETCD, ETCD_MINORS};

use crate::etcd::one_member::{EXAMPLE, GUIDE, OneMember, flip_bit};
use crate::etcd::restores::{get, restore};

/// A name as K3s and RKE2 give it to their snapshots.
const K3S: &str = "etcd-snapshot-server-1-1795917600";

/// Starts a hand-made etcd with its data in the directory `name`.
fn hand_made(on: &Local, programs: &Path, name: &str) -> HandMadeEtcd {
    HandMadeEtcd::start(programs, on.number(50), &on.path(name))
}

/// Sets the key `fruit`, and saves a snapshot as `file`.
fn save(on: &Local, etcd: &HandMadeEtcd, fruit: &str, file: &str) {
    etcd.etcdctl(&["put", "fruit", fruit]);
    etcd.save(&on.path(file));
}

/// Returns a `restore` of a file in the working directory over the current data.
fn from_file(generation: u32, file: &str, more: &str) -> String {
    restore(generation, &format!("file = \"{file}\", discard_current_data = true, {more}"))
}

/// Runs a program in the working directory.
#[track_caller]
fn run(on: &Local, program: &str, arguments: &[&str]) {
    stdout_of(Command::new(program).args(arguments).current_dir(on.path("")));
}

mod ci {
    use super::*;

    #[test]
    fn restores_etcdctl_snapshot_after_refusing_truncated_file() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        save(&on, &hand_made(&on, &on.programs, "source"), "apple", "whole.db");
        let whole = fs::read(on.path("whole.db")).unwrap();
        fs::write(on.path("truncated.db"), &whole[..whole.len() - 5000]).unwrap();
        on.spec(&["a"], "");
        on.apply();
        on.etcdctl("a", &["put", "fruit", "pear"]);

        let before = on.processes("a", "etcd");
        on.spec(&["a"], &from_file(1, "truncated.db", ""));
        on.apply_fails().prints("it is truncated");
        assert_eq!(on.processes("a", "etcd"), before);
        assert_eq!(get(&on, "a", "fruit"), "pear");

        on.spec(&["a"], &from_file(1, "whole.db", ""));
        on.apply_until_clean();
        assert_eq!(get(&on, "a", "fruit"), "apple");
    }
}

mod soak {
    use super::*;

    #[test]
    fn exchanges_snapshots_with_tools_of_each_minor() {
        for version in ETCD_MINORS {
            let Some(cluster) = OneMember::new(version) else { return };
            let on = &cluster.on;
            save(on, &hand_made(on, &cluster.programs, "source"), "apple", "snapshot.db");
            cluster.spec(&restore(1, "file = \"snapshot.db\""), Some(""));
            cluster.apply();
            cluster.plan_is_empty();
            assert_eq!(cluster.get("fruit"), "apple", "{version}");

            // The guide's commands restore the backup's snapshot without the provider.
            let (manifest, data) = cluster.stored().pop().unwrap();
            let commands = blocks(GUIDE, "## Restore without the provider", "shell")[0]
                .replace(&format!("{EXAMPLE}.db.zst"), data.to_str().unwrap());
            fs::create_dir(on.path("manual")).unwrap();
            stdout_of(&mut shell(&commands, &on.path("manual"), &cluster.programs));
            let restored = hand_made(on, &cluster.programs, "manual/restored");
            assert_eq!(
                restored.etcdctl(&["get", "fruit", "--print-value-only"]),
                "apple",
                "{version}"
            );
            let status = restored.etcdctl(&["endpoint", "status", "--write-out=json"]);
            let status: serde_json::Value = serde_json::from_str(&status).unwrap();
            let revision = status[0]["Status"]["header"]["revision"].as_u64().unwrap();
            assert!(manifest.revision < revision, "{version}: {status}");
            cluster.destroy();
        }
    }

    /// A cluster that has run out of space is a likely source of a snapshot, and the alarm is part of the snapshot.
    #[test]
    fn restores_previous_minor_with_alarm() {
        for pair in ETCD_MINORS.windows(2) {
            let Some((cluster, older)) = OneMember::new(pair[1]).zip(binaries("etcd", pair[0]))
            else {
                return;
            };
            let on = &cluster.on;
            let flags = ["--quota-backend-bytes=100000"];
            let source =
                HandMadeEtcd::start_with(&older, on.number(50), &on.path("source"), &flags);
            source.etcdctl(&["put", "fruit", "apple"]);
            let large = "x".repeat(100_000);
            assert!(!source.command(&["put", "large", &large]).output().unwrap().status.success());
            assert!(source.etcdctl(&["alarm", "list"]).contains("NOSPACE"));
            source.save(&on.path("snapshot.db"));
            drop(source);
            cluster.spec(&restore(1, "file = \"snapshot.db\""), Some(""));
            cluster.apply();
            cluster.plan_is_empty();
            assert_eq!(cluster.get("fruit"), "apple", "{pair:?}");
            on.etcdctl("a", &["put", "fruit", "pear"]);
            cluster.destroy();
        }
    }

    #[test]
    fn restores_compressed_uploaded_and_copied_databases() {
        let Some(cluster) = OneMember::new(ETCD) else { return };
        let on = &cluster.on;
        let source = hand_made(on, &on.programs, "source");
        save(on, &source, "gzip", "snapshot");
        save(on, &source, "zip", K3S);
        // Saving a snapshot also makes etcd commit the last write to its database file.
        save(on, &source, "copy", "unused.db");
        drop(source);
        let restores = |restore: &str, fruit: &str| {
            cluster.spec(restore, None);
            cluster.apply();
            cluster.plan_is_empty();
            assert_eq!(cluster.get("fruit"), fruit);
        };

        // The format is recognised by the content, whatever the file is called.
        run(on, "gzip", &["--suffix=.db", "snapshot"]);
        restores(&from_file(1, "snapshot.db", ""), "gzip");

        let prefix = cluster.store.bucket().join("etcd");
        fs::create_dir_all(&prefix).unwrap();
        run(on, "zip", &[prefix.join(format!("{K3S}.zip")).to_str().unwrap(), K3S]);
        let object =
            format!("store = \"s\", snapshot = \"{K3S}.zip\", discard_current_data = true");
        restores(&restore(2, &object), "zip");

        fs::copy(on.path("source/member/snap/db"), on.path("db")).unwrap();
        cluster.spec(&from_file(3, "db", ""), None);
        cluster.refuses(None).prints("allow_missing_checksum = true");
        restores(&from_file(3, "db", "allow_missing_checksum = true"), "copy");
        cluster.destroy();
    }

    #[test]
    fn refuses_unusable_snapshots_while_etcd_runs() {
        let (Some(cluster), Some(newer)) = (OneMember::new(ETCD_MINORS[1]), binaries("etcd", ETCD))
        else {
            return;
        };
        let on = &cluster.on;
        save(on, &hand_made(on, &newer, "newer"), "apple", "newer.db");
        let source = hand_made(on, &cluster.programs, "source");
        for file in ["flipped.db", "first.db", "second.db"] {
            save(on, &source, file, file);
        }
        flip_bit(&on.path("flipped.db"));
        run(on, "zip", &["two.zip", "first.db", "second.db"]);
        source.etcdctl(&[
            "put",
            "/registry/secrets/shop/cave",
            "k8s:enc:aescbc:v1:lost-key:ciphertext",
        ]);
        save(on, &source, "apple", "secrets.db");
        drop(source);
        cluster.spec("", None);
        cluster.apply();
        on.etcdctl("a", &["put", "fruit", "pear"]);

        for (file, more, cause) in [
            ("flipped.db", "", "it is damaged: its digest does not match"),
            // This option accepts a missing checksum, but not a wrong one.
            (
                "flipped.db",
                "allow_missing_checksum = true",
                "it is damaged: its digest does not match",
            ),
            ("newer.db", "", "the snapshot was taken with etcd 3.7"),
            ("two.zip", "", "the archive has more than one database"),
            ("secrets.db", "", "encrypted Secrets (1 with the aescbc key \"lost-key\")"),
        ] {
            cluster.spec(&from_file(1, file, more), None);
            cluster.refuses(None).prints(cause);
        }

        cluster.spec(&from_file(1, "secrets.db", "allow_unreadable_secrets = true"), None);
        cluster.apply().prints("Secrets in the snapshot need a key from the recovery bundle");
        cluster.plan_is_empty();
        assert_eq!(cluster.get("fruit"), "apple");
        cluster.destroy();
    }
}
