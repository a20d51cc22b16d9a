//! Backup settings file: written by the provider, read by the agent.

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};

use super::bucket::Bucket;
use super::listing::Selection;
use super::manifest::Compression;
use super::retention::Retention;
use super::schedule::{Schedule, ScheduleError};

/// Version of the file format. Increase it when an older agent would misinterpret the file.
const FORMAT: u32 = 1;

/// Backup settings of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    format: u32,
    /// Name of the backup.
    pub name: String,
    /// The cluster to back up.
    pub cluster: Cluster,
    /// The member on this host.
    pub member: Member,
    /// Cron expression with five fields.
    pub schedule: String,
    /// IANA name of the schedule's time zone.
    pub time_zone: String,
    /// Snapshot directory on this host. With a store, snapshots stay here only until they are uploaded.
    pub directory: String,
    /// Object store to which snapshots are uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,
    /// The user's choice of whether each host keeps its own snapshot of each slot. [`Self::is_on_every_member`] applies the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_member: Option<bool>,
    /// Compression of the snapshots.
    pub compression: Compression,
    /// Retention policy.
    pub retention: Retention,
    /// Public age keys to which snapshots are encrypted. Empty if snapshots are not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Restore drills. `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<Drill>,
    /// Directory from which the textfile collector of node-exporter reads metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_directory: Option<String>,
    /// Program and arguments to run when a snapshot, an upload or a drill fails. `{message}` in an argument is replaced with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_failure: Vec<String>,
}

/// Settings of restore drills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drill {
    /// Cron expression with five fields, in the time zone of the backup.
    pub schedule: String,
    /// Directory with one subdirectory for each installed version of etcd. Like the other paths, it does not include the agent's root.
    pub programs: String,
}

/// Identifiers of a cluster, which never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// Name of the cluster, which is part of each snapshot name.
    pub name: String,
    /// Terraform ID of the cluster.
    pub resource: String,
}

/// An etcd member and the settings for connecting to it. Paths refer to the member's host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Name of the member.
    pub name: String,
    /// Number of members that take their turn before this one when the leader fails to take a snapshot.
    pub rank: u32,
    /// IP address and client port.
    pub endpoint: String,
    /// Path of the trusted CA certificates.
    #[serde(rename = "authority")]
    pub ca: String,
    /// Path of the client certificate.
    pub certificate: String,
    /// Path of the client certificate's private key.
    pub key: String,
}

/// An object store to which snapshots are uploaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Store {
    /// The bucket.
    pub bucket: Bucket,
    /// Path of the credentials file on the host. `None` uses the instance role of the machine.
    pub keys: Option<String>,
}

/// Error from parsing a settings file.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The file is not JSON with the expected fields.
    #[error("the file does not have the expected structure")]
    Form(#[from] serde_json::Error),
    /// The file has a format version that this version does not read.
    #[error("the file has format {0}, but this version reads format {FORMAT}")]
    Format(u32),
    /// The schedule is invalid.
    #[error("the schedule is invalid")]
    Schedule(#[from] ScheduleError),
}

impl Settings {
    /// Creates settings in the current format.
    pub fn new(
        name: String,
        cluster: Cluster,
        member: Member,
        (schedule, time_zone): (String, String),
        (directory, store): (String, Option<Store>),
        compression: Compression,
        retention: Retention,
    ) -> Self {
        let format = FORMAT;
        Self {
            format,
            name,
            cluster,
            member,
            schedule,
            time_zone,
            directory,
            store,
            compression,
            retention,
            every_member: None,
            recipients: Vec::new(),
            drill: None,
            metrics_directory: None,
            on_failure: Vec::new(),
        }
    }

    /// Serialises the settings as a JSON file.
    ///
    /// # Errors
    /// Never fails in practice: every field can be serialised.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self).map(|it| it + "\n")
    }

    /// Parses a settings file and the schedule in it.
    ///
    /// # Errors
    /// The file is malformed, has another format version, or has an invalid schedule.
    pub fn parse(text: &[u8]) -> Result<(Self, Schedule), SettingsError> {
        let found: Self = serde_json::from_slice(text)?;
        if found.format != FORMAT {
            return Err(SettingsError::Format(found.format));
        }
        let schedule = Schedule::new(&found.schedule, &found.time_zone)?;
        found.drill_schedule()?;
        Ok((found, schedule))
    }

    /// Returns the schedule of the restore drills, if there are any.
    ///
    /// # Errors
    /// The schedule is invalid.
    pub fn drill_schedule(&self) -> Result<Option<Schedule>, ScheduleError> {
        self.drill.as_ref().map(|it| Schedule::new(&it.schedule, &self.time_zone)).transpose()
    }

    /// Returns true if this host keeps its own snapshot of each slot, whether or not another host has one. `is_share` is true if the
    /// directory is on a network share.
    pub fn is_on_every_member(&self, is_share: bool) -> bool {
        self.every_member.unwrap_or(self.store.is_none() && !is_share)
    }

    /// Returns a digest of the settings that decide what a host writes and deletes at its destination. All hosts have the same. It is
    /// stored in etcd, so its form must not change.
    pub fn fingerprint(&self) -> String {
        let Retention { last, hourly, daily, weekly, monthly } = self.retention;
        let bucket = self.store.as_ref().map(|it| [&it.bucket.name, &it.bucket.prefix]);
        let retention = [last, hourly, daily, weekly, monthly];
        let text = serde_json::json!([self.directory, bucket, retention, self.recipients]);
        hex(&Sha256::digest(text.to_string())[..16])
    }

    /// Returns the settings that a host uses while an apply has superseded these: it keeps a few snapshots on its own disk.
    #[must_use]
    pub fn superseded(&self) -> Self {
        Self {
            directory: superseded_directory(&self.cluster.name, &self.name),
            store: None,
            retention: Retention { last: 3, ..Retention::default() },
            ..self.clone()
        }
    }

    /// Returns the filter that matches the snapshots of this backup.
    pub fn selection(&self) -> Selection<'_> {
        let Cluster { name: cluster, resource } = &self.cluster;
        Selection { cluster, resource, backup: &self.name }
    }

    /// Returns the prefix of all snapshot names of this backup.
    pub fn prefix(&self) -> String {
        prefix(&self.cluster.name, &self.name)
    }
}

