//! Benchmark of an etcd cluster of three members on local hosts: its creation against a script, plans, and the waits of writing clients.
//! Writes its table into docs/benchmarks.md.
//!
//! `cargo bench --bench etcd` needs a real engine (TERRAFORM, or `terraform`), `openssl`, and etcd by `scripts/lab/binaries`.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    dead_code,
    reason = "a program of its own, which uses a part of what benchmarks share"
)]

mod comparison;
mod floor;
mod report;
mod writer;

use std::fs;
use std::net::IpAddr;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::local_etcd::{Local, VERSION};
use rustix::process::{Signal, kill_process};
use serde_json::Value;

use self::comparison::{Row, alternate, load, table, timed};
use self::floor::{PLANS, apply, apply_of_nothing, less, machine, plans};
use self::report::{Result, done, outcome, report};
use self::writer::Writers;

const NODES: [&str; 3] = ["a", "b", "c"];
/// Number of clusters that are created. `LOSSES` is the number of rolling restarts, and of killed leaders.
const CLUSTERS: usize = 5;
const LOSSES: usize = 3;

fn main() -> ExitCode {
    outcome(compare())
}

fn compare() -> Result<()> {
    let load = load()?;
    let mut rows = creations()?;
    let on = new_environment()?;
    on.spec(&NODES, "");
    on.apply();
    rows.push(plans("plan without a change", || on.plan_is_empty())?);
    rows.extend(losses(&on)?);
    let head = format!(
        "{}, etcd {VERSION}, load average {load} before it began; {CLUSTERS} clusters, {PLANS} plans, {LOSSES} of each kind \
         of loss, in turns; medians with their ranges.",
        machine()?,
    );
    let table = format!("{head}\n\n{}", table("by hand", &rows)?);
    eprintln!("{table}");
    report("etcd", &table)
}

fn new_environment() -> Result<Local> {
    Local::new(Engine::Terraform).ok_or_else(|| "there is no etcd to measure with".into())
}

/// Measures the time from bare hosts until every member accepts writes.
fn creations() -> Result<Vec<Row>> {
    let [ours, engine, hand] = alternate(
        CLUSTERS,
        [
            &mut || {
                let on = new_environment()?;
                on.spec(&NODES, "");
                timed(|| {
                    apply(&on)?;
                    write_on_all_hosts(&on);
                    Ok(())
                })
            },
            &mut apply_of_nothing,
            &mut by_hand,
        ],
    )?;
    let own = less(&ours, &engine);
    Ok(vec![
        Row::ms("`terraform apply` of nothing", engine, Vec::new()),
        Row::ms("bare hosts to writes on all members", own, hand),
    ])
}

fn write_on_all_hosts(on: &Local) {
    thread::scope(|scope| {
        for node in NODES {
            scope.spawn(move || on.etcdctl(node, &["put", "ready", node]));
        }
    });
}

fn by_hand() -> Result<f64> {
    let on = new_environment()?;
    let root = on.path("hosts");
    fs::create_dir(&root)?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/by-hand.sh");
    let mut command = Command::new(script);
    command.arg(root).arg(&on.programs).arg(VERSION).args(NODES.map(|it| on.address(it)));
    timed(|| done(&mut command))
}

/// Measures the waits of clients during a rolling restart, and after the leader is killed.
fn losses(on: &Local) -> Result<Vec<Row>> {
    let members = NODES.map(|it| on.address(it).parse::<IpAddr>());
    let members = members.into_iter().collect::<std::result::Result<Vec<_>, _>>()?;
    let writers = Writers::start(&members, &on.root("a").join("etc/etcd-prod"))?;
    let mut took = Vec::new();
    let mut quota = 1_u64 << 30;
    let [rest, planned, killed] = alternate(
        LOSSES,
        [
            &mut || {
                writers.longest_wait();
                thread::sleep(Duration::from_secs(3));
                Ok(writers.longest_wait())
            },
            &mut || {
                quota += 1 << 20;
                on.spec(&NODES, &format!("quota_backend_bytes = {quota}"));
                writers.longest_wait();
                took.push(timed(|| apply(on))?);
                Ok(writers.longest_wait())
            },
            &mut || {
                let leader = leader(on)?;
                writers.longest_wait();
                for process in on.processes(leader, "etcd") {
                    kill_process(process, Signal::KILL)?;
                }
                thread::sleep(Duration::from_secs(5));
                wait_for_members(on)?;
                Ok(writers.longest_wait())
            },
        ],
    )?;
    Ok(vec![
        Row::ms("writes: longest wait in 3 s without a loss", rest, Vec::new()),
        Row::ms("writes: longest wait in a rolling restart", planned, Vec::new()),
        Row::ms("the rolling restart, with the engine", took.split_off(1), Vec::new()),
        Row::ms("writes: longest wait when the leader is killed", killed, Vec::new()),
    ])
}

/// Returns the member that reports itself as the leader.
fn leader(on: &Local) -> Result<&'static str> {
    for node in NODES {
        let reported = on.etcdctl(node, &["endpoint", "status", "--write-out=json"]);
        let reported: Value = serde_json::from_str(&reported)?;
        let status = &reported[0]["Status"];
        if status["leader"] == status["header"]["member_id"] {
            return Ok(node);
        }
    }
    Err("no member leads".into())
}

/// Waits until every member serves, which means that the supervisor has restarted the killed one.
fn wait_for_members(on: &Local) -> Result<()> {
    let began = Instant::now();
    while !NODES.iter().all(|it| on.serves(it)) {
        if Duration::from_mins(1) < began.elapsed() {
            return Err("a member that was killed does not come back".into());
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}
