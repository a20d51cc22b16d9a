//! Where things are on a host, and the unit of its member.

use crate::actions::ca_rotation::{MARK, RING, read_text};

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use formats::service::{self, Definition, DefinitionError, Hardening, Restart, Service};
use planner::etcd::{
    Desired, DirPath, Files, Name, PeerUrl, Placement, Settings, TextError, Token, Version,
    initial_cluster, render,
};
use planner::host::{BINARIES, Metrics};
use sha256::{Sha256, hex};

use host::messages::FactsRequest;
use host::{File, Host, HostError, HostName};

/// The user that members run as.
pub(super) const USER: &str = "etcd";
/// What a first start reads, and nothing later: it changes without a restart.
const INITIAL: &str = "ETCD_INITIAL_CLUSTER";
/// In `wal_dir`. etcd makes its log under another name and renames it, which takes a directory that is its own and no mount point
/// (`Create` in server/storage/wal/wal.go).
const LOG: &str = "wal";
/// How the names of its files end.
const SEGMENT: &str = ".wal";
/// etcd gives its clients 9 s, and then waits without a limit for a watch whose client has lost its power (`stopServers` in
/// server/embed/etcd.go). It is not part of the stamp: systemd reads it from the unit, without a restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Where the keys and certificates of a cluster are.
pub(super) fn certificates(cluster: &str) -> String {
    format!("/etc/etcd-{cluster}")
}

/// Whether what has this name among them is of a cluster. The settings of backups lie among those of a cluster that is called
/// `backup`.
pub(super) fn is_certificate(name: &str) -> bool {
    ["ca", "ca.crt", "server.crt", "server.key", "peer.crt", "peer.key", "ca-newest", RING, MARK]
        .contains(&name)
}

/// The directory of its CA.
pub(in crate::actions) fn ca(cluster: &str) -> String {
    format!("{}/ca", certificates(cluster))
}

/// What a client on a host of a cluster asks its member with, as paths of the host.
pub(in crate::actions) struct ClientFiles {
    /// The CAs to trust.
    pub(in crate::actions) ca: String,
    /// What the member itself shows.
    pub(in crate::actions) certificate: String,
    /// Its key.
    pub(in crate::actions) key: String,
}

/// The certificate of the member serves for that too.
pub(in crate::actions) fn client_files(cluster: &str) -> ClientFiles {
    let file = |name: &str, end| format!("{}/{name}.{end}", certificates(cluster));
    let leaf = super::run_config::SERVER;
    ClientFiles { ca: file("ca", "crt"), certificate: file(leaf, "crt"), key: file(leaf, "key") }
}

/// A host of the cluster.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The key of its member.
    pub name: Name,
    /// How errors call it.
    pub host: HostName,
    /// Where its member is to be.
    pub placement: Placement,
    /// What stands before each path in what binaries are given.
    pub root: String,
    /// How the others reach the member.
    pub peer_url: PeerUrl,
    cluster: String,
    data_dir: DirPath,
    wal_dir: Option<DirPath>,
    log_name: &'static str,
    /// The log is in `wal_dir` itself, where a restore by an earlier version has put it.
    is_log_in_place: bool,
    /// Stands for the CAs that the host has. Empty: the first one.
    ca_mark: String,
    files: Files,
    pub(super) binaries: String,
}

/// What the log is called in `wal_dir`. Empty where it has always been `wal_dir` itself: the parent directory is the member's own
/// on a local host, and inside `data_dir`.
fn log_name(desired: &Desired, placement: Placement) -> &'static str {
    let is_inside = |it: &DirPath| {
        let below = it.as_str().strip_prefix(desired.data_dir.as_str());
        below.is_some_and(|it| it.starts_with('/'))
    };
    let is_own = placement.is_local || desired.wal_dir.as_ref().is_none_or(is_inside);
    if is_own { "" } else { LOG }
}

impl HostLayout {
    /// The host of the member `name`.
    ///
    /// # Errors
    /// A path below `root` is none that a unit could hold.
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

