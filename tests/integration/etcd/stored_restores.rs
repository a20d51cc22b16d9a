//! Tests of restoring etcd from an object store, and of invalid snapshots that a restore rejects.

use std::fs;
use std::path::{Path, PathBuf};

use harness::gateway::files;
use harness::local_etcd::Local;
use rustix::process::Pid;
use serde_json::Value;

use crate::engines::for_each_engine;
use crate::etcd::backups::ABC;
use crate::etcd::restores::{get, restore, wipe};
use crate::etcd::stores::{Backed, YEARLY};

for_each_engine! {
    with Local::new;
    restores_from_store: terraform in ci;
}

const STORE: &str = "store = \"s\"";
/// The directory for downloaded snapshots that are not verified yet.
const UNPROVEN: &str = "var/lib/ha/etcd-prod/unproven";

/// Configures the cluster with these arguments. A new `number` triggers a snapshot.
fn spec(backed: &Backed, cluster: &str, number: u32) {
    let more = format!("retention = {{ last = 5 }}\n  triggers = {{ it = \"{number}\" }}");
    backed.spec_of(cluster, YEARLY, &more);
}

fn members(on: &Local) -> [Vec<Pid>; 3] {
    ABC.map(|it| on.processes(it, "etcd"))
}

fn edited(text: &[u8], attribute: &str, value: &Value) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_slice(text).unwrap();
    manifest[attribute] = value.clone();
    manifest.to_string().into_bytes()
}

