//! The state of a fake host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use agent_api::file::Kind;
use agent_api::service_request::Action;
use agent_api::{
    Address, Artifact, Claim, EnsurePackagesReply, InstalledFile, InstalledVersion, JournalEntry,
    ListenReply, Listener, OperatingSystem, Package, Project, Record,
};
use sha256::Sha256;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::command::Command;
use super::{Around, Failure};

/// The directory of unit files.
pub(super) const UNITS: &str = "/etc/systemd/system";

/// The files, services, locks and injected faults of a host.
#[derive(Clone)]
pub(super) struct State {
    pub(super) machine: String,
    /// The binary that answers the calls.
    pub(super) agent: Vec<u8>,
    pub(super) files: BTreeMap<String, Entry>,
    /// The mount points of disks. `unmounted` has the files of a disk that is not mounted.
    pub(super) mounts: BTreeSet<String>,
    pub(super) unmounted: BTreeMap<String, Entry>,
    pub(super) units: BTreeMap<String, Unit>,
    pub(super) records: BTreeMap<String, Record>,
    /// The installed releases, by project.
    pub(super) projects: BTreeMap<String, Project>,
    pub(super) packages: BTreeSet<String>,
    /// The distribution. A host without one reports no packages.
    pub(super) os: Option<OperatingSystem>,
    /// The error with which containerd fails to start a sandbox, or an empty string.
    pub(super) sandbox_error: String,
    /// The number of keys that were generated at each path.
    pub(super) keys: BTreeMap<String, u32>,
    /// The latest generation of each lock.
    pub(super) generations: BTreeMap<String, u64>,
    /// The locks that the current connection holds.
    pub(super) held: BTreeSet<String>,
    /// The locks that other clients hold, each with its holder. A number means that the holder is disconnected, and that the lock is
    /// released after so many requests for it.
    pub(super) taken: BTreeMap<String, (String, Option<u32>)>,
    /// The TLS error for each address at which a proxy answers instead of the real host.
    pub(super) between: BTreeMap<String, String>,
    /// The addresses to which the host's packets are dropped.
    pub(super) walls: BTreeSet<String>,
    /// The issuer that each reachable OIDC discovery document names, by the URL of the document.
    pub(super) issuers: BTreeMap<String, String>,
    pub(super) addresses: Vec<Address>,
    /// The sockets of programs that the provider has not started.
    pub(super) listeners: Vec<Listener>,
    pub(super) enforces_selinux: bool,
    /// The directory from which the host's services run binaries, if it is not the configured one.
    pub(super) other_directory: String,
    /// The address and router ID conflicts on the host's network.
    pub(super) conflicts: ListenReply,
    pub(super) journal: Vec<JournalEntry>,
    pub(super) transcript: Vec<String>,
    pub(super) failure: Option<(usize, Failure)>,
    pub(super) is_unreachable: bool,
    pub(super) delay: Duration,
    pub(super) clock_ahead: Duration,
    pub(super) connection: CancellationToken,
    pub(super) around: Option<Weak<dyn Around>>,
    /// The number of starts of all services. It serves as the clock for the times of files and processes.
    pub(super) starts: i64,
    /// The value of `starts` at the last change of each file.
    pub(super) modified: BTreeMap<String, i64>,
}

/// The nanoseconds between two starts.
const TICK: i64 = 1_000_000_000;

/// A file or a directory.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) content: Vec<u8>,
    pub(super) mode: u32,
    pub(super) is_directory: bool,
}

/// A service.
#[derive(Clone, Default)]
pub(super) struct Unit {
    pub(super) is_active: bool,
    pub(super) is_enabled: bool,
    /// The unit file as it was when the service started.
    pub(super) read: Vec<u8>,
    pub(super) command: Command,
    /// The value of the host's `starts` before the service started.
    started: i64,
    starts: u32,
    pub(super) reloads: u32,
    pub(super) is_frozen: bool,
    /// The last output of a process that exits at every start.
    pub(super) loop_output: Option<String>,
}

impl Unit {
    /// Returns the process id, or 0 if the service does not run.
    pub(super) fn process(&self) -> u32 {
        if self.is_active { 1000 + self.starts } else { 0 }
    }
}

impl State {
    pub(super) fn new(machine: &str) -> Self {
        Self {
            machine: machine.to_owned(),
            agent: b"an agent".to_vec(),
            files: BTreeMap::new(),
            mounts: BTreeSet::new(),
            unmounted: BTreeMap::new(),
            units: BTreeMap::new(),
            records: BTreeMap::new(),
            projects: BTreeMap::new(),
            packages: BTreeSet::new(),
            os: None,
            sandbox_error: String::new(),
            keys: BTreeMap::new(),
            generations: BTreeMap::new(),
            held: BTreeSet::new(),
            taken: BTreeMap::new(),
            between: BTreeMap::new(),
            walls: BTreeSet::new(),
            issuers: BTreeMap::new(),
            addresses: Vec::new(),
            listeners: Vec::new(),
            enforces_selinux: false,
            other_directory: String::new(),
            conflicts: ListenReply::default(),
            journal: Vec::new(),
            transcript: Vec::new(),
            failure: None,
            is_unreachable: false,
            delay: Duration::ZERO,
            clock_ahead: Duration::ZERO,
            connection: CancellationToken::new(),
            around: None,
            starts: 0,
            modified: BTreeMap::new(),
        }
    }

