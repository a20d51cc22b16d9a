//! The paths of a cluster's files on a host, and the systemd unit of its member.

use super::perform::initial::{INITIAL, Initial};
use crate::drivers::ca_rotation::{MARK, ROTATION_FILE, read_text};
use crate::drivers::etcd_client::{ca, certificates};
use crate::drivers::launches::launch;
use crate::drivers::services::unit_path;

use std::net::IpAddr;
use std::time::Duration;

use formats::service::{self, Definition, DefinitionError, Hardening, Restart, Service};
use planner::etcd::{
    Desired, DirPath, Files, Name, PeerUrl, Placement, Settings, StartSettings, TextError, Version,
    render,
};
use planner::host::{BINARIES, Metrics};
use planner::launch::Launch;

use host::messages::FactsRequest;
use host::{File, Host, HostError, HostName};

/// The user that members run as.
pub(super) const USER: &str = "etcd";
/// The subdirectory of `wal_dir` that holds the WAL. etcd creates the WAL directory under a temporary name and renames it, so it must
/// own the parent directory, and the WAL directory cannot be a mount point (`Create` in server/storage/wal/wal.go).
pub(super) const LOG: &str = "wal";
/// The extension of WAL files.
pub(super) const SEGMENT: &str = ".wal";
/// etcd gives its clients 9 s to finish, then waits indefinitely for a watch whose client has lost power (`stopServers` in
/// server/embed/etcd.go).
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns true if the cluster owns the entry with this name in its certificate directory. A cluster named `backup` shares that
/// directory with the settings of backups.
pub(super) fn is_certificate(name: &str) -> bool {
    [
        "ca",
        "ca.crt",
        "server.crt",
        "server.key",
        "peer.crt",
        "peer.key",
        "ca-newest",
        ROTATION_FILE,
        MARK,
    ]
    .contains(&name)
}

/// The names, addresses and paths of one member on its host.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The member's key in `members`.
    pub name: Name,
    /// The name of the host in error messages.
    pub host: HostName,
    /// The configured address of the member.
    pub placement: Placement,
    /// The prefix of every path that is passed to etcd. Only local hosts have one.
    pub root: String,
    /// The URL at which the other members reach this member.
    pub peer_url: PeerUrl,
    cluster: String,
    data_dir: DirPath,
    wal_dir: Option<DirPath>,
    log_name: &'static str,
    /// The WAL is directly in `wal_dir`, where a restore by an earlier provider version has put it.
    is_log_in_place: bool,
    /// An identifier of the CAs on the host, which changes during a rotation. Empty before the first rotation.
    ca_mark: String,
    files: Files,
    pub(super) binaries: String,
}

/// Returns the name of the WAL subdirectory in `wal_dir`, or an empty name if `wal_dir` itself holds the WAL. No subdirectory is needed
/// on a local host or inside `data_dir`, where the member owns the parent directory.
fn log_name(desired: &Desired, placement: Placement) -> &'static str {
    let is_inside = |wal_dir: &DirPath| {
        let below = wal_dir.as_str().strip_prefix(desired.data_dir.as_str());
        below.is_some_and(|it| it.starts_with('/'))
    };
    let is_own = placement.is_local || desired.wal_dir.as_ref().is_none_or(is_inside);
    if is_own { "" } else { LOG }
}

impl HostLayout {
    /// Creates the layout of the member `name`.
    ///
    /// # Errors
    /// A path is not valid in a unit file once `root` is prefixed.
    pub fn new(
        desired: &Desired,
        name: Name,
        host: HostName,
        placement: Placement,
        root: &str,
    ) -> Result<Self, TextError> {
        let below = |path: &str| format!("{root}{path}").parse::<DirPath>();
        let cluster = desired.name.to_string();
        let log_name = log_name(desired, placement);
        let log = |it: &DirPath| match log_name {
            "" => below(it.as_str()),
            name => below(&format!("{it}/{name}")),
        };
        let files = Files {
            data_dir: below(desired.data_dir.as_str())?,
            wal_dir: desired.wal_dir.as_ref().map(log).transpose()?,
            certificates: below(&format!("/etc/etcd-{cluster}"))?,
        };
        let peer_url = desired.peer_url(placement);
        let (data_dir, wal_dir) = (desired.data_dir.clone(), desired.wal_dir.clone());
        let root = root.to_owned();
        Ok(Self {
            name,
            host,
            placement,
            root,
            peer_url,
            cluster,
            data_dir,
            wal_dir,
            log_name,
            is_log_in_place: false,
            ca_mark: String::new(),
            files,
            binaries: BINARIES.to_owned(),
        })
    }

