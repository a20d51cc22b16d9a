//! Benchmark of a plan, `status` and a key rotation as the number of Secrets grows. Writes its table into docs/benchmarks.md.
//!
//! `scripts/bench secrets` needs a real engine, and etcd and Kubernetes by `scripts/tools/fetch`. `SECRETS` sets the counts.

use std::fmt::Write as _;
use std::ops::Range;
use std::process::Command;
use std::thread;

use harness::lived_in::objects::create_secrets;
use harness::lived_in::{Kubectl, LivedIn};
use harness::versions::{ETCD, KUBERNETES};

use crate::comparison::{load, numbers};
use crate::cost::{Cost, measure};
use crate::floor::machine;
use crate::report::{Result, median, report};
use crate::stack::new_environment;

const SECRET_BYTES: usize = 1024;

/// The number of kubectl processes that create Secrets at the same time.
const CREATORS: usize = 4;

/// The number of plans, and of runs of `status`, that are measured.
const RUNS: usize = 5;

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
        processor: median(all.iter().map(|it| it.processor)),
        megabytes: median(all.iter().map(|it| it.megabytes)),
    })
}
