//! The installation, check and removal of the services that run the agent between applies. [`AgentService`] declares them.

mod inline;
pub(super) mod needrestart;

use formats::service::{AgentService, Definition, Service, Update, render};
use host::messages::FactsReply;
use host::messages::service_request::Action;
use host::{File, HostError, Locked};
use planner::host::BINARIES;
use sha256::Sha256;

pub(super) use self::inline::{Change, InlineService};
use super::services::{UNITS, prepare_start, unit_path, write_unit};
use super::{Act, Running, remove_service, run_service, stamp};

/// The desired state of a service of the agent on one host.
#[derive(Clone, Debug)]
pub(super) struct Installation {
    kind: &'static AgentService,
    pub(super) unit: String,
    pub(super) unit_file: File,
    /// The path of the service's copy of the agent, without the root of a local host.
    pub(super) program: String,
    /// The settings file, unless the settings are in the unit.
    pub(super) settings: Option<File>,
    /// The digest of the agent. Only a service that is updated at once needs it.
    agent: Option<[u8; 32]>,
    /// The digest of credentials that the service reads when it starts. The caller writes their file.
    pub(super) credentials: Option<[u8; 32]>,
}

/// The observed state of an [`Installation`].
#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    /// True if the unit and the settings file are the desired ones.
    pub(super) is_written: bool,
    pub(super) runs: bool,
    /// True if the service was started with other files or another agent, and its rule for updates asks for a restart.
    pub(super) needs_restart: bool,
}

impl Installation {
    /// Renders the unit of a service without a settings file.
    ///
    /// # Errors
    /// Returns the reason why a unit cannot express the service.
    pub(super) fn new(
        kind: &'static AgentService,
        service: Service,
        program: String,
    ) -> Result<Self, String> {
        let definition = Definition::new(service).map_err(|error| error.to_string())?;
        let unit = definition.unit();
        let content = render(&definition).into_bytes();
        let unit_file = File { path: unit_path(&unit), content, mode: 0o644, ..File::default() };
        Ok(Self { kind, unit, unit_file, program, settings: None, agent: None, credentials: None })
    }

    /// Makes the service count as outdated unless it was started with the agent that has this digest.
    pub(super) fn with_agent(self, agent: [u8; 32]) -> Self {
        Self { agent: Some(agent), ..self }
    }

    /// Adds a settings file.
    pub(super) fn with_settings(self, path: String, content: Vec<u8>, mode: u32) -> Self {
        Self { settings: Some(File { path, content, mode, ..File::default() }), ..self }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.settings.iter().chain([&self.unit_file])
    }

    /// Returns the digest of everything that the service reads when it starts. Hosts store it, so the order and the names must stay.
    fn stamp(&self) -> [u8; 32] {
        let digest = |path: String, digest: [u8; 32]| File {
            path,
            content: digest.to_vec(),
            ..File::default()
        };
        let mut files: Vec<_> = self.files().cloned().collect();
        files.extend(self.agent.map(|agent| digest(self.kind.program(BINARIES, None), agent)));
        files.extend(self.credentials.map(|credentials| digest("keys".to_owned(), credentials)));
        stamp(&files)
    }

    /// Derives the state from `facts`. They must include the unit, the files and, for a service that is updated at once, its stamp.
    pub(super) fn check(&self, facts: &FactsReply) -> State {
        let is_there = |wanted: &File| {
            let digest = Sha256::digest(&wanted.content);
            facts.files.iter().any(|found| found.path == wanted.path && *found.digest == digest)
        };
        let running = Running::of(facts, &self.unit, &self.stamp());
        State {
            is_written: self.files().all(is_there),
            runs: running.runs,
            needs_restart: self.kind.update == Update::AtOnce && !running.is_current,
        }
    }

    /// Installs the agent and writes the files. Restarts the service too, unless it `works` and its updates are deferred.
    pub(super) async fn install(&self, host: &Locked, works: bool) -> Result<(), HostError> {
        host.install_agent(&self.program).await?;
        self.write(host).await?;
        if works && self.kind.update == Update::Deferred {
            return Ok(());
        }
        self.restart(host).await
    }

    /// Writes the files, and leaves a running service as it is. The settings come last, so that an interrupted update is repeated.
    pub(super) async fn write(&self, host: &Locked) -> Result<(), HostError> {
        host.make_shared_directory(UNITS).await?;
        write_unit(host, self.unit_file.clone()).await?;
        if let Some(settings) = &self.settings {
            host.put(settings.clone()).await?;
        }
        Ok(())
    }

    /// Starts or restarts the service with this provider's agent. The files must have been written.
    pub(super) async fn start(&self, host: &Locked) -> Result<(), HostError> {
        host.install_agent(&self.program).await?;
        self.restart(host).await
    }

    async fn restart(&self, host: &Locked) -> Result<(), HostError> {
        prepare_start(host, &self.unit).await?;
        match self.kind.update {
            Update::AtOnce => run_service(host, &self.unit, Act::Restart, &self.stamp()).await,
            Update::Deferred => host.service(Action::Restart, &self.unit).await.map(drop),
        }
    }
}

/// Describes a service whose files or process are not the desired ones, without the name of the host.
pub(super) fn drift(unit: &str, is_wanted: bool) -> String {
    let problem =
        if is_wanted { "is missing or outdated" } else { "is installed but no longer needed" };
    format!("{unit} {problem}")
}

/// Removes a copy of the agent with its directory. No service may use that copy any more.
pub(super) async fn remove_program(host: &Locked, program: &str) -> Result<(), HostError> {
    let Some((directory, _)) = program.rsplit_once('/') else { return Ok(()) };
    host.remove(directory, true).await.map(drop)
}

/// Stops and removes a service and its `state` directory. The settings file goes last, so that an interrupted removal is repeated.
pub(super) async fn remove(
    host: &Locked,
    unit: &str,
    state: Option<&str>,
    settings: &str,
) -> Result<(), HostError> {
    remove_service(host, unit).await?;
    host.remove(&needrestart::path(unit), false).await?;
    if let Some(state) = state {
        host.remove(state, true).await?;
    }
    host.remove(settings, false).await.map(drop)
}
