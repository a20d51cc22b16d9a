//! Where things are on a host, and what they are to contain.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use formats::backup::{
    Cluster, Compression, Member, ObjectStore, Retention, Selection, Settings, Store,
};
use formats::service::{self, Definition, Hardening, Service};
use host::{File, HostName, Hosts};
use planner::name::{ClusterName, Name};

use crate::actions::{OwnedResource, etcd};

/// What stands for the binary in a stamp, wherever it is.
pub(super) const PROGRAM: &str = "/usr/local/lib/ha/backup/ha-agent";
const DIRECTORY: &str = "/etc/etcd-backup";
/// Of the file with the keys.
pub(super) const KEYS_MODE: u32 = 0o600;
/// Where snapshots wait for a store.
const WAITING: &str = "/var/lib/ha/backups";

/// Where snapshots go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Where {
    /// On each host.
    Directory(String),
    /// Into one for all hosts.
    Store(Arc<ObjectStore>),
}

/// The spec, and what stands around it.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Of the backup.
    pub name: ClusterName,
    /// Of the cluster.
    pub cluster: ClusterName,
    /// The id of the cluster in Terraform.
    pub cluster_id: String,
    /// Five fields of cron, and a time zone.
    pub schedule: (String, String),
    /// Where they go.
    pub into: Where,
    /// How they are stored.
    pub compression: Compression,
    /// Which of them stay.
    pub retention: Retention,
    /// Whose hosts they are.
    pub own: OwnedResource,
    /// Hosts whose machines are gone permanently.
    pub lost_hosts: BTreeSet<Name>,
    /// Whether there is a state.
    pub is_known: bool,
    /// Whether one is to be taken now.
    pub needs_snapshot: bool,
    /// Who has the agents.
    pub hosts: Arc<Hosts>,
}

fn service(title: &str) -> String {
    format!("etcd-backup-{title}")
}

/// Returns the unit of the backup that has this name from [`RunConfig::called`].
pub(in crate::actions) fn unit(title: &str) -> String {
    format!("{}.service", service(title))
}

pub(super) fn settings_path(title: &str) -> String {
    format!("{DIRECTORY}/{title}.json")
}

impl RunConfig {
    /// What distinguishes this backup from all others on a host. No name has a `_`.
    pub fn called(cluster: &str, name: &str) -> String {
        format!("{cluster}_{name}")
    }

    /// Its snapshots.
    pub fn selection(&self) -> Selection<'_> {
        let (cluster, backup) = (self.cluster.as_str(), self.name.as_str());
        Selection { cluster, resource: &self.cluster_id, backup }
    }

    /// The directory on each host. With a store: where snapshots lie until it has them.
    pub fn directory(&self) -> String {
        match &self.into {
            Where::Directory(path) => path.clone(),
            Where::Store(_) => format!("{WAITING}/{}", self.title()),
        }
    }

    /// The store, if they go to one.
    pub(super) fn store(&self) -> Option<&Arc<ObjectStore>> {
        match &self.into {
            Where::Directory(_) => None,
            Where::Store(store) => Some(store),
        }
    }

    /// What proves to the store who asks. None: nothing is to lie there.
    pub(super) fn keys(&self) -> Option<String> {
        self.store()?.keys.as_ref()?.print().ok()
    }

    pub(super) fn keys_path(&self) -> String {
        format!("{DIRECTORY}/{}.keys", self.title())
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
        format!("/etc/systemd/system/{}", self.unit())
    }

    pub(super) fn member_unit(&self) -> String {
        format!("etcd-{}.service", self.cluster)
    }

    pub(super) fn settings_path(&self) -> String {
        settings_path(&self.title())
    }
}

/// A host of the cluster.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The key of its member.
    pub key: Name,
    /// How errors call it.
    pub host: HostName,
    /// Where clients reach its member.
    pub endpoint: SocketAddr,
    /// How many come before it.
    pub rank: u32,
    /// What stands before each path in what binaries are given.
    pub root: String,
    /// Where the host keeps binaries.
    pub binaries: String,
}

