//! Installation, start, reload and replacement of an engine's processes.

use std::time::Duration;

use host::messages::service_request::Action;
use host::{HostError, Locked};
use planner::load_balancer::{Desired, Engine, Process, Running};

use super::LockedNode;
use crate::drivers::load_balancer::observe::ask;
use crate::drivers::load_balancer::observe::proxy_status::answer;
use crate::drivers::{launches, remove_service, stamp_path};
use crate::engine::poll;

/// The time to wait for a proxy to become ready. It normally takes under a second, but a backend check can delay the first response.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(8);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The distribution's own Nginx unit.
const NGINX: &str = "nginx.service";

/// Installs the packages. Debian starts Nginx with a default site on installation, so a new Nginx is masked first and disabled
/// afterwards.
pub(crate) async fn install(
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

/// Starts, restarts or reloads an engine, and waits briefly for it to become ready. A timeout is not an error.
pub(crate) async fn act(it: &LockedNode, engine: Engine, action: Action) -> Result<(), HostError> {
    service(it, engine, action).await?;
    let is_specified = engine == it.layout.engine();
    if is_specified {
        let unit = it.layout.proxy_unit();
        if action != Action::Reload {
            launches::note_start(&it.host, &unit).await?;
        }
        it.host.remove(&stamp_path(&unit), false).await?;
    }
    let is_ready = async || {
        if is_specified {
            runs_spec(it).await
        } else {
            answer(&it.host, engine, it.layout.files()).await.is_some()
        }
    };
    poll(STARTUP_TIMEOUT, POLL_INTERVAL, is_ready, |it| *it).await;
    Ok(())
}

/// Returns true if the proxy runs the spec.
async fn runs_spec(it: &LockedNode) -> bool {
    let (process, _) = ask(&it.host, &it.layout, &it.observation.wanted).await;
    matches!(&process, Process::Running(running) if has_spec(running, &it.desired))
}

/// Returns true if this process has read the spec. Also compares the backends, because the previous process may differ only in those.
pub(crate) fn has_spec(running: &Running, desired: &Desired) -> bool {
    let all = running.backends.iter().map(|(name, it)| (name, &it.endpoint));
    running.matches_spec && all.eq(desired.backends.iter())
}

/// Applies `action` to an engine's units, without checking that the processes then run.
pub(crate) async fn service(
    it: &LockedNode,
    engine: Engine,
    action: Action,
) -> Result<(), HostError> {
    let units = it.layout.units(engine);
    // The monitor of Nginx reads the configuration when it starts, and then reloads Nginx.
    if engine == it.layout.engine() {
        it.observation.wanted.monitor.start(&it.host).await?;
    } else if let Some(monitor) = units.get(1) {
        // A rollback returns to the other engine's units as they are.
        enable_and_apply(&it.host, monitor, Action::Restart).await?;
    }
    match units.first() {
        Some(unit) if engine == Engine::Haproxy || action != Action::Reload => {
            enable_and_apply(&it.host, unit, action).await
        }
        _ => Ok(()),
    }
}

/// Enables a unit and applies `action` to it. If the service manager reports that the action failed, this is only logged.
async fn enable_and_apply(host: &Locked, unit: &str, action: Action) -> Result<(), HostError> {
    host.service(Action::Enable, unit).await?;
    if action != Action::Reload {
        host.service(Action::ResetFailed, unit).await?;
    }
    match host.service(action, unit).await {
        Err(error @ HostError::Failed { .. }) => {
            tracing::warn!(host = %host.name(), %error, "the service failed to start or reload");
            Ok(())
        }
        done => done.map(drop),
    }
}

/// Stops and disables an engine's units, so that a reboot does not start them.
pub(crate) async fn stop(it: &LockedNode, engine: Engine) -> Result<(), HostError> {
    for unit in it.layout.units(engine).iter().rev() {
        it.host.service(Action::Stop, unit).await?;
        it.host.service(Action::Disable, unit).await?;
    }
    Ok(())
}

/// Stops the other engine and then starts this one, because both listen on the same address.
pub(crate) async fn replace(it: &LockedNode, engine: Engine) -> Result<(), HostError> {
    stop(it, engine.other()).await?;
    act(it, engine, Action::Start).await
}

/// Removes an engine's units and files. The configuration goes last, because it proves to a later run that the units are ours.
pub(crate) async fn clean_up(it: &LockedNode, engine: Engine) -> Result<(), HostError> {
    for unit in it.layout.units(engine) {
        remove_service(&it.host, &unit).await?;
    }
    let files = it.layout.files();
    for path in [files.good(engine), files.proxy(engine)] {
        it.host.remove(&path, false).await?;
    }
    Ok(())
}
