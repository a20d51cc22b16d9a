//! Hooks by which a test simulates the services of a fake host, injects failures and changes the host.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use agent_api::Record;
use agent_api::run_request::Program;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use formats::service::environment_path;

use super::state::{Entry, UNITS};
use super::{Failure, FakeHost};

/// The simulated environment of fake hosts: their services, programs and network.
pub trait Around: Send + Sync {
    /// Handles the arrival of a call: advances the simulated services, and returns the failure to inject, if any. `change` is the call's
    /// line in the transcript, or `None` if the call only reads.
    fn comes(&self, host: &FakeHost, change: Option<&str>) -> Option<Failure>;

    /// Connects to a port or a socket of the host. Returns `None` if no process listens there.
    fn connect(&self, host: &FakeHost, address: &str) -> Option<DuplexStream>;

    /// Simulates a program that validates a file of the host. Returns `None` if the program accepts the file.
    fn check(&self, _host: &FakeHost, _program: Program, _path: &str) -> Option<Rejection> {
        None
    }
}

/// The result of a program that rejects a file.
pub struct Rejection {
    /// The exit status.
    pub status: i32,
    /// The output on stderr.
    pub output: String,
}

impl FakeHost {
    /// Attaches the host to an environment, for as long as the caller keeps that environment alive.
    pub fn put_into(&self, around: Weak<dyn Around>) {
        self.state().around = Some(around);
    }

    pub(super) fn around(&self) -> Option<Arc<dyn Around>> {
        self.state().around.as_ref()?.upgrade()
    }

    pub(super) fn comes(&self, change: Option<&str>) -> Option<Failure> {
        self.around()?.comes(self, change)
    }

    pub(super) fn connect(&self, address: &str) -> Option<DuplexStream> {
        self.around()?.connect(self, address)
    }

    pub(super) fn check(&self, program: Program, path: &str) -> Option<Rejection> {
        self.around()?.check(self, program, path)
    }

