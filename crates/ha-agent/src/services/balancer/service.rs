//! The entry point of a load balancer's monitor, and its report for the provider and for keepalived's check script.
#![expect(clippy::disallowed_methods, reason = "reads the proxy's files, and the clock")]

use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use formats::balancer::{Capacity, Load, REPORT, Report};
use formats::service::AgentService;
use tokio::time::sleep;

use super::haproxy::{self, Findings};
use super::shared::Shared;
use super::{backends, failover};
use crate::host::system::sockets;
use crate::options::Balancer;
use crate::services::daemon::{self, in_background, read_json, write};

/// The period of the monitor's loops: reading a file, updating the proxy, polling a peer.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// The time after which a report that the node yields no longer counts. A monitor that hangs must not keep the virtual IP away.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);

/// The time between two counts of the clients.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the monitor until the process is terminated.
pub(crate) fn monitor(args: &Balancer) -> io::Result<()> {
    let config = fs::read_to_string(&args.config)?;
    let shared = Shared::default();
    let work = async {
        tokio::join!(
            backends::run(args, config, &shared),
            failover::run(args, &shared),
            count_clients(&args.config, &shared),
            write_report(&args.run, &shared)
        );
    };
    // HAProxy must work alone afterwards, so this restores its checks and weights. It fails if HAProxy is stopped, or the proxy is Nginx.
    let restore_haproxy = async { drop(haproxy::update(&args.run, &Findings::default()).await) };
    daemon::run_with_end(&AgentService::MONITOR, work, restore_haproxy)
}

/// Reports the number of clients, and whether the proxy is nearly full.
async fn count_clients(config: &Path, shared: &Shared) {
    loop {
        let config = config.to_owned();
        let load = in_background(move || measure_load(&config)).await.ok().flatten();
        shared.report.borrow_mut().clients = load.map_or(0, |load| load.clients);
        shared.report.borrow_mut().nearly_full = load.filter(Load::is_high);
        sleep(COUNT_INTERVAL).await;
    }
}

/// Counts the proxy's clients. Returns `None` if its configuration file has no limit for them.
fn measure_load(config: &Path) -> io::Result<Option<Load>> {
    let Some(capacity) = Capacity::of(&fs::read_to_string(config)?) else { return Ok(None) };
    let mut clients = 0;
    for frontend in capacity.fronts {
        clients += sockets::accepted_at(frontend)?.len();
    }
    Ok(Some(Load { clients, limit: capacity.limit }))
}

/// Returns true if the monitor in this runtime directory yields the virtual IP. keepalived's check script then fails.
pub(crate) fn yields(run_dir: &Path) -> bool {
    let path = run_dir.join(REPORT);
    let Ok(written) = fs::metadata(&path).and_then(|file| file.modified()) else { return false };
    // The time of the file is in the future if the clock was set back.
    let age = SystemTime::now().duration_since(written).unwrap_or_else(|ahead| ahead.duration());
    age < REPORT_LIFETIME && read_json::<Report>(&path).is_ok_and(|report| report.yields)
}

/// Keeps the report in the runtime directory, which each start of the proxy empties.
async fn write_report(run_dir: &Path, shared: &Shared) {
    let path = run_dir.join(REPORT);
    loop {
        let report = shared.report.borrow().clone();
        // While the node yields, the file is written at every tick, so that it does not expire.
        if report.yields || !read_json::<Report>(&path).is_ok_and(|stored| stored == report) {
            // The directory does not exist while the proxy is stopped.
            let _ = write(&path, &serde_json::to_vec(&report).unwrap_or_default());
        }
        sleep(TICK).await;
    }
}

/// Returns the content of a file once it differs from `known`. A missing file counts as empty.
pub(super) async fn wait_for_change(path: &Path, known: &str) -> String {
    loop {
        sleep(TICK).await;
        let path = path.to_owned();
        let text = match in_background(move || fs::read_to_string(path)).await {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(_) => continue,
        };
        if text != known {
            return text;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_only_on_fresh_report() {
        let directory = tempfile::tempdir().unwrap();
        let (run, path) = (directory.path(), directory.path().join(REPORT));
        for (report, expected) in [("{", false), ("{}", false), (r#"{"yields":true}"#, true)] {
            fs::write(&path, report).unwrap();
            assert_eq!(yields(run), expected, "{report}");
        }
        let file = fs::File::open(&path).unwrap();
        for time in
            [SystemTime::now() - 2 * REPORT_LIFETIME, SystemTime::now() + 2 * REPORT_LIFETIME]
        {
            file.set_modified(time).unwrap();
            assert!(!yields(run));
        }
    }
}
