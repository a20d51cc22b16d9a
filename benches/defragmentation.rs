//! Benchmark of writing clients while three members on local hosts defragment themselves on a schedule. Writes its table into
//! docs/benchmarks.md.
//!
//! `scripts/bench defragmentation` needs a real engine (TERRAFORM, or `terraform`), and etcd by `scripts/tools/fetch`.
//! `DEFRAGMENTATION_MIB` lists the sizes of the live data, separated by commas.

use std::fmt::Write as _;
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::until_within;
use harness::versions::ETCD;
use serde_json::Value;

use crate::comparison::{load, numbers};
use crate::floor::machine;
use crate::report::{Result, report};
use crate::writer::{Writers, fill_mib};

const NODES: [&str; 3] = ["a", "b", "c"];
/// Timeout of a write for the clients that stay with their member. It equals the request timeout of kube-apiserver.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum time until all members are defragmented.
const LIMIT: Duration = Duration::from_mins(15);

pub(crate) fn main() -> Result<()> {
    let mut table = format!(
        "{}, etcd {ETCD}, load average {} before it began; one run for each size.\n\n\
         | live data | file before, after | writes | failed | longest wait | with failover |\n\
         | ---: | ---: | ---: | ---: | ---: | ---: |\n",
        machine()?,
        load()?
    );
    for mib in numbers("DEFRAGMENTATION_MIB", "128")? {
        writeln!(table, "{}", row(mib)?)?;
    }
    eprintln!("{table}");
    report("defragmentation", &table)
}

/// Measures a cluster with `mib` MiB of live data and as much deleted data, and returns its table row.
fn row(mib: u32) -> Result<String> {
    let on = Local::new(Engine::Terraform).ok_or("there is no etcd to measure with")?;
    let quota = u64::from(3 * mib + 256).min(8 << 10) << 20;
    let schedule = "defragmentation = { schedule = \"* * * * *\", min_free_percent = 40 }";
    on.spec(&NODES, &format!("quota_backend_bytes = {quota}\n  {schedule}"));
    on.apply();
    let members: Result<Vec<IpAddr>, _> = NODES.iter().map(|it| on.address(it).parse()).collect();
    let (members, keys) = (members?, on.root("a").join("etc/etcd-prod"));
    fill_mib(members[0], &keys, "deleted", mib)?;
    fill_mib(members[0], &keys, "live", mib)?;
    let before = largest_file(&on);

    let staying = Writers::with_timeout(&members, &keys, TIMEOUT)?;
    let switching = Writers::start(&members, &keys)?;
    free_pages(&on)?;
    // Waits during the compaction do not count. Failed writes count from the start.
    staying.longest_wait();
    switching.longest_wait();
    let after = until_within(LIMIT, "all members are defragmented", || {
        Some(largest_file(&on)).filter(|it| *it < before / 4 * 3)
    });
    // Each member has to acknowledge a write, so that the pause of the last one is over.
    for node in NODES {
        on.etcdctl(node, &["put", "finished", node, "--command-timeout=60s"]);
    }
    let failed = staying.failures();
    Ok(format!(
        "| {mib} MiB | {} MiB, {} MiB | {} | {failed} | {:.0} ms | {:.0} ms |",
        before >> 20,
        after >> 20,
        staying.writes(),
        staying.longest_wait(),
        switching.longest_wait()
    ))
}

/// Deletes half of the data and compacts the history, which leaves free pages in each database file.
fn free_pages(on: &Local) -> Result<()> {
    let timeout = "--command-timeout=5m";
    let deleted = on.etcdctl("a", &["del", "--prefix", "deleted/", "--write-out=json", timeout]);
    let deleted: Value = serde_json::from_str(&deleted)?;
    on.etcdctl(
        "a",
        &["compact", "--physical", &deleted["header"]["revision"].to_string(), timeout],
    );
    Ok(())
}

/// Returns the size of the largest database file of any member, in bytes.
fn largest_file(on: &Local) -> u64 {
    let file = |node| on.root(node).join("var/lib/etcd/prod/member/snap/db");
    NODES.map(|node| fs::metadata(file(node)).unwrap().len()).into_iter().max().unwrap_or_default()
}
