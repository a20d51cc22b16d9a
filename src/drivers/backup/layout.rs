//! Paths and contents of a backup's files on a host.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use formats::backup::{
    Cluster, Compression, Drill, Member, ObjectStore, Retention, Selection, Settings, Store,
    activity_path,
};
use formats::service::{AgentService, Hardening};
use host::{HostName, Hosts};
use planner::name::{ClusterName, Name, OnDestroy};
use planner::unit_name::Program;
use sha256::Sha256;

use crate::drivers::agent_service::Installation;
use crate::drivers::services::unit_path;
use crate::drivers::{OwnedResource, etcd_client};

pub(in crate::drivers) const SETTINGS: &str = "/etc/etcd-backup";
/// File mode of the store's credentials file.
pub(super) const KEYS_MODE: u32 = 0o600;
/// Directory in which snapshots wait for their upload to a store.
const WAITING: &str = "/var/lib/ha/backups";

/// Destination of snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A directory on each host.
    Directory(String),
    /// An object store that all hosts share.
    Store(Arc<ObjectStore>),
}

/// Configuration of a backup, and the context of the current run.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Name of the backup.
    pub name: ClusterName,
    /// Name of the cluster.
    pub cluster: ClusterName,
    /// Terraform ID of the cluster.
    pub cluster_id: String,
    /// Five-field cron expression and time zone.
    pub schedule: (String, String),
    /// Destination of the snapshots.
    pub into: Destination,
    /// The user's choice of whether each host keeps its own snapshot of each slot.
    pub every_member: Option<bool>,
    /// Compression of the snapshots.
    pub compression: Compression,
    /// Retention policy.
    pub retention: Retention,
    /// Public age keys to which snapshots are encrypted. Empty if snapshots are not encrypted.
    pub recipients: Vec<String>,
    /// Cron expression of the restore drills, if there are any.
    pub drill_schedule: Option<String>,
    /// Directory for the metrics file.
    pub metrics_directory: Option<String>,
    /// Directory for the metrics file according to the Terraform state.
    pub prior_metrics_directory: Option<String>,
    /// Program and arguments to run after a failure. Empty if there is no such command.
    pub on_failure: Vec<String>,
    /// Identity of the resource, as the host records store it.
    pub own: OwnedResource,
    /// The choice between keeping and deleting the snapshots of a host that leaves.
    pub on_destroy: OnDestroy,
    /// Hosts whose machines are gone permanently.
    pub lost_hosts: BTreeSet<Name>,
    /// True if the backup already has a Terraform state.
    pub is_known: bool,
    /// True if a snapshot must be taken in this run.
    pub needs_snapshot: bool,
    /// True if a restore drill must pass in this run.
    pub needs_drill: bool,
    /// Connections to the hosts, which also provide the agent binaries.
    pub hosts: Arc<Hosts>,
}

fn service(title: &str) -> String {
    format!("etcd-backup-{title}")
}

/// Returns the unit of the backup that has this name from [`RunConfig::called`].
pub(in crate::drivers) fn unit(title: &str) -> String {
    format!("{}.service", service(title))
}

pub(in crate::drivers) fn settings_path(title: &str) -> String {
    format!("{SETTINGS}/{title}.json")
}

impl RunConfig {
    /// Returns the name that identifies a backup on a host. It is unambiguous, because cluster and backup names contain no `_`.
    pub fn called(cluster: &str, name: &str) -> String {
        format!("{cluster}_{name}")
    }

    /// Returns the filter that matches the snapshots of this backup.
    pub fn selection(&self) -> Selection<'_> {
        let (cluster, backup) = (self.cluster.as_str(), self.name.as_str());
        Selection { cluster, resource: &self.cluster_id, backup }
    }

    /// Returns the snapshot directory on each host. With a store, snapshots stay there only until they are uploaded.
    pub fn directory(&self) -> String {
        match &self.into {
            Destination::Directory(path) => path.clone(),
            Destination::Store(_) => format!("{WAITING}/{}", self.title()),
        }
    }

    /// Returns the object store, if snapshots go to one.
    pub(super) fn store(&self) -> Option<&Arc<ObjectStore>> {
        match &self.into {
            Destination::Directory(_) => None,
            Destination::Store(store) => Some(store),
        }
    }

    /// Returns the content of the store's credentials file, or `None` if the file must not exist.
    pub(super) fn keys(&self) -> Option<String> {
        self.store()?.keys.as_ref()?.print().ok()
    }

    pub(super) fn keys_path(&self) -> String {
        format!("{SETTINGS}/{}.keys", self.title())
    }

    pub(super) fn activity_path(&self) -> String {
        activity_path(self.cluster.as_str(), self.name.as_str())
    }

    fn title(&self) -> String {
        Self::called(self.cluster.as_str(), self.name.as_str())
    }

    fn service(&self) -> String {
        service(&self.title())
    }

    pub(super) fn unit(&self) -> String {
        unit(&self.title())
    }

    pub(super) fn unit_path(&self) -> String {
        unit_path(&self.unit())
    }

    pub(super) fn member_unit(&self) -> String {
        Program::Etcd.of(&self.cluster).to_string()
    }

    pub(super) fn settings_path(&self) -> String {
        settings_path(&self.title())
    }
}

