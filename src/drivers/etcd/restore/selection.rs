//! Selection of a snapshot from the listing of a backup directory or an object store.

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::lineage::inherits;
use formats::backup::{
    Compression, Manifest, ObjectStore, Selection as Filter, UnixSeconds, is_future, is_of, object,
    time_in,
};
use planner::health::{CommonCause, Unusable};

use crate::drivers::backup::{Stored, stored, stored_in};
use crate::engine::{Fleet, FleetKey};

/// The reason why `latest` skips a snapshot although it is intact.
const UNDER_ALARM: &str = "it was taken while etcd had a CORRUPT alarm, so it is restored only if `restore.snapshot` names it";

/// The value of `restore.snapshot` that stands for the snapshot from before the latest upgrade of Kubernetes.
const BEFORE_UPGRADE: &str = "before-upgrade";

/// A location with several snapshots.
#[derive(Clone, Copy, Debug)]
pub(super) enum Location<'a> {
    /// A directory on the hosts.
    Directory(&'a str),
    /// An object store.
    Store(&'a ObjectStore),
}

/// The result of selecting a snapshot in a location.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) selected: Selected,
    /// The key of the host that could list the store, if the location is one.
    pub(super) through: Option<FleetKey>,
    /// The keys of the hosts that have each verified snapshot, by its name.
    hosts: BTreeMap<String, BTreeSet<String>>,
}

/// The meaning of `restore.snapshot`.
#[derive(Debug)]
pub(super) enum Selected {
    /// The newest of these snapshots that is intact.
    Latest(Candidates),
    /// One snapshot, with the key of a host that has it or the name of the store.
    Named { place: String, manifest: Box<Manifest> },
    /// A file of this name, which has no manifest and may not exist.
    Unlisted(String),
}

impl Selection {
    pub(super) fn hosts_with(&self, snapshot: &str) -> BTreeSet<String> {
        self.hosts.get(snapshot).cloned().unwrap_or_default()
    }
}

impl Location<'_> {
    /// Selects the snapshot with this name, or else the newest ones of the cluster. `resource` is as for [`Candidates::of`].
    pub(super) async fn select(
        self,
        fleet: &Fleet,
        (cluster, resource): (&str, Option<&str>),
        snapshot: Option<&str>,
    ) -> Result<Selection, String> {
        let (found, snapshot) = self.search(fleet, (cluster, resource), snapshot).await?;
        let through = found.through.clone();
        let mut hosts = BTreeMap::<_, BTreeSet<_>>::new();
        for (key, manifest) in &found.snapshots {
            hosts.entry(manifest.name.clone()).or_default().insert(key.clone());
        }
        let selected = match snapshot {
            None => Selected::Latest(Candidates::of(found, self, cluster, resource)?),
            // A named snapshot may belong to any cluster. Its origin is checked later.
            Some(name) => match named(found, &name)? {
                Some((place, manifest)) => Selected::Named { place, manifest: Box::new(manifest) },
                None => Selected::Unlisted(name),
            },
        };
        Ok(Selection { selected, through, hosts })
    }

    /// Like [`Self::list`], and also returns `snapshot`, with the name that [`BEFORE_UPGRADE`] stands for.
    async fn search(
        self,
        fleet: &Fleet,
        (cluster, resource): (&str, Option<&str>),
        snapshot: Option<&str>,
    ) -> Result<(Stored, Option<String>), String> {
        if snapshot != Some(BEFORE_UPGRADE) {
            return Ok((self.list(fleet, cluster, snapshot).await?, snapshot.map(str::to_owned)));
        }
        let mut found = self.list(fleet, cluster, None).await?;
        found.snapshots.retain(|it| it.1.before_upgrade.is_some() && it.1.cluster == cluster);
        if found.snapshots.is_empty() {
            return Err(self.lacks("from before an upgrade of Kubernetes"));
        }
        let newest =
            Candidates::of(found.clone(), self, cluster, resource)?.verified.into_iter().next();
        Ok((found, newest.map(|it| it.1.name)))
    }

    /// Lists the snapshots among which `snapshot`, or else the newest snapshot of `cluster`, can be. Fails if a store cannot be read.
    async fn list(
        self,
        fleet: &Fleet,
        cluster: &str,
        snapshot: Option<&str>,
    ) -> Result<Stored, String> {
        let store = match self {
            Self::Directory(path) => return Ok(stored(fleet, path, Filter::default()).await),
            Self::Store(store) => store,
        };
        // The name of every snapshot begins with the name of its cluster, which never changes.
        let cluster = snapshot.and_then(|it| it.split('.').next()).unwrap_or(cluster);
        let found = stored_in(fleet, store, Filter { cluster, ..Filter::default() }).await;
        match found.through {
            Some(_) => Ok(found),
            None => Err(found.unreachable.into_values().map(|it| it.cause).collect()),
        }
    }

    /// Returns the reason for a snapshot that was not found. `which` follows the word "snapshot", such as "named x".
    pub(super) fn lacks(self, which: &str) -> String {
        let bucket = match self {
            Self::Directory(_) => {
                return format!("no reachable host has a verified snapshot {which}");
            }
            Self::Store(store) => &store.bucket,
        };
        let service = match &bucket.endpoint {
            // The authority of a URL may contain a password.
            Some(url) => match url.split_once("://").zip(url.rsplit_once('@')) {
                Some(((scheme, _), (_, rest))) => format!("{scheme}://{rest}"),
                None => url.clone(),
            },
            None => format!("Amazon S3 in {}", bucket.region.as_deref().unwrap_or("us-east-1")),
        };
        let prefix = match bucket.prefix.as_str() {
            "" => "without a prefix".to_owned(),
            prefix => format!("with the prefix {prefix:?}"),
        };
        format!(
            "the store has no verified snapshot {which} in the bucket {} at {service}, {prefix}. `prefix` is used as written (`prod/` is not `prod`), so set it exactly as for the backup",
            bucket.name
        )
    }
}

