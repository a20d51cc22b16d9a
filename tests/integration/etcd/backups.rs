//! Tests of backups to a directory on the hosts: scheduling, verification, retention and destroy.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::local_etcd::{Local, NODES};
use harness::versions::ETCD;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    takes_verifies_and_expires_snapshots: terraform in test, tofu in soak;
    purges_snapshots_of_leaving_host: terraform in ci;
    destroys_without_lost_host: terraform in ci, tofu in soak;
    one_host_takes_each_slot_and_another_when_it_is_down: terraform in soak;
    keeps_snapshots_on_every_member: terraform in soak;
}

pub(crate) const ABC: [&str; 3] = ["a", "b", "c"];
/// The timeout of [`wait_for`]: two slots of a schedule that runs every minute, plus the time that hosts wait for each other.
const WAIT_TIMEOUT: Duration = Duration::from_secs(200);

/// Configures a cluster of three members and its backup. `more` holds further arguments of the backup.
pub(crate) fn spec(on: &Local, schedule: &str, more: &str) {
    let member = |it: &&str| on.element(it, on.address(it));
    let members: String = ABC.iter().map(member).collect();
    on.config(&format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{ETCD}\"\n  \
         deletion_protection = false\n  on_destroy = \"purge\"\n  members = {{\n{members}  }}\n}}\n\
         resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"{schedule}\"\n  directory = \"/srv/etcd\"\n  {more}\n}}\n\
         data \"ha_etcd_snapshots\" \"x\" {{\n  cluster = ha_etcd_cluster.this.access\n  directory = \"/srv/etcd\"\n  \
         name = \"x\"\n  depends_on = [ha_etcd_backup.this]\n}}\n\
         output \"newest\" {{\n  value = data.ha_etcd_snapshots.x.newest_verified\n}}\n"
    ));
}

/// Returns the manifests on all hosts, oldest first, each with the path of its data file.
pub(crate) fn manifests(on: &Local) -> Vec<(Value, PathBuf)> {
    let mut found = Vec::new();
    for node in NODES {
        let Ok(dir) = fs::read_dir(on.root(node).join("srv/etcd")) else { continue };
        for path in dir.map(|it| it.unwrap().path()) {
            if path.extension().is_some_and(|it| it == "json") {
                let manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
                found.push((manifest, path.with_extension("db.zst")));
            }
        }
    }
    found.sort_by_key(|it| it.0["taken"].as_i64());
    found
}

