//! The process that keeps one service running on a host without systemd. `host::supervise` controls it.
//!
//! `launch` runs between the supervisor and the binary: it arranges for the binary to die with the supervisor, and then executes it.
#![expect(clippy::disallowed_methods, reason = "measures how long a program ran")]

mod child;
mod launch;
mod notify;

use std::io::{self, PipeWriter};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use formats::service::{Definition, Restart, Start};
use formats::supervisor_log;
use rustix::fs::Mode;
use rustix::process::{Signal, setsid, umask};
use tokio::process::Child;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep_until};

use self::child::{RUNTIME, Setting, kernel, number};
pub(crate) use self::launch::launch;
use self::notify::Notify;
use crate::error::AgentError;
use crate::host::executable::describe;
use crate::host::files::name;
use crate::host::files::path_handle::Root;
use crate::host::supervise::identity::{Process, boot};
use crate::host::supervise::lock::{lock, remove_leftovers};
use crate::host::supervise::log::Log;
use crate::host::supervise::protocol::{Asked, FAILED, STARTED, Starter, TAKEN};
use crate::host::supervise::state::{Phase, State};
use crate::host::supervise::units::{load, remove_directories};
use crate::options::Supervised;

/// The time for which a binary without readiness notification must run to count as started.
const SHORT_TIME: Duration = Duration::from_millis(100);
/// The timeout for a service to become ready, and for each `ExecStartPre` command. It equals systemd's default.
const START_LIMIT: Duration = Duration::from_secs(90);
/// The maximum restart delay, unless the unit specifies a longer delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The run time after which the restart delay is reset to its initial value.
const STEADY: Duration = Duration::from_mins(1);

/// Keeps a service running until it is stopped or ends on its own.
pub(crate) fn supervise(args: &Supervised) -> io::Result<()> {
    // This fails when started from an interactive shell. The process then stays attached to the terminal.
    let _ = setsid();
    std::env::set_current_dir("/")?;
    umask(Mode::WGRP | Mode::WOTH);
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut starter = Starter::waiting();
    let ended = runtime.block_on(run(args, &mut starter));
    runtime.shutdown_background();
    if let Err(error) = ended {
        starter.report(&format!("{FAILED}{}", tonic::Status::from(error).message()));
    }
    Ok(())
}

async fn run(args: &Supervised, starter: &mut Starter) -> Result<(), AgentError> {
    let Supervised { root, unit } = args;
    name::unit(unit)?;
    let root = Root::open(root.as_deref())?;
    let asked = Asked::listen().map_err(AgentError::failed("install signal handlers"))?;
    let Some(_locked) = lock(&root, unit).await? else {
        starter.report(TAKEN);
        return Ok(());
    };
    let (definition, read) = load(&root, unit)?.definition(unit)?;
    let (log, output) = Log::open(&root, unit)?;
    let state = State {
        boot: boot()?,
        supervisor: Process::own()
            .ok_or_else(|| AgentError::Refused("/proc is missing".to_owned()))?,
        main: None,
        phase: Phase::Before,
        restarts: 0,
        restart_times: Vec::new(),
        read,
        why: String::new(),
    };
    state.write(&root, unit)?;
    let mut supervisor =
        Supervisor { root, unit, definition, state, output, log, asked, starter, stopping: false };
    let last = supervisor.keep().await;
    let names = &supervisor.definition.runtime_directories;
    let removed = remove_directories(&supervisor.root, RUNTIME, names);
    // The last state written says that nothing is running.
    supervisor.note(last, supervisor.state.why.clone());
    supervisor.report_outcome(last == Phase::Failed);
    removed
}

struct Supervisor<'a> {
    root: Root,
    unit: &'a str,
    definition: Definition,
    state: State,
    /// The pipe that receives all output of the service.
    output: PipeWriter,
    log: Log,
    asked: Asked,
    starter: &'a mut Starter,
    /// True once a stop has been requested.
    stopping: bool,
}

/// The outcome of one run of the service.
struct End {
    is_failure: bool,
    /// True if the run exited with status 0 or was stopped. A service that restarts only on failure then stays down.
    is_done: bool,
    why: String,
}

impl End {
    fn of(status: ExitStatus) -> Self {
        // The signals that systemd treats as a clean exit: see `SuccessExitStatus=` in systemd.service(5).
        let asked = [Signal::HUP, Signal::INT, Signal::TERM, Signal::PIPE];
        let is_asked = status.signal().is_some_and(|it| asked.iter().any(|ask| ask.as_raw() == it));
        let is_done = status.success();
        Self { is_failure: !is_done && !is_asked, is_done, why: describe(status) }
    }

    fn stopped() -> Self {
        Self { is_failure: false, is_done: true, why: supervisor_log::STOPPED.to_owned() }
    }