    /// Returns an independent copy of the host, without a connection, locks or an environment.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut state = self.state().clone();
        (state.connection, state.around) = (CancellationToken::new(), None);
        state.held.clear();
        Self(Arc::new(std::sync::Mutex::new(state)))
    }

    /// Returns true if both are handles of the same host.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns true if a connected client holds `lock`.
    pub fn is_locked(&self, lock: &str) -> bool {
        self.state().held.contains(lock)
    }

    /// Returns true if the host refuses connections.
    pub fn is_unreachable(&self) -> bool {
        self.state().is_unreachable
    }

    /// Returns the running services: unit name, process id, and the unit file as it was at the start.
    pub fn processes(&self) -> Vec<(String, u32, Vec<u8>)> {
        let state = self.state();
        let running = state.units.iter().filter(|(_, it)| it.is_active);
        running.map(|(name, it)| (name.clone(), it.process(), it.read.clone())).collect()
    }

    /// Returns the process id and the reload count of a service, or `None` if it does not run. The pair changes whenever the service
    /// reads its files.
    pub fn reads(&self, unit: &str) -> Option<(u32, u32)> {
        let state = self.state();
        let unit = state.units.get(unit).filter(|it| it.is_active)?;
        Some((unit.process(), unit.reloads))
    }

    /// Replaces the host's addresses.
    pub fn set_addresses(&self, addresses: Vec<agent_api::Address>) {
        self.state().addresses = addresses;
    }

    /// Lets the host reach an OIDC discovery document at `url` that names `issuer`.
    pub fn reach_issuer(&self, url: &str, issuer: &str) {
        self.state().issuers.insert(url.to_owned(), issuer.to_owned());
    }

    /// Makes the host report that SELinux is enforcing.
    pub fn enforce_selinux(&self) {
        self.state().enforces_selinux = true;
    }

    /// Makes another program listen on a TCP port of this address.
    pub fn occupy_port(&self, address: &str, port: u16) {
        let (address, port) = (address.to_owned(), port.into());
        self.state().listeners.push(agent_api::Listener { address, port, ..Default::default() });
    }

    /// Returns true if a process can bind to the address. A host that was given no addresses has all of them.
    pub fn has_address(&self, address: std::net::IpAddr) -> bool {
        let own = &self.state().addresses;
        own.is_empty() || own.iter().any(|it| it.address.parse() == Ok(address))
    }

    /// Enables and starts a service, bypassing the provider, as on a machine that has just booted.
    pub fn start(&self, unit: &str) {
        let _ = self.state().act(agent_api::service_request::Action::Enable, unit);
        // Without a unit file nothing happens.
        let _ = self.state().act(agent_api::service_request::Action::Start, unit);
    }

    /// Adds a flag to a unit or a variable to its environment file, and restarts the service, as an administrator might.
    pub fn restart_with(&self, unit: &str, name: &str, value: &str) {
        let is_flag = name.starts_with('-');
        let path = if is_flag { Self::unit_path(unit) } else { environment_path(unit) };
        let mut text = String::new();
        for line in String::from_utf8_lossy(&self.file(&path).unwrap_or_default()).lines() {
            let flag = line.starts_with("ExecStart=").then(|| format!(r#" "{name}={value}""#));
            text.extend([line, &flag.unwrap_or_default(), "\n"]);
        }
        text.extend((!is_flag).then(|| format!("{name}=\"{value}\"\n")));
        self.edit(&path, text.as_bytes());
        self.crash(unit);
        self.start(unit);
    }

    /// Lists the running services that have this text in an argument or in the value of a variable.
    pub fn started_with(&self, text: &str) -> Vec<String> {
        let state = self.state();
        let found = state.units.iter().filter(|(_, it)| it.is_active && it.command.has(text));
        found.map(|(name, _)| name.clone()).collect()
    }

    /// Ends a service, which from now on prints this line and exits at every automatic restart.
    pub fn restart_in_loop(&self, unit: &str, output: &str) {
        if let Some(unit) = self.state().units.get_mut(unit) {
            (unit.is_active, unit.loop_output) = (false, Some(output.to_owned()));
        }
    }

    /// Makes a service report that it is frozen. It still answers.
    pub fn freeze(&self, unit: &str) {
        self.state().units.get_mut(unit).into_iter().for_each(|it| it.is_frozen = true);
    }

    /// Keeps a service from starting at boot.
    pub fn disable(&self, unit: &str) {
        self.state().units.get_mut(unit).into_iter().for_each(|it| it.is_enabled = false);
    }

    /// Returns true if the unit starts when the host boots.
    pub fn is_enabled(&self, unit: &str) -> bool {
        self.state().units.get(unit).is_some_and(|it| it.is_enabled)
    }

    /// Returns true if this version of a project is installed.
    pub fn has_installed(&self, project: &str, version: &str) -> bool {
        let project = self.state().project(project);
        project.versions.iter().any(|it| it.name == version)
    }

    /// Sets the address and router ID conflicts that the host finds on its network.
    pub fn meets(&self, conflicts: agent_api::ListenReply) {
        self.state().conflicts = conflicts;
    }

    /// Replaces the agent's binary, as another version of the provider would.
    pub fn replace_agent(&self, content: &[u8]) {
        self.state().agent = content.to_vec();
    }

    /// Creates a directory, bypassing the provider.
    pub fn make_directory(&self, path: &str) {
        let entry = Entry { content: Vec::new(), mode: 0o700, is_directory: true };
        self.state().files.insert(path.to_owned(), entry);
    }

    /// Removes a file or a directory tree, bypassing the provider.
    pub fn wipe(&self, path: &str) {
        let _ = self.state().remove(path, true);
    }

    /// Returns the files below a directory, by their relative paths.
    pub fn files_below(&self, directory: &str) -> BTreeMap<String, Vec<u8>> {
        let (state, prefix) = (self.state(), format!("{directory}/"));
        let files = state.files.iter().filter(|(_, it)| !it.is_directory);
        files
            .filter_map(|(path, it)| {
                Some((path.strip_prefix(&prefix)?.to_owned(), it.content.clone()))
            })
            .collect()
    }

    /// Returns the content of a record.
    pub fn record(&self, name: &str) -> Option<Vec<u8>> {
        self.state().records.get(name).map(|it| it.content.to_vec())
    }

    /// Stores a record, bypassing the provider.
    pub fn remember(&self, name: &str, format: u32, content: &str) {
        let (name, content) = (name.to_owned(), content.to_owned().into());
        self.state().records.insert(name.clone(), Record { name, format, content });
    }

    /// Returns the path of a service's unit file.
    pub fn unit_path(unit: &str) -> String {
        format!("{UNITS}/{unit}")
    }
}
