//! Tests of backups to an object store: uploads, retention, and outages of the store.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use agent_api::FetchBackupRequest;
use harness::agent_client::Agent;
use harness::engine::Engine;
use harness::gateway::{ACCESS, Gateway, SECRET, files, give_keys};
use harness::local_etcd::Local;
use harness::run::Run;
use harness::versions::ETCD;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Builder;

use crate::engines::for_each_engine;
use crate::etcd::backups::{ABC, is_backup, wait_for};

for_each_engine! {
    with Local::new;
    uploads_snapshots: terraform in ci, tofu in soak;
    stores_no_keys_of_environment: terraform in ci;
    keeps_snapshots_until_store_returns: terraform in soak;
    uploads_each_slot_once: terraform in soak;
}

/// A schedule with which only applies take snapshots.
pub(crate) const YEARLY: &str = "0 0 1 1 *";
const KEYS: &str = "etc/etcd-backup/prod_x.keys";
const WAITING: &str = "var/lib/ha/backups/prod_x";

/// The size of the large database, in MiB.
const LARGE_DATABASE_MIB: u32 = 300;
const MAX_MEMORY_KIB: u64 = 64 << 10;

/// A cluster of three members with a backup to an object store.
pub(crate) struct Backed<'a> {
    on: &'a Local,
    pub(crate) store: Gateway,
}

impl<'a> Backed<'a> {
    pub(crate) fn new(on: &'a Local) -> Option<Self> {
        let store = Gateway::new(on)?;
        on.provider(&store.provider(&on.programs));
        Some(Self { on, store })
    }

    fn spec(&self, schedule: &str, more: &str) {
        self.spec_of("", schedule, more);
    }

