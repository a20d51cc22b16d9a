//! Service control: through `systemctl` on hosts with systemd, and through the agent's own supervisor elsewhere.

mod drop_ins;
mod history;
mod systemctl;

use std::pin::pin;
use std::time::Duration;

use agent_api::Unit;
use agent_api::service_request::Action;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

pub(crate) use self::history::restart_times;
use self::systemctl::{run, systemctl};
use super::system::process::{self, Stopped};
use super::system::{mutex, program, selinux};
use crate::error::AgentError;
use crate::host::files::name;
use crate::host::files::path_handle::Root;
use crate::host::supervise::{self, GRACE};

/// A directory that exists only if systemd is the service manager.
const RUNS: &str = "/run/systemd/system";
/// The directory in which `systemctl enable` links the provider's units.
const BOOT_LINKS: &str = "/etc/systemd/system/multi-user.target.wants";
const LIMIT: Duration = Duration::from_secs(90);
/// The time to wait for a host that is shutting down to drop the connection.
const GOES_DOWN: Duration = Duration::from_secs(15);
/// The timeout of the check for a system shutdown.
const STATE_LIMIT: Duration = Duration::from_secs(5);
/// The default number of log lines.
const LINES: u32 = 100;
/// The maximum number of log lines. More would not fit into [`MAX_TEXT`] bytes.
const MAX_LINES: u32 = 1000;
const MAX_TEXT: usize = 64 << 10;
const PROPERTIES: &str = "--property=LoadState,ActiveState,SubState,UnitFileState,MainPID,NRestarts,NeedDaemonReload,FreezerState,DropInPaths";

/// Returns true if systemd manages the services of this host.
pub(crate) fn are_systemd(root: &Root) -> bool {
    !root.is_own() && rustix::fs::access(RUNS, rustix::fs::Access::EXISTS).is_ok()
}

/// Performs `action` on `unit` and waits for it to complete.
pub(crate) async fn act(
    root: &Root,
    action: Action,
    unit: &str,
    limit: Option<Duration>,
    ending: watch::Receiver<bool>,
) -> Result<(), AgentError> {
    let (verb, limit) = (verb(action), limit.unwrap_or(LIMIT));
    let mut arguments = vec!["--no-ask-password", verb];
    if action == Action::ReadUnits {
        if !unit.is_empty() {
            return Err(AgentError::Invalid(
                "a request to reload the unit files must not name a unit".to_owned(),
            ));
        }
    } else {
        name::unit(unit)?;
        arguments.extend(["--", unit]);
    }
    if action == Action::Resume {
        let Some(state) = states(root, &[unit.to_owned()]).await?.pop() else { return Ok(()) };
        process::resume(state.process);
        // `systemctl thaw` fails on hosts without a freezer.
        if !state.frozen {
            return Ok(());
        }
    }
    if !are_systemd(root) {
        return supervise::act(root, action, unit, limit, ending).await;
    }
    if action == Action::Enable && is_enabled(root, unit).await? {
        return Ok(());
    }
    if matches!(action, Action::Start | Action::Restart) {
        selinux::admit(root, unit, ending.clone()).await?;
    }
    let _alone = match action {
        Action::ReadUnits => Some(mutex::for_units(root, limit, ending.clone()).await?),
        _ => None,
    };
    let work = systemctl(&arguments, limit, Some(ending));
    let done = if action == Action::End { end(unit, work).await? } else { work.await? };
    match judge(done, &format!("{verb} {unit}")).await {
        Err(error @ AgentError::GoingDown(_)) => {
            // Delay the error. A client that retried at once would get the same error until it ran out of retries.
            sleep(GOES_DOWN).await;
            Err(error)
        }
        judged => judged.map(drop),
    }
}

/// Returns true if `systemctl enable` would change nothing. That command also reloads all units, which takes several tenths of a second.
async fn is_enabled(root: &Root, unit: &str) -> Result<bool, AgentError> {
    // systemd caches the state, so it does not notice a link that was removed by hand.
    if rustix::fs::access(format!("{BOOT_LINKS}/{unit}"), rustix::fs::Access::EXISTS).is_err() {
        return Ok(false);
    }
    let state = states(root, &[unit.to_owned()]).await?.pop();
    Ok(state.is_some_and(|it| it.load == "loaded" && it.enabled == "enabled" && !it.stale))
}

