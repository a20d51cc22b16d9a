//! One etcd member with two backups to an object store, and this process as the client of the agent on its host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use formats::backup::{Manifest, object, stamp};
use harness::engine::Engine;
use harness::gateway::{Gateway, SECRET, give_keys};
use harness::local_etcd::Local;
use harness::local_hosts::processes_of;
use harness::processes::{stdout_of, until};
use host::messages::UnpackSnapshotRequest;
use host::{Hosts, Target, Transport};
use terraform_provider_ha::engine::Fleet;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::report::{Result, memory};
use crate::writer::fill_mib;

/// The backup without encryption. Its retention keeps every snapshot.
pub(crate) const PLAIN: &str = "plain";
/// The backup with encryption. Its retention keeps three snapshots.
pub(crate) const ENCRYPTED: &str = "encrypted";
/// The directory for downloads, as the host sees it.
const DOWNLOADS: &str = "/srv/bench";

/// The duration of an operation, and the agent's peak memory during it.
pub(crate) struct Cost {
    pub(crate) seconds: f64,
    pub(crate) megabytes: f64,
}

pub(crate) struct BackupHost {
    store: Gateway,
    on: Local,
    fleet: Fleet,
    runtime: Runtime,
    /// The directory of the agent's process in `/proc`.
    agent: String,
}

impl BackupHost {
    /// Creates the cluster with a quota for `mib` MiB of data, and connects to its agent.
    pub(crate) fn new(mib: u32) -> Result<Self> {
        let on = Local::new(Engine::Terraform).ok_or("there is no etcd to measure with")?;
        let store = Gateway::new(&on).ok_or("there is no object store to measure with")?;
        configure(&on, &store, mib)?;
        let mut apply = on.command(&["apply", "-auto-approve"]);
        give_keys(&mut apply, SECRET);
        on.output("apply", apply).succeeds();
        until("the agent of the apply exits", || serving_agent(&on).is_none().then_some(()));

        let hosts = Arc::new(Hosts::new("a benchmark".to_owned(), Some(on.path("agents"))));
        let transport = Transport::Local { root: on.root("a") };
        let targets = BTreeMap::from([("a".into(), Target { name: "a".parse()?, transport })]);
        let mut fleet = Fleet::new(hosts, targets, "etcd_cluster-prod");
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let no_hosts = BTreeSet::new();
        runtime.block_on(async {
            let by = Instant::now() + Duration::from_secs(30);
            fleet.lock(&no_hosts, by).await
        })?;
        let agent = serving_agent(&on).ok_or("no agent serves")?;
        Ok(Self { store, on, fleet, runtime, agent })
    }

    pub(crate) fn release(&mut self) {
        self.runtime.block_on(self.fleet.release());
    }

    /// Writes `mib` MiB of incompressible data below the key prefix `dir`.
    pub(crate) fn fill(&self, dir: &str, mib: u32) -> Result<()> {
        let keys = self.on.root("a").join("etc/etcd-prod");
        fill_mib(self.on.address("a").parse()?, &keys, dir, mib)
    }

    /// Takes and uploads a snapshot as the backup service does, and applies the retention.
    pub(crate) fn back_up(&mut self, backup: &str, drill: bool) -> Result<(Manifest, Cost)> {
        // The agent would wait for the next second if the last snapshot is from this one.
        std::thread::sleep(Duration::from_secs(1));
        let settings = &format!("/etc/etcd-backup/prod_{backup}.json");
        let call = self.fleet.one("a", async |_, host| host.back_up(settings, drill).await);
        let (manifest, cost) = measured(&self.agent, || Ok(self.runtime.block_on(call)?))?;
        Ok((serde_json::from_slice(&manifest)?, cost))
    }

