//! Benchmark of what the etcd proxy and the monitor cost under load. Writes its tables into docs/benchmarks.md.
//!
//! `scripts/bench data_path` starts the hosts (`harness::lab`), for which it needs root. `DATA_PATH_PARTS` selects `proxy` or
//! `monitor`.

use std::env;

use harness::versions::{ETCD, KUBERNETES};

use crate::floor::machine;
use crate::report::{Result, report_part};
use crate::{etcd_proxy, monitor};

pub(crate) fn main() -> Result<()> {
    publish("proxy", etcd_proxy::table).and_then(|()| publish("monitor", monitor::table))
}

fn publish(part: &str, table: fn() -> Result<String>) -> Result<()> {
    if env::var("DATA_PATH_PARTS").is_ok_and(|chosen| !chosen.split(',').any(|it| it == part)) {
        return Ok(());
    }
    let text = format!("{}, etcd {ETCD}, Kubernetes {KUBERNETES}; {}", machine()?, table()?);
    eprintln!("{text}");
    report_part("data_path", &format!("data-path-{part}"), &text)
}