    /// On a host that keeps binaries in this directory.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        Self { binaries: binaries.to_owned(), ..self }
    }

    /// Where binaries are, by version.
    pub(super) fn programs(&self) -> String {
        format!("{}/etcd", self.binaries)
    }

    /// With what its unit depends on that only the host knows.
    pub(super) async fn as_found(&self, host: &Host) -> Result<Self, HostError> {
        let directory = self.certificates();
        let (layout, ca_mark) =
            tokio::try_join!(self.with_log(host), read_text(host, &directory, MARK))?;
        Ok(Self { ca_mark, ..layout })
    }

    /// With the log where it is on the host: a member that is given another place starts without it, and panics once the leader
    /// speaks to it.
    ///
    /// # Errors
    /// The host does not report.
    pub(super) async fn with_log(&self, host: &Host) -> Result<Self, HostError> {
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

    /// Nothing is in `wal_dir` any more.
    pub(super) fn forget_log(&mut self) {
        self.is_log_in_place = false;
    }

    /// `etcd-prod.service`
    pub(super) fn unit(&self) -> String {
        format!("etcd-{}.service", self.cluster)
    }

    pub(super) fn unit_path(&self) -> String {
        format!("/etc/systemd/system/{}", self.unit())
    }

    pub(super) fn environment_path(&self) -> String {
        service::environment_path(&self.unit())
    }

    /// Keys and certificates.
    pub(super) fn certificates(&self) -> String {
        certificates(&self.cluster)
    }

    pub(super) fn certificate(&self, leaf: &str) -> String {
        format!("{}/{leaf}.crt", self.certificates())
    }

    pub(super) fn key(&self, leaf: &str) -> String {
        format!("{}/{leaf}.key", self.certificates())
    }

    /// The directory of the CA.
    pub(super) fn ca(&self) -> String {
        ca(&self.cluster)
    }

    pub(super) fn data_dir(&self) -> &str {
        self.data_dir.as_str()
    }

    /// All directories with data.
    pub(super) fn data_dirs(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.data_dir).chain(&self.wal_dir).map(DirPath::as_str)
    }

    /// What is there once a member was started.
    pub(super) fn member_path(&self) -> String {
        format!("{}/member", self.data_dir)
    }

    /// What marks the data of a restore: where it is in its place, and where it waits for that, next to a directory or in a
    /// mount point.
    pub(super) fn marks(&self) -> [String; 3] {
        let data = self.data_dir.as_str();
        let name = data.rsplit('/').next().unwrap_or_default();
        ["", ".restore", &format!("/{name}.restore")]
            .map(|end| format!("{data}{end}/member/ha-restored"))
    }

    pub(super) fn wal_dir(&self) -> Option<&str> {
        self.wal_dir.as_ref().map(DirPath::as_str)
    }

    /// The directory of the log in that. Empty: it is the same.
    pub(super) fn log_name(&self) -> &str {
        if self.is_log_in_place { "" } else { self.log_name }
    }

    /// Where it reports its health, in plain HTTP.
    pub(super) fn metrics(&self, desired: &Desired) -> String {
        std::net::SocketAddr::new(self.metrics_address(), desired.ports.metrics).to_string()
    }

    /// Where that port is.
    pub(super) fn metrics_address(&self) -> IpAddr {
        Metrics::Loopback.address(self.placement)
    }

    /// What runs there, but for what a first start reads.
    pub(super) fn service(&self, desired: &Desired, version: Version) -> Service {
        let mut files = self.files.clone();
        if self.is_log_in_place {
            files.wal_dir.clone_from(&self.wal_dir);
        }
        let rendered = render(desired, &self.name, self.placement, version, &files);
        let program = format!("{}{}/{version}/etcd", self.root, self.programs());
        let name = format!("etcd-{}", self.cluster);
        let mut it = Service::new(&name, &format!("etcd of {}", self.cluster), &program);
        it.arguments = rendered.arguments;
        it.environment = rendered.environment.into_iter().collect();
        it.environment.extend(desired.secrets.variable());
        // etcd reads its CAs when it starts.
        if !self.ca_mark.is_empty() {
            it.environment.insert("HA_CA_ROTATION".to_owned(), self.ca_mark.clone());
        }
        // A removed member ends on its own, with status 0.
        it.restart = Restart::OnFailure;
        it.open_files = Some(65_536);
        if !self.placement.is_local {
            it.user = Some(USER.to_owned());
            it.group = Some(USER.to_owned());
            it.after = vec!["network-online.target".to_owned()];
            it.wants = it.after.clone();
            it.hardening = Hardening::ALL.iter().copied().collect();
            it.writable = self.data_dirs().map(str::to_owned).collect();
        }
        it
    }

    /// Stands for what a process was started with.
    pub(super) fn stamp(&self, desired: &Desired, version: Version) -> String {
        let digest: [u8; 32] = Sha256::digest(service::stamp_text(&self.service(desired, version)));
        hex(&digest[..16])
    }

    /// The unit, after the file with its environment.
    pub(super) fn unit_files(
        &self,
        desired: &Desired,
        version: Version,
        initial: Initial,
    ) -> Result<[File; 2], DefinitionError> {
        let mut service = self.service(desired, version);
        service.environment.extend(initial.0);
        service.stop_timeout = STOP_TIMEOUT;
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

    /// What a unit contains, with its environment, if there is a file with one. None: no run of ours wrote it.
    pub(super) fn read_unit(
        &self,
        desired: &Desired,
        text: &[u8],
        environment: Option<&[u8]>,
    ) -> Option<UnitOnDisk> {
        let (name, text) = (format!("etcd-{}", self.cluster), std::str::from_utf8(text).ok()?);
        let variables = String::from_utf8_lossy(environment.unwrap_or_default());
        let definition = service::parse(&name, text, &variables).ok()?;
        let is_released =
            service::render(&definition) != text || definition.stop_timeout != STOP_TIMEOUT;
        let mut found = Service::clone(&definition);
        let initial = found.environment.extract_if(.., |key, _| key.starts_with(INITIAL)).collect();
        let program = found.program.strip_prefix(&self.root)?.strip_prefix(&self.programs())?;
        let version = program.strip_prefix('/')?.strip_suffix("/etcd")?.parse().ok()?;
        let flag = "--listen-peer-urls=https://";
        let address = found.arguments.iter().find_map(|it| it.strip_prefix(flag))?;
        let address = address.parse::<std::net::SocketAddr>().ok()?.ip();
        let is_whole = environment.is_some() || !service::has_secrets(&found);
        let wanted = Service { stop_timeout: found.stop_timeout, ..self.service(desired, version) };
        let is_current = is_whole && found == wanted;
        let settings = Settings { version, address, is_current };
        Some(UnitOnDisk { settings, is_released, initial: Initial(initial) })
    }
}

