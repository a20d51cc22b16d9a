//! The chapters that prepare for the loss of all hosts, and recover from it.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use formats::backup::Manifest;
use harness::guide::IDENTITY;
use harness::lab::clients::{Clients, Place};
use harness::lab::control_plane::LIMIT;
use harness::lived_in::webhooks::{ON_SECRETS, State};
use harness::processes::until_within;
use serde_json::Value;

use super::{RECOVERY, Story};
use crate::lived_in::{NOT_ENCRYPTED, NOT_ENCRYPTED_TITLE};

/// The copy of the snapshot, in the working directory.
const SAFE_PLACE: &str = "safe";

/// A snapshot on a host.
struct Snapshot {
    directory: PathBuf,
    manifest: Manifest,
}

/// Waits until each host has a scheduled snapshot with a Secret and the whole ledger, and copies one off the hosts. A snapshot of an
/// apply would not test the sandbox of the backup's service.
pub(super) fn takes_snapshot(story: &mut Story) {
    story.cluster.kubectl("create secret generic cave --from-literal=word=Sesame").unwrap();
    story.ledger.stop();
    let status = story.cluster.etcdctl(story.hosts[0], &["get", "none", "-w=json"]);
    let revision = status.parse::<Value>().unwrap()["header"]["revision"].as_u64().unwrap();

    story.set_second_key();
    story.set("backup", r#"{ schedule = "* * * * *" }"#);
    story.carries_on(|story| {
        story.cluster.apply();
        let Snapshot { directory, manifest } =
            until_within(LIMIT, "a snapshot on each host", || {
                let mut all = snapshots(story);
                all.retain(|it| it.manifest.slot.is_some() && revision <= it.manifest.revision);
                let directories: BTreeSet<_> = all.iter().map(|it| it.directory.clone()).collect();
                all.pop().filter(|_| directories.len() == story.hosts.len())
            });
        fs::create_dir(story.cluster.path(SAFE_PLACE)).unwrap();
        for file in ["json", "db.zst"].map(|end| format!("{}.{end}", manifest.name)) {
            fs::copy(directory.join(&file), story.cluster.path(SAFE_PLACE).join(&file)).unwrap();
        }
    });
    story.cluster.lab.assert_confined(story.hosts[0], &["etcd-prod", "etcd-backup-prod_backup"]);
    story.overrides.unset(&story.cluster, "backup");
}

fn snapshots(story: &Story) -> Vec<Snapshot> {
    let mut found = Vec::new();
    for host in &story.hosts {
        let directory = story.cluster.lab.hosts[*host].root().join("srv/etcd");
        for entry in fs::read_dir(&directory).into_iter().flatten() {
            let file = entry.unwrap().file_name().into_string().unwrap();
            // The data appears after its manifest, and completes the snapshot.
            let Some(name) = file.strip_suffix(".db.zst") else { continue };
            let text = fs::read(directory.join(format!("{name}.json"))).unwrap();
            let manifest = Manifest::parse(&text, name);
            found.push(Snapshot { directory: directory.clone(), manifest: manifest.unwrap() });
        }
    }
    found
}

/// Replaces all hosts by empty machines, and recovers the cluster from the snapshot and the private key. The webhooks are down until the
/// endpoint works, as they would be if they ran in the cluster. The key was rotated, so the restore has to write all Secrets again, which
/// has to wait.
pub(super) fn recovers(story: &mut Story) {
    story.clients.stop();
    story.lived_in.webhooks.set(State::Down);
    let old_kubeconfig = story.cluster.path("old-kubeconfig");
    fs::copy(story.cluster.path("kubeconfig"), &old_kubeconfig).unwrap();
    for host in &story.hosts {
        story.cluster.cut_power(*host);
    }
    for host in &story.hosts {
        story.cluster.rebuild(*host);
    }

    let mut copies =
        fs::read_dir(story.cluster.path(SAFE_PLACE)).unwrap().map(|it| it.unwrap().path());
    let snapshot = copies.find(|path| path.extension().is_some_and(|it| it == "zst")).unwrap();
    story.set_hosts(story.hosts.clone());
    story.set("restore", &format!("{{ generation = 1, file = \"{}\" }}", snapshot.display()));
    let mut apply = story.cluster.command(&["apply", "-auto-approve"]);
    apply.env("HA_RECOVERY_IDENTITY", IDENTITY);
    let restore = story.cluster.output("apply", apply).succeeds();
    story.assert_recorded("restore", &[("terraform apply", &restore)]);
    restore.prints(NOT_ENCRYPTED_TITLE).prints("default/cave").prints(ON_SECRETS);
    story.lived_in.assert_intact();
    story.cluster.run(&["plan", "-detailed-exitcode"]).exits_with(2);
    story.cluster.until_healthy(RECOVERY).prints(NOT_ENCRYPTED);

    story.lived_in.webhooks.set(State::Up);
    story.cluster.apply().never_prints(NOT_ENCRYPTED_TITLE);
    story.ledger.trust_new_ca(&story.cluster, story.hosts[0]);
    story.assert_whole();
    let read = "get secret cave -o go-template={{.data.word|base64decode}}";
    for host in &story.hosts {
        assert_eq!(story.kubectl_on(*host, read).unwrap(), "Sesame");
    }
    story.cluster.kubectl("create namespace shop").unwrap();
    story.cluster.until_kubectl("get serviceaccounts -n shop -o name", |it| {
        it.contains("serviceaccount/default")
    });
    // The clients start only if writes, watches and both controllers work with the credentials from before the disaster.
    story.clients = Clients::start(&old_kubeconfig, &Place::Outside);
}
