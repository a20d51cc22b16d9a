//! The copies of the Kubernetes objects: in snapshots, and in the data of each member.

use std::collections::BTreeSet;

use formats::backup::{Manifest, Settings, Upgrade, stamp};
use formats::consumers::Consumers;
use jiff::Timestamp;
use sha256::{Sha256, hex};
use testkit::hosts::FakeHost;

use super::{Stack, etcd, kubernetes};
use crate::drivers::backup::SETTINGS;
use crate::drivers::fake::machines::Hosts;

/// The file in which a member keeps the objects that it has applied.
const OBJECTS: &str = "/var/lib/etcd/prod/member/objects";
/// The file to which a restore saves the data of a survivor.
const SURVIVOR: &str = "/var/lib/ha/etcd-prod/unproven/survivor.db";

/// A snapshot that a backup has taken.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) name: String,
    pub(crate) secrets: BTreeSet<String>,
    pub(crate) is_before_upgrade: bool,
}

/// Returns the objects in the data of the member on a host, if the stack [tracks its members](Stack::tracks_members).
pub(crate) fn member_objects(host: &FakeHost) -> Option<kubernetes::Objects> {
    // A restored member that has not run yet has only its snapshot.
    let content = host.file(OBJECTS).or_else(|| host.file("/var/lib/etcd/prod/member/snapshot"))?;
    let objects: kubernetes::Objects = serde_json::from_slice(&content).ok()?;
    Some(if etcd::Programs::holds_wrong_data(host) { objects.corrupted() } else { objects })
}

impl Stack {
    /// Stores the current objects on each serving member, and gives the snapshot of a survivor the objects of its member.
    pub(super) fn update_members(&self, hosts: &Hosts) {
        let current = serde_json::to_vec(&self.kubernetes.objects()).unwrap();
        for (at, host) in hosts {
            let serves = self.etcd.served_cluster(at).is_some_and(|it| Some(it) == self.cluster);
            if serves && host.file(OBJECTS).as_ref() != Some(&current) {
                host.edit(OBJECTS, &current);
            }
            if host.file(SURVIVOR).is_some_and(|it| it == b"a snapshot") {
                let content = member_objects(host).map(|it| serde_json::to_vec(&it).unwrap());
                host.edit(SURVIVOR, &content.unwrap_or(br#"{"damaged": true}"#.to_vec()));
            }
        }
    }

    /// Returns true if etcd has no alarm, and a member with correct data would store a write.
    pub(crate) fn accepts_writes(&self, hosts: &Hosts) -> bool {
        let is_intact = |(at, host): (&String, &FakeHost)| {
            self.etcd.served_cluster(at).is_some() && !etcd::Programs::holds_wrong_data(host)
        };
        !self.etcd.has_alarm() && hosts.iter().any(is_intact)
    }

    /// Takes a snapshot as the backup on a host would on its schedule, and returns its name. Returns `None` if the host has no backup.
    pub(crate) fn take_scheduled_snapshot(&mut self, at: &str, hosts: &Hosts) -> Option<String> {
        let file =
            hosts[at].files_below(SETTINGS).into_keys().find(|it| it.matches('.').count() == 1)?;
        self.take_snapshot(at, &hosts[at], &format!("{SETTINGS}/{file}"));
        self.snapshots.last().map(|snapshot| snapshot.name.clone())
    }

    /// Takes a snapshot. `request` is the path of the settings, and may name the version that an upgrade leaves.
    pub(super) fn take_snapshot(&mut self, at: &str, host: &FakeHost, request: &str) {
        let (settings, minor) = request.split_once(" before leaving 1.").unwrap_or((request, ""));
        let upgrade = |from_minor| Upgrade { control_plane: "prod".to_owned(), from_minor };
        let (settings, _) = Settings::parse(&host.file(settings).unwrap()).unwrap();
        let now = Timestamp::now().as_second();
        self.last_snapshot = now.max(self.last_snapshot + 1);
        let consumers = host.record(&Consumers::record(&settings.cluster.name));
        let consumers: Consumers =
            consumers.map(|it| serde_json::from_slice(&it).unwrap()).unwrap_or_default();
        let taken = self.last_snapshot + std::mem::take(&mut self.clock_ahead);
        let content = serde_json::to_vec(&self.kubernetes.objects()).unwrap();
        let manifest = Manifest {
            name: settings.prefix() + &stamp(taken),
            cluster: settings.cluster.name,
            cluster_resource: settings.cluster.resource,
            cluster_id: format!("{:x}", self.cluster.unwrap_or_default()),
            backup: settings.name,
            taken,
            revision: 7 + u64::try_from(self.snapshots.len()).unwrap(),
            sha256: hex(&Sha256::digest(&content)),
            etcd_version: self.etcd.version(at).unwrap_or("3.6.16".to_owned()),
            before_upgrade: minor.parse().ok().map(upgrade),
            encryption_keys: consumers.encryption_keys(),
            ..Manifest::empty()
        };
        let path = |file: String| format!("{}/{file}", settings.directory);
        host.edit(&path(manifest.file()), &content);
        self.snapshots.push(Snapshot {
            name: manifest.name.clone(),
            secrets: self.kubernetes.secret_names(),
            is_before_upgrade: manifest.before_upgrade.is_some(),
        });
        let text = manifest.print().unwrap();
        host.edit(&path(Manifest::file_name_of(&manifest.name)), text.as_bytes());
    }
}