/// Settings of the backup that are specific to one host of the cluster.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// Key of the host's etcd member.
    pub key: Name,
    /// Name of the host in error messages.
    pub host: HostName,
    /// Client address of the host's member.
    pub endpoint: SocketAddr,
    /// Number of members that take their turn before this one when the leader fails to take a snapshot.
    pub rank: u32,
    /// Prefix for each path that is passed to a binary.
    pub root: String,
    /// Directory in which the host keeps binaries.
    pub binaries: String,
}

impl HostLayout {
    /// Returns the path of the permanently installed agent, which outlives the agent of the provider's session.
    pub(super) fn program(&self, run_config: &RunConfig) -> String {
        AgentService::BACKUP.program(&self.binaries, Some(&run_config.own.claim.name))
    }

    pub(super) fn settings(&self, run_config: &RunConfig) -> Settings {
        let at = etcd_client::client_files(run_config.cluster.as_str());
        let mut settings = Settings::new(
            run_config.name.to_string(),
            Cluster {
                name: run_config.cluster.to_string(),
                resource: run_config.cluster_id.clone(),
            },
            Member {
                name: self.key.to_string(),
                rank: self.rank,
                endpoint: self.endpoint.to_string(),
                ca: at.ca,
                certificate: at.certificate,
                key: at.key,
            },
            run_config.schedule.clone(),
            (run_config.directory(), run_config.store().map(|it| in_settings(it, run_config))),
            run_config.compression,
            run_config.retention,
        );
        settings.every_member = run_config.every_member;
        settings.recipients.clone_from(&run_config.recipients);
        // The agent chooses the subdirectory of its member's version, so an upgrade of etcd does not change these settings.
        let programs = format!("{}/etcd", self.binaries);
        settings.drill =
            run_config.drill_schedule.clone().map(|schedule| Drill { schedule, programs });
        settings.metrics_directory.clone_from(&run_config.metrics_directory);
        settings.on_failure.clone_from(&run_config.on_failure);
        settings
    }

    /// Returns the desired service with the agent that has this digest, or `None` if the configuration cannot be expressed as a unit.
    pub(super) fn installation(
        &self,
        run_config: &RunConfig,
        agent: [u8; 32],
    ) -> Option<Installation> {
        let root = &self.root;
        let mut it = AgentService::BACKUP.service(
            &run_config.service(),
            &format!("Backup {} of etcd {}", run_config.name, run_config.cluster),
            &format!("{root}{}", self.program(run_config)),
            !root.is_empty(),
        );
        it.arguments
            .extend(["--settings".to_owned(), format!("{root}{}", run_config.settings_path())]);
        if root.is_empty() {
            it.after = vec!["network-online.target".to_owned(), run_config.member_unit()];
            it.wants = vec!["network-online.target".to_owned()];
        } else {
            it.arguments.extend(["--root", root].map(str::to_owned));
        }
        // The user's command inherits the restrictions, and may need a runtime that compiles code, such as Node.js.
        if !run_config.on_failure.is_empty() {
            it.hardening.remove(&Hardening::Memory);
        }
        let settings = self.settings(run_config).print().ok()?.into_bytes();
        let mut installation =
            Installation::new(&AgentService::BACKUP, it, self.program(run_config))
                .ok()?
                .with_agent(agent);
        installation.credentials = run_config.keys().map(Sha256::digest);
        Some(installation.with_settings(run_config.settings_path(), settings, 0o600))
    }
}

fn in_settings(store: &ObjectStore, run_config: &RunConfig) -> Store {
    let keys = store.keys.is_some().then(|| run_config.keys_path());
    Store { bucket: store.bucket.clone(), keys }
}

#[cfg(test)]
mod tests {
    use formats::backup::{Bucket, Keys};

    use super::*;