    /// Configures the cluster and its backup. `cluster` and `more` hold further arguments of each.
    pub(crate) fn spec_of(&self, cluster: &str, schedule: &str, more: &str) {
        let member = |it: &&str| self.on.element(it, self.on.address(it));
        let members: String = ABC.iter().map(member).collect();
        self.on.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{ETCD}\"\n  \
             deletion_protection = false\n  on_destroy = \"purge\"\n  {cluster}\n  members = {{\n{members}  }}\n}}\n\
             resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
             schedule = \"{schedule}\"\n  store = \"s\"\n  {more}\n}}\n\
             data \"ha_etcd_snapshots\" \"x\" {{\n  cluster = ha_etcd_cluster.this.access\n  store = \"s\"\n  \
             name = \"x\"\n  depends_on = [ha_etcd_backup.this]\n}}\n\
             output \"newest\" {{\n  value = data.ha_etcd_snapshots.x.newest_verified\n}}\n"
        ));
    }

    /// Runs the engine with this secret key for the store, and with trace logging to `trace.log`.
    pub(crate) fn run_as(&self, secret: &str, arguments: &[&str]) -> Run {
        let mut command = self.on.command(arguments);
        give_keys(&mut command, secret);
        command.env("TF_LOG", "TRACE").env("TF_LOG_PATH", self.on.path("trace.log"));
        self.on.output(&arguments.join(" "), command)
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Run {
        self.run_as(SECRET, arguments)
    }

    #[track_caller]
    pub(crate) fn apply(&self) -> Run {
        self.run(&["apply", "-auto-approve"]).succeeds()
    }

    #[track_caller]
    pub(crate) fn apply_fails(&self) -> Run {
        self.run(&["apply", "-auto-approve"]).fails()
    }

    #[track_caller]
    pub(crate) fn plan(&self) -> Run {
        self.run(&["plan"]).succeeds()
    }

    /// Asserts that a plan changes no resource. Outputs may change, because the list of snapshots changes on its own.
    #[track_caller]
    pub(crate) fn changes_nothing(&self) {
        self.plan().never_prints("will be updated").never_prints("will be created");
    }

    /// Returns the manifests in the store, oldest first, each with the path of its data file.
    pub(crate) fn stored(&self) -> Vec<(Value, PathBuf)> {
        let manifest = |path: PathBuf| {
            let manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            let (name, digest) = (manifest["name"].as_str()?, manifest["sha256"].as_str()?);
            let data = path.with_file_name(format!("{name}.{}.db.zst", &digest[..16]));
            Some((manifest, data))
        };
        let all = self.store.objects().into_iter();
        let is_manifest = |path: &PathBuf| path.extension().is_some_and(|it| it == "json");
        let mut all: Vec<_> = all.filter(is_manifest).filter_map(manifest).collect();
        all.sort_by_key(|it| it.0["taken"].as_i64());
        all
    }

    /// Returns the snapshot files on a host that await upload.
    fn waiting(&self, node: &str) -> Vec<PathBuf> {
        let all = files(&self.on.root(node).join(WAITING)).into_iter();
        all.filter(|it| it.to_string_lossy().ends_with(".db.zst")).collect()
    }

    pub(crate) fn trigger(&self, number: u32) {
        let more = format!("retention = {{ last = 3 }}\n  triggers = {{ it = \"{number}\" }}");
        self.spec(YEARLY, &more);
    }

    /// Asserts that another host downloads a snapshot unchanged, and rejects one that was damaged in the store.
    fn assert_download_is_verified(&self) {
        let (manifest, data) = self.stored().pop().unwrap();
        let name = manifest["name"].as_str().unwrap().to_owned();
        let root = self.on.root("d");
        fs::create_dir_all(&root).unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut agent = Agent::start(&root).await;
            let claim = Some(agent.lock("restore").await);
            let request = |name: &str| FetchBackupRequest {
                claim: claim.clone(),
                store: Some(self.store.message()),
                name: name.to_owned(),
                directory: b"/restored".to_vec().into(),
                foreign: false,
            };
            let whole = fs::read(&data).unwrap();
            let mut changed = whole.clone();
            changed[100] ^= 1;
            fs::write(&data, changed).unwrap();
            let printed = agent.client.fetch_backup(request(&name)).await.unwrap_err();
            assert_eq!(printed.message(), format!("{name} is damaged: its digest does not match"));
            fs::write(&data, &whole).unwrap();
            let reply = agent.client.fetch_backup(request(&name)).await.unwrap().into_inner();
            let found: Value = serde_json::from_slice(&reply.manifest).unwrap();
            assert!(reply.changed && found == manifest, "{found}");
            let file = root.join("restored").join(format!("{name}.db.zst"));
            assert_eq!(fs::read(file).unwrap(), whole);
            let reply = agent.client.fetch_backup(request(&name)).await.unwrap().into_inner();
            assert!(!reply.changed);
            let printed = agent.client.fetch_backup(request("prod.x.none")).await.unwrap_err();
            assert_eq!(printed.message(), "prod.x.none is not in the object store");
        });
    }

    /// Asserts that the store's access keys appear only in the credentials file of each host.
    pub(crate) fn keeps_its_secrets(&self) {
        for path in files(&self.on.path("")) {
            let at = path.strip_prefix(self.on.path("")).unwrap().to_string_lossy().into_owned();
            // Skip the agent binaries, the credentials file, and etcd's data, which is large and never receives the keys.
            if at.starts_with("agents") || at.contains("/member/") || at.ends_with(KEYS) {
                continue;
            }
            let bytes = fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            for secret in [ACCESS, SECRET] {
                assert!(!text.contains(secret), "{at} has {secret}");
            }
        }
        let hosts = format!("{}/", self.on.path("hosts").display());
        for (pid, line) in harness::local_hosts::processes_of(&hosts) {
            let environment = fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero()));
            let text = String::from_utf8_lossy(&environment.unwrap_or_default()).into_owned();
            assert!(!(text + &line).contains(SECRET), "{line}");
        }
    }
}

