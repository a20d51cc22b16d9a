//! The state file that a supervisor writes and any agent can read.

use rustix::fs::Mode;

use super::identity::{Process, boot};
use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::state::directory::{DIRECTORY, handle};
use crate::host::state::line_format;

/// The directory of supervisors' files, relative to the agent's state directory.
pub(super) const SUBDIRECTORY: &str = "supervise";
const SUFFIX: &str = ".state";
const MAX_BYTES: u64 = 64 << 10;

/// The phase of a service. Each corresponds to a state in systemd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The service is stopped, as intended.
    Dead,
    /// The service is stopped after a failure.
    Failed,
    /// The `ExecStartPre` commands are running.
    Before,
    /// The main process is running but not ready yet.
    Starting,
    /// The service is running and ready.
    Running,
    /// The main process has been sent its stop signal.
    Stopping,
    /// The `ExecStopPost` commands are running.
    After,
    /// The supervisor is waiting to restart the service.
    Pausing,
}

impl Phase {
    const ALL: &[Self] = &[
        Self::Dead,
        Self::Failed,
        Self::Before,
        Self::Starting,
        Self::Running,
        Self::Stopping,
        Self::After,
        Self::Pausing,
    ];

    /// Returns systemd's `ActiveState` and `SubState` for this phase.
    pub(super) fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Dead => ("inactive", "dead"),
            Self::Failed => ("failed", "failed"),
            Self::Before => ("activating", "start-pre"),
            Self::Starting => ("activating", "start"),
            Self::Running => ("active", "running"),
            Self::Stopping => ("deactivating", "stop-sigterm"),
            Self::After => ("deactivating", "stop-post"),
            Self::Pausing => ("activating", "auto-restart"),
        }
    }
}

/// The state of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) boot: String,
    pub(crate) supervisor: Process,
    /// The most recently started main process, which may have exited.
    pub(crate) main: Option<Process>,
    pub(crate) phase: Phase,
    pub(crate) restarts: u32,
    /// The times of the last automatic restarts, in seconds since 1970, the oldest first.
    pub(crate) restart_times: Vec<i64>,
    /// The digest of the unit file when it was last read, or empty if there was no file.
    pub(crate) read: String,
    /// The reason why the service last exited.
    pub(crate) why: String,
}

impl State {
    /// Reads a unit's state. Returns `None` if the service has never run on this host.
    pub(crate) fn read(root: &Root, unit: &str) -> Result<Option<Self>, AgentError> {
        let path =
            HostPath::parse(format!("{DIRECTORY}/{SUBDIRECTORY}/{unit}{SUFFIX}").as_bytes())?;
        let Some(handle) = root.find(&path)? else { return Ok(None) };
        let (_, text) = observe::read(&handle, MAX_BYTES)?;
        if text.is_empty() {
            return Ok(None);
        }
        let state = String::from_utf8(text).ok().and_then(|it| parse(it.trim_end_matches('\n')));
        // A corrupt file is an error, because a running service must not appear to be stopped.
        let state = state
            .ok_or_else(|| AgentError::Refused(format!("{path} is not a valid state file")))?;
        Ok(Some(state))
    }

    /// Writes the state file atomically.
    pub(crate) fn write(&self, root: &Root, unit: &str) -> Result<(), AgentError> {
        let content = self.render();
        let mode = Mode::RUSR | Mode::WUSR;
        let wanted = Wanted { content: content.as_bytes(), mode, owner: Owner::of_agent() };
        put(&handle(root, SUBDIRECTORY, &format!("{unit}{SUFFIX}"))?, wanted).map(drop)
    }

    /// Returns true if the supervisor is still running. A state file that says "running" can outlive its supervisor.
    pub(super) fn is_live(&self) -> Result<bool, AgentError> {
        Ok(self.boot == boot()? && self.supervisor.is_alive())
    }

    /// Returns the current phase, taking into account a supervisor that has died or a reboot.
    pub(super) fn phase_now(&self) -> Result<Phase, AgentError> {
        Ok(match self.phase {
            phase if self.is_live()? => phase,
            // The machine has rebooted, which stops all services and is not a failure.
            _ if self.boot != boot()? => Phase::Dead,
            phase @ (Phase::Dead | Phase::Failed) => phase,
            _ => Phase::Failed,
        })
    }