/// The snapshots that `latest` can stand for.
#[derive(Debug)]
pub(super) struct Candidates {
    /// The verified snapshots of one cluster, newest first, each with the key of its host or the name of the store.
    pub(super) verified: Vec<(String, Manifest)>,
    /// The snapshots that the listing already shows to be unusable, each with its name and the reason.
    unusable: Vec<(String, String)>,
    /// The hosts that did not answer.
    unreachable: BTreeMap<String, Unusable>,
}

impl Candidates {
    /// Selects the snapshots of the cluster with the ID `resource`, or else those that it has inherited. Without an ID, it selects
    /// by the name. Fails if there is no snapshot, or if the cluster of the newest one does not continue the others.
    fn of(
        mut found: Stored,
        location: Location<'_>,
        cluster: &str,
        resource: Option<&str>,
    ) -> Result<Self, String> {
        let has_own =
            found.snapshots.iter().any(|it| Some(it.1.cluster_resource.as_str()) == resource);
        found.snapshots.retain(|(_, it)| match resource {
            Some(resource) if has_own => it.cluster_resource == resource,
            Some(resource) => {
                it.cluster == cluster && inherits(resource, &it.cluster_resource, it.taken)
            }
            None => it.cluster == cluster,
        });
        let unusable = found.unverified.iter().map(|(name, (_, why))| (name.clone(), why.clone()));
        let suspect = found.snapshots.extract_if(.., |it| it.1.corrupt_alarm);
        let suspect = suspect.map(|(_, it)| (it.name, UNDER_ALARM.to_owned()));
        let mut unusable: Vec<_> = unusable.chain(suspect).collect();
        unusable.sort();
        let Some((_, newest)) = found.snapshots.last() else {
            let last = unusable.iter().rfind(|it| is_of(&it.0, cluster, ""));
            return Err(match last {
                Some((name, why)) => format!(
                    "{}. {name} is unusable: {why}",
                    location.lacks(&format!("of the cluster {cluster}"))
                ),
                None => location.lacks(&format!("of the cluster {cluster}")),
            });
        };
        // If the snapshots come from several clusters, the newest may belong to a clone that runs elsewhere.
        let mut line = found.predecessors(&newest.cluster_resource);
        line.insert(newest.cluster_resource.clone());
        let mut all = found.snapshots.iter().map(|it| &it.1);
        if let Some(other) = all.find(|it| !line.contains(&it.cluster_resource)) {
            return Err(format!(
                "{} and the newest snapshot come from two different clusters named {cluster}. Set `restore.snapshot` to the snapshot to restore",
                other.name
            ));
        }
        found.snapshots.reverse();
        Ok(Self { verified: found.snapshots, unusable, unreachable: found.unreachable })
    }

