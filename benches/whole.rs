//! Benchmark of the module on five local hosts: its creation against a script, and plans without a change. Writes its table into
//! docs/benchmarks.md.
//!
//! `cargo bench --bench whole` needs a real engine (TERRAFORM, or `terraform`), BIND, HAProxy, `openssl`, `curl`, `dig`,
//! `nsupdate`, and etcd and Kubernetes by `scripts/lab/binaries`.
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
mod stack;

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};

use harness::bind::Bind;
use harness::local_control_plane::{ControlPlaneEnv, ETCD, NODES, PORT, VERSION};
use harness::published::Published;
use serde_json::json;

use self::comparison::{Row, alternate, load, table, timed};
use self::floor::{PLANS, apply_of_nothing, less, machine, plans};
use self::report::{Result, done, outcome, report};
use self::stack::{Hand, is_ready, new_environment};

/// Number of complete control planes that are created.
const WHOLES: usize = 3;
/// The last octets of the load balancers' addresses.
const FRONTS: [u8; 2] = [41, 42];

fn main() -> ExitCode {
    outcome(compare())
}

fn compare() -> Result<()> {
    let load = load()?;
    let mut rows = creations()?;
    rows.push(unchanged()?);
    let head = format!(
        "{}, etcd {ETCD}, Kubernetes {VERSION}, load average {load} before it began; {WHOLES} times all of it, {PLANS} plans, in \
         turns; medians with their ranges.",
        machine()?,
    );
    let table = format!("{head}\n\n{}", table("by hand", &rows)?);
    eprintln!("{table}");
    report("whole", &table)
}

/// Starts a name server with only its zone.
fn bind() -> Result<Bind> {
    Bind::start().ok_or_else(|| "BIND is not installed".into())
}

fn fronts(on: &ControlPlaneEnv) -> [String; 2] {
    FRONTS.map(|it| on.number(it).to_string())
}

/// Returns the configuration `benches/whole`, set up for bare hosts.
fn module<'a>(on: &'a ControlPlaneEnv, bind: &Bind) -> Published<'a> {
    let mut module = Published::new(on, "benches/whole", &on.path("programs"));
    let members = NODES.map(|it| (it, on.address(it)));
    let [x, y] = fronts(on);
    module.variables.extend([
        ("directory", on.path("hosts").display().to_string()),
        ("members", json!(BTreeMap::from(members)).to_string()),
        ("balancers", json!({ "x": x, "y": y }).to_string()),
        ("dns_server", bind.server.to_string()),
    ]);
    module.secret = Some(bind.secret.clone());
    module
}

/// Checks that a load balancer answers a request for the API's DNS name.
fn answers(on: &ControlPlaneEnv, front: &str) -> Result<()> {
    let mut asked = Command::new("curl");
    asked.args(["-sf", "-m", "5", "--cacert"]);
    asked.arg(on.root(NODES[0]).join("etc/kubernetes-prod/pki/ca.crt"));
    asked.args(["--resolve", &format!("api.example.test:{PORT}:{front}")]);
    done(asked.arg(format!("https://api.example.test:{PORT}/readyz")))
}

/// Measures the time from bare hosts to an API behind two load balancers and a DNS name, with a first snapshot.
fn creations() -> Result<Vec<Row>> {
    let [ours, engine, hand] = alternate(
        WHOLES,
        [
            &mut || {
                let (on, bind) = (new_environment()?, bind()?);
                let module = module(&on, &bind);
                timed(|| {
                    module.run_on_state("apply", &["-auto-approve"]).succeeds();
                    is_ready(&on)?;
                    fronts(&on).iter().try_for_each(|it| answers(&on, it))
                })
            },
            &mut apply_of_nothing,
            &mut || {
                let (on, bind) = (new_environment()?, bind()?);
                let hand = Hand::new(&on)?;
                let port = bind.server.port.to_string();
                let fronts = fronts(&on).join(",");
                let rest = ["example.test", &bind.server.address, &port, &bind.secret, &fronts];
                timed(|| hand.whole(&on.path("programs"), &rest))
            },
        ],
    )?;
    let own = less(&ours, &engine);
    Ok(vec![
        Row::ms("`terraform apply` of nothing", engine, Vec::new()),
        Row::ms("bare hosts to an API behind its name", own, hand),
    ])
}

fn unchanged() -> Result<Row> {
    let (on, bind) = (new_environment()?, bind()?);
    let module = module(&on, &bind);
    module.run_on_state("apply", &["-auto-approve"]).succeeds();
    let what = "plan without a change, five hosts";
    plans(what, || module.plan_is_empty())
}
