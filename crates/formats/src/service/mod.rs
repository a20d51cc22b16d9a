//! Service definitions, stored as systemd units. systemd and the agent's own supervisor read the same file.
//!
//! A planner fills in a [`Service`]. A [`Definition`] is a validated service, which can always be rendered safely. `parse` reads back
//! the output of `render` and `render_environment`.

mod agent;
mod check;
mod environment;
mod inherited_proxy;
mod parse;
mod render;
mod sandbox;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

pub use self::agent::{AGENT_STATE, AgentService, Update};
pub use self::check::DefinitionError;
pub use self::environment::{
    Secrets, environment_path, has_secrets, render_environment, trigger_variable, with_secrets,
};
pub use self::inherited_proxy::{CLUSTER_DESTINATIONS, render_proxy_exceptions};
pub use self::parse::{ParseError, parse, setting_names};
pub use self::render::{render, render_arguments, render_command, render_variable};

/// The number of automatic restarts from which a restart loop is recognised.
pub const RECENT_RESTARTS: usize = 3;
/// The longest life of a process that counts as part of a restart loop.
pub const LONGEST_LOOP: Duration = Duration::from_mins(10);

/// A program and the settings for running it. Paths are used as given on the system that runs it. No root directory is prepended,
/// because only the author of a definition knows which arguments are paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Name of the unit, without `.service`.
    pub name: String,
    /// Human-readable description, in one line.
    pub description: String,
    /// Absolute path of the binary.
    pub program: String,
    /// Arguments, passed unchanged, without the name of the binary.
    pub arguments: Vec<String>,
    /// Variables in addition to those that systemd sets for every service.
    pub environment: BTreeMap<String, String>,
    /// True if users can set variables. Those may be secret, so they are written to a separate file.
    pub has_environment_file: bool,
    /// User to run as. `None` means root, or the user of the supervisor.
    pub user: Option<String>,
    /// Group to run as. `None` means the user's primary group.
    pub group: Option<String>,
    /// Working directory. `None` means `/`.
    pub working_directory: Option<String>,
    /// Restart policy.
    pub restart: Restart,
    /// Initial delay before a restart, in whole milliseconds. systemd always uses this delay; the supervisor doubles it.
    pub restart_delay: Duration,
    /// Signal that asks the main process to exit.
    pub stop_signal: Signal,
    /// Time after the stop signal until the process and all its children are killed, in whole milliseconds.
    pub stop_timeout: Duration,
    /// Signal that makes the main process reload its configuration. `None` if it cannot reload.
    pub reload: Option<Signal>,
    /// Condition under which the service counts as started.
    pub start: Start,
    /// Units that start before this service, if they start at all.
    pub after: Vec<String>,
    /// Units that are started together with this service.
    pub wants: Vec<String>,
    /// Maximum number of open files.
    pub open_files: Option<u64>,
    /// True if the kernel kills the service last when memory runs out. Only systemd applies this field.
    pub is_killed_last: bool,
    /// True if the service reaches [`CLUSTER_DESTINATIONS`] without a proxy that it inherits from systemd.
    pub avoids_inherited_proxy: bool,
    /// Restrictions on the service. Only systemd enforces this field and the next three.
    pub hardening: BTreeSet<Hardening>,
    /// Directories that stay writable in spite of [`Hardening::System`].
    pub writable: Vec<String>,
    /// The only capabilities of the service, regardless of its user. `None` leaves it the capabilities of its user.
    pub capabilities: Option<Vec<String>>,
    /// Directories below `/var/lib` that are created for the service and persist.
    pub state_directories: Vec<String>,
    /// Directories below `/run` that are created for the service and removed when it stops.
    pub runtime_directories: Vec<String>,
    /// Directories below `/var/log` that systemd creates at each start.
    pub log_directories: Vec<String>,
    /// Commands that run in order before each start. If one fails, the service is not started.
    pub start_pre: Vec<Vec<String>>,
    /// Commands that run after each exit of the service.
    pub stop_post: Vec<Vec<String>>,
}

/// Restart policy of a service. There is no limit on the number of restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Restart after any exit, unless the service was stopped.
    Always,
    /// Restart unless the service exited with status 0 or was stopped. A process that an administrator kills is restarted.
    OnFailure,
}