    fn failure(why: impl Into<String>) -> Self {
        Self { is_failure: true, is_done: false, why: why.into() }
    }
}

impl Supervisor<'_> {
    /// Runs the service and restarts it until it is stopped or done. Returns the final phase.
    async fn keep(&mut self) -> Phase {
        let mut pause = self.definition.restart_delay;
        loop {
            let began = Instant::now();
            let End { is_failure, is_done, why } = self.once().await.unwrap_or_else(|error| {
                End::failure(tonic::Status::from(error).message().to_owned())
            });
            self.log.write_line(&supervisor_log::exit(self.unit, &why));
            self.state.why.clone_from(&why);
            let is_over = self.definition.restart == Restart::OnFailure && is_done;
            if self.stopping || is_over {
                return if is_failure { Phase::Failed } else { Phase::Dead };
            }
            if began.elapsed() >= STEADY {
                pause = self.definition.restart_delay;
            }
            self.note(Phase::Pausing, why);
            self.report_outcome(is_failure);
            self.wait(pause).await;
            if self.stopping {
                return Phase::Dead;
            }
            self.state.restarts = self.state.restarts.saturating_add(1);
            let times = &mut self.state.restart_times;
            times.push(crate::host::system::clock::seconds());
            times.drain(..times.len().saturating_sub(formats::service::RECENT_RESTARTS));
            pause = (pause * 2).min(MAX_RETRY_DELAY.max(self.definition.restart_delay));
        }
    }

    /// Tells the starting agent, if it is still waiting, that the service exited before it was considered running.
    fn report_outcome(&mut self, is_failure: bool) {
        if is_failure || self.stopping {
            let (unit, why) = (self.unit, &self.state.why);
            self.starter.report(&format!("{FAILED}{unit} did not start: {why}"));
        }
        self.starter.report(STARTED);
    }

    async fn wait(&mut self, pause: Duration) {
        let end = Instant::now() + pause;
        loop {
            tokio::select! {
                () = sleep_until(end) => return,
                _ = self.asked.advance.recv() => return,
                _ = self.asked.stop.recv() => {
                    self.stopping = true;
                    return;
                }
                _ = self.asked.read.recv() => self.read_again(),
                _ = self.asked.reload.recv() => {}
            }
        }
    }

    /// Runs the service once, including its `ExecStartPre` and `ExecStopPost` commands.
    async fn once(&mut self) -> Result<End, AgentError> {
        let setting = Setting::make(&self.root, &self.definition)?;
        let mut end = None;
        self.note(Phase::Before, String::new());
        for argv in self.definition.start_pre.clone() {
            end = self.command(&setting, &argv, Phase::Before, START_LIMIT).await?;
            if end.is_some() || self.stopping {
                break;
            }
        }
        let mut end = match end {
            Some(failed) => failed,
            None if self.stopping => End::stopped(),
            None => self.main(&setting).await?,
        };
        self.note(Phase::After, end.why.clone());
        for argv in self.definition.stop_post.clone() {
            let limit = self.definition.stop_timeout;
            if let Some(failed) = self.command(&setting, &argv, Phase::After, limit).await? {
                end = if end.is_failure { end } else { failed };
            }
        }
        Ok(end)
    }

    /// Runs an `ExecStartPre` or `ExecStopPost` command. Returns the failure, or `None` if it succeeded or a stop request interrupted
    /// it.
    async fn command(
        &mut self,
        setting: &Setting,
        argv: &[String],
        phase: Phase,
        limit: Duration,
    ) -> Result<Option<End>, AgentError> {
        let Some((program, arguments)) = argv.split_first() else { return Ok(None) };
        let failed = || AgentError::failed::<io::Error>(format!("run {program}"));
        let mut child = setting.start(program, arguments, None, &self.output).map_err(failed())?;
        let process = Process::of(number(&child));
        let by = Instant::now() + limit;
        let mut cut = None;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status.map_err(failed())?,
                () = sleep_until(by), if cut.is_none() => {
                    cut = Some(Some(End::failure(format!("{program} took longer than {limit:?}"))));
                    child::signal(&child, Signal::KILL);
                }
                _ = self.asked.stop.recv() => {
                    self.stopping = true;
                    if phase == Phase::Before {
                        cut = Some(None);
                        child::signal(&child, Signal::KILL);
                    }
                }
                _ = self.asked.read.recv() => self.read_again(),
            }
        };
        if let Some(process) = process {
            remove_leftovers(process).await?;
        }
        if let Some(cut) = cut {
            return Ok(cut);
        }
        let failure = || End::failure(format!("{program}: {}", describe(status)));
        Ok((!status.success()).then(failure))
    }

    /// Runs the service's main process until it exits.
    async fn main(&mut self, setting: &Setting) -> Result<End, AgentError> {
        let program = self.definition.program.clone();
        let failed = || AgentError::failed::<io::Error>(format!("run {program}"));
        let notify = match self.definition.start {
            Start::Simple => None,
            Start::Notify => Some(Notify::listen().map_err(failed())?),
        };
        let address = notify.as_ref().map(|it| it.address.as_str());
        let arguments = &self.definition.arguments;
        let mut child =
            setting.start(&program, arguments, address, &self.output).map_err(failed())?;
        self.state.main = Process::of(number(&child));
        self.note(Phase::Starting, String::new());
        let (status, cut) = self.watch(&mut child, notify.as_ref()).await;
        let status = status.map_err(AgentError::failed(format!("wait for {program}")))?;
        if let Some(process) = self.state.main {
            remove_leftovers(process).await?;
        }
        let is_early = notify.is_some() && self.state.phase == Phase::Starting;
        let end = match cut {
            Some(why) => End::failure(why),
            None if is_early && status.success() => {
                End::failure("the process exited before it was ready")
            }
            None if self.stopping => End::stopped(),
            None => End::of(status),
        };
        Ok(end)
    }

    /// Handles readiness, signals and timeouts until the main process exits. Returns its exit status, and the reason if the supervisor
    /// terminated it because of a failure.
    async fn watch(
        &mut self,
        child: &mut Child,
        notify: Option<&Notify>,
    ) -> (io::Result<ExitStatus>, Option<String>) {
        let process = number(child);
        let first = if notify.is_some() { START_LIMIT } else { SHORT_TIME };
        let (mut by, mut cut) = (Some(Instant::now() + first), None);
        loop {
            let (is_starting, is_stopping) =
                (self.state.phase == Phase::Starting, self.state.phase == Phase::Stopping);
            tokio::select! {
                // An exit that has already happened takes precedence over all other events.
                biased;
                status = child.wait() => return (status, cut),
                _ = self.asked.stop.recv() => {
                    self.stopping = true;
                    if !is_stopping {
                        by = Some(self.ask_to_end(child));
                    }
                }
                heard = ready(notify, process), if is_starting => match heard {
                    Ok(()) => {
                        by = None;
                        self.is_running();
                    }
                    Err(error) => {
                        cut = Some(format!("cannot receive the readiness notification: {error}"));
                        by = Some(self.ask_to_end(child));
                    }
                },
                () = until(by) => {
                    by = None;
                    if is_stopping {
                        let limit = self.definition.stop_timeout;
                        let why = format!("the process did not exit within {limit:?} and was killed");
                        cut.get_or_insert(why);
                        child::signal(child, Signal::KILL);
                    } else if notify.is_some() {
                        cut = Some(format!("the process was not ready within {START_LIMIT:?}"));
                        by = Some(self.ask_to_end(child));
                    } else {
                        self.is_running();
                    }
                }
                _ = self.asked.reload.recv() => {
                    // A process that is still starting may have no handler for the signal yet, and would be killed by it.
                    if let Some(signal) = self.definition.reload
                        && self.state.phase == Phase::Running
                    {
                        child::signal(child, kernel(signal));
                    }
                }
                _ = self.asked.read.recv() => self.read_again(),
            }
        }
    }

    fn is_running(&mut self) {
        self.note(Phase::Running, String::new());
        self.starter.report(STARTED);
    }

    /// Sends the stop signal to the main process. Returns the deadline at which to kill it.
    fn ask_to_end(&mut self, child: &Child) -> Instant {
        child::signal(child, kernel(self.definition.stop_signal));
        self.note(Phase::Stopping, String::new());
        Instant::now() + self.definition.stop_timeout
    }

    /// Rereads the unit file and uses it from now on. If the file cannot be run, keeps the current definition.
    fn read_again(&mut self) {
        let Ok(loaded) = load(&self.root, self.unit) else { return };
        loaded.digest().clone_into(&mut self.state.read);
        match loaded.definition(self.unit) {
            Ok((definition, _)) => self.definition = definition,
            Err(error) => self.log.write_line(&error.to_string()),
        }
        self.note(self.state.phase, self.state.why.clone());
    }

    /// Sets the phase and writes the state file. A write error is only logged, so that a full disk does not stop the service.
    fn note(&mut self, phase: Phase, why: String) {
        (self.state.phase, self.state.why) = (phase, why);
        if let Err(error) = self.state.write(&self.root, self.unit) {
            self.log.write_line(tonic::Status::from(error).message());
        }
    }
}

async fn ready(notify: Option<&Notify>, process: i32) -> io::Result<()> {
    match notify {
        Some(notify) => notify.ready(process).await,
        None => std::future::pending().await,
    }
}

async fn until(by: Option<Instant>) {
    match by {
        Some(by) => sleep_until(by).await,
        None => std::future::pending().await,
    }
}
