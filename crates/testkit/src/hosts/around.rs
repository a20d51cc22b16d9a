//! What happens around a host in memory: the test that runs its binaries, and the test that lets its calls fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use agent_api::Record;
use agent_api::run_request::Program;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use super::state::{Entry, UNITS};
use super::{Failure, FakeHost};

/// The binaries and the network of hosts in memory.
pub trait Around: Send + Sync {
    /// A call comes to the host. `change` is what it changes, as the transcript will have it; None: it only looks. Binaries
    /// continue to where they are by now. How the call fails, if it does.
    fn comes(&self, host: &FakeHost, change: Option<&str>) -> Option<Failure>;

    /// A connection to a port or to a socket of the host. None: no process listens there.
    fn connect(&self, host: &FakeHost, address: &str) -> Option<DuplexStream>;

    /// A binary is to check a file of the host. What it finds wrong; None: nothing.
    fn check(&self, _host: &FakeHost, _program: Program, _path: &str) -> Option<Rejection> {
        None
    }
}

/// How a binary ends that rejects a file.
pub struct Rejection {
    /// Its exit status.
    pub status: i32,
    /// What it writes to stderr.
    pub output: String,
}

impl FakeHost {
    /// From now on this happens around it, for as long as a caller keeps it.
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

    /// A host with all that is on this one now, to go its own way. No test is connected to it, and nothing happens around it.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut state = self.state().clone();
        (state.connection, state.around) = (CancellationToken::new(), None);
        state.held.clear();
        Self(Arc::new(std::sync::Mutex::new(state)))
    }

    /// Whether both are the same host.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether it does not answer.
    pub fn is_unreachable(&self) -> bool {
        self.state().is_unreachable
    }

    /// The processes of services: unit, number, and the unit file as it was when it was started.
    pub fn processes(&self) -> Vec<(String, u32, Vec<u8>)> {
        let state = self.state();
        let running = state.units.iter().filter(|(_, it)| it.is_active);
        running.map(|(name, it)| (name.clone(), it.process(), it.read.clone())).collect()
    }

    /// What distinguishes one reading of its files by a service from the next: the number of its process, and how often that was
    /// asked to read them again. None: it does not run.
    pub fn reads(&self, unit: &str) -> Option<(u32, u32)> {
        let state = self.state();
        let unit = state.units.get(unit).filter(|it| it.is_active)?;
        Some((unit.process(), unit.reloads))
    }

    /// The addresses that it has from now on.
    pub fn set_addresses(&self, addresses: Vec<agent_api::Address>) {
        self.state().addresses = addresses;
    }

    /// Lets the host reach an OIDC discovery document at `url` that names `issuer`.
    pub fn reach_issuer(&self, url: &str, issuer: &str) {
        self.state().issuers.insert(url.to_owned(), issuer.to_owned());
    }

    /// SELinux is enforcing there from now on.
    pub fn enforce_selinux(&self) {
        self.state().enforces_selinux = true;
    }

    /// Whether a process can bind to it. A host that was given no address has all.
    pub fn has_address(&self, address: std::net::IpAddr) -> bool {
        let own = &self.state().addresses;
        own.is_empty() || own.iter().any(|it| it.address.parse() == Ok(address))
    }

    /// Enables and starts a service behind the back of the provider, as on a machine that has just booted.
    pub fn start(&self, unit: &str) {
        let _ = self.state().act(agent_api::service_request::Action::Enable, unit);
        // Without a unit file nothing happens.
        let _ = self.state().act(agent_api::service_request::Action::Start, unit);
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

    /// Whether the version of a release is installed.
    pub fn has_installed(&self, project: &str, version: &str) -> bool {
        let project = self.state().project(project);
        project.versions.iter().any(|it| it.name == version)
    }

    /// Who else is on its network from now on.
    pub fn meets(&self, conflicts: agent_api::ListenReply) {
        self.state().conflicts = conflicts;
    }

    /// Another version of the provider comes, which brings this agent.
    pub fn replace_agent(&self, content: &[u8]) {
        self.state().agent = content.to_vec();
    }

    /// Makes a directory behind the back of the provider.
    pub fn make_directory(&self, path: &str) {
        let entry = Entry { content: Vec::new(), mode: 0o700, is_directory: true };
        self.state().files.insert(path.to_owned(), entry);
    }

    /// Removes a file or a directory with all that is in it behind the back of the provider.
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

    /// Keeps a record behind the back of the provider.
    pub fn remember(&self, name: &str, format: u32, content: &str) {
        let (name, content) = (name.to_owned(), content.to_owned().into());
        self.state().records.insert(name.clone(), Record { name, format, content });
    }

    /// Where the unit file of a service is.
    pub fn unit_path(unit: &str) -> String {
        format!("{UNITS}/{unit}")
    }
}