    /// Returns the sentences that name `chosen` as the meaning of `latest`, and each reason why a newer snapshot is not used.
    pub(super) fn describe(&self, chosen: &Manifest, now: UnixSeconds) -> Vec<String> {
        let Manifest { name, revision, .. } = chosen;
        let age = age(now.saturating_sub(chosen.taken));
        let mut lines = vec![format!(
            "`latest` stands for the snapshot {name}, which was taken {age} ago at revision {revision}"
        )];
        if is_future(chosen.taken, now) {
            lines.push(
                "That snapshot is dated in the future, so its real age is unknown".to_owned(),
            );
        }
        let is_newer = |other: &String| {
            other != name
                && is_of(other, &chosen.cluster, "")
                && time_in(other).is_some_and(|it| chosen.covers() < it)
        };
        let skipped = self.unusable.iter().filter(|it| is_newer(&it.0));
        lines.extend(
            skipped.map(|(name, why)| format!("The newer snapshot {name} is skipped: {why}")),
        );
        if !self.unreachable.is_empty() {
            let hosts = CommonCause::clauses(&self.unreachable);
            lines.push(format!("A newer snapshot may be on a host that did not answer: {hosts}"));
        }
        lines
    }
}

/// Finds the snapshot with this name, or with a data file of this name. Returns `None` if no manifest describes it, as for the file of
/// another tool. Fails if it is a snapshot of a backup and is unusable.
fn named(found: Stored, name: &str) -> Result<Option<(String, Manifest)>, String> {
    let is_it = |it: &Manifest| it.name == name || it.file() == name || object(it) == name;
    if let Some(verified) = found.snapshots.into_iter().find(|it| is_it(&it.1)) {
        return Ok(Some(verified));
    }
    let has_file = |snapshot: &str| {
        let extension = name.strip_prefix(snapshot).filter(|it| it.starts_with('.'));
        time_in(snapshot).is_some() && extension.and_then(Compression::before_end).is_some()
    };
    let mut unusable = found.unverified.iter().map(|(snapshot, (_, why))| (snapshot.as_str(), why));
    match unusable
        .find(|(it, _)| *it == name || has_file(it) && !found.without_manifest.contains(*it))
    {
        Some((snapshot, why)) => Err(format!("{snapshot} is not a verified snapshot: {why}")),
        None => Ok(None),
    }
}

/// Formats an age in seconds with its two largest units. A negative age, from a clock that runs ahead, counts as zero.
pub(super) fn age(seconds: UnixSeconds) -> String {
    let minutes = seconds.max(0) / 60;
    match (minutes / (24 * 60), minutes / 60 % 24, minutes % 60) {
        (0, 0, 0) => "less than a minute".to_owned(),
        (0, 0, minutes) => format!("{minutes} min"),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, hours, _) => format!("{days} d {hours} h"),
    }
}

#[cfg(test)]
mod tests {
    use formats::backup::{Bucket, stamp};

    use super::*;

    fn name(at: UnixSeconds) -> String {
        format!("prod.n.{}", stamp(at))
    }

    /// Returns a listing with verified snapshots of the times in `verified`, and unusable ones with their reasons.
    fn listing(verified: &[UnixSeconds], unusable: &[(UnixSeconds, &str)]) -> Stored {
        let manifest = |taken: UnixSeconds| Manifest {
            name: name(taken),
            cluster: "prod".to_owned(),
            taken,
            revision: 7,
            ..Manifest::empty()
        };
        let reason = |why: &str| ("a".to_owned(), why.to_owned());
        Stored {
            snapshots: verified.iter().map(|it| ("a".to_owned(), manifest(*it))).collect(),
            unverified: unusable.iter().map(|(at, why)| (name(*at), reason(why))).collect(),
            ..Stored::default()
        }
    }

