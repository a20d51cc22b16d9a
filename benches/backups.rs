//! Benchmark of the agent's time and peak memory for snapshots, restore drills and retention, as the data and the number of stored
//! snapshots grow. Writes its table into docs/benchmarks.md.
//!
//! `scripts/bench backups` needs a real engine (TERRAFORM, or `terraform`), `age-keygen`, and etcd and versitygw by
//! `scripts/tools/fetch`. `BACKUPS_MIB` lists the sizes of the data, and `BACKUPS_STORED` the numbers of stored snapshots, each
//! separated by commas. The temporary directory needs room for six times the largest size.

use std::fmt::Write as _;

use harness::versions::ETCD;

use crate::backup_host::{BackupHost, Cost, ENCRYPTED, PLAIN};
use crate::comparison::{load, numbers};
use crate::floor::machine;
use crate::report::{Result, report};

/// The cost of one operation at one size, which is in MiB of data or in stored snapshots.
struct Sample {
    operation: &'static str,
    size: u32,
    cost: Cost,
}

pub(crate) fn main() -> Result<()> {
    let load = load()?;
    let sizes = numbers("BACKUPS_MIB", "64,256")?;
    let mut host = BackupHost::new(sizes.last().copied().unwrap_or_default())?;
    let mut by_count = Vec::new();
    for count in numbers("BACKUPS_STORED", "100,300")? {
        by_count.extend(with_stored(&mut host, count)?);
    }
    let (mut by_size, mut filled) = (Vec::new(), 0);
    for mib in sizes {
        host.fill(&mib.to_string(), mib - filled)?;
        filled = mib;
        by_size.extend(with_data(&mut host, mib)?);
    }
    host.release();
    let text = format!(
        "{}, etcd {ETCD}, load average {load} before it began; one run of each.\n\n{}\n{}",
        machine()?,
        table("MiB", &by_size)?,
        table("stored snapshots", &by_count)?
    );
    eprintln!("{text}");
    report("backups", &text)
}

/// Measures the operations that read all data, with `mib` MiB in etcd.
fn with_data(host: &mut BackupHost, mib: u32) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    let mut add = |operation: &'static str, cost: Cost| {
        eprintln!("{mib} MiB, {operation}: {:.1} s, {:.1} MB", cost.seconds, cost.megabytes);
        samples.push(Sample { operation, size: mib, cost });
    };
    for (operation, backup, drill) in [
        ("snapshot", PLAIN, false),
        ("encrypted snapshot", ENCRYPTED, false),
        ("encrypted snapshot and drill", ENCRYPTED, true),
    ] {
        add(operation, host.back_up(backup, drill)?.1);
        host.empty_store()?;
    }
    let (manifest, cost) = host.back_up(PLAIN, true)?;
    add("snapshot and drill", cost);
    add("download and verification", host.verify(&manifest)?);
    host.empty_store()?;
    Ok(samples)
}

/// Measures the operations that read all manifests, with `count` small snapshots of each backup in the store.
fn with_stored(host: &mut BackupHost, count: u32) -> Result<Vec<Sample>> {
    host.empty_store()?;
    for backup in [PLAIN, ENCRYPTED] {
        let (manifest, _) = host.back_up(backup, false)?;
        host.store_copies(&manifest, count - 1)?;
    }
    let (listed, listing) = host.list(PLAIN)?;
    let keeping = host.back_up(PLAIN, false)?.1;
    let deleting = host.back_up(ENCRYPTED, false)?.1;
    let counts = [listed, host.list(PLAIN)?.0, host.list(ENCRYPTED)?.0];
    let stored = usize::try_from(count)?;
    if counts != [stored, stored + 1, 3] {
        return Err(format!("unexpected numbers of snapshots in the store: {counts:?}").into());
    }
    host.empty_store()?;
    let costs = [
        ("listing", listing),
        ("snapshot, retention keeps all", keeping),
        ("snapshot, retention deletes all but three", deleting),
    ];
    Ok(costs.into_iter().map(|(operation, cost)| Sample { operation, size: count, cost }).collect())
}

/// Formats the samples by operation. `growth` is the time per unit of size, relative to that of the smallest size.
fn table(unit: &str, samples: &[Sample]) -> Result<String> {
    let mut text =
        format!("| | {unit} | time | growth | memory |\n| --- | ---: | ---: | ---: | ---: |\n");
    let rate = |it: &Sample| it.cost.seconds / f64::from(it.size);
    for smallest in samples.iter().filter(|it| it.size == samples[0].size) {
        for sample in samples.iter().filter(|it| it.operation == smallest.operation) {
            let Sample { operation, size, cost: Cost { seconds, megabytes } } = sample;
            let growth = rate(sample) / rate(smallest);
            writeln!(
                text,
                "| {operation} | {size} | {seconds:.2} s | {growth:.2} | {megabytes:.1} MB |"
            )?;
        }
    }
    Ok(text)
}