    /// Installs the missing packages.
    pub(super) fn ensure_packages(&mut self, names: Vec<String>) -> EnsurePackagesReply {
        let package = |name: &String| Package {
            name: name.clone(),
            version: "1".to_owned(),
            ..Package::default()
        };
        let packages: Vec<_> = names.iter().map(package).collect();
        let changed = names.iter().any(|it| !self.packages.contains(it));
        for name in &names {
            // Create the file by which the provider detects the package.
            let path = match name.as_str() {
                "nginx-mod-stream" => "/usr/share/nginx/modules/mod-stream.conf".to_owned(),
                program => format!("/usr/sbin/{program}"),
            };
            self.edit(&path, b"a program");
            if ["containerd", "runc"].contains(&name.as_str()) {
                self.put("/usr/sbin/runc".to_owned(), b"a program", 0o755);
            }
        }
        self.packages.extend(names);
        EnsurePackagesReply { changed, packages }
    }

    pub(super) fn contents(&self) -> Vec<String> {
        let file = |(path, it): (&String, &Entry)| {
            format!("{path} {:o} {:?}", it.mode, String::from_utf8_lossy(&it.content))
        };
        let unit = |(name, it): (&String, &Unit)| match (it.is_active, it.is_enabled) {
            (false, false) => None,
            (runs, starts) => Some(format!("{name} runs: {runs}, at boot: {starts}")),
        };
        let record =
            |it: &Record| format!("{} {:?}", it.name, String::from_utf8_lossy(&it.content));
        // The record of a launch names a process, whose ID differs between two ways to the same state.
        let files = self.files.iter().filter(|(path, _)| !path.ends_with(".launch.json")).map(file);
        files
            .chain(self.units.iter().filter_map(unit))
            .chain(self.records.values().map(record))
            .collect()
    }

