//! How the processes of an engine are installed, start, read their files, and give way to those of the other one.
#![expect(clippy::disallowed_methods, reason = "waits for processes by the clock")]

use std::time::Duration;

use host::messages::service_request::Action;
use host::{File, HostError, Locked};
use planner::balancer::{Engine, FileState, Process, Running};
use tokio::time::{Instant, sleep};

use super::answer::answer;
use super::observation::ask;
use super::perform::At;
use crate::actions::{remove_service, stamp_path};

/// A process that becomes ready does so within a second; a check of a backend may hold the first observation up.
const STARTUP: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(100);

/// The unit of the distribution.
const NGINX: &str = "nginx.service";

/// Debian starts Nginx with a site of its own as soon as it is installed. Where we install it, that never runs.
pub(super) async fn install(
    host: &Locked,
    packages: &[&str],
    has_nginx: bool,
) -> Result<(), HostError> {
    let is_new = packages.contains(&Engine::Nginx.program()) && !has_nginx;
    if is_new {
        host.service(Action::Mask, NGINX).await?;
    }
    host.ensure_packages(packages).await?;
    if is_new {
        host.service(Action::Unmask, NGINX).await?;
        host.service(Action::Disable, NGINX).await?;
    }
    Ok(())
}

/// Lets the processes of an engine run with their files, and waits a moment for that.
pub(super) async fn act(it: &At, engine: Engine, action: Action) -> Result<(), HostError> {
    service(it, engine, action).await?;
    let is_specified = engine == it.layout.engine();
    // What it gets is in the unit, which may be an old one still.
    if is_specified
        && action != Action::Reload
        && it.observation.facts.on_disk == FileState::Desired
    {
        record_open_files(it).await?;
    }
    let until = Instant::now() + STARTUP;
    while Instant::now() < until {
        let is_ready = if is_specified {
            is_new(it).await
        } else {
            answer(&it.host, engine, it.layout.files()).await.is_some()
        };
        if is_ready {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The process that was there before may have been started with the same, but for its backends.
async fn is_new(it: &At) -> bool {
    let (process, _) = ask(&it.host, &it.layout, &it.observation.wanted).await;
    let is_specified = |running: &Running| {
        let all = running.backends.iter().map(|(name, it)| (name, &it.endpoint));
        running.matches_spec && all.eq(it.desired.backends.iter())
    };
    matches!(&process, Process::Running(it) if is_specified(it))
}

/// Last: a crash before it costs one more restart, never one too few.
async fn record_open_files(it: &At) -> Result<(), HostError> {
    let path = stamp_path(&it.layout.proxy_unit());
    if let Some((directory, _)) = path.rsplit_once('/') {
        it.host.make_directory(directory, 0o755, ("", ""), true).await?;
    }
    let content = it.desired.open_files().to_string().into_bytes();
    it.host.put(File { path, content, mode: 0o600, ..File::default() }).await.map(drop)
}

/// Whether the processes run is seen on its own.
pub(super) async fn service(it: &At, engine: Engine, action: Action) -> Result<(), HostError> {
    let units = it.layout.units(engine);
    // What checks the backends of Nginx reads the file when it starts, and lets Nginx read it.
    for unit in units.iter().skip(1) {
        begin(&it.host, unit, Action::Restart).await?;
    }
    match units.first() {
        Some(unit) if units.len() == 1 || action != Action::Reload => {
            begin(&it.host, unit, action).await
        }
        _ => Ok(()),
    }
}

/// What the service manager refuses is logged.
pub(super) async fn begin(host: &Locked, unit: &str, action: Action) -> Result<(), HostError> {
    host.service(Action::Enable, unit).await?;
    if action != Action::Reload {
        host.service(Action::ResetFailed, unit).await?;
    }
    match host.service(action, unit).await {
        Err(error @ HostError::Failed { .. }) => {
            tracing::warn!(host = %host.name(), %error, "the service did not become ready");
            Ok(())
        }
        done => done.map(drop),
    }
}

/// Not even a reboot restores its processes.
pub(super) async fn stop(it: &At, engine: Engine) -> Result<(), HostError> {
    for unit in it.layout.units(engine).iter().rev() {
        it.host.service(Action::Stop, unit).await?;
        it.host.service(Action::Disable, unit).await?;
    }
    Ok(())
}

/// Both listen at the same place: one ends before the other starts.
pub(super) async fn replace(it: &At, engine: Engine) -> Result<(), HostError> {
    stop(it, engine.other()).await?;
    act(it, engine, Action::Start).await
}

/// The configuration goes last: until then the next run knows whose units these are.
pub(super) async fn clean_up(it: &At, engine: Engine) -> Result<(), HostError> {
    for unit in it.layout.units(engine) {
        remove_service(&it.host, &unit).await?;
    }
    let files = it.layout.files();
    for path in [files.good(engine), files.proxy(engine)] {
        it.host.remove(&path, false).await?;
    }
    Ok(())
}