/// Writes one MiB of incompressible data to etcd for each of these keys.
pub(crate) fn fill(on: &Local, keys: Range<u32>) {
    for key in keys {
        let value: Vec<u8> = (0..32_768_u32)
            .flat_map(|it| Sha256::digest([key, it].map(u32::to_be_bytes).as_flattened()))
            .collect();
        let mut child = on
            .command_of("a", &["put", &format!("big{key}")])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(&value).unwrap();
        assert!(child.wait().unwrap().success());
    }
}

fn stores_no_keys_of_environment(on: &Local) {
    let Some(backed) = Backed::new(on) else { return };
    let apply_with_environment = |secret: &str| {
        let mut command = on.command(&["apply", "-auto-approve"]);
        command.env("AWS_ACCESS_KEY_ID", ACCESS).env("AWS_SECRET_ACCESS_KEY", secret);
        on.output("apply", command)
    };
    backed.spec(YEARLY, "retention = { last = 3 }");
    backed.apply();
    on.etcdctl("a", &["put", "fruit", "apple"]);

    // The hosts go on with the keys that they have.
    apply_with_environment("hunter2-of-a-colleague")
        .fails()
        .prints("The backup needs keys of its own")
        .prints("access_key = var.backup_access_key");
    on.subcommand(&["snapshot", "--yes"]).succeeds();
    assert_eq!(backed.stored().len(), 2);

    // A restore may use the environment, because it stores nothing.
    on.etcdctl("a", &["put", "fruit", "pear"]);
    let restore = r#"restore = { generation = 1, store = "s", discard_current_data = true }"#;
    on.spec(&ABC, &format!("deletion_protection = false\non_destroy = \"purge\"\n{restore}"));
    apply_with_environment(SECRET).succeeds();
    assert_eq!(on.etcdctl("b", &["get", "fruit", "--print-value-only"]), "apple");
    assert!(ABC.iter().all(|node| !on.root(node).join(KEYS).exists()));
    backed.keeps_its_secrets();
}

fn uploads_snapshots(on: &Local) {
    let Some(backed) = Backed::new(on) else { return };
    backed.spec(YEARLY, "retention = { last = 3 }");
    backed.apply();
    backed.changes_nothing();
    let all = backed.stored();
    let [(manifest, data)] = &all[..] else { panic!("{all:?}") };
    let bytes = fs::read(data).unwrap();
    let hex = sha256::hex(&Sha256::digest(&bytes));
    assert_eq!(manifest["sha256"], hex);
    assert_eq!(manifest["size"], bytes.len());
    let whole = zstd::stream::decode_all(&bytes[..]).unwrap();
    assert_eq!(manifest["database_size"], whole.len());
    // An uploaded snapshot is deleted from the host.
    for node in ABC {
        assert!(backed.waiting(node).is_empty(), "{node}");
        let keys = fs::metadata(on.root(node).join(KEYS)).unwrap();
        assert_eq!(keys.permissions().mode() & 0o7777, 0o600);
    }

    // Each changed trigger takes a snapshot, and snapshots beyond the retention are deleted.
    for number in 0..3 {
        backed.trigger(number);
        backed.apply();
    }
    let all = backed.stored();
    assert_eq!(all.len(), 3, "{all:?}");
    assert_eq!(backed.store.objects().len(), 6);
    let newest = all[2].0["name"].as_str().unwrap().to_owned();
    // During an apply, the data source may list only earlier snapshots. A refresh lists the newest too.
    backed.run(&["apply", "-auto-approve", "-refresh-only"]).succeeds().prints(&newest);

    // A changed credentials file is reported and repaired.
    let keys = on.root("b").join(KEYS);
    fs::write(&keys, "{}").unwrap();
    backed.plan().prints("b: the object store credentials file differs from the configuration");
    backed.apply();
    backed.changes_nothing();
    assert!(fs::read_to_string(&keys).unwrap().contains(SECRET));

    // A snapshot without its data file is reported as unusable.
    fs::remove_file(&all[2].1).unwrap();
    backed
        .plan()
        .prints(&format!("s: {newest} is not a usable snapshot: its data file is missing"));
    backed.apply();
    backed.changes_nothing();

    // The backup is removed from the state and imported again.
    let mut state = on.state();
    let is_other = |it: &Value| it["type"] != "ha_etcd_backup";
    state["resources"].as_array_mut().unwrap().retain(is_other);
    fs::write(on.path("terraform.tfstate"), state.to_string()).unwrap();
    let key = format!("prod/x@local:{}", on.root("b").display());
    backed.run(&["import", "ha_etcd_backup.this", &key]).succeeds();
    backed.changes_nothing();
    backed.keeps_its_secrets();
    backed.assert_download_is_verified();

    let before = backed.store.objects();
    backed.run(&["destroy", "-auto-approve"]).succeeds();
    assert_eq!(backed.store.objects(), before);
    for node in ABC {
        assert!(on.processes(node, "ha-agent").is_empty(), "{node}");
        assert!(!on.root(node).join(KEYS).exists(), "{node}");
        assert!(!on.root(node).join(WAITING).exists(), "{node}");
    }
}