    /// Sets the directory in which the host keeps binaries.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        Self { binaries: binaries.to_owned(), ..self }
    }

    /// Returns the directory of the etcd binaries, which has one subdirectory for each version.
    pub(super) fn programs(&self) -> String {
        format!("{}/etcd", self.binaries)
    }

    /// Returns this layout with the values that must be read from the host: the location of the WAL and the identifier of the CAs.
    pub(super) async fn as_found(&self, host: &Host) -> Result<Self, HostError> {
        let directory = self.certificates();
        let (layout, ca_mark) =
            tokio::try_join!(self.with_actual_wal(host), read_text(host, &directory, MARK))?;
        Ok(Self { ca_mark, ..layout })
    }

    /// Returns this layout with the actual location of the WAL on the host. A member that is given another location starts without its
    /// WAL, and panics as soon as the leader contacts it.
    ///
    /// # Errors
    /// The host does not answer, or cannot list `wal_dir`.
    pub(super) async fn with_actual_wal(&self, host: &Host) -> Result<Self, HostError> {
        let (Some(path), false) = (self.wal_dir(), self.log_name.is_empty()) else {
            return Ok(self.clone());
        };
        let directories = vec![path.to_owned().into()];
        let request = FactsRequest { directories, ..FactsRequest::default() };
        let facts = host.facts(request).await?;
        if let Some(it) = facts.directories.iter().find(|it| !it.error.is_empty()) {
            let (call, reason) = (format!("list {path}"), it.error.clone());
            return Err(HostError::Failed { host: self.host.clone(), call, reason });
        }
        let mut names = facts.directories.iter().flat_map(|it| &it.names);
        Ok(Self { is_log_in_place: names.any(|it| it.ends_with(SEGMENT)), ..self.clone() })
    }

    /// Resets the WAL location to the default, after `wal_dir` has been cleared.
    pub(super) fn reset_wal(&mut self) {
        self.is_log_in_place = false;
    }

    /// Returns the name of the member's unit, such as `etcd-prod.service`.
    pub(super) fn unit(&self) -> String {
        format!("etcd-{}.service", self.cluster)
    }

    pub(super) fn unit_path(&self) -> String {
        unit_path(&self.unit())
    }

    pub(super) fn environment_path(&self) -> String {
        service::environment_path(&self.unit())
    }

    /// Returns the directory that holds the keys and certificates.
    pub(super) fn certificates(&self) -> String {
        certificates(&self.cluster)
    }

    pub(super) fn certificate(&self, leaf: &str) -> String {
        format!("{}/{leaf}.crt", self.certificates())
    }

    pub(super) fn key(&self, leaf: &str) -> String {
        format!("{}/{leaf}.key", self.certificates())
    }

    /// Returns the directory of the CA.
    pub(super) fn ca(&self) -> String {
        ca(&self.cluster)
    }

    pub(super) fn data_dir(&self) -> &str {
        self.data_dir.as_str()
    }

    /// Returns `data_dir`, followed by `wal_dir` if it is set.
    pub(super) fn data_dirs(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.data_dir).chain(&self.wal_dir).map(DirPath::as_str)
    }

    /// Returns the directory that etcd creates in `data_dir` at its first start.
    pub(super) fn member_path(&self) -> String {
        format!("{}/member", self.data_dir)
    }

    /// Returns the three possible paths of the restore marker: in the data in use, in prepared data next to `data_dir`, and in prepared
    /// data inside a `data_dir` that is a mount point.
    pub(super) fn marks(&self) -> [String; 3] {
        let data = self.data_dir.as_str();
        let name = data.rsplit('/').next().unwrap_or_default();
        ["", ".restore", &format!("/{name}.restore")]
            .map(|end| format!("{data}{end}/member/ha-restored"))
    }

    pub(super) fn wal_dir(&self) -> Option<&str> {
        self.wal_dir.as_ref().map(DirPath::as_str)
    }

    /// Returns the name of the WAL subdirectory in `wal_dir`, or an empty name if `wal_dir` itself holds the WAL.
    pub(super) fn log_name(&self) -> &str {
        if self.is_log_in_place { "" } else { self.log_name }
    }

    /// Returns the address and port at which the member serves its health and metrics over plain HTTP.
    pub(super) fn metrics(&self, desired: &Desired) -> String {
        std::net::SocketAddr::new(self.metrics_address(), desired.ports.metrics).to_string()
    }

    /// Returns the IP address at which the agent reaches the metrics port.
    pub(super) fn metrics_address(&self) -> IpAddr {
        Metrics::Loopback.address(self.placement)
    }

    /// Returns the service definition of the member, without the bootstrap variables.
    pub(super) fn service(&self, desired: &Desired, version: Version) -> Service {
        let rendered = render(desired, &self.name, self.placement, version, &self.actual_files());
        let program = format!("{}{}/{version}/etcd", self.root, self.programs());
        let name = format!("etcd-{}", self.cluster);
        let mut it = Service::new(&name, &format!("etcd of {}", self.cluster), &program);
        it.arguments = rendered.arguments;
        it.has_environment_file = true;
        it.stop_timeout = STOP_TIMEOUT;
        it.environment = rendered.environment.into_iter().collect();
        it.environment.extend(desired.secrets.variable());
        it.environment.extend(service::trigger_variable(&desired.restart_triggers));
        // etcd reads its CAs when it starts.
        if !self.ca_mark.is_empty() {
            it.environment.insert("HA_CA_ROTATION".to_owned(), self.ca_mark.clone());
        }
        // A member that is removed from the cluster exits with status 0, and must not be restarted.
        it.restart = Restart::OnFailure;
        it.open_files = Some(65_536);
        if !self.placement.is_local {
            it.user = Some(USER.to_owned());
            it.group = Some(USER.to_owned());
            it.after = vec!["network-online.target".to_owned()];
            it.wants = it.after.clone();
            it.is_killed_last = true;
            it.avoids_inherited_proxy = true;
            it.hardening = Hardening::ALL.iter().copied().collect();
            it.writable = self.data_dirs().map(str::to_owned).collect();
        }
        it
    }

    fn actual_files(&self) -> Files {
        let mut files = self.files.clone();
        if self.is_log_in_place {
            files.wal_dir.clone_from(&self.wal_dir);
        }
        files
    }

    /// Returns the settings of the member that need a restart.
    pub(super) fn start_settings(&self, desired: &Desired, version: Version) -> StartSettings {
        let member = (&self.name, self.placement);
        StartSettings::new(desired, member, version, &self.actual_files(), &self.ca_mark)
    }

    /// Returns the launch of the member with the result of [`Self::unit_files`]. It has no bootstrap variables, because they change
    /// without a restart.
    pub(super) fn launch(
        &self,
        desired: &Desired,
        version: Version,
        files: &[File],
    ) -> Result<Launch<StartSettings>, DefinitionError> {
        let definition = Definition::new(self.service(desired, version))?;
        Ok(launch(self.start_settings(desired, version), &definition, &desired.secrets, files))
    }

    /// Renders the environment file and the unit file, in the order in which they must be written.
    pub(super) fn unit_files(
        &self,
        desired: &Desired,
        version: Version,
        initial: Initial,
    ) -> Result<[File; 2], DefinitionError> {
        let mut service = self.service(desired, version);
        service.environment.extend(initial.0);
        let definition = Definition::new(service)?;
        let file = |path: String, content: String, mode: u32| File {
            path,
            content: content.into_bytes(),
            mode,
            ..File::default()
        };
        let environment = service::render_environment(&definition, &desired.secrets);
        Ok([
            file(self.environment_path(), environment, 0o600),
            // CIS 1.1.7.
            file(self.unit_path(), service::render(&definition), 0o600),
        ])
    }

    /// Parses a unit file and its optional environment file. Returns `None` if this provider did not write the unit.
    pub(super) fn read_unit(
        &self,
        desired: &Desired,
        text: &[u8],
        environment: Option<&[u8]>,
    ) -> Option<UnitOnDisk> {
        let (name, text) = (format!("etcd-{}", self.cluster), std::str::from_utf8(text).ok()?);
        let variables = String::from_utf8_lossy(environment.unwrap_or_default());
        let definition = service::parse(&name, text, &variables).ok()?;
        let mut found = Service::clone(&definition);
        let initial = found.environment.extract_if(.., |key, _| key.starts_with(INITIAL)).collect();
        let program = found.program.strip_prefix(&self.root)?.strip_prefix(&self.programs())?;
        let version = program.strip_prefix('/')?.strip_suffix("/etcd")?.parse().ok()?;
        let address = listen_address(&found.arguments)?;
        let is_whole = environment.is_some() || !service::has_secrets(&found);
        let wanted = self.service(desired, version);
        let has_command = is_whole
            && found.arguments == wanted.arguments
            && found.environment == wanted.environment;
        let is_current = is_whole && found == wanted && service::render(&definition) == text;
        let settings = Settings { version, address, is_current };
        Some(UnitOnDisk { settings, has_command, initial: Initial(initial) })
    }
}