    fn run_config() -> RunConfig {
        let own =
            OwnedResource::new("etcd_backup", "prod_nightly", "1", false, serde_json::Map::new());
        RunConfig {
            name: "nightly".parse().unwrap(),
            cluster: "prod".parse().unwrap(),
            cluster_id: "7".to_owned(),
            schedule: ("0 2 * * *".to_owned(), "UTC".to_owned()),
            every_member: None,
            into: Destination::Directory("/srv/etcd".to_owned()),
            compression: Compression::Zstd,
            retention: Retention { last: 7, ..Retention::default() },
            recipients: Vec::new(),
            drill_schedule: None,
            metrics_directory: None,
            prior_metrics_directory: None,
            on_failure: Vec::new(),
            own,
            on_destroy: OnDestroy::Keep,
            lost_hosts: BTreeSet::new(),
            is_known: true,
            needs_snapshot: false,
            needs_drill: false,
            hosts: Arc::new(Hosts::new("test".to_owned(), None)),
        }
    }

    fn layout(root: &str) -> HostLayout {
        HostLayout {
            key: "a".parse().unwrap(),
            host: "a".parse().unwrap(),
            endpoint: "10.0.0.1:2379".parse().unwrap(),
            rank: 0,
            root: root.to_owned(),
            binaries: planner::host::BINARIES.to_owned(),
        }
    }

    impl HostLayout {
        /// Returns the settings file and the unit.
        fn files(&self, run_config: &RunConfig) -> Option<[host::File; 2]> {
            let installation = self.installation(run_config, [0; 32])?;
            Some([installation.settings?, installation.unit_file])
        }
    }

    #[test]
    fn renders_optional_settings_only_if_configured() {
        let texts = |run_config: &RunConfig| {
            layout("").files(run_config).unwrap().map(|it| String::from_utf8(it.content).unwrap())
        };
        let [settings, plain_unit] = texts(&run_config());
        for name in ["recipients", "drill", "metrics_directory", "on_failure"] {
            assert!(!settings.contains(name), "{settings}");
        }
        let mut all = RunConfig {
            recipients: vec!["age1x".to_owned()],
            drill_schedule: Some("0 4 * * 1".to_owned()),
            metrics_directory: Some("/var/lib/metrics".to_owned()),
            ..run_config()
        };
        assert_eq!(texts(&all)[1], plain_unit);
        all.on_failure = ["/bin/page", "\"$HOME\" %n {message}"].map(str::to_owned).to_vec();
        let [settings, unit] = texts(&all);
        assert_eq!(unit, plain_unit.replace("MemoryDenyWriteExecute=yes\n", ""));
        assert_ne!(unit, plain_unit);
        let settings = Settings::parse(settings.as_bytes()).unwrap().0;
        assert_eq!(settings.recipients, all.recipients);
        assert_eq!(settings.metrics_directory, all.metrics_directory);
        assert_eq!(settings.on_failure, all.on_failure);
        let Drill { schedule, programs } = settings.drill.unwrap();
        assert_eq!([schedule, programs], ["0 4 * * 1", "/usr/local/lib/ha/etcd"]);
    }

    #[test]
    fn renders_service() {
        let run_config = run_config();
        let [settings, unit] = layout("").files(&run_config).unwrap();
        let (settings, _) = (Settings::parse(&settings.content).unwrap().0, settings.mode);
        assert_eq!(settings.member.key, "/etc/etcd-prod/server.key");
        assert_eq!(unit.path, "/etc/systemd/system/etcd-backup-prod_nightly.service");
        let text = String::from_utf8(unit.content).unwrap();
        let line = "ExecStart=\"/usr/local/lib/ha/backup-prod_nightly/ha-agent\" \"backup\" \"--settings\" \"/etc/etcd-backup/prod_nightly.json\"\n";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("After=network-online.target etcd-prod.service\n"), "{text}");
        let keys = Keys {
            access_key: "hunter2".to_owned(),
            secret_key: "hunter3".to_owned(),
            session_token: None,
        };
        let bucket = Bucket { name: "b".to_owned(), ..Bucket::default() };
        let store =
            ObjectStore { name: "s".to_owned(), bucket, keys: Some(keys), has_ambient_keys: false };
        let run_config = RunConfig { into: Destination::Store(Arc::new(store)), ..run_config };
        let all = layout("").files(&run_config).unwrap();
        assert!(!format!("{all:?} {run_config:?}").contains("hunter"));
        let settings = Settings::parse(&all[0].content).unwrap().0;
        assert_eq!(settings.directory, "/var/lib/ha/backups/prod_nightly");
        let keys = "/etc/etcd-backup/prod_nightly.keys";
        assert_eq!(settings.store.unwrap().keys.as_deref(), Some(keys));
        assert!(run_config.keys().unwrap().contains("hunter3"));
        let [_, unit] = layout("/srv/hosts/a").files(&run_config).unwrap();
        let text = String::from_utf8(unit.content).unwrap();
        assert!(
            text.contains(
                "\"/srv/hosts/a/etc/etcd-backup/prod_nightly.json\" \"--root\" \"/srv/hosts/a\""
            ),
            "{text}"
        );
    }
}
