//! Starting a unit's commands with the unit's user, environment and output.

use std::ffi::OsString;
use std::io::{self, PipeWriter};
use std::process::Stdio;

use formats::service::{Definition, Signal};
use rustix::fs::Mode;
use rustix::process::{Pid, geteuid, getpid, kill_process};
use tokio::process::{Child, Command};

use crate::error::AgentError;
use crate::host::executable::DIRECTORIES;
use crate::host::files::accounts::{Database, account};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::Root;
use crate::host::supervise::units::make_directories;

/// The parents of `StateDirectory=` and `RuntimeDirectory=`, as in systemd.
const STATE: &str = "/var/lib";
pub(super) const RUNTIME: &str = "/run";

/// The execution settings that all commands of a service share.
#[derive(Debug)]
pub(super) struct Setting {
    environment: Vec<(OsString, OsString)>,
    directory: String,
    open_files: u64,
    /// The user to run as. `None` keeps the supervisor's user.
    user: Option<Owner>,
}

impl Setting {
    /// Builds the settings from a unit's definition, and creates the service's state and runtime directories.
    pub(super) fn make(root: &Root, definition: &Definition) -> Result<Self, AgentError> {
        let user = user(root, definition)?;
        let owner = user.unwrap_or(Owner::of_agent());
        let mut environment: Vec<(OsString, OsString)> =
            vec![("PATH".into(), DIRECTORIES.join(":").into()), ("LANG".into(), "C.UTF-8".into())];
        let readable = Mode::RWXU | Mode::RGRP | Mode::XGRP | Mode::ROTH | Mode::XOTH;
        for (variable, above, names, mode) in [
            ("STATE_DIRECTORY", STATE, &definition.state_directories, Mode::RWXU),
            ("RUNTIME_DIRECTORY", RUNTIME, &definition.runtime_directories, readable),
        ] {
            if !names.is_empty() {
                let paths = make_directories(root, above, names, mode, owner)?;
                environment.push((variable.into(), paths));
            }
        }
        environment.extend(definition.environment.iter().map(|(k, v)| (k.into(), v.into())));
        let directory = definition.working_directory.clone().unwrap_or("/".to_owned());
        let open_files = definition.open_files.unwrap_or_default();
        Ok(Self { environment, directory, open_files, user })
    }

    /// Starts a command, which is killed if the supervisor dies.
    pub(super) fn start(
        &self,
        program: &str,
        arguments: &[String],
        notify: Option<&str>,
        output: &PipeWriter,
    ) -> io::Result<Child> {
        // Do not use the agent's path: the file may have been replaced, or may be inaccessible to the service's user.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("ha-agent")
            .args(["launch", &getpid().to_string(), &self.open_files.to_string(), program])
            .args(arguments)
            .env_clear()
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .envs(notify.map(|it| ("NOTIFY_SOCKET", it)))
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        if let Some(Owner { user, group }) = self.user {
            command.uid(user.as_raw()).gid(group.as_raw());
        }
        command.spawn()
    }
}

/// Returns the account to run as, or `None` to keep the supervisor's. Only root can switch users, and a local host has no other users.
fn user(root: &Root, definition: &Definition) -> Result<Option<Owner>, AgentError> {
    let Some(name) = definition.user.as_ref().filter(|_| !root.is_own() && geteuid().is_root())
    else {
        return Ok(None);
    };
    let main = account(root, Database::Users, name)?.and_then(|it| it.group);
    let group = definition.group.clone().or(main.map(|it| it.to_string()));
    Owner::named(root, name, &group.unwrap_or_default()).map(Some)
}

/// Returns a child's PID, or 0 once it has been reaped. Until then, the PID cannot be reused.
pub(super) fn number(child: &Child) -> i32 {
    child.id().map_or(0, u32::cast_signed)
}

/// Sends a signal to a child. Does nothing if the child has been reaped.
pub(super) fn signal(child: &Child, signal: rustix::process::Signal) {
    if let Some(id) = Pid::from_raw(number(child)) {
        // The child may be exiting already. The caller waits for it.
        let _ = kill_process(id, signal);
    }
}

pub(super) fn kernel(signal: Signal) -> rustix::process::Signal {
    use rustix::process::Signal as Kernel;
    match signal {
        Signal::Hup => Kernel::HUP,
        Signal::Int => Kernel::INT,
        Signal::Quit => Kernel::QUIT,
        Signal::Term => Kernel::TERM,
        Signal::Usr1 => Kernel::USR1,
        Signal::Usr2 => Kernel::USR2,
    }
}