/// Waits for `stopping` to complete, and sends SIGKILL to the unit if it has not stopped within [`GRACE`].
async fn end(
    unit: &str,
    stopping: impl Future<Output = Result<program::Ended, AgentError>>,
) -> Result<program::Ended, AgentError> {
    let mut stopping = pin!(stopping);
    if let Ok(done) = timeout(GRACE, &mut stopping).await {
        return done;
    }
    kill(unit).await;
    stopping.await
}

/// Has systemd send SIGKILL to the processes of a unit. Ignores errors, because the unit may have just stopped.
pub(crate) async fn kill(unit: &str) {
    let _ = systemctl(&["kill", "--signal=SIGKILL", "--", unit], LIMIT, None).await;
}

/// Checks the exit status of `systemctl`. A failure during system shutdown becomes `GoingDown`, because the same command may succeed
/// after the reboot.
async fn judge(ended: program::Ended, doing: &str) -> Result<program::Ended, AgentError> {
    match ended.success(doing) {
        Err(error) if is_going_down().await => Err(AgentError::GoingDown(error.to_string())),
        judged => judged,
    }
}

/// Returns true if the host shuts down or reboots.
pub(crate) async fn is_going_down() -> bool {
    let reported = run("systemctl", &["is-system-running"], STATE_LIMIT, None).await;
    reported.is_ok_and(|it| ends(&String::from_utf8_lossy(&it.stdout)))
}

/// Returns true if the output of `systemctl is-system-running` indicates a shutdown. systemd was running a moment ago, so the answers of
/// an unreachable systemd count too: no output, `offline` or `unknown` (see `systemctl(1)`).
fn ends(state: &str) -> bool {
    matches!(state.trim(), "stopping" | "" | "offline" | "unknown")
}

fn verb(action: Action) -> &'static str {
    match action {
        Action::Observe => "show",
        Action::Enable => "enable",
        Action::Disable => "disable",
        Action::Start => "start",
        Action::Stop | Action::End => "stop",
        Action::Restart => "restart",
        Action::Reload => "reload",
        Action::Resume => "thaw",
        Action::Mask => "mask",
        Action::Unmask => "unmask",
        Action::ReadUnits => "daemon-reload",
        Action::ResetFailed => "reset-failed",
    }
}

/// Returns the states of units and of their processes, in the order of the names.
pub(crate) async fn observe(root: &Root, units: &[String]) -> Result<Vec<Unit>, AgentError> {
    let mut states = states(root, units).await?;
    if states.iter().all(|it| it.process == 0) {
        return Ok(states);
    }
    let inspected = spawn_blocking(move || {
        let stopped = Stopped::find();
        for unit in &mut states {
            unit.age = process::age(unit.process).unwrap_or_default().as_secs();
            unit.frozen |= stopped.of(unit.process).next().is_some();
        }
        states
    });
    inspected.await.map_err(AgentError::failed("inspect the processes"))
}

/// Asks the service manager for the states of all units at once.
pub(crate) async fn states(root: &Root, units: &[String]) -> Result<Vec<Unit>, AgentError> {
    for unit in units {
        name::unit(unit)?;
    }
    if units.is_empty() {
        return Ok(Vec::new());
    }
    if !are_systemd(root) {
        return units.iter().map(|it| supervise::observe(root, it)).collect();
    }
    let mut arguments = vec!["show", "--no-pager", PROPERTIES, "--"];
    arguments.extend(units.iter().map(String::as_str));
    let shown = judge(systemctl(&arguments, LIMIT, None).await?, "inspect the units").await?;
    let text = String::from_utf8_lossy(&shown.stdout);
    let states = parse(&text, units);
    if states.len() == units.len() {
        return Ok(states);
    }
    Err(AgentError::Refused(format!(
        "systemctl reported {} units, not {}",
        states.len(),
        units.len()
    )))
}