    /// Downloads, unpacks and verifies a snapshot as a restore does.
    pub(crate) fn verify(&mut self, manifest: &Manifest) -> Result<Cost> {
        let (store, name) = (&self.store.message(), &manifest.name);
        let request = &UnpackSnapshotRequest {
            path: format!("{DOWNLOADS}/{}", manifest.file()).into(),
            manifest: format!("{DOWNLOADS}/{}", Manifest::file_name_of(name)).into(),
            into: format!("{DOWNLOADS}/unpacked.db").into(),
            ..UnpackSnapshotRequest::default()
        };
        let call = self.fleet.one("a", async |_, host| {
            host.fetch_backup(store.clone(), name, DOWNLOADS).await?;
            host.unpack_snapshot(request.clone()).await
        });
        let (_, cost) = measured(&self.agent, || Ok(self.runtime.block_on(call)?))?;
        fs::remove_dir_all(self.on.root("a").join(&DOWNLOADS[1..]))?;
        Ok(cost)
    }

    /// Lists the stored snapshots of a backup as a plan does, and returns their number.
    pub(crate) fn list(&mut self, backup: &str) -> Result<(usize, Cost)> {
        let store = &self.store.message();
        let call = self.fleet.one("a", async |_, host| {
            host.stored_backups(store.clone(), ("prod", "", backup)).await
        });
        let (backups, cost) = measured(&self.agent, || Ok(self.runtime.block_on(call)?))?;
        Ok((backups.len(), cost))
    }

    /// Adds copies of a stored snapshot to the store, as if one had been taken in each of the last `count` hours.
    pub(crate) fn store_copies(&self, original: &Manifest, count: u32) -> Result<()> {
        let directory = self.store.bucket().join("etcd");
        for hours in 1..=count {
            let taken = original.taken - 3600 * i64::from(hours);
            let name = format!("prod.{}.{}", original.backup, stamp(taken));
            let copy = Manifest { name, taken, ..original.clone() };
            fs::copy(directory.join(object(original)), directory.join(object(&copy)))?;
            fs::write(directory.join(Manifest::file_name_of(&copy.name)), copy.print()?)?;
        }
        Ok(())
    }

    pub(crate) fn empty_store(&self) -> Result<()> {
        Ok(self.store.objects().into_iter().try_for_each(fs::remove_file)?)
    }
}

fn configure(on: &Local, store: &Gateway, mib: u32) -> Result<()> {
    on.provider(&store.provider(&on.programs));
    let quota = u64::from(mib + mib / 2 + 256).min(8 << 10) << 20;
    on.spec(&["a"], &format!("quota_backend_bytes = {quota}"));
    stdout_of(Command::new("age-keygen").arg("-o").arg(on.path("key.txt")));
    let recipient = stdout_of(Command::new("age-keygen").arg("-y").arg(on.path("key.txt")));
    let backup = |name: &str, more: &str| {
        format!(
            "resource \"ha_etcd_backup\" \"{name}\" {{\n  name = \"{name}\"\n  cluster = ha_etcd_cluster.this.access\n  \
             schedule = \"@yearly\"\n  store = \"s\"\n  restore_drill = {{ schedule = \"@yearly\" }}\n  {more}\n}}\n"
        )
    };
    let encrypted = format!(
        "retention = {{ last = 3 }}\n  encryption = {{ recipients = [\"{recipient}\"] }}\n  depends_on = [ha_etcd_backup.{PLAIN}]"
    );
    let both = [backup(PLAIN, "retention = { last = 100000 }"), backup(ENCRYPTED, &encrypted)];
    Ok(fs::write(on.path("backups.tf"), both.concat())?)
}

/// Returns the directory in `/proc` of the agent that serves a client.
fn serving_agent(on: &Local) -> Option<String> {
    let mut all = processes_of(&on.root("a").display().to_string()).into_iter();
    let serves = all.find(|(_, line)| line.contains("ha-agent") && line.contains("/ serve/ "));
    serves.map(|(process, _)| format!("/proc/{}", process.as_raw_nonzero()))
}

/// Runs a call to the agent, and returns its answer and its cost.
fn measured<T>(agent: &str, call: impl FnOnce() -> Result<Option<T>>) -> Result<(T, Cost)> {
    // This resets the kernel's record of the peak to the current memory.
    fs::write(format!("{agent}/clear_refs"), "5")?;
    let began = Instant::now();
    let answer = call()?.ok_or("there is no host")?;
    let seconds = began.elapsed().as_secs_f64();
    let megabytes = memory(&fs::read_to_string(format!("{agent}/status"))?, "VmHWM")?;
    Ok((answer, Cost { seconds, megabytes }))
}