    #[test]
    fn names_latest_and_skipped_snapshots() {
        let found = listing(&[100, 200], &[(150, "old"), (300, "its data file is missing")]);
        let all = Candidates::of(found, Location::Directory("/srv"), "prod", None).unwrap();
        assert_eq!(
            all.describe(&all.verified[0].1, 200 + 3 * 3600 + 65),
            [
                "`latest` stands for the snapshot prod.n.19700101T000320Z, which was taken 3 h 1 min ago at revision 7",
                "The newer snapshot prod.n.19700101T000500Z is skipped: its data file is missing",
            ]
        );
    }

    #[test]
    fn skips_snapshot_taken_under_alarm() {
        let found = || {
            let mut found = listing(&[100, 200], &[]);
            found.snapshots[1].1.corrupt_alarm = true;
            found
        };
        let all = Candidates::of(found(), Location::Directory("/srv"), "prod", None).unwrap();
        assert_eq!(all.verified.len(), 1);
        let lines = all.describe(&all.verified[0].1, 200);
        assert_eq!(lines[1], format!("The newer snapshot {} is skipped: {UNDER_ALARM}", name(200)));
        assert!(named(found(), &name(200)).unwrap().is_some());
    }

    #[test]
    fn selects_latest_of_successor_unless_predecessor_runs() {
        let first = "11111111-1111-4111-8111-111111111111";
        let second = formats::backup::lineage::successor_id(first, first, 150);
        let latest = |owners: &[&str]| {
            let mut found = listing(&[100, 200, 300][..owners.len()], &[]);
            for ((_, manifest), owner) in found.snapshots.iter_mut().zip(owners) {
                manifest.cluster_resource = (*owner).to_owned();
            }
            let all = Candidates::of(found, Location::Directory("/srv"), "prod", None)?;
            Ok::<_, String>(all.verified[0].1.taken)
        };
        assert_eq!(latest(&[first, &second]), Ok(200));
        assert!(latest(&[first, first, &second]).unwrap_err().contains("two different clusters"));
        assert!(latest(&[first, "empty"]).unwrap_err().contains("two different clusters"));
    }

    #[test]
    fn formats_age() {
        let ages = [-5, 59, 60, 7260, 180_000].map(age);
        let expected =
            ["less than a minute", "less than a minute", "1 min", "2 h 1 min", "2 d 2 h"];
        assert_eq!(ages, expected);
    }

    #[test]
    fn refuses_file_of_damaged_snapshot() {
        let unusable = [(200, "it has 4 bytes instead of 5"), (300, "it has no manifest")];
        let found =
            || Stored { without_manifest: [name(300)].into(), ..listing(&[100], &unusable) };
        let check = |wanted: &str| named(found(), wanted).map(|it| it.map(|it| it.1.name));
        let file = |at| format!("{}.db.zst", name(at));
        assert_eq!(check(&name(100)), Ok(Some(name(100))));
        assert_eq!(check(&file(100)), Ok(Some(name(100))));
        for wanted in [name(200), file(200), format!("{}.0123456789abcdef.db", name(200))] {
            assert!(check(&wanted).unwrap_err().ends_with("4 bytes instead of 5"), "{wanted}");
        }
        assert!(check(&name(300)).unwrap_err().ends_with("it has no manifest"));
        assert_eq!(check(&file(300)), Ok(None));
        assert_eq!(check("etcd-snapshot-a-1764381600.zip"), Ok(None));
    }

    #[test]
    fn names_endpoint_bucket_and_prefix() {
        let bucket = Bucket {
            name: "backups".to_owned(),
            endpoint: Some("https://ada:hunter2@s3.example.test".to_owned()),
            prefix: "prod/".to_owned(),
            ..Bucket::default()
        };
        let store =
            ObjectStore { name: "s".to_owned(), bucket, keys: None, has_ambient_keys: false };
        let why = Candidates::of(listing(&[], &[]), Location::Store(&store), "prod", None);
        assert_eq!(
            why.unwrap_err(),
            "the store has no verified snapshot of the cluster prod in the bucket backups at https://s3.example.test, with the prefix \"prod/\". `prefix` is used as written (`prod/` is not `prod`), so set it exactly as for the backup"
        );
    }
}
