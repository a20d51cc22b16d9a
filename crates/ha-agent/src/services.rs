//! Services: under systemd by `systemctl` with an argument vector, elsewhere under our own supervisor.

use std::ffi::OsString;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agent_api::service_request::Action;
use agent_api::{ServiceReply, ServiceRequest, Unit};
use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::change::{Host, JournaledChange};
use super::error::AgentError;
use super::mutex;
use super::name;
use super::path_handle::Root;
use super::process::{self, Stopped};
use super::program::{self, Call};
use super::{selinux, supervise};

/// There when systemd is what runs services.
const RUNS: &str = "/run/systemd/system";
const LIMIT: Duration = Duration::from_secs(90);
/// A host that goes down has time to do so, and the connection goes with it.
const GOES_DOWN: Duration = Duration::from_secs(15);
/// To ask whether the system is going down.
const STATE_LIMIT: Duration = Duration::from_secs(5);
/// What a service has to end on its own when no caller waits for it.
pub(super) const GRACE: Duration = Duration::from_secs(2);
/// Lines of a log, when no caller specifies how many.
const LINES: u32 = 100;
/// More would not fit into the text.
const MOST_LINES: u32 = 1000;
const MOST_TEXT: usize = 64 << 10;
const PROPERTIES: &str = "--property=LoadState,ActiveState,SubState,UnitFileState,MainPID,NRestarts,NeedDaemonReload,FreezerState";

/// Whether systemd runs the services of this host.
pub(super) fn are_systemd(root: &Root) -> bool {
    !root.is_own() && rustix::fs::access(RUNS, rustix::fs::Access::EXISTS).is_ok()
}

/// Does what is asked of a service, unless that is to observe alone, and reports how it is then.
pub(super) async fn serve(
    host: &Arc<Host>,
    mut request: ServiceRequest,
) -> Result<ServiceReply, AgentError> {
    let (claim, unit) = (request.claim.take(), request.unit.clone());
    let Ok(action) = Action::try_from(request.action) else {
        return Err(AgentError::Invalid(format!("there is no action {}", request.action)));
    };
    if action != Action::Observe {
        let journaled =
            JournaledChange::new(format!("{} {unit:?}", action.as_str_name()), &request);
        let (root, ending) = (Arc::clone(&host.root), host.life.ending());
        let limit = (request.limit > 0).then(|| Duration::from_secs(request.limit.into()));
        let unit = unit.clone();
        let work = async move { act(&root, action, &unit, limit, ending).await };
        host.change(claim, journaled, work).await?;
    }
    let units = if action == Action::ReadUnits { vec![] } else { vec![unit] };
    Ok(ServiceReply { unit: observe(&host.root, &units).await?.pop() })
}

/// Does it and waits until it is done.
async fn act(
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
            return Err(AgentError::Invalid("to read the units again names no unit".to_owned()));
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
    if matches!(action, Action::Start | Action::Restart) {
        selinux::admit(root, unit, ending.clone()).await?;
    }
    let _alone = match action {
        Action::ReadUnits => Some(mutex::alone(root, limit, ending.clone()).await?),
        _ => None,
    };
    let work = systemctl(&arguments, limit, Some(ending));
    let done = if action == Action::End { end(unit, work).await? } else { work.await? };
    match judge(done, &format!("{verb} {unit}")).await {
        Err(error @ AgentError::GoingDown(_)) => {
            // The client that asks again at once hears the same, until he has asked too often.
            sleep(GOES_DOWN).await;
            Err(error)
        }
        judged => judged.map(drop),
    }
}

/// Kills what is left of a unit that does not stop soon. `stopping` continues to its end.
async fn end(
    unit: &str,
    stopping: impl Future<Output = Result<program::Ended, AgentError>>,
) -> Result<program::Ended, AgentError> {
    let mut stopping = pin!(stopping);
    if let Ok(done) = timeout(GRACE, &mut stopping).await {
        return done;
    }
    // It may have ended in this moment: whether it has is for systemd to report.
    let _ = systemctl(&["kill", "--signal=SIGKILL", "--", unit], LIMIT, None).await;
    stopping.await
}

/// What systemd reports while it goes down is no refusal: the same may work once the host is up again.
async fn judge(ended: program::Ended, doing: &str) -> Result<program::Ended, AgentError> {
    match ended.success(doing) {
        Err(error) if is_going_down().await => Err(AgentError::GoingDown(error.to_string())),
        judged => judged,
    }
}

async fn is_going_down() -> bool {
    let reported = run("systemctl", &["is-system-running"], STATE_LIMIT, None).await;
    reported.is_ok_and(|it| ends(&String::from_utf8_lossy(&it.stdout)))
}

/// From the word for the state of the system, where systemd was there a moment ago: one that cannot be asked any more
/// has no word, or one of the last two (`systemctl(1)`).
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
pub(super) async fn observe(root: &Root, units: &[String]) -> Result<Vec<Unit>, AgentError> {
    let mut states = states(root, units).await?;
    if states.iter().all(|it| it.process == 0) {
        return Ok(states);
    }
    let inspected = spawn_blocking(move || {
        let stopped = Stopped::find();
        for unit in &mut states {
            unit.age = process::age(unit.process).unwrap_or_default();
            unit.frozen |= stopped.of(unit.process).next().is_some();
        }
        states
    });
    inspected.await.map_err(AgentError::failed("inspect the processes"))
}

/// Asks the service manager for the states of all units at once.
async fn states(root: &Root, units: &[String]) -> Result<Vec<Unit>, AgentError> {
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

/// The last lines that a unit has written, as many as fit into 64 KiB.
pub(super) async fn logs(root: &Root, unit: &str, lines: u32) -> Result<Vec<u8>, AgentError> {
    name::unit(unit)?;
    let lines = if lines == 0 { LINES } else { lines.min(MOST_LINES) };
    if !are_systemd(root) {
        return supervise::logs(root, unit, lines as usize, MOST_TEXT);
    }
    // `--unit` misses why a program could not be executed: the process that logs this ends before journald looks up its unit.
    let (number, of_unit, about_unit) =
        (format!("--lines={lines}"), format!("_SYSTEMD_UNIT={unit}"), format!("UNIT={unit}"));
    let options = ["--no-pager", "--quiet", "--output=short-iso", &number];
    let arguments = [options, [&of_unit, "+", &about_unit, "_UID=0"]].concat();
    let reported = run("journalctl", &arguments, LIMIT, None).await?.success("read the journal")?;
    Ok(supervise::tail(&reported.stdout, lines as usize, MOST_TEXT).to_vec())
}

async fn systemctl(
    arguments: &[&str],
    limit: Duration,
    ending: Option<watch::Receiver<bool>>,
) -> Result<program::Ended, AgentError> {
    run("systemctl", arguments, limit, ending).await
}

async fn run(
    name: &str,
    arguments: &[&str],
    limit: Duration,
    ending: Option<watch::Receiver<bool>>,
) -> Result<program::Ended, AgentError> {
    let program = program::find(name)?;
    let arguments = arguments.iter().map(OsString::from).collect();
    let (input, until) = (Bytes::new(), Bytes::new());
    program::run(Call { program, arguments, input, limit, until, ending }).await
}

/// One block of `name=value` lines for each unit, with an empty line between.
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