fn keeps_snapshots_until_store_returns(on: &Local) {
    let Some(backed) = Backed::new(on) else { return };
    // With a wrong key the apply fails, but the snapshot stays on the host.
    backed.spec(YEARLY, "retention = { last = 3 }");
    backed
        .run_as("hunter2-of-nobody", &["apply", "-auto-approve"])
        .fails()
        .prints("status 403 Forbidden, SignatureDoesNotMatch")
        .never_prints("hunter2-of-nobody");
    assert_eq!(backed.waiting("a").len(), 1);
    assert!(backed.store.objects().is_empty());
    backed.apply();
    assert_eq!(backed.stored().len(), 2);
    assert!(backed.waiting("a").is_empty());

    // The connection breaks during an upload. The snapshot is large enough to be uploaded in two parts.
    fill(on, 0..7);
    backed.store.cut_after(6 << 20);
    backed.trigger(1);
    backed.apply_fails().prints("to the bucket backups");
    backed.store.cut_after(0);
    assert_eq!(backed.waiting("a").len(), 1);
    assert_eq!(backed.stored().len(), 2);
    assert_eq!(backed.store.objects().len(), 4, "{:?}", backed.store.objects());
    backed
        .plan()
        .prints("a: snapshots are waiting for upload to the object store")
        .prints("The object store s cannot be read");
    // The service uploads it automatically.
    backed.store.repair();
    wait_for("the upload of the pending snapshot", || (backed.stored().len() == 3).then_some(()));
    wait_for("the hosts to have no pending snapshots", || {
        backed.waiting("a").is_empty().then_some(())
    });
    let (manifest, data) = backed.stored().pop().unwrap();
    assert_eq!(manifest["size"], fs::metadata(data).unwrap().len());
    let size = manifest["size"].as_u64().unwrap();
    assert!(6 << 20 < size, "{size}: the upload was not cut in the middle");

    // The bucket disappears with all its objects.
    let aside = on.path("aside");
    fs::rename(backed.store.bucket(), &aside).unwrap();
    backed.trigger(2);
    backed.apply_fails().prints("status 404 Not Found, NoSuchBucket");
    backed
        .plan()
        .prints("a: snapshots are waiting for upload to the object store")
        .prints("The object store s cannot be read");
    fs::rename(&aside, backed.store.bucket()).unwrap();

    // The server is down. Nothing is deleted from the store meanwhile, regardless of the retention.
    backed.store.kill();
    let before = backed.store.objects();
    backed.trigger(3);
    backed.apply_fails();
    assert!(!backed.waiting("a").is_empty());
    assert_eq!(backed.store.objects(), before);
    backed.store.start();
    let is_settled = || {
        let is_empty = ABC.iter().all(|node| backed.waiting(node).is_empty());
        (is_empty && backed.stored().len() == 3).then_some(())
    };
    wait_for("the upload of all pending snapshots", is_settled);
    backed.apply();
    backed.changes_nothing();
    backed.keeps_its_secrets();

    backed.spec(
        YEARLY,
        "retention = { last = 3 }\n  on_destroy = \"purge\"\n  triggers = { it = \"3\" }",
    );
    backed.apply();
    backed.run(&["destroy", "-auto-approve"]).succeeds();
    assert!(backed.store.objects().is_empty(), "{:?}", backed.store.objects());
}