/// Returns the address on which a member with these arguments listens.
pub(super) fn listen_address(arguments: &[String]) -> Option<IpAddr> {
    let url = arguments.iter().find_map(|it| it.strip_prefix("--listen-peer-urls="))?;
    Some(formats::urls::https_socket(url)?.ip())
}

/// The settings parsed from a member's unit file.
pub(super) struct UnitOnDisk {
    pub(super) settings: Settings,
    /// The unit starts a process with the configured arguments and variables, even if its other directives differ.
    pub(super) has_command: bool,
    pub(super) initial: Initial,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use host::{Hosts, Target, Transport, WaitPolicy};
    use planner::etcd::Spec;
    use testkit::hosts::FakeHost;

    use super::*;
    use crate::drivers::etcd::tests::desired;

    #[test]
    fn lets_member_make_its_log() {
        let check = |wal_dir: &str, is_local, expected: &str| {
            let spec = Spec::clone(&desired());
            let desired = Desired::new(Spec { wal_dir: wal_dir.parse().ok(), ..spec }).unwrap();
            let (name, host): (Name, HostName) = ("a".parse().unwrap(), "a".parse().unwrap());
            let placement = Placement { is_local, ..desired.members[&name] };
            let layout = HostLayout::new(&desired, name, host, placement, "").unwrap();
            let service = layout.service(&desired, desired.version);
            assert!(service.arguments.contains(&format!("--wal-dir={expected}")), "{service:?}");
            assert_eq!(layout.wal_dir(), Some(wal_dir));
        };
        check("/log/prod", false, "/log/prod/wal");
        // Members that earlier provider versions set up keep these paths, so that they do not restart.
        check("/log/prod", true, "/log/prod");
        check("/var/lib/etcd/prod/log", false, "/var/lib/etcd/prod/log");
    }