impl HostLayout {
    /// The binary that stays when the one that speaks to us is gone. All backups of a host share it.
    pub(super) fn program(&self) -> String {
        format!("{}/backup/ha-agent", self.binaries)
    }

    /// The files that are to lie there: settings and unit. None: no unit can hold the spec.
    pub(super) fn files(&self, run_config: &RunConfig) -> Option<[File; 2]> {
        let at = etcd::client_files(run_config.cluster.as_str());
        let settings = Settings::new(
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
        let file = |path: String, content: String, mode| {
            let content = content.into_bytes();
            File { path, content, mode, ..File::default() }
        };
        let root = &self.root;
        let mut it = Service::new(
            &run_config.service(),
            &format!("Backup {} of etcd {}", run_config.name, run_config.cluster),
            &format!("{root}{}", self.program()),
        );
        let path = format!("{root}{}", run_config.settings_path());
        it.arguments = ["backup", "--settings", &path].map(str::to_owned).to_vec();
        if root.is_empty() {
            it.after = vec!["network-online.target".to_owned(), run_config.member_unit()];
            it.wants = vec!["network-online.target".to_owned()];
            // The directory may be anywhere, and on a disk that is mounted later: no path is hidden or read-only.
            it.hardening = [Hardening::Privileges, Hardening::Memory].into();
            // To read the key of the member, and to write where another user owns the directory.
            let capabilities = ["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER"];
            it.capabilities = Some(capabilities.map(str::to_owned).to_vec());
        } else {
            it.arguments.extend(["--root", root].map(str::to_owned));
        }
        // The agent turns core dumps off itself.
        let unit = service::render_inline(&Definition::new(it).ok()?);
        Some([
            file(run_config.settings_path(), settings.print().ok()?, 0o600),
            file(run_config.unit_path(), unit, 0o644),
        ])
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

    #[test]
    fn renders_service() {
        let own =
            OwnedResource::new("etcd_backup", "prod_nightly", "1", false, serde_json::Map::new());
        let run_config = RunConfig {
            name: "nightly".parse().unwrap(),
            cluster: "prod".parse().unwrap(),
            cluster_id: "7".to_owned(),
            schedule: ("0 2 * * *".to_owned(), "UTC".to_owned()),
            into: Where::Directory("/srv/etcd".to_owned()),
            compression: Compression::Zstd,
            retention: Retention { last: 7, ..Retention::default() },
            own,
            lost_hosts: BTreeSet::new(),
            is_known: true,
            needs_snapshot: false,
            hosts: Arc::new(Hosts::new("test".to_owned(), None)),
        };
        let layout = |root: &str| HostLayout {
            key: "a".parse().unwrap(),
            host: "a".parse().unwrap(),
            endpoint: "10.0.0.1:2379".parse().unwrap(),
            rank: 0,
            root: root.to_owned(),
            binaries: planner::host::BINARIES.to_owned(),
        };
        let [settings, unit] = layout("").files(&run_config).unwrap();
        let (settings, _) = (Settings::parse(&settings.content).unwrap().0, settings.mode);
        assert_eq!(settings.member.key, "/etc/etcd-prod/server.key");
        assert_eq!(unit.path, "/etc/systemd/system/etcd-backup-prod_nightly.service");
        let text = String::from_utf8(unit.content).unwrap();
        let line = "ExecStart=\"/usr/local/lib/ha/backup/ha-agent\" \"backup\" \"--settings\" \"/etc/etcd-backup/prod_nightly.json\"\n";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("After=network-online.target etcd-prod.service\n"), "{text}");
        let keys = Keys {
            access_key: "hunter2".to_owned(),
            secret_key: "hunter3".to_owned(),
            session_token: None,
        };
        let bucket = Bucket { name: "b".to_owned(), ..Bucket::default() };
        let store = ObjectStore { name: "s".to_owned(), bucket, keys: Some(keys) };
        let run_config = RunConfig { into: Where::Store(Arc::new(store)), ..run_config };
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