/// Returns the path and content of each object in the store.
fn content(backed: &Backed) -> Vec<(PathBuf, Vec<u8>)> {
    let all = backed.store.objects().into_iter();
    all.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn restores_from_store(on: &Local) {
    let Some(backed) = Backed::new(on) else { return };
    spec(&backed, "", 0);
    backed.apply();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    // Only a snapshot of more than 8 MiB is downloaded by each host.
    fs::write(on.path("ballast"), vec![b'x'; 1 << 20]).unwrap();
    for number in 0..9 {
        let mut put = on.command_of("a", &["put", &format!("ballast/{number}")]);
        assert!(put.stdin(fs::File::open(on.path("ballast")).unwrap()).status().unwrap().success());
    }
    spec(&backed, "", 1);
    backed.apply();
    on.etcdctl("a", &["put", "later", "pear"]);
    refuses_mismatch(&backed, on);

    for node in ABC {
        wipe(on, node);
    }
    spec(&backed, &restore(1, STORE), 1);
    backed.plan().prints("verify the newest verified snapshot in the store s");
    backed.apply();
    backed.changes_nothing();
    for node in ABC {
        assert_eq!(get(on, node, "fruit"), "apple", "{node}");
        assert_eq!(get(on, node, "later"), "", "{node}");
        assert!(!on.root(node).join(UNPROVEN).exists(), "{node}");
        let journal =
            fs::read_to_string(on.root(node).join("var/lib/ha-agent/journal/entries")).unwrap();
        assert!(
            journal.contains("unpack it as") && !journal.contains("take /"),
            "{node}: {journal}"
        );
    }
    backed.keeps_its_secrets();
    a_lost_state_repeats_nothing(&backed, on);

    // The hosts and the state are lost. A new cluster starts from a snapshot that the old cluster left in the store.
    for node in ABC {
        wipe(on, node);
    }
    fs::remove_file(on.path("terraform.tfstate")).unwrap();
    let (manifest, _) = backed.stored().remove(1);
    let name = manifest["name"].as_str().unwrap();
    spec(&backed, &restore(2, &format!("{STORE}, snapshot = \"{name}\"")), 1);
    backed.plan().prints(&format!("verify the snapshot {name} in the store s"));
    backed.apply();
    backed.changes_nothing();
    assert_eq!((get(on, "b", "fruit"), get(on, "c", "more")), ("apple".to_owned(), String::new()));
    backed.run(&["destroy", "-auto-approve"]).succeeds();
}

/// Asserts that each unusable snapshot is reported before any member is touched, and leaves no file behind.
fn refuses_mismatch(backed: &Backed, on: &Local) {
    let wanted = |snapshot: &str| {
        let more = format!("{STORE}, snapshot = \"{snapshot}\", discard_current_data = true");
        spec(backed, &restore(1, &more), 1);
    };
    let before = (members(on), content(backed));
    let is_as_before = || {
        assert_eq!(members(on), before.0);
        assert_eq!(get(on, "b", "later"), "pear");
        for node in ABC {
            assert!(!on.root(node).join(UNPROVEN).exists(), "{node}");
        }
    };
    let all = backed.stored();
    let [(older, _), (newer, data)] = &all[..] else { panic!("{all:?}") };
    let name = newer["name"].as_str().unwrap();
    wanted(name);
    backed
        .run_as("hunter2-of-nobody", &["apply", "-auto-approve"])
        .fails()
        .prints("status 403 Forbidden, SignatureDoesNotMatch")
        .never_prints("hunter2-of-nobody");
    is_as_before();
    wanted("prod.x.20200101T000000Z");
    backed.apply_fails().prints("the store has no verified snapshot named prod.x.20200101T000000Z");
    is_as_before();
    backed.store.kill();
    wanted(name);
    backed.apply_fails().prints("the store s");
    backed.store.start();
    is_as_before();

    let manifest_file = |manifest: &Value| {
        data.with_file_name(format!("{}.json", manifest["name"].as_str().unwrap()))
    };
    let (own, other) = (manifest_file(newer), fs::read(manifest_file(older)).unwrap());
    let text = fs::read(&own).unwrap();
    let refused = |path: &Path, changed: Option<&[u8]>, words: &str| {
        let whole = fs::read(path).unwrap();
        match changed {
            Some(changed) => fs::write(path, changed).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
        backed.apply_fails().prints(words);
        fs::write(path, whole).unwrap();
        is_as_before();
    };
    refused(&own, None, &format!("{name} is not a verified snapshot: it has no manifest"));
    let swapped = format!("the manifest belongs to the snapshot {}", older["name"]);
    refused(&own, Some(&other), &swapped);
    // The other snapshot's manifest, with only its name changed to match.
    refused(&own, Some(&edited(&other, "name", &newer["name"])), "its data file is missing");
    let words = "belongs to another cluster (name prod, id another)";
    refused(&own, Some(&edited(&text, "cluster_resource", &"another".into())), words);
    let words = "the database in the file does not match its manifest";
    refused(&own, Some(&edited(&text, "revision", &1.into())), words);
    let mut damaged = fs::read(data).unwrap();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    refused(data, Some(&damaged), &format!("{name} is damaged: its digest does not match"));
    assert_eq!(content(backed), before.1);
}

/// Asserts that an import does not repeat the restore that is still configured, because the hosts record its generation.
fn a_lost_state_repeats_nothing(backed: &Backed, on: &Local) {
    on.etcdctl("a", &["put", "more", "plum"]);
    let before = members(on);
    fs::remove_file(on.path("terraform.tfstate")).unwrap();
    backed.apply_fails().prints("import it with");
    assert_eq!(members(on), before);
    let root = on.root("b").display().to_string();
    backed.run(&["import", "ha_etcd_cluster.this", &format!("prod@local:{root}")]).succeeds();
    backed.run(&["import", "ha_etcd_backup.this", &format!("prod/x@local:{root}")]).succeeds();
    backed.apply();
    backed.changes_nothing();
    assert_eq!(members(on), before);
    assert_eq!(get(on, "c", "more"), "plum");
    let hosts = files(&on.path("hosts"));
    let aside = hosts.iter().filter(|it| it.to_string_lossy().contains(".aside-before-"));
    assert_eq!(aside.count(), 0, "the wiped hosts had no data to keep");
}