/// Returns the last `lines` lines of a unit's log, limited to 64 KiB.
pub(crate) async fn logs(root: &Root, unit: &str, lines: u32) -> Result<Vec<u8>, AgentError> {
    name::unit(unit)?;
    let lines = if lines == 0 { LINES } else { lines.min(MAX_LINES) };
    if !are_systemd(root) {
        return supervise::logs(root, unit, lines as usize, MAX_TEXT);
    }
    // `--unit` misses why a program could not be executed: the process that logs this ends before journald looks up its unit.
    let (number, of_unit, about_unit) =
        (format!("--lines={lines}"), format!("_SYSTEMD_UNIT={unit}"), format!("UNIT={unit}"));
    let options = ["--no-pager", "--quiet", "--output=short-iso", &number];
    let arguments = [options, [&of_unit, "+", &about_unit, "_UID=0"]].concat();
    let reported = run("journalctl", &arguments, LIMIT, None).await?.success("read the journal")?;
    Ok(supervise::tail(&reported.stdout, lines as usize, MAX_TEXT).to_vec())
}

/// Parses the output of `systemctl show`: a block of `name=value` lines for each unit, separated by empty lines.
fn parse(text: &str, units: &[String]) -> Vec<Unit> {
    let blocks = text.split("\n\n").filter(|it| !it.trim().is_empty());
    blocks.zip(units).map(|(block, name)| unit(name, block)).collect()
}

fn unit(name: &str, block: &str) -> Unit {
    let mut unit = Unit { name: name.to_owned(), ..Unit::default() };
    for (property, value) in block.lines().filter_map(|it| it.split_once('=')) {
        match property {
            "LoadState" => value.clone_into(&mut unit.load),
            "ActiveState" => value.clone_into(&mut unit.active),
            "SubState" => value.clone_into(&mut unit.sub),
            "UnitFileState" => value.clone_into(&mut unit.enabled),
            "MainPID" => unit.process = value.parse().unwrap_or_default(),
            "NRestarts" => unit.restarts = value.parse().unwrap_or_default(),
            "NeedDaemonReload" => unit.stale = value == "yes",
            "FreezerState" => unit.frozen = value == "frozen",
            "DropInPaths" => unit.drop_ins = drop_ins::read(value),
            _ => {}
        }
    }
    unit
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use super::*;

    #[test]
    fn assigns_blocks_to_units() {
        let text = "MainPID=7\nNRestarts=2\nLoadState=loaded\nActiveState=active\nSubState=running\n\
                    UnitFileState=enabled\nNeedDaemonReload=yes\n\nLoadState=not-found\n\
                    ActiveState=inactive\nSubState=dead\nUnitFileState=\nNeedDaemonReload=no\n";
        let units = parse(text, &["a.service".to_owned(), "b.timer".to_owned()]);
        assert_eq!(units[0].process, 7);
        assert!(units[0].stale);
        assert_eq!((units[0].enabled.as_str(), units[0].restarts), ("enabled", 2));
        assert_eq!((units[1].name.as_str(), units[1].load.as_str()), ("b.timer", "not-found"));
    }

    #[test]
    fn waits_only_for_shutdown() {
        for state in ["stopping\n", "unknown\n", "offline\n", ""] {
            assert!(ends(state), "{state:?}");
        }
        for state in ["running\n", "degraded\n", "starting\n", "maintenance\n"] {
            assert!(!ends(state), "{state:?}");
        }
    }

    #[tokio::test]
    async fn refuses_invalid_unit_name() {
        let dir = tempfile::tempdir().unwrap();
        let own = Root::open(Some(dir.path())).unwrap();
        for root in [own, Root::open(None).unwrap()] {
            for unit in ["-x.service", "a", "../a.service", ""] {
                let ending = watch::Sender::new(false).subscribe();
                let done = act(&root, Action::Start, unit, None, ending).await;
                assert!(matches!(done, Err(AgentError::Invalid(_))), "{unit:?}");
                let seen = observe(&root, &[unit.to_owned()]).await;
                assert!(matches!(seen, Err(AgentError::Invalid(_))), "{unit:?}");
                assert!(
                    matches!(logs(&root, unit, 1).await, Err(AgentError::Invalid(_))),
                    "{unit:?}"
                );
            }
            assert!(observe(&root, &[]).await.unwrap().is_empty());
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "to look changes nothing");
    }
}
