//! The agent's side of supervision: the actions of `ServiceRequest`, with states reported in systemd's terms.

use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use agent_api::Unit;
use agent_api::service_request::Action;
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::identity::{Process, boot};
use super::lock::remove_leftovers;
use super::protocol::{FAILED, STARTED, TAKEN};
use super::state::{self, Phase, State};
use super::{GRACE, units};
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::system::program::ended;

/// The polling interval while waiting for a state change.
const STEP: Duration = Duration::from_millis(5);
/// The wait after a reload signal. A process that exits within this time did not handle the signal.
const SHORT_TIME: Duration = Duration::from_millis(100);
/// The maximum wait for supervisors to reread their unit files.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The maximum size of a supervisor's start report, which is normally one sentence.
const MAX_REPORT_BYTES: u64 = 64 << 10;

/// Performs `action` on `unit` and waits for it to complete.
pub(crate) async fn act(
    root: &Root,
    action: Action,
    unit: &str,
    limit: Duration,
    ending: watch::Receiver<bool>,
) -> Result<(), AgentError> {
    let work = async {
        match action {
            // The supervisor has no freezer. `host::units` resumes the processes themselves.
            Action::Observe | Action::Resume => Ok(()),
            Action::Enable => units::enable(root, unit),
            Action::Disable => units::disable(root, unit),
            Action::Mask => units::mask(root, unit),
            Action::Unmask => units::unmask(root, unit),
            Action::Start => start(root, unit).await,
            Action::Stop => stop(root, unit).await,
            Action::End => end(root, unit).await,
            Action::Restart => {
                // Validate the unit first, so that a service that cannot be started again is not stopped.
                units::load(root, unit)?.definition(unit)?;
                stop(root, unit).await?;
                start(root, unit).await
            }
            Action::Reload => reload(root, unit).await,
            Action::ReadUnits => read_units(root).await,
            Action::ResetFailed => reset_failed(root, unit),
        }
    };
    let name = action.as_str_name();
    tokio::select! {
        done = timeout(limit, work) => done.unwrap_or_else(|_| {
            Err(AgentError::Refused(format!("{name} of {unit} has not finished after {limit:?}, and continues in the background")))
        }),
        () = ended(Some(ending)) => {
            Err(AgentError::Refused(format!("the agent is shutting down; {name} of {unit} continues in the background")))
        }
    }
}

/// Returns the state of a unit. Changes nothing.
pub(crate) fn observe(root: &Root, unit: &str) -> Result<Unit, AgentError> {
    let loaded = units::load(root, unit)?;
    let mut seen = Unit {
        name: unit.to_owned(),
        load: loaded.word().to_owned(),
        enabled: units::enabled(root, unit, &loaded)?.to_owned(),
        ..Unit::default()
    };
    let state = State::read(root, unit)?;
    let phase = state.as_ref().map_or(Ok(Phase::Dead), State::phase_now)?;
    (seen.active, seen.sub) = (phase.words().0.to_owned(), phase.words().1.to_owned());
    if let Some(state) = state.filter(|_| phase != Phase::Dead) {
        seen.restarts = state.restarts;
        if state.is_live()? {
            let main = state.main.filter(Process::is_alive);
            seen.process = main.map_or(0, |it| it.id.cast_unsigned());
            seen.stale = state.read != loaded.digest();
        }
    }
    Ok(seen)
}

/// Returns a unit's state, or `None` unless its supervisor is running.
fn live(root: &Root, unit: &str) -> Result<Option<State>, AgentError> {
    let Some(state) = State::read(root, unit)? else { return Ok(None) };
    Ok(if state.is_live()? { Some(state) } else { None })
}

async fn start(root: &Root, unit: &str) -> Result<(), AgentError> {
    loop {
        if follow(root, unit).await? {
            return Ok(());
        }
        units::load(root, unit)?.definition(unit)?;
        let reported =
            begin(root, unit).await.map_err(AgentError::failed(format!("start {unit}")))?;
        match reported.as_str() {
            STARTED => return Ok(()),
            // Another supervisor took the unit's lock first.
            TAKEN => sleep(STEP).await,
            text => {
                let why =
                    text.strip_prefix(FAILED).unwrap_or("the service's supervisor has exited");
                return Err(AgentError::Refused(why.to_owned()));
            }
        }
    }
}

