//! Benchmark of the operations on a stacked control plane. Writes its tables into docs/benchmarks.md, and
//! the log of each apply into `target/bench/operations`.
//!
//! `scripts/bench operations` starts the hosts (`harness::lab`), for which it needs root. HA_AGENT_DIRECTORY names the directory
//! with the agents that `scripts/build/agents` builds. `RELEASE=last` measures the last release instead, and leaves the
//! page as it is.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::time::{Instant, SystemTime};

use harness::engine::Engine;
use harness::lab::redundancy::Redundancy;
use harness::lab::stacked::{BACKUP, RESTORE, Stacked};
use harness::load::{Lap, Load};
use harness::release::Release;
use harness::versions::{ETCD, KUBERNETES};

use crate::comparison::{figures, load};
use crate::floor::{logs, machine};
use crate::report::{Result, median, report, report_part};

/// Number of plans that are measured.
const PLANS: usize = 7;

const THREE: [usize; 3] = [0, 1, 2];
const FIVE: [usize; 5] = [0, 1, 2, 3, 4];
/// The hosts that stay in the cluster through all operations.
const STAYING: [usize; 2] = [0, 1];
/// The host that loses its power.
const DEAD: usize = 2;
/// The hosts after its replacement. The last one is bare until then.
const REPAIRED: [usize; 3] = [0, 1, 5];

/// The measurements of one operation.
struct Measured {
    what: &'static str,
    seconds: Vec<f64>,
    /// The effect on clients, if any ran.
    clients: Option<Effect>,
}

#[derive(Debug)]
struct Effect {
    lap: Lap,
    /// The fewest API servers that a load balancer considered up.
    fewest: usize,
}

/// A build on its hosts.
struct Side {
    name: &'static str,
    on: Stacked,
    logs: PathBuf,
    measured: Vec<Measured>,
}

pub(crate) fn main() -> Result<()> {
    match Release::requested() {
        Some(release) => measure("released", Some(&release)).map(drop),
        None => publish(),
    }
}

fn publish() -> Result<()> {
    let load = load()?;
    let measured = measure("current", None)?;
    let mut durations = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}, load average {load} before it began; one apply of each operation, and the median of \
         {PLANS} plans with their range.\n\n| | time |\n| --- | ---: |\n",
        machine()?
    );
    let mut clients =
        "| | failed requests | longest wait | fewest API servers |\n| --- | ---: | ---: | ---: |\n"
            .to_owned();
    for it in measured {
        writeln!(durations, "| {} | {} |", it.what, figures(&it.seconds, "s"))?;
        if let Some(Effect { lap, fewest }) = it.clients {
            let (all, wait) = (lap.failed + lap.answered, lap.outage.as_millis());
            writeln!(clients, "| {} | {} of {all} | {wait} ms | {fewest} |", it.what, lap.failed)?;
        }
    }
    eprintln!("{durations}\n{clients}");
    report("operations", &durations)?;
    report_part("operations", "clients", &clients)
}

/// Performs all operations on one cluster, with the current build or with a release.
fn measure(name: &'static str, release: Option<&Release>) -> Result<Vec<Measured>> {
    let mut on = Stacked::new(Engine::Terraform, 6).ok_or("there are no hosts to measure with")?;
    if let Some(release) = release {
        on.use_release(release);
    }
    let mut side = Side { name, on, logs: logs("operations").join(name), measured: Vec::new() };
    eprintln!("{name}: the logs are in {}", side.logs.display());

    side.on.configure(&THREE, &[], "");
    side.apply("create on three bare hosts", "1-create");
    side.on.until_balanced(&THREE);
    side.plans();

    let load = Load::start(side.on.to(), &side.on.caller());
    load.runs_on();
    side.on.configure(&FIVE, &[], "");
    side.apply_under(&load, "three hosts to five", "3-grow")?;
    side.on.until_balanced(&FIVE);
    side.on.configure(&THREE, &[], "");
    side.apply_under(&load, "five hosts to three", "4-shrink")?;
    side.on.until_balanced(&THREE);

    side.on.lab.cut_power(DEAD);
    side.on.until_balanced(&STAYING);
    // Requests that were sent to the dead host end before the measurement begins.
    (0..6).for_each(|_| load.runs_on());
    side.on.configure(&REPAIRED, &[DEAD], "");
    side.apply_under(&load, "replace a dead host", "5-replace")?;
    drop(load);

    side.on.configure(&REPAIRED, &[DEAD], BACKUP);
    side.on.at.apply();
    side.on.configure(&REPAIRED, &[DEAD], &format!("{BACKUP}\n  {RESTORE}"));
    side.apply("restore, to the end of the apply", "6-restore");
    side.on.until_balanced(&REPAIRED);
    Ok(side.measured)
}

impl Side {
    fn record(&mut self, what: &'static str, seconds: Vec<f64>, clients: Option<Effect>) {
        eprintln!("{}: {what}: {:.2} s", self.name, median(seconds.iter().copied()));
        if let Some(effect) = &clients {
            eprintln!("  {effect:?}");
        }
        self.measured.push(Measured { what, seconds, clients });
    }

    fn timed_apply(&self, log: &str) -> f64 {
        self.on.at.run_logged(&["apply", "-auto-approve"], &self.logs.join(log)).as_secs_f64()
    }

    /// Measures one apply, and asserts that it has left nothing to do.
    fn apply(&mut self, what: &'static str, log: &str) {
        let seconds = self.timed_apply(log);
        self.record(what, vec![seconds], None);
        self.on.at.plan_is_empty();
    }

    /// Like [`Self::apply`], and also measures the effect on clients. Keeps the log of etcd, which shows slow disks and elections.
    fn apply_under(&mut self, load: &Load, what: &'static str, log: &str) -> Result<()> {
        let (redundancy, began) = (Redundancy::start(&self.on.lab), load.begin());
        let since = SystemTime::now();
        let seconds = self.timed_apply(log);
        load.runs_on();
        let fewest = redundancy.lap().ok_or("no load balancer has answered")?.up;
        self.record(what, vec![seconds], Some(Effect { lap: load.lap(&began), fewest }));
        fs::write(self.logs.join(log).with_extension("etcd"), self.on.journal(&STAYING, since))?;
        self.on.at.plan_is_empty();
        Ok(())
    }

    /// Measures plans without a change. Logging would be a noticeable part of a plan, so the logged one is not counted.
    fn plans(&mut self) {
        self.on.at.run_logged(&["plan"], &self.logs.join("2-plan"));
        let plan = |_| {
            let began = Instant::now();
            self.on.at.plan_is_empty();
            began.elapsed().as_secs_f64()
        };
        let seconds = (0..PLANS).map(plan).collect();
        self.record("plan without a change", seconds, None);
    }
}
