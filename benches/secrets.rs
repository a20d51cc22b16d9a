//! Benchmark of a plan, `status` and a key rotation as the number of Secrets grows. Writes its table into docs/benchmarks.md.
//!
//! `scripts/bench secrets` needs a real engine, and etcd and Kubernetes by `scripts/tools/fetch`. `SECRETS` sets the counts.

use std::fmt::Write as _;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::lived_in::objects::create_secrets;
use harness::lived_in::{Kubectl, LivedIn};
use harness::processes::children;
use harness::versions::{ETCD, KUBERNETES};

use crate::comparison::{load, numbers};
use crate::floor::machine;
use crate::report::{Result, median, memory, report};
use crate::stack::new_environment;

const SECRET_BYTES: usize = 1024;

/// The number of kubectl processes that create Secrets at the same time.
const CREATORS: usize = 4;

/// The number of plans, and of runs of `status`, that are measured.
const RUNS: usize = 5;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// The cost of a command.
struct Cost {
    seconds: f64,
    /// The peak memory of its largest provider process.
    megabytes: f64,
}

pub(crate) fn main() -> Result<()> {
    let mut table = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}, load average {} before it began; one rotation, and the median of {RUNS} other runs.\n\n\
         | Secrets | plan | memory | `status` | memory | rotation | memory |\n| ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n",
        machine()?,
        load()?
    );
    let on = new_environment()?;
    on.spec(&["a"], "", "");
    on.apply();
    let lived_in = LivedIn::furnish(&on.path("kubeconfig"), "127.0.0.1");

    let mut present = 0;
    for (count, key) in numbers("SECRETS", "1000,10000")?.into_iter().zip(2..) {
        let count = usize::try_from(count)?;
        add_secrets(&lived_in.kubectl, present..count);
        present = count;
        let plan = measure_median(|| on.command(&["plan", "-detailed-exitcode"]))?;
        let status = measure_median(|| on.provider_command(&["status"]))?;

        on.spec(&["a"], &format!("rotations = {{ encryption_key = {key} }}"), "");
        let before = lived_in.webhooks.calls();
        let rotation = measure(on.command(&["apply", "-auto-approve"]))?;
        assert!(before + count <= lived_in.webhooks.calls(), "the rotation has left out Secrets");
        on.plan_is_empty();

        let cells = [plan, status, rotation]
            .map(|it| format!("{:.2} s | {:.0} MB", it.seconds, it.megabytes));
        let row = format!("| {count} | {} |", cells.join(" | "));
        eprintln!("{row}");
        writeln!(table, "{row}")?;
    }
    report("secrets", &table)
}

fn add_secrets(kubectl: &Kubectl, numbers: Range<usize>) {
    let share = numbers.len().div_ceil(CREATORS);
    thread::scope(|scope| {
        for first in numbers.clone().step_by(share) {
            let own = first..numbers.end.min(first + share);
            scope.spawn(move || create_secrets(kubectl, "small", own, SECRET_BYTES));
        }
    });
}

fn measure_median(command: impl Fn() -> Command) -> Result<Cost> {
    let all = (0..RUNS).map(|_| measure(command())).collect::<Result<Vec<_>>>()?;
    Ok(Cost {
        seconds: median(all.iter().map(|it| it.seconds)),
        megabytes: median(all.iter().map(|it| it.megabytes)),
    })
}

/// Runs a command that must succeed.
fn measure(mut command: Command) -> Result<Cost> {
    let log = tempfile::NamedTempFile::new()?;
    command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
    let (began, mut child, mut megabytes) = (Instant::now(), command.spawn()?, 0.0_f64);
    while child.try_wait()?.is_none() {
        // The provider is the command itself, or a child of the engine.
        for process in children(child.id()).into_iter().chain([child.id()]) {
            megabytes = megabytes.max(peak_of_provider(process).unwrap_or_default());
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    if !child.wait()?.success() {
        return Err(format!("{command:?} failed:\n{}", fs::read_to_string(log.path())?).into());
    }
    Ok(Cost { seconds: began.elapsed().as_secs_f64(), megabytes })
}

/// Returns the peak megabytes of a process, unless it is no provider or has exited.
fn peak_of_provider(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    if !status.starts_with("Name:\tterraform-provi") {
        return None;
    }
    memory(&status, "VmHWM").ok()
}