fn uploads_each_slot_once(on: &Local) {
    let Some(backed) = Backed::new(on) else { return };
    backed.spec("* * * * *", "retention = { last = 9 }\n  on_destroy = \"purge\"");
    backed.apply();
    let slots = || -> Vec<i64> {
        backed.stored().into_iter().filter_map(|snapshot| snapshot.0["slot"].as_i64()).collect()
    };
    let first = wait_for("the first slot", || slots().pop());
    // While the store is down, every host takes a snapshot, because no host knows whether another's will ever be uploaded.
    backed.store.kill();
    let all_wait = || ABC.iter().all(|node| !backed.waiting(node).is_empty()).then_some(());
    wait_for("a pending snapshot on each host", all_wait);
    backed.store.start();
    wait_for("a later slot", || slots().into_iter().find(|it| first < *it));
    let none_waits = || ABC.iter().all(|node| backed.waiting(node).is_empty()).then_some(());
    wait_for("the hosts to have no pending snapshots", none_waits);
    let all = slots();
    let once: BTreeSet<_> = all.iter().collect();
    assert_eq!(once.len(), all.len(), "{all:?}");
    // Every manifest has its data file, and duplicate snapshots of a slot leave no data file behind.
    let is_data = |path: &PathBuf| path.extension().is_some_and(|it| it == "zst");
    let is_whole = || {
        let data: BTreeSet<_> = backed.stored().into_iter().map(|snapshot| snapshot.1).collect();
        let on_disk: BTreeSet<_> = backed.store.objects().into_iter().filter(is_data).collect();
        (data == on_disk).then_some(())
    };
    wait_for("manifests for all data", is_whole);
    backed.run(&["destroy", "-auto-approve"]).succeeds();
    assert!(backed.store.objects().is_empty(), "{:?}", backed.store.objects());
}

/// Returns the peak resident memory of a process, in KiB.
fn peak(pid: i32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

mod soak {
    use super::*;

    #[test]
    fn uploads_large_snapshot_in_little_memory() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        let Some(backed) = Backed::new(&on) else { return };
        // Schedule no snapshot until the database is filled.
        backed.spec(YEARLY, "retention = { last = 3 }");
        backed.apply();
        fill(&on, 0..LARGE_DATABASE_MIB);
        backed.spec("* * * * *", "retention = { last = 3 }");
        backed.apply();
        let slot = || backed.stored().into_iter().find(|snapshot| snapshot.0["slot"].is_i64());
        let (manifest, _) = wait_for("a slot in the store", slot);
        assert!(
            u64::from(LARGE_DATABASE_MIB) << 20 < manifest["size"].as_u64().unwrap(),
            "{manifest}"
        );
        let member = manifest["member"].as_str().unwrap();
        let all = on.processes(member, "ha-agent").into_iter().map(|it| it.as_raw_nonzero().get());
        let peaks: Vec<_> = all.filter(|it| is_backup(*it)).map(peak).collect();
        let most = peaks.iter().max().unwrap();
        eprintln!("a snapshot of {} bytes, and {most} KiB of memory at most", manifest["size"]);
        assert!(*most <= MAX_MEMORY_KIB, "{peaks:?}");
    }
}
