//! Benchmark of etcd snapshots against `etcdctl`, and of restores against a script. Writes its table into docs/benchmarks.md.
//!
//! `scripts/bench restore` needs a real engine (TERRAFORM, or `terraform`), `openssl`, `curl`, `zstd`, and etcd and
//! Kubernetes by `scripts/tools/fetch`. It takes several gigabytes of the directory for temporary files.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use harness::local_control_plane::{ControlPlaneEnv, NODES};
use harness::versions::{ETCD, KUBERNETES};
use serde_json::Value;

use crate::comparison::{self, Row, alternate, load, table, timed};
use crate::floor::{apply_of_nothing, less, logs, machine};
use crate::report::{Result, report};
use crate::snapshots::{self, SNAPSHOTS};
use crate::stack::{
    Hand, backup, control_plane, etcd, etcdctl, is_ready, keys, new_environment, write,
};
use crate::writer::fill;

/// Number of restores without API servers, and again with them.
const RESTORES: usize = 3;
const RESTORED: u64 = 128 << 20;
/// Interval between two checks of the API servers.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn main() -> Result<()> {
    let load = load()?;
    let mut rows = snapshots::measured()?;
    rows.extend(restores()?);
    let head = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}, load average {load} before it began; {SNAPSHOTS} snapshots, {RESTORES} \
         restores of etcd, {RESTORES} with API servers, in turns; medians with their ranges.",
        machine()?,
    );
    let table = format!("{head}\n\n{}", table("by hand", &rows)?);
    eprintln!("{table}");
    report("restore", &table)
}

/// Runs `terraform apply`, and writes the provider's log to the file `<log>.log` among the logs of this benchmark.
fn apply(on: &ControlPlaneEnv, log: &str) {
    on.run_logged(&["apply", "-auto-approve"], &logs("restore").join(log));
}

/// Writes keys until the first member of the provider's cluster reports a database of at least `least` bytes.
pub(crate) fn grow(on: &ControlPlaneEnv, least: u64) -> Result<()> {
    let (node, keys) = (NODES[0], keys(on, NODES[0]));
    for round in 0.. {
        let reported = etcdctl(on, node, &["endpoint", "status", "--write-out=json"]).output()?;
        let reported: Value = serde_json::from_slice(&reported.stdout)?;
        let size = reported[0]["Status"]["dbSize"].as_u64().ok_or("a member reports no size")?;
        if least <= size {
            break;
        }
        fill(on.address(node).parse()?, &keys, &format!("fill/{round}"), 1000)?;
    }
    Ok(())
}

/// Returns the newest snapshot of the backup on any host.
fn newest(on: &ControlPlaneEnv) -> Result<PathBuf> {
    let directories = NODES.iter().filter_map(|it| fs::read_dir(on.root(it).join("srv/etcd")).ok());
    let files = directories.flatten().flatten().map(|it| it.path());
    let all = files.filter(|path| path.extension().is_some_and(|it| it == "zst"));
    all.max_by_key(|path| path.metadata().and_then(|it| it.modified()).ok())
        .ok_or_else(|| "there is no snapshot".into())
}

/// The provider's cluster and the one that scripts have started.
struct Sides {
    on: ControlPlaneEnv,
    hand: Hand,
    /// The snapshot that the script restores.
    snapshot: PathBuf,
    generation: Cell<u32>,
}

impl Sides {
    /// Starts both clusters, fills the provider's with data, and takes a snapshot of it.
    fn new() -> Result<Self> {
        let on = new_environment()?;
        let (hand, snapshot) = (Hand::new(&on)?, on.path("snapshot.db.zst"));
        let at = Self { on, hand, snapshot, generation: Cell::new(0) };
        at.spec("", "0", "");
        at.on.apply();
        at.hand.etcd()?;
        grow(&at.on, RESTORED)?;
        at.spec("", "1", "");
        at.on.apply();
        fs::copy(newest(&at.on)?, &at.snapshot)?;
        Ok(at)
    }