/// Starts a supervisor that outlives the agent, and returns its start report.
async fn begin(root: &Root, unit: &str) -> std::io::Result<String> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("ha-agent").args(["supervise", "--unit", unit]);
    if let Some(prefix) = root.prefix() {
        command.arg("--root").arg(prefix);
    }
    command.env_clear().current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    let output = child.stdout.take();
    // Reap the supervisor if it exits while the agent is still running.
    tokio::spawn(async move { child.wait().await });
    let mut reported = String::new();
    if let Some(output) = output {
        output.take(MAX_REPORT_BYTES).read_to_string(&mut reported).await?;
    }
    Ok(reported)
}

/// Waits until an existing supervisor has the service running. Returns false if there is no supervisor, or it exits.
async fn follow(root: &Root, unit: &str) -> Result<bool, AgentError> {
    let mut tried = None;
    while let Some(state) = live(root, unit)? {
        match (state.phase, tried) {
            (Phase::Running, _) => return Ok(true),
            // An explicit start skips the rest of the restart delay.
            (Phase::Pausing, None) => {
                tried = Some(state.restarts);
                state.supervisor.signal(Signal::USR2)?;
            }
            (Phase::Pausing, Some(restarts)) if state.restarts > restarts => {
                return Err(AgentError::Refused(format!("{unit} did not start: {}", state.why)));
            }
            _ => {}
        }
        sleep(STEP).await;
    }
    Ok(false)
}

async fn stop(root: &Root, unit: &str) -> Result<(), AgentError> {
    let Some(state) = State::read(root, unit)? else { return Ok(()) };
    if !state.is_live()? {
        return left(&state).await;
    }
    state.supervisor.signal(Signal::TERM)?;
    while state.supervisor.is_alive() {
        sleep(STEP).await;
    }
    // Read the final state, because the supervisor may have been killed before it cleaned up.
    match State::read(root, unit)? {
        Some(state) => left(&state).await,
        None => Ok(()),
    }
}

/// Stops a service, and kills its main process if it has not exited within [`GRACE`].
async fn end(root: &Root, unit: &str) -> Result<(), AgentError> {
    let mut stopping = pin!(stop(root, unit));
    if let Ok(done) = timeout(GRACE, &mut stopping).await {
        return done;
    }
    if let Some(main) = live(root, unit)?.and_then(|it| it.main) {
        main.signal(Signal::KILL)?;
    }
    stopping.await
}

/// Kills the processes that a killed supervisor left behind.
async fn left(state: &State) -> Result<(), AgentError> {
    match state.main {
        Some(main) if state.boot == boot()? => {
            main.signal(Signal::KILL)?;
            remove_leftovers(main).await
        }
        _ => Ok(()),
    }
}

async fn reload(root: &Root, unit: &str) -> Result<(), AgentError> {
    let (definition, _) = units::load(root, unit)?.definition(unit)?;
    if definition.reload.is_none() {
        return Err(AgentError::Refused(format!("{unit} does not support reloading")));
    }
    let Some(before) = live(root, unit)?.filter(|it| it.phase == Phase::Running) else {
        return Err(AgentError::Refused(format!(
            "{unit} is not running, so it cannot be reloaded"
        )));
    };
    before.supervisor.signal(Signal::HUP)?;
    sleep(SHORT_TIME).await;
    let after = live(root, unit)?.filter(|it| it.phase == Phase::Running);
    if after.is_some_and(|it| it.main == before.main) {
        return Ok(());
    }
    Err(AgentError::Refused(format!("{unit} exited during the reload")))
}

/// Tells each supervisor whose unit file has changed to reread it. If the new file cannot be run, the supervisor keeps the last valid
/// definition.
async fn read_units(root: &Root) -> Result<(), AgentError> {
    let mut stale = Vec::new();
    for unit in state::units(root)? {
        if let Some(state) = live(root, &unit)?
            && state.read != units::load(root, &unit)?.digest()
        {
            state.supervisor.signal(Signal::USR1)?;
            stale.push(unit);
        }
    }
    let read = async {
        for unit in stale {
            while observe(root, &unit)?.stale {
                sleep(STEP).await;
            }
        }
        Ok(())
    };
    let late =
        || Err(AgentError::Refused("a supervisor did not reread its unit file in time".to_owned()));
    timeout(WAIT_LIMIT, read).await.unwrap_or_else(|_| late())
}

/// Clears a unit's failed state and restart count. Does nothing while its supervisor is running.
fn reset_failed(root: &Root, unit: &str) -> Result<(), AgentError> {
    let Some(state) = State::read(root, unit)? else { return Ok(()) };
    if state.is_live()? {
        return Ok(());
    }
    State { phase: Phase::Dead, restarts: 0, why: String::new(), ..state }.write(root, unit)
}
