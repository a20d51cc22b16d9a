//! Benchmark of a control plane of three nodes on local hosts: its creation against a script, plans, and the effect of a Kubernetes
//! upgrade on clients. Writes its tables into docs/benchmarks.md.
//!
//! `cargo bench --bench control_plane` needs a real engine (TERRAFORM, or `terraform`), `openssl`, `curl`, and etcd and two
//! versions of Kubernetes by `scripts/lab/binaries`.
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

// `load` and `local` use the provider as a library. In `harness`, they would make the provider's unit tests wait for that crate.
mod comparison;
mod floor;
#[path = "../tests/integration/kubernetes/load.rs"]
mod load;
#[path = "../tests/integration/kubernetes/local.rs"]
mod local;
mod report;
mod stack;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::binaries::binaries;
use harness::lab::control_plane::PREVIOUS;
use harness::local_control_plane::{ETCD, NODES, VERSION};

use self::comparison::{Row, alternate, load as load_average, table, timed};
use self::floor::{PLANS, apply, apply_of_nothing, less, machine, plans};
use self::load::{Load, Reported};
use self::local::Local;
use self::report::{Result, outcome, report, report_part};
use self::stack::{Hand, control_plane, etcd, is_ready, new_environment};

/// Number of control planes that are created.
const PLANES: usize = 3;
/// The version of the upgrade.
const LATER: &str = "1.37.3";

fn main() -> ExitCode {
    outcome(compare().and_then(|()| measure_upgrade()))
}

fn compare() -> Result<()> {
    let load = load_average()?;
    let mut rows = creations()?;
    rows.push(unchanged()?);
    let head = format!(
        "{}, etcd {ETCD}, Kubernetes {VERSION}, load average {load} before it began; {PLANES} control planes, {PLANS} plans, \
         in turns; medians with their ranges.",
        machine()?,
    );
    let table = format!("{head}\n\n{}", table("by hand", &rows)?);
    eprintln!("{table}");
    report("control_plane", &table)
}

/// Measures the time from a running etcd until the API servers are ready and leaders are elected.
fn creations() -> Result<Vec<Row>> {
    let [ours, engine, hand] = alternate(
        PLANES,
        [
            &mut || {
                let on = new_environment()?;
                on.config(&etcd(&on, &NODES, ""));
                on.apply();
                on.config(&[etcd(&on, &NODES, ""), control_plane(&on)].concat());
                timed(|| {
                    apply(&on)?;
                    is_ready(&on)
                })
            },
            &mut apply_of_nothing,
            &mut || {
                let on = new_environment()?;
                let hand = Hand::new(&on)?;
                hand.etcd()?;
                timed(|| hand.control_plane())
            },
        ],
    )?;
    let own = less(&ours, &engine);
    Ok(vec![
        Row::ms("`terraform apply` of nothing", engine, Vec::new()),
        Row::ms("a running etcd to three nodes that are ready", own, hand),
    ])
}

fn unchanged() -> Result<Row> {
    let on = new_environment()?;
    on.config(&[etcd(&on, &NODES, ""), control_plane(&on)].concat());
    on.apply();
    let what = "plan without a change, etcd and control plane";
    plans(what, || on.plan_is_empty())
}

/// Measures the effect of an upgrade on clients, behind a load balancer that checks `/readyz`.
fn measure_upgrade() -> Result<()> {
    let load = load_average()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (took, reported) = runtime.block_on(upgrade())?;
    let [without_any, longest, took] =
        [reported.without_any(), reported.longest, took].map(|it| it.as_millis());
    let text = format!(
        "{}, etcd {ETCD}, Kubernetes {PREVIOUS}, load average {load} before it began; one upgrade to {LATER}.\n\n\
         | duration | without any API server | failed requests | longest request |\n| ---: | ---: | ---: | ---: |\n\
         | {took} ms | {without_any} ms | {} | {longest} ms |\n",
        machine()?,
        reported.failed.len()
    );
    eprintln!("{text}");
    report_part("control_plane", "upgrade", &text)
}

async fn upgrade() -> Result<(Duration, Reported)> {
    let at = Local::with_version(PREVIOUS, &NODES).await;
    let mut at = at.ok_or("there are no programs to measure with")?;
    let later = binaries("kubernetes", LATER).ok_or("there is no Kubernetes to change to")?;
    // Clients verify the certificates against this address.
    at.spec.endpoint = format!("{}:6443", Local::placement("front").address).parse()?;
    // The default for users: more than twice the time that a load balancer needs to notice a shutdown.
    at.spec.shutdown_delay = Duration::from_secs(5);
    Local::steps(&at.converge(false).await);
    at.is_ready().await;
    let clients = Load::begin(&at).await;
    (at.programs, at.spec.version) = (later, LATER.parse()?);
    let began = Instant::now();
    Local::steps(&at.converge(false).await);
    let took = began.elapsed();
    Ok((took, clients.end().await))
}