/// A unit of ours, read back.
pub(super) struct UnitOnDisk {
    pub(super) settings: Settings,
    /// As an earlier provider wrote it: it starts the same, and lacks what units have got since.
    pub(super) is_released: bool,
    pub(super) initial: Initial,
}

/// The variables that only a first start reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Initial(BTreeMap<String, String>);

impl Initial {
    pub(super) fn new(
        desired: &Desired,
        token: &Token,
        members: &BTreeMap<Name, PeerUrl>,
        is_new: bool,
    ) -> Self {
        let members = members.iter().map(|(name, url)| (name.as_str(), url));
        Self(initial_cluster(&desired.name, token, members, is_new).into_iter().collect())
    }

    /// The members that a first start would make a cluster of. None: it would look for others.
    pub(super) fn seeds(&self) -> Option<BTreeMap<Name, PeerUrl>> {
        if self.0.get("ETCD_INITIAL_CLUSTER_STATE")? != "new" {
            return None;
        }
        let seed = |it: &str| {
            let (name, url) = it.split_once('=')?;
            Some((name.parse().ok()?, PeerUrl::listed(url)))
        };
        Some(self.0.get(INITIAL)?.split(',').filter_map(seed).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use host::{Hosts, Target, Transport, WaitPolicy};
    use planner::etcd::Spec;
    use testkit::hosts::FakeHost;

    use super::*;
    use crate::actions::etcd::tests::desired;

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
        // As they are since earlier versions, which must not restart.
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

    /// As a restore by an earlier version has left it: the member runs, and finds its log nowhere else.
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
            let found = layout.with_log(&host).await.unwrap();
            let service = found.service(&desired, desired.version);
            assert_eq!(found.log_name(), log_name);
            assert!(service.arguments.contains(&format!("--wal-dir={expected}")), "{service:?}");
            found
        };
        fake.edit("/log/prod/wal/0.wal", b"log");
        check(&layout, "wal", "/log/prod/wal").await;
        fake.edit("/log/prod/0.wal", b"log");
        let mut found = check(&layout, "", "/log/prod").await;
        found.forget_log();
        assert_eq!(found.log_name(), "wal");
        fake.wipe("/log/prod/0.wal");
        check(&found, "wal", "/log/prod/wal").await;
    }
}