    /// Returns a digest of all state that affects a run. Each content is preceded by its size, which marks where it ends.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut all = Sha256::new();
        for (path, it) in &self.files {
            all.update(format!("{path} {:o} {} ", it.mode, it.content.len()));
            all.update(&it.content);
        }
        for (name, it) in self.units.iter().filter(|(_, it)| it.is_active || it.is_enabled) {
            all.update(format!("{name} {} {} ", it.is_active, it.is_enabled));
        }
        for it in self.records.values() {
            all.update(format!("{} {} ", it.name, it.content.len()));
            all.update(&it.content);
        }
        all.update(format!("{:?} {:?} {}", self.projects, self.keys, self.is_unreachable));
        all.finalize()
    }

    pub(super) fn edit(&mut self, path: &str, content: &[u8]) {
        self.put(path.to_owned(), content, 0o644);
    }

    /// Notes that a file has changed now.
    pub(super) fn touch(&mut self, path: &str) {
        self.modified.insert(path.to_owned(), self.starts);
    }

    /// Checks, as the agent does, that this run holds the claimed lock.
    pub(super) fn admit(&self, claim: Option<&Claim>) -> Result<(), Status> {
        let Some(claim) = claim else {
            return Err(Status::invalid_argument("the call shows no lock"));
        };
        let is_held = self.held.contains(&claim.lock);
        if is_held && self.generations.get(&claim.lock) == Some(&claim.generation) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!("the lock {:?} is not held", claim.lock)))
    }

    pub(super) fn file(&self, path: &[u8]) -> agent_api::File {
        let path = String::from_utf8_lossy(path).into_owned();
        let mut file = agent_api::File { path: path.clone().into(), ..agent_api::File::default() };
        match self.files.get(&path) {
            None => file.set_kind(Kind::Absent),
            Some(entry) if entry.is_directory => file.set_kind(Kind::Directory),
            Some(entry) => {
                file.set_kind(Kind::Regular);
                file.size = entry.content.len() as u64;
                file.digest = Sha256::digest(&entry.content).to_vec().into();
            }
        }
        file.modified = TICK * self.modified.get(&path).copied().unwrap_or_default();
        file.mode = self.files.get(&path).map_or(0, |it| it.mode);
        file
    }

    pub(super) fn project(&self, name: &str) -> Project {
        let project = self.projects.get(name).cloned().unwrap_or_default();
        Project { name: name.to_owned(), ..project }
    }

    /// Installs an artifact without verifying its digest. Returns true if anything changed.
    pub(super) fn install(&mut self, artifact: &Artifact) -> bool {
        let file = |it: &agent_api::Member| InstalledFile {
            name: it.name.clone(),
            digest: artifact.digest.clone(),
            artifact: artifact.digest.clone(),
            version: artifact.version.clone(),
        };
        let files: Vec<_> = artifact.members.iter().map(file).collect();
        let project = self.projects.entry(artifact.project.clone()).or_default();
        let is_version = |it: &&mut InstalledVersion| it.name == artifact.version;
        let Some(version) = project.versions.iter_mut().find(is_version) else {
            let name = artifact.version.clone();
            project.versions.push(InstalledVersion { name, files, ..InstalledVersion::default() });
            return true;
        };
        let before = version.files.clone();
        version.files.retain(|it| !files.iter().any(|new| new.name == it.name));
        version.files.extend(files);
        version.files.sort_by(|a, b| a.name.cmp(&b.name));
        version.files != before
    }

    /// Makes a version the current one. Returns true if another version was current.
    pub(super) fn switch(&mut self, project: String, version: String) -> bool {
        let project = self.projects.entry(project).or_default();
        std::mem::replace(&mut project.current, version) != project.current
    }

    /// Removes a version. Returns true if it was installed.
    pub(super) fn uninstall(&mut self, project: String, version: &str) -> bool {
        let project = self.projects.entry(project).or_default();
        let before = project.versions.len();
        project.versions.retain(|it| it.name != version);
        project.versions.len() < before
    }

    pub(super) fn unit(&self, name: &str) -> agent_api::Unit {
        let text = self.files.get(&format!("{UNITS}/{name}"));
        let unit = self.units.get(name).cloned().unwrap_or_default();
        let word = |is: bool, yes: &str, no: &str| if is { yes } else { no }.to_owned();
        let command = if unit.is_active { unit.command.clone() } else { Command::default() };
        let has_version = name.starts_with("kube-apiserver-");
        let program = command.words.first().filter(|_| has_version);
        let version = program.and_then(|it| it.rsplit('/').nth(1));
        let variables = command.environment.iter();
        let digest = |value: &String| Sha256::digest(value).to_vec().into();
        let state = agent_api::Unit {
            name: name.to_owned(),
            load: word(text.is_some(), "loaded", "not-found"),
            active: word(unit.is_active, "active", "inactive"),
            sub: word(unit.is_active, "running", "dead"),
            enabled: word(unit.is_enabled, "enabled", "disabled"),
            process: unit.process(),
            restarts: 0,
            stale: unit.is_active && text.is_some_and(|it| it.content != unit.read),
            // Without a version, the provider takes it from its own records.
            version: version.unwrap_or_default().to_owned(),
            age: if unit.is_active { 3600 } else { 0 },
            frozen: unit.is_active && unit.is_frozen,
            arguments: command.words.iter().skip(1).cloned().collect(),
            environment: variables.map(|(name, value)| (name.clone(), digest(value))).collect(),
            process_id: word(unit.is_active, &format!("{}/{}", self.machine, unit.process()), ""),
            started: TICK * unit.started,
            drop_ins: self.drop_ins(name),
            ..agent_api::Unit::default()
        };
        if unit.loop_output.is_none() {
            return state;
        }
        let (active, sub) = ("activating".to_owned(), "auto-restart".to_owned());
        agent_api::Unit { active, sub, restarts: 9, ..state }
    }

    pub(super) fn log(&self, name: &str) -> String {
        let output = self.units.get(name).and_then(|it| it.loop_output.as_ref());
        output
            .map(|it| format!("{it}\nha-agent: {name} has ended: exit status 2\n"))
            .unwrap_or_default()
    }

    pub(super) fn act(&mut self, action: Action, name: &str) -> Result<(), Status> {
        let text = self.files.get(&format!("{UNITS}/{name}")).map(|it| it.content.clone());
        let command = self.command(name);
        let unit = self.units.entry(name.to_owned()).or_default();
        match action {
            Action::Start | Action::Restart | Action::Enable if text.is_none() => {
                return Err(Status::failed_precondition(format!("Unit {name} not found.")));
            }
            Action::Start if unit.is_active => {}
            Action::Start | Action::Restart => {
                (unit.is_active, unit.is_frozen, unit.loop_output) = (true, false, None);
                unit.starts += 1;
                (unit.command, unit.started) = (command, self.starts);
                self.starts += 1;
                unit.read = text.unwrap_or_default();
            }
            Action::Stop | Action::End => (unit.is_active, unit.loop_output) = (false, None),
            Action::Resume => unit.is_frozen = false,
            Action::Enable => unit.is_enabled = true,
            Action::Disable | Action::Mask => unit.is_enabled = false,
            Action::Reload if unit.is_active => unit.reloads += 1,
            Action::Reload => {
                return Err(Status::failed_precondition(format!("{name} is not active")));
            }
            _ => {}
        }
        Ok(())
    }
}