/// Returns the directory in which a host keeps its snapshots while its settings are superseded.
pub fn superseded_directory(cluster: &str, backup: &str) -> String {
    format!("/var/lib/ha/backups/{cluster}_{backup}.superseded")
}

/// Returns the prefix of all snapshot names of a backup. It is unambiguous, because cluster and backup names contain no dots.
fn prefix(cluster: &str, backup: &str) -> String {
    format!("{cluster}.{backup}.")
}

/// Returns true if the snapshot `name` belongs to this cluster and backup. An empty `cluster` or `backup` matches any.
pub fn is_of(name: &str, cluster: &str, backup: &str) -> bool {
    let parts: Vec<_> = name.split('.').collect();
    let [of, by, _] = parts[..] else { return false };
    (cluster.is_empty() || cluster == of) && (backup.is_empty() || backup == by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_complete_settings() {
        let text = |it: &str| it.to_owned();
        let settings = Settings::new(
            text("nightly"),
            Cluster { name: text("prod"), resource: text("1") },
            Member {
                name: text("a"),
                rank: 2,
                endpoint: text("10.0.0.1:2379"),
                ca: text("/ca"),
                certificate: text("/crt"),
                key: text("/key"),
            },
            (text("0 2 * * *"), text("UTC")),
            (text("/srv/backups"), None),
            Compression::Zstd,
            Retention { last: 7, ..Retention::default() },
        );
        let bucket = Bucket { name: text("b"), ..Bucket::default() };
        let store = Some(Store { bucket, keys: Some(text("/keys")) });
        let stored = Settings { store, ..settings.clone() };
        assert_eq!(Settings::parse(stored.print().unwrap().as_bytes()).unwrap().0, stored);
        let printed = settings.print().unwrap();
        assert_eq!(Settings::parse(printed.as_bytes()).unwrap().0, settings);
        assert_eq!(settings.prefix(), "prod.nightly.");
        assert_eq!(settings.fingerprint(), "6dd86d72ba08b20e4fa261a6d98702fa");
        assert_ne!(stored.fingerprint(), settings.fingerprint());
        assert!(settings.is_on_every_member(false));
        assert!(!settings.is_on_every_member(true) && !stored.is_on_every_member(false));
        let declined = Settings { every_member: Some(false), ..settings.clone() }.print().unwrap();
        assert!(!Settings::parse(declined.as_bytes()).unwrap().0.is_on_every_member(false));
        let name = format!("{}20261129T020000Z", settings.prefix());
        for (cluster, backup, is_it) in [
            ("prod", "nightly", true),
            ("prod", "night", false),
            ("prod", "", true),
            ("", "nightly", true),
            ("other", "", false),
        ] {
            assert_eq!(is_of(&name, cluster, backup), is_it, "{cluster} {backup}");
        }
        assert!(!is_of("prod.nightly", "", ""));
        let printed = |from: &str, to: &str| {
            Settings::parse(printed.replace(from, to).as_bytes()).unwrap_err().to_string()
        };
        assert_eq!(
            printed("\"format\": 1", "\"format\": 2"),
            "the file has format 2, but this version reads format 1"
        );
        assert_eq!(
            printed("\"rank\"", "\"order\""),
            "the file does not have the expected structure"
        );
        assert_eq!(printed("0 2 *", "0 24 *"), "the schedule is invalid");
    }
}