    fn spec(&self, restore: &str, trigger: &str, rest: &str) {
        let (cluster, backup) = (etcd(&self.on, &NODES, restore), backup(trigger));
        self.on.config(&[cluster.as_str(), &backup, rest].concat());
    }

    /// Configures a restore from the newest snapshot, with the next generation.
    fn spec_restore(&self, trigger: &str, rest: &str) {
        self.generation.set(self.generation.get() + 1);
        let generation = self.generation.get();
        let restore = format!(
            "restore = {{ generation = {generation}, directory = \"/srv/etcd\", discard_current_data = true }}"
        );
        self.spec(&restore, trigger, rest);
    }

    /// Returns the milliseconds of a restoring apply, including the engine, and of the first write after it.
    fn data(&self) -> Result<f64> {
        self.spec_restore("1", "");
        let took = timed(|| {
            apply(&self.on, "etcd");
            write(&self.on, NODES[0])
        });
        clear(&self.on)?;
        took
    }

    /// Restores with a control plane. Returns the milliseconds from the start of the apply until all API servers are ready again after
    /// their outage, and until the apply has ended.
    fn servers(&self, rest: &str) -> Result<[f64; 2]> {
        self.spec_restore("2", rest);
        let (on, began) = (&self.on, Instant::now());
        let (back, ended) = thread::scope(|scope| {
            let applied = scope.spawn(|| {
                apply(on, "control-plane");
                began.elapsed()
            });
            let (mut is_down, mut back) = (false, None);
            while !applied.is_finished() {
                let ready = NODES.iter().filter(|it| on.status(it, "/readyz") == "200").count();
                is_down |= ready == 0;
                if is_down && ready == NODES.len() {
                    back = back.or_else(|| Some(began.elapsed()));
                }
                thread::sleep(POLL_INTERVAL);
            }
            // The apply may have ended before the next check, with all API servers ready.
            let ended = applied.join().unwrap();
            (is_down.then_some(back.unwrap_or(ended)), ended)
        });
        is_ready(on)?;
        clear(on)?;
        let back = back.ok_or("the API servers were never away")?;
        Ok([back, ended].map(|it| it.as_secs_f64() * 1e3))
    }

    fn by_hand(&self) -> Result<f64> {
        timed(|| self.hand.restore(&self.snapshot))
    }

    fn measured(
        &self,
        what: &'static str,
        rounds: usize,
        ours: comparison::Side<'_>,
    ) -> Result<Row> {
        let [own, engine, hand] =
            alternate(rounds, [ours, &mut apply_of_nothing, &mut || self.by_hand()])?;
        Ok(Row::ms(what, less(&own, &engine), hand))
    }
}

/// Measures restores from the start of the apply or script until the first write, and with API servers until all are ready.
fn restores() -> Result<[Row; 3]> {
    let at = Sides::new()?;
    let what = "restore of 128 MiB to the first write";
    let data = at.measured(what, RESTORES, &mut || at.data())?;

    // From here on each side restores its own snapshot, because the control planes encrypt Secrets with different keys.
    let servers = control_plane(&at.on);
    at.spec("", "1", &servers);
    at.on.apply();
    at.spec("", "2", &servers);
    at.on.apply();
    at.hand.control_plane()?;
    at.hand.snapshot(&at.snapshot)?;
    let mut ends = Vec::new();
    let mut ours = || {
        let [back, ended] = at.servers(&servers)?;
        ends.push(ended);
        Ok(back)
    };
    let what = "the same with a control plane, to `/readyz` on all";
    let back = at.measured(what, RESTORES, &mut ours)?;
    // The first round does not count.
    let ends = ends.split_off(1);
    let what = "the same to the end of the apply, with the engine";
    Ok([data, back, Row::ms(what, ends, Vec::new())])
}

/// Deletes the data that restores have moved aside, so that the disk does not fill up.
fn clear(on: &ControlPlaneEnv) -> Result<()> {
    for node in NODES {
        for entry in fs::read_dir(on.root(node).join("var/lib/etcd"))? {
            let path = entry?.path();
            if path.to_string_lossy().contains(".aside-") {
                fs::remove_dir_all(path)?;
            }
        }
    }
    Ok(())
}
