//! Benchmark of what the etcd proxy and the monitor cost under load. Writes its tables into docs/benchmarks.md.
//!
//! `cargo bench --bench data_path` starts the hosts (`harness::lab`), for which it needs root. `DATA_PATH_PARTS` selects `proxy` or
//! `monitor`.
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
mod etcd_proxy;
mod floor;
mod monitor;
mod report;

use std::env;
use std::process::ExitCode;

use harness::lab::cluster::VERSION as ETCD;
use harness::lab::control_plane::VERSION;

use self::floor::machine;
use self::report::{Result, outcome, report_part};

fn main() -> ExitCode {
    outcome(publish("proxy", etcd_proxy::table).and_then(|()| publish("monitor", monitor::table)))
}

fn publish(part: &str, table: fn() -> Result<String>) -> Result<()> {
    if env::var("DATA_PATH_PARTS").is_ok_and(|chosen| !chosen.split(',').any(|it| it == part)) {
        return Ok(());
    }
    let text = format!("{}, etcd {ETCD}, Kubernetes {VERSION}; {}", machine()?, table()?);
    eprintln!("{text}");
    report_part("data_path", &format!("data-path-{part}"), &text)
}