    fn render(&self) -> String {
        let main = self.main.unwrap_or(Process { id: 0, started: 0 });
        let numbers = [
            self.supervisor.id.to_string(),
            self.supervisor.started.to_string(),
            main.id.to_string(),
            main.started.to_string(),
            self.restarts.to_string(),
        ];
        let [id, started, main_id, main_started, restarts] = numbers.each_ref().map(String::as_str);
        let sub = self.phase.words().1;
        let Self { boot, read, why, .. } = self;
        let times: Vec<_> = self.restart_times.iter().map(i64::to_string).collect();
        let times = &times.join(" ");
        line_format::render(&[
            boot,
            id,
            started,
            main_id,
            main_started,
            sub,
            restarts,
            read,
            why,
            times,
        ])
    }
}

/// Lists the units that have a state file.
pub(crate) fn units(root: &Root) -> Result<Vec<String>, AgentError> {
    let path = HostPath::parse(format!("{DIRECTORY}/{SUBDIRECTORY}").as_bytes())?;
    let failed = || AgentError::failed::<rustix::io::Errno>(format!("list {path}"));
    let directory = match root.directory(&path) {
        Err(rustix::io::Errno::NOENT) => return Ok(Vec::new()),
        directory => directory.map_err(failed())?,
    };
    let mut units = Vec::new();
    for entry in rustix::fs::Dir::read_from(&directory).map_err(failed())? {
        let entry = entry.map_err(failed())?;
        let name = entry.file_name().to_string_lossy();
        units.extend(name.strip_suffix(SUFFIX).map(str::to_owned));
    }
    Ok(units)
}

fn parse(line: &str) -> Option<State> {
    // The first version of the file lacks the last field.
    let [boot, id, started, main_id, main_started, sub, restarts, read, why, times] =
        line_format::parse(line).or_else(|| line_format::parse(&format!("{line}\t")))?;
    let process = |id: &str, started: &str| {
        Some(Process { id: id.parse().ok()?, started: started.parse().ok()? })
    };
    Some(State {
        boot,
        supervisor: process(&id, &started)?,
        main: Some(process(&main_id, &main_started)?).filter(|it| it.id > 0),
        phase: *Phase::ALL.iter().find(|it| it.words().1 == sub)?,
        restarts: restarts.parse().ok()?,
        restart_times: times.split_whitespace().map(|it| it.parse().ok()).collect::<Option<_>>()?,
        read,
        why,
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use super::*;

    #[test]
    fn refuses_torn_state() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        assert_eq!(State::read(&root, "a.service").unwrap(), None);
        for (phase, id) in Phase::ALL.iter().zip(0..) {
            let state = State {
                boot: "b".to_owned(),
                supervisor: Process { id: 7, started: u64::MAX },
                main: (id > 0).then_some(Process { id, started: 8 }),
                phase: *phase,
                restarts: 3,
                restart_times: vec![10, 20, 30],
                read: String::new(),
                why: "exit status 1\n\t".to_owned(),
            };
            state.write(&root, "a.service").unwrap();
            assert_eq!(State::read(&root, "a.service").unwrap(), Some(state));
        }
        assert_eq!(units(&root).unwrap(), ["a.service"]);
        std::fs::write(dir.path().join("var/lib/ha-agent/supervise/a.service.state"), "b\t7")
            .unwrap();
        State::read(&root, "a.service").unwrap_err();
    }

    #[test]
    fn reads_first_version() {
        let state = parse("b\t7\t8\t9\t10\trunning\t2\t\texit status 1").unwrap();
        assert_eq!((state.restarts, state.restart_times), (2, Vec::new()));
    }

    #[test]
    fn marks_failure_but_not_reboot() {
        let own = Process::own().unwrap();
        let gone = Process { started: own.started + 1, ..own };
        let now = |boot: &str, supervisor, phase| {
            let (boot, read, why) = (boot.to_owned(), String::new(), String::new());
            State {
                boot,
                supervisor,
                main: None,
                phase,
                restarts: 0,
                restart_times: Vec::new(),
                read,
                why,
            }
            .phase_now()
            .unwrap()
        };
        let boot = boot().unwrap();
        assert_eq!(now(&boot, own, Phase::Running), Phase::Running);
        assert_eq!(now(&boot, gone, Phase::Running), Phase::Failed);
        assert_eq!(now(&boot, gone, Phase::Pausing), Phase::Failed);
        assert_eq!(now(&boot, gone, Phase::Dead), Phase::Dead);
        assert_eq!(now("earlier", own, Phase::Running), Phase::Dead);
        assert_eq!(now("earlier", own, Phase::Failed), Phase::Dead);
    }
}
