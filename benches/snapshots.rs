//! Benchmark of the snapshots that an agent takes of the member on its host, against `etcdctl snapshot save`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use formats::backup::pages::{Source, check};
use harness::local_control_plane::{ControlPlaneEnv, NODES};
use harness::local_hosts::processes_of;
use host::messages::SaveSnapshotRequest;
use host::{Hosts, Target, Transport};
use terraform_provider_ha::engine::Fleet;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::comparison::{Row, alternate, timed};
use crate::report::{Result, done, memory};
use crate::restore::grow;
use crate::stack::{backup, etcd, etcdctl, new_environment};

/// Number of snapshots that are measured.
pub(crate) const SNAPSHOTS: usize = 3;
const TAKEN: u64 = 256 << 20;
/// Size of the digest that follows the pages of a snapshot, in bytes.
const DIGEST: u64 = 32;
/// The directory of the agent's snapshots, as the host sees it.
const DIRECTORY: &str = "/srv/bench";

/// One member, and this process as the client of the agent on its host.
struct Taker {
    on: ControlPlaneEnv,
    fleet: Fleet,
    runtime: Runtime,
}

pub(crate) fn measured() -> Result<Vec<Row>> {
    let mut at = Taker::new()?;
    let mut checks = Vec::new();
    let [whole, peer] = {
        let (on, fleet, runtime) = (&at.on, &mut at.fleet, &at.runtime);
        let file = on.root(NODES[0]).join(&DIRECTORY[1..]).join("it.db");
        let other = on.path("etcdctl.db");
        alternate(
            SNAPSHOTS,
            [
                &mut || {
                    let took = timed(|| runtime.block_on(take(on, fleet)))?;
                    checks.push(timed(|| read(&file))?);
                    fs::remove_file(&file)?;
                    Ok(took)
                },
                &mut || {
                    let path = other.display().to_string();
                    let took =
                        timed(|| done(&mut etcdctl(on, NODES[0], &["snapshot", "save", &path])))?;
                    fs::remove_file(&other)?;
                    Ok(took)
                },
            ],
        )?
    };
    // The first round does not count.
    let checks = checks.split_off(1);
    let streamed = whole.iter().zip(&checks).map(|(whole, check)| whole - check).collect();
    let snapshot = at.back_up()?;
    let memory = at.memory()?;
    at.runtime.block_on(at.fleet.release());
    Ok(vec![
        Row::ms("snapshot of 256 MiB: streamed, hashed and synced", streamed, peer),
        Row::ms("the check of its pages", checks, Vec::new()),
        Row::ms("snapshot of a backup: also compressed and read back", vec![snapshot], Vec::new()),
        Row {
            what: "memory of the agent at most",
            unit: "MB",
            ours: vec![memory],
            peer: Vec::new(),
        },
    ])
}

impl Taker {
    fn new() -> Result<Self> {
        let on = new_environment()?;
        on.config(&[etcd(&on, &NODES[..1], ""), backup("0")].concat());
        on.apply();
        grow(&on, TAKEN)?;
        let hosts = Arc::new(Hosts::new("a benchmark".to_owned(), Some(on.path("agents"))));
        let transport = Transport::Local { root: on.root(NODES[0]) };
        let target = Target { name: NODES[0].parse()?, transport };
        let targets = BTreeMap::from([(NODES[0].into(), target)]);
        let mut fleet = Fleet::new(hosts, targets, "etcd_cluster-store");
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let no_hosts = BTreeSet::new();
        runtime.block_on(async {
            let by = Instant::now() + Duration::from_secs(30);
            fleet.lock(&no_hosts, by).await
        })?;
        Ok(Self { on, fleet, runtime })
    }

    /// Takes a snapshot as the backup service does, and returns the milliseconds.
    fn back_up(&mut self) -> Result<f64> {
        let settings = "/etc/etcd-backup/store_x.json";
        let taken = self.fleet.one(NODES[0], async |_, host| host.back_up(settings, false).await);
        timed(|| Ok(self.runtime.block_on(taken)?))
    }

    /// Returns the peak megabytes of the agent that serves this process.
    fn memory(&self) -> Result<f64> {
        let root = self.on.root(NODES[0]);
        let mut all = processes_of(&root.display().to_string()).into_iter();
        let serves = all.find(|(_, line)| line.contains("ha-agent") && line.contains("/ serve/ "));
        let (process, _) = serves.ok_or("no agent serves")?;
        memory(&fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))?, "VmHWM")
    }
}

async fn take(on: &ControlPlaneEnv, fleet: &mut Fleet) -> Result<()> {
    let key = |file: &str| format!("/etc/etcd-store/{file}").into();
    let request = SaveSnapshotRequest {
        member: format!("{}:2379", on.address(NODES[0])),
        ca: key("ca.crt"),
        certificate: key("server.crt"),
        key: key("server.key"),
        directory: DIRECTORY.to_owned().into(),
        name: "it".to_owned(),
        keep: 1,
        ..SaveSnapshotRequest::default()
    };
    let request = &request;
    let taken = fleet.one(NODES[0], async |_, host| host.save_snapshot(request.clone()).await);
    taken.await?.ok_or("there is no host")?;
    Ok(())
}

/// Checks the pages of a snapshot, as the agent does after receiving it.
fn read(file: &Path) -> Result<()> {
    let file = File::open(file)?;
    let size = file.metadata()?.len();
    check(&Pages(&file), size - DIGEST)?;
    Ok(())
}

struct Pages<'a>(&'a File);

impl Source for Pages<'_> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(into, offset)
    }
}