/// A signal for the main process of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// `SIGHUP`
    Hup,
    /// `SIGINT`
    Int,
    /// `SIGQUIT`
    Quit,
    /// `SIGTERM`
    Term,
    /// `SIGUSR1`
    Usr1,
    /// `SIGUSR2`
    Usr2,
}

/// Condition under which a service counts as started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The process is running.
    Simple,
    /// The process has reported readiness over the socket in `NOTIFY_SOCKET`.
    Notify,
}

/// A restriction on a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hardening {
    /// Forbids gaining privileges through set-user-ID binaries.
    Privileges,
    /// Forbids writing outside `writable`, `/dev`, `/proc` and `/sys`.
    System,
    /// Hides the home directories.
    Home,
    /// Hides the temporary files of other processes.
    Temporary,
    /// Forbids memory that is both writable and executable. Unsuitable for binaries that compile code at run time.
    Memory,
}

impl Service {
    /// Creates a service that keeps a binary running as root, with default settings.
    pub fn new(name: &str, description: &str, program: &str) -> Self {
        Self {
            name: name.to_owned(),
            description: description.to_owned(),
            program: program.to_owned(),
            arguments: Vec::new(),
            environment: BTreeMap::new(),
            has_environment_file: false,
            user: None,
            group: None,
            working_directory: None,
            restart: Restart::Always,
            restart_delay: Duration::from_secs(1),
            stop_signal: Signal::Term,
            // The default of systemd.
            stop_timeout: Duration::from_secs(90),
            reload: None,
            start: Start::Simple,
            after: Vec::new(),
            wants: Vec::new(),
            open_files: None,
            is_killed_last: false,
            avoids_inherited_proxy: false,
            hardening: BTreeSet::new(),
            writable: Vec::new(),
            capabilities: None,
            state_directories: Vec::new(),
            runtime_directories: Vec::new(),
            log_directories: Vec::new(),
            start_pre: Vec::new(),
            stop_post: Vec::new(),
        }
    }
}

/// A validated service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition(Service);

impl Definition {
    /// Validates a service.
    ///
    /// # Errors
    /// Returns the first field whose value a unit file cannot express unambiguously.
    pub fn new(service: Service) -> Result<Self, DefinitionError> {
        check::check(&service)?;
        Ok(Self(service))
    }

    /// Returns the name of the unit, such as `etcd.service`.
    pub fn unit(&self) -> String {
        format!("{}.service", self.name)
    }
}

impl Deref for Definition {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.0
    }
}

impl Signal {
    /// Every signal.
    pub const ALL: &[Self] =
        &[Self::Hup, Self::Int, Self::Quit, Self::Term, Self::Usr1, Self::Usr2];

    /// Returns the name of the signal without `SIG`.
    fn name(self) -> &'static str {
        match self {
            Self::Hup => "HUP",
            Self::Int => "INT",
            Self::Quit => "QUIT",
            Self::Term => "TERM",
            Self::Usr1 => "USR1",
            Self::Usr2 => "USR2",
        }
    }
}

impl Hardening {
    /// Every restriction.
    pub const ALL: &[Self] =
        &[Self::Privileges, Self::System, Self::Home, Self::Temporary, Self::Memory];

    /// Returns the directories that this restriction hides from the service. Everything below them is hidden too, even paths in
    /// `writable`.
    pub fn hides(self) -> &'static [&'static str] {
        match self {
            Self::Home => &["/home", "/root", "/run/user"],
            Self::Temporary => &["/tmp", "/var/tmp"],
            Self::Privileges | Self::System | Self::Memory => &[],
        }
    }

    /// Returns the name and value of the corresponding systemd setting.
    fn setting(self) -> (&'static str, &'static str) {
        match self {
            Self::Privileges => ("NoNewPrivileges", "yes"),
            Self::System => ("ProtectSystem", "strict"),
            Self::Home => ("ProtectHome", "yes"),
            Self::Temporary => ("PrivateTmp", "yes"),
            Self::Memory => ("MemoryDenyWriteExecute", "yes"),
        }
    }
}