fn takes_verifies_and_expires_snapshots(on: &Local) {
    // With a yearly schedule, only applies take snapshots.
    let yearly = "0 0 1 1 *";
    spec(on, yearly, "retention = { last = 3 }");
    on.apply().prints("take a snapshot on a, b, c");
    on.plan_is_empty();
    on.subcommand(&["status"]).succeeds().prints("the snapshots are only on the hosts");
    let all = manifests(on);
    assert_eq!(all.iter().map(|it| it.0["member"].clone()).collect::<Vec<_>>(), ABC);
    let (manifest, data) = &all[2];
    let bytes = fs::read(data).unwrap();
    let digest = Sha256::digest(&bytes);
    let hex = sha256::hex(&digest);
    assert_eq!(manifest["sha256"], hex);
    assert_eq!(manifest["size"], bytes.len());
    assert_eq!(manifest["etcd_version"], ETCD);
    assert_eq!(manifest["slot"], Value::Null);
    let state = fs::read_to_string(on.path("terraform.tfstate")).unwrap();
    assert!(state.contains(manifest["name"].as_str().unwrap()), "{state}");

    // Each changed trigger takes a snapshot, and snapshots beyond the retention are deleted.
    for it in 0..3 {
        on.etcdctl("a", &["put", "fruit", &it.to_string()]);
        spec(on, yearly, &format!("retention = {{ last = 3 }}\n  triggers = {{ it = \"{it}\" }}"));
        on.plan().prints("take a snapshot on a");
        on.apply();
    }
    assert_eq!(manifests(on).len(), 3 * ABC.len());

    // etcdutl confirms the revision in the manifest.
    let (manifest, data) = manifests(on).pop().unwrap();
    let whole = on.path("whole.db");
    let unpacked = decompress(&fs::read(data).unwrap());
    assert_eq!(manifest["database_size"], unpacked.len());
    fs::write(&whole, unpacked).unwrap();
    let status = Command::new(on.programs.join("etcdutl"))
        .args(["snapshot", "status", "--write-out=json"])
        .arg(&whole)
        .output()
        .unwrap();
    let reported: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(reported["revision"], manifest["revision"]);

    // A stopped service, an edited unit and a damaged snapshot are reported and repaired.
    for pid in on.processes("b", "ha-agent") {
        if is_backup(pid.as_raw_nonzero().get()) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
    let unit = on.root("c").join("etc/systemd/system/etcd-backup-prod_x.service");
    let text = fs::read_to_string(&unit).unwrap();
    fs::write(&unit, text + "# mine\n").unwrap();
    let damaged = manifests(on).remove(0).1;
    fs::write(&damaged, "short").unwrap();
    on.plan()
        .prints("c: /etc/systemd/system/etcd-backup-prod_x.service differs from the configuration")
        .prints("is not a usable snapshot: it has 5 bytes instead of");
    on.apply();
    on.plan_is_empty();
    assert!(!damaged.exists());
    assert_eq!(manifests(on).len(), 3 * ABC.len());

    // The backup is removed from the state and imported again.
    let id = on.stored_of("ha_etcd_backup", "this").unwrap()["attributes"]["id"].clone();
    let mut state = on.state();
    let is_other = |it: &Value| it["type"] != "ha_etcd_backup";
    state["resources"].as_array_mut().unwrap().retain(is_other);
    fs::write(on.path("terraform.tfstate"), state.to_string()).unwrap();
    on.apply_fails().prints("import it with");
    let key = format!("prod/x@local:{}", on.root("b").display());
    on.run(&["import", "ha_etcd_backup.this", &key]).succeeds();
    on.plan_is_empty();
    assert_eq!(on.stored_of("ha_etcd_backup", "this").unwrap()["attributes"]["id"], id);

    on.destroy();
    assert_eq!(manifests(on).len(), 3 * ABC.len());
    for node in ABC {
        assert!(on.processes(node, "ha-agent").is_empty(), "{node}");
        assert!(!on.root(node).join("etc/etcd-backup/prod_x.json").exists(), "{node}");
    }
}

fn purges_snapshots_of_leaving_host(on: &Local) {
    spec(on, "0 0 1 1 *", "on_destroy = \"purge\"");
    on.apply();
    let members: String = ["a", "b", "d"].iter().map(|it| on.element(it, on.address(it))).collect();
    let cluster =
        format!("resource \"ha_etcd_cluster\" \"this\" {{\nmembers = {{\n{members}}}\n}}\n");
    fs::write(on.path("override.tf"), cluster).unwrap();
    on.apply().prints("remove the backup service from c and delete the snapshots there");
    let members: Vec<_> = manifests(on).into_iter().map(|it| it.0["member"].clone()).collect();
    assert_eq!(members, ["a", "b", "a", "b", "d"]);
    assert_eq!(fs::read_dir(on.root("c").join("srv/etcd")).unwrap().count(), 0);
}

fn destroys_without_lost_host(on: &Local) {
    let (yearly, keeps) = ("0 0 1 1 *", "retention = { last = 3 }");
    spec(on, yearly, keeps);
    on.apply();
    // Simulate a state from before `lost_hosts` existed.
    let mut state = on.state();
    for it in state["resources"].as_array_mut().unwrap() {
        if it["type"] == "ha_etcd_backup" {
            let attributes = it["instances"][0]["attributes"].as_object_mut().unwrap();
            assert!(attributes.remove("lost_hosts").is_some());
        }
    }
    fs::write(on.path("terraform.tfstate"), state.to_string()).unwrap();
    on.plan_is_empty();

    on.power_off("c");
    on.destroy_fails()
        .prints("these hosts are unreachable, and would continue taking snapshots: c.")
        .prints("set `lost_hosts = [\"c\"]`, apply");
    let agents = on.processes("a", "ha-agent");
    let takes_snapshots = agents.iter().any(|it| is_backup(it.as_raw_nonzero().get()));
    assert!(takes_snapshots, "the others have stopped taking snapshots");

    spec(on, yearly, &format!("{keeps}\n  lost_hosts = [\"c\"]"));
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    let both = "on_destroy = \"purge\"\n  lost_hosts = [\"c\"]\n";
    fs::write(on.path("main.tf"), text.replacen("on_destroy = \"purge\"\n", both, 1)).unwrap();
    on.apply();
    on.destroy().prints("The machine of c was not cleaned up");
    assert!(!on.root("a").join("etc/etcd-backup/prod_x.json").exists());
    on.power_on("c");
    assert!(on.root("c").join("etc/etcd-backup/prod_x.json").exists());
}

fn one_host_takes_each_slot_and_another_when_it_is_down(on: &Local) {
    spec(
        on,
        "* * * * *",
        "retention = { last = 9 }\n  every_member = false\n  on_destroy = \"purge\"",
    );
    on.apply();
    let scheduled = || -> Vec<(i64, String)> {
        let all = manifests(on).into_iter();
        let slot = all.filter_map(|(it, _)| {
            Some((it["slot"].as_i64()?, it["member"].as_str().unwrap().to_owned()))
        });
        slot.collect()
    };
    let first = wait_for("the first slot", || scheduled().pop());
    // Wait until the slot is recorded in etcd. If the host died earlier, another host would take a snapshot for the same slot.
    let reported = ["get", "", "--from-key", "--print-value-only"];
    wait_for("the slot to be recorded in etcd", || {
        on.etcdctl(&first.1, &reported).lines().any(|it| it == first.0.to_string()).then_some(())
    });
    // Kill all processes of the host that took the snapshot.
    let root = format!("{}/", on.root(&first.1).display());
    for (pid, _) in harness::local_hosts::processes_of(&root) {
        let _ = kill_process(pid, Signal::KILL);
    }
    let next = wait_for("a snapshot from another host", || {
        scheduled().into_iter().find(|it| it.1 != first.1)
    });
    assert!(next.0 <= first.0 + 120, "{next:?} {first:?}");
    let slots: Vec<_> = scheduled().into_iter().map(|it| it.0).collect();
    let mut once = slots.clone();
    once.sort_unstable();
    once.dedup();
    assert_eq!(once.len(), slots.len(), "{slots:?}");
    on.plan().prints(&format!("{}: etcd-backup-prod_x.service does not run", first.1));
    on.apply();
    on.destroy();
    assert!(manifests(on).is_empty());
}

fn keeps_snapshots_on_every_member(on: &Local) {
    let advice = "each snapshot is on the disk of only one host";
    spec(on, "0 0 1 1 *", "retention = { last = 9 }\n  every_member = false");
    on.apply();
    assert_eq!(manifests(on).len(), 1);
    on.subcommand(&["status"]).succeeds().prints(advice);

    on.etcdctl("a", &["put", "fruit", "apple"]);
    spec(on, "* * * * *", "retention = { last = 9 }");
    on.apply_until_clean();
    on.subcommand(&["status"]).succeeds().never_prints(advice);
    let of_one_slot = wait_for("a slot with a snapshot of each member", || {
        let mut all: Vec<_> = manifests(on).into_iter().map(|it| it.0).collect();
        let newest = all.iter().filter_map(|it| it["slot"].as_i64()).max()?;
        all.retain(|it| it["slot"] == newest);
        (all.len() == ABC.len()).then_some(all)
    });
    let field = |name: &str| of_one_slot.iter().map(|it| it[name].clone()).collect::<Vec<_>>();
    assert_eq!(field("member"), ABC);
    assert!(field("name").windows(2).all(|pair| pair[0] != pair[1]), "{of_one_slot:?}");

    // The host that took the first snapshot of each slot is lost.
    on.etcdctl("a", &["put", "fruit", "pear"]);
    on.power_off("a");
    let restore = format!(
        "restore = {{ generation = 1, directory = \"/srv/etcd\", snapshot = {}, discard_current_data = true }}",
        of_one_slot[1]["name"]
    );
    let members: String = ["b", "c", "d"].iter().map(|it| on.element(it, on.address(it))).collect();
    let cluster = format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\nlost_hosts = [\"a\"]\n{restore}\nmembers = {{\n{members}}}\n}}\n"
    );
    fs::write(on.path("override.tf"), cluster).unwrap();
    on.apply();
    assert_eq!(on.etcdctl("d", &["get", "fruit", "--print-value-only"]), "apple");
}

/// Polls `observation` until it returns a value. Panics after [`WAIT_TIMEOUT`].
pub(crate) fn wait_for<T>(what: &str, observation: impl Fn() -> Option<T>) -> T {
    harness::processes::until_within(WAIT_TIMEOUT, what, observation)
}

pub(crate) fn is_backup(pid: i32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| {
        let text = String::from_utf8_lossy(&it).into_owned();
        text.contains("\0backup\0") || text.contains("etcd-backup-prod_x.service")
    })
}

fn decompress(bytes: &[u8]) -> Vec<u8> {
    zstd::stream::decode_all(bytes).unwrap()
}