    #[test]
    fn reads_unit_in_chosen_directory() {
        let desired = desired();
        let (name, host): (Name, HostName) = ("a".parse().unwrap(), "a".parse().unwrap());
        let placement = Placement { is_local: false, ..desired.members[&name] };
        let layout = HostLayout::new(&desired, name, host, placement, "").unwrap();
        let layout = layout.installed_in("/opt/ha/bin");
        let files = layout.unit_files(&desired, desired.version, Initial::default()).unwrap();
        let [environment, unit] = files.map(|it| it.content);
        let text = String::from_utf8(unit.clone()).unwrap();
        let program = format!("ExecStart=\"/opt/ha/bin/etcd/{}/etcd\"", desired.version);
        assert!(text.contains(&program), "{text}");
        let read = layout.read_unit(&desired, &unit, Some(&environment)).unwrap();
        assert!(read.settings.is_spec(desired.version));
    }

    /// A restore by an earlier provider version put the WAL directly into `wal_dir`, and the member must keep using it there.
    #[tokio::test]
    async fn keeps_log_in_place() {
        let spec = Spec::clone(&desired());
        let desired = Desired::new(Spec { wal_dir: "/log/prod".parse().ok(), ..spec }).unwrap();
        let (name, host): (Name, HostName) = ("a".parse().unwrap(), "a".parse().unwrap());
        let placement = desired.members[&name];
        let layout = HostLayout::new(&desired, name, host.clone(), placement, "").unwrap();
        let fake = FakeHost::new("a");
        let target = Target { name: host, transport: Transport::Custom(Arc::new(fake.clone())) };
        let hosts = Hosts::new("anna".to_owned(), None);
        let host = hosts.connect(&target, WaitPolicy::Once).await.unwrap();
        let check = async |layout: &HostLayout, log_name: &str, expected: &str| {
            let found = layout.with_actual_wal(&host).await.unwrap();
            let service = found.service(&desired, desired.version);
            assert_eq!(found.log_name(), log_name);
            assert!(service.arguments.contains(&format!("--wal-dir={expected}")), "{service:?}");
            found
        };
        fake.edit("/log/prod/wal/0.wal", b"log");
        check(&layout, "wal", "/log/prod/wal").await;
        fake.edit("/log/prod/0.wal", b"log");
        let mut found = check(&layout, "", "/log/prod").await;
        found.reset_wal();
        assert_eq!(found.log_name(), "wal");
        fake.wipe("/log/prod/0.wal");
        check(&found, "wal", "/log/prod/wal").await;
    }
}
