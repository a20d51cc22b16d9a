//! Grouping of the files in a directory or a bucket into snapshots, by file name.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::is_future;
use super::lineage::predecessors;
use super::manifest::{Compression, MANIFEST, Manifest};
use super::retention::{Retention, StoredSnapshot, forget};
use super::schedule::{Schedule, UnixSeconds, unstamp};
use super::settings::is_of;

/// Number of hexadecimal digits of the digest in an object name.
const DIGITS: usize = 16;

/// A snapshot that was found in a directory or a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Name of the snapshot: the name of its files without their extensions.
    pub name: String,
    /// Size in bytes of each file of the snapshot, by file name.
    pub files: BTreeMap<String, u64>,
    /// Terraform ID of the snapshot's cluster. `None` if there is no readable manifest.
    pub resource: Option<String>,
    /// The manifest, or a message that explains why the snapshot is unusable.
    pub manifest: Result<Manifest, String>,
}

/// Filter for snapshots. An empty field matches any value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Selection<'a> {
    /// Name of the cluster.
    pub cluster: &'a str,
    /// Terraform ID of the cluster. It is needed because two clusters may share a name and a bucket.
    pub resource: &'a str,
    /// Name of the backup.
    pub backup: &'a str,
}

impl Selection<'_> {
    /// Returns the same selection for all clusters of that name.
    #[must_use]
    pub fn of_any_resource(self) -> Self {
        Self { resource: "", ..self }
    }
}

/// Groups the files that match the selection by snapshot name. Compares file names only, and ignores unrelated files.
pub fn together(
    files: impl IntoIterator<Item = (String, u64)>,
    of: Selection<'_>,
) -> BTreeMap<String, BTreeMap<String, u64>> {
    let mut found: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
    for (file, size) in files {
        if let Some(name) = snapshot_of(&file).filter(|it| is_of(it, of.cluster, of.backup)) {
            found.entry(name.to_owned()).or_default().insert(file, size);
        }
    }
    found
}

/// Returns the name of the snapshot that a file belongs to. In a bucket, a digest precedes the extension.
fn snapshot_of(file: &str) -> Option<&str> {
    let whole = Compression::before_end(file).or_else(|| file.strip_suffix(MANIFEST))?;
    let is_digest =
        |text: &str| text.len() == DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
    match whole.rsplit_once('.') {
        Some((name, digest)) if is_digest(digest) => Some(name),
        _ => Some(whole),
    }
}

/// Returns the name of the snapshot's data object in a bucket. The name contains the digest, so an upload never overwrites different
/// content.
pub fn object(manifest: &Manifest) -> String {
    let digest = manifest.sha256.get(..DIGITS).unwrap_or(&manifest.sha256);
    format!("{}.{digest}{}", manifest.name, manifest.extension())
}

impl Found {
    /// Builds a snapshot from its files and the text of its manifest, if it has one. `data` returns the name of the data file for a
    /// manifest.
    pub fn of(
        name: String,
        files: BTreeMap<String, u64>,
        text: Option<&[u8]>,
        data: fn(&Manifest) -> String,
    ) -> Self {
        let parse = |text| {
            Manifest::parse(text, &name)
                .map_err(|error| format!("its manifest is invalid: {error}"))
        };
        let manifest = text.ok_or_else(|| "it has no manifest".to_owned()).and_then(parse);
        let resource = manifest.as_ref().ok().map(|it| it.cluster_resource.clone());
        let manifest = manifest.and_then(|manifest| match files.get(&data(&manifest)) {
            None => Err("its data file is missing".to_owned()),
            Some(size) if *size != manifest.size => {
                Err(format!("it has {size} bytes instead of {}", manifest.size))
            }
            Some(_) => Ok(manifest),
        });
        Self { name, files, resource, manifest }
    }

    /// Returns the size of all files of the snapshot, in bytes.
    pub fn size(&self) -> u64 {
        self.files.values().sum()
    }

    /// Returns the files of the snapshot in the order in which they must be deleted.
    pub fn leaving(&self) -> Vec<&str> {
        leaving(self.files.keys())
    }
}

/// Keeps only the snapshots of the selected cluster. The owner of data without a manifest is unknown, and its manifest may still be
/// uploading. Such data is therefore left out if another cluster has snapshots in the same place.
pub fn own(found: Vec<Found>, of: Selection<'_>) -> Vec<Found> {
    if of.resource.is_empty() { found } else { of_clusters(found, |id| id == of.resource) }
}

/// Like [`own`], and also keeps the snapshots of the clusters that the cluster `resource` continues. One retention covers them all.
pub fn with_inherited(found: Vec<Found>, resource: &str) -> Vec<Found> {
    let taken = |it: &Found| match &it.manifest {
        Ok(manifest) => manifest.taken,
        Err(_) => time_in(&it.name).unwrap_or(UnixSeconds::MAX),
    };
    let origins = found.iter().filter_map(|it| Some((it.resource.as_deref()?, taken(it))));
    let earlier = predecessors(resource, origins);
    of_clusters(found, |id| id == resource || earlier.contains(id))
}

fn of_clusters(mut found: Vec<Found>, is_own: impl Fn(&str) -> bool) -> Vec<Found> {
    let is_shared = found.iter().any(|it| it.resource.as_deref().is_some_and(|id| !is_own(id)));
    found.retain(|snapshot| snapshot.resource.as_deref().map_or(!is_shared, &is_own));
    found
}

/// Sorts the files of a snapshot for deletion. The data comes first, so that a partly deleted snapshot never looks usable.
pub fn leaving<'a>(files: impl IntoIterator<Item = &'a String>) -> Vec<&'a str> {
    let mut files: Vec<_> = files.into_iter().map(String::as_str).collect();
    files.sort_by_key(|it| it.ends_with(MANIFEST));
    files
}

/// Returns the snapshots that may be deleted according to [`forget`].
///
/// A snapshot is doubtful if it was taken under a CORRUPT alarm, or is dated after the time that [`super::trusted_until`] returns.
/// Doubtful snapshots never displace the others. The retention applies to them separately, and they go once they are older than every
/// other snapshot that is kept.
///
/// The snapshot from before the latest upgrade of each control plane is always kept.
pub fn surplus<'a>(
    retention: &Retention,
    schedule: &Schedule,
    all: &'a [Found],
    trusted_until: UnixSeconds,
) -> impl Iterator<Item = &'a Found> + use<'a> {
    let stored = |it: &Found| match &it.manifest {
        Ok(manifest) => StoredSnapshot { at: manifest.covers(), is_verified: true },
        // Without a usable manifest, the time is taken from the snapshot's name.
        Err(_) => StoredSnapshot { at: time_in(&it.name).unwrap_or(0), is_verified: false },
    };
    let (doubtful, trusted): (Vec<_>, Vec<_>) = all.iter().partition(|it| {
        is_future(stored(it).at, trusted_until)
            || it.manifest.as_ref().is_ok_and(|it| it.corrupt_alarm)
    });
    let expired = |class: &[&'a Found]| {
        let times: Vec<_> = class.iter().map(|it| stored(it)).collect();
        forget(retention, schedule, &times)
            .into_iter()
            .map(|it| &*class[it].name)
            .collect::<BTreeSet<&'a str>>()
    };
    let mut names = &expired(&trusted) | &expired(&doubtful);
    let kept = trusted.iter().filter(|it| it.manifest.is_ok() && !names.contains(&*it.name));
    let oldest = kept.map(|it| stored(it).at).min().unwrap_or(UnixSeconds::MIN);
    names.extend(doubtful.iter().filter(|it| stored(it).at < oldest).map(|it| &*it.name));
    let mut manifests: Vec<_> =
        all.iter().filter_map(|it| Some((&it.name, it.manifest.as_ref().ok()?))).collect();
    manifests.sort_by_key(|it| it.1.covers());
    let upgrades = manifests
        .iter()
        .filter_map(|(name, it)| Some((&it.before_upgrade.as_ref()?.control_plane, *name)));
    for latest in upgrades.collect::<BTreeMap<_, _>>().into_values() {
        names.remove(latest.as_str());
    }
    all.iter().filter(move |it| names.contains(&*it.name))
}

/// Parses the timestamp at the end of a snapshot's name.
pub fn time_in(name: &str) -> Option<UnixSeconds> {
    unstamp(name.rsplit_once('.')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{Upgrade, stamp};

    const DIGEST: &str = "0123456789abcdef0123";

    fn manifest(name: &str) -> Manifest {
        let name = name.to_owned();
        Manifest { name, size: 4, sha256: DIGEST.to_owned(), ..Manifest::empty() }
    }

    #[test]
    fn applies_retention_to_snapshots_of_predecessor() {
        let first = "11111111-1111-4111-8111-111111111111";
        let second = crate::backup::lineage::successor_id(first, first, 250);
        let owners = [first, "neighbour", &second, &second, &second];
        let found = |(number, owner): (i64, &str)| Found {
            name: number.to_string(),
            files: BTreeMap::new(),
            resource: Some(owner.to_owned()),
            manifest: Ok(Manifest { taken: 100 * number, ..Manifest::empty() }),
        };
        let all = with_inherited((1..).zip(owners).map(found).collect(), &second);
        let schedule = Schedule::new("0 0 * * *", "UTC").unwrap();
        let retention = Retention { last: 3, ..Retention::default() };
        assert!(surplus(&retention, &schedule, &all, 1000).map(|it| &it.name).eq(["1"]));
    }

    /// Returns the days of the snapshots that go from a daily backup that keeps three. A negative day was taken under an alarm.
    fn expired_days(days: &[i64], covered: i64, now: i64) -> Vec<i64> {
        const DAY: i64 = 86_400;
        let found = |day: &i64| {
            let (taken, corrupt_alarm) = (day.abs() * DAY, *day < 0);
            let manifest = Ok(Manifest { taken, corrupt_alarm, ..Manifest::empty() });
            Found { name: day.to_string(), files: BTreeMap::new(), resource: None, manifest }
        };
        let all: Vec<_> = days.iter().map(found).collect();
        let schedule = Schedule::new("0 0 * * *", "UTC").unwrap();
        let trusted = crate::backup::trusted_until(&schedule, Some(covered * DAY), now * DAY);
        let retention = Retention { daily: 3, ..Retention::default() };
        surplus(&retention, &schedule, &all, trusted).map(|it| it.name.parse().unwrap()).collect()
    }

    #[test]
    fn keeps_good_snapshots_despite_wrong_clock() {
        assert_eq!(expired_days(&[11, 12, 13, 14], 13, 14), [11]);
        // The host's own clock jumps ahead, and is corrected.
        assert_eq!(expired_days(&[11, 12, 13, 44], 13, 44), [0; 0]);
        assert_eq!(expired_days(&[11, 12, 13, 14, 44], 13, 14), [11]);
        // The clock is behind.
        assert_eq!(expired_days(&[1, 2, 3, 11, 12, 13], 2, 3), [0; 0]);
        // After an outage, the second snapshot confirms the time.
        assert_eq!(expired_days(&[11, 12, 13, 44, 45], 44, 45), [11, 12]);
    }

    #[test]
    fn keeps_snapshots_from_before_alarm() {
        assert_eq!(expired_days(&[11, 12, 13, -14, -15, -16, -17], 13, 17), [-14]);
        assert_eq!(expired_days(&[13, -16, -17, 18, 19, 20], 19, 20), [13, -16, -17]);
    }

    #[test]
    fn keeps_snapshot_from_before_latest_upgrade() {
        let found = |taken: i64| {
            let upgrade = Upgrade { control_plane: "prod".to_owned(), from_minor: 36 };
            let before_upgrade = [1, 3].contains(&taken).then_some(upgrade);
            let manifest = Ok(Manifest { taken, before_upgrade, ..Manifest::empty() });
            Found { name: taken.to_string(), files: BTreeMap::new(), resource: None, manifest }
        };
        let all = [3, 1, 2, 4, 5, 6, 7].map(found);
        let schedule = Schedule::new("0 0 * * *", "UTC").unwrap();
        let gone = surplus(&Retention::default(), &schedule, &all, 7);
        assert_eq!(gone.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["1", "2", "4"]);
    }

    #[test]
    fn groups_files_by_snapshot() {
        let files = ["p.n.1.json", "p.n.1.db.zst", "p.n.1.0123456789abcdef.db", "p.n.2.db"];
        let others =
            ["p.m.1.json", "q.n.1.json", "p.n.1.json.old", "readme", "p.n.x.y.db", ".json"];
        let all = || files.iter().chain(&others).map(|it| ((*it).to_owned(), 4));
        let found = together(all(), Selection { cluster: "p", backup: "n", resource: "1" });
        assert_eq!(found.keys().collect::<Vec<_>>(), ["p.n.1", "p.n.2"]);
        assert_eq!(found["p.n.1"].len(), 3);
        assert_eq!(together(all(), Selection::default()).len(), 4);
        assert_eq!(object(&manifest("p.n.1")), "p.n.1.0123456789abcdef.db.zst");
        let encrypted = manifest("p.n.1").encrypted_to(vec!["age1x".to_owned()]);
        assert_eq!(object(&encrypted), "p.n.1.0123456789abcdef.db.zst.age");
        let files = [(object(&encrypted), 4), (encrypted.file(), 4)];
        assert_eq!(together(files, Selection::default())["p.n.1"].len(), 2);
    }

    #[test]
    fn explains_ignored_files() {
        let check = |files: &[&str], text: Option<&str>, expected: &str| {
            let files = files.iter().map(|it| ((*it).to_owned(), 4)).collect();
            let found = Found::of("p.n.1".to_owned(), files, text.map(str::as_bytes), object);
            assert_eq!(found.manifest.clone().map_or_else(|it| it, |it| it.name), expected);
            assert!(found.leaving().iter().rev().skip(1).all(|it| !it.ends_with(MANIFEST)));
        };
        let (data, manifest_file) = ("p.n.1.0123456789abcdef.db.zst", "p.n.1.json");
        let whole = manifest("p.n.1").print().unwrap();
        check(&[data, manifest_file], Some(&whole), "p.n.1");
        check(&[data], None, "it has no manifest");
        check(&[manifest_file], Some(&whole), "its data file is missing");
        // The data is from another attempt, whose manifest was never uploaded.
        check(
            &["p.n.1.ffffffffffffffff.db.zst", manifest_file],
            Some(&whole),
            "its data file is missing",
        );
        let longer = Manifest { size: 5, ..manifest("p.n.1") }.print().unwrap();
        check(&[data, manifest_file], Some(&longer), "it has 4 bytes instead of 5");
        let other = manifest("p.n.2").print().unwrap();
        let expected = "its manifest is invalid: the manifest belongs to the snapshot \"p.n.2\"";
        check(&[data, manifest_file], Some(&other), expected);
    }

    #[test]
    fn leaves_snapshots_of_other_cluster_alone() {
        let found = |name: &str, resource: Option<&str>| {
            let text = resource.map(|it| {
                Manifest { cluster_resource: it.to_owned(), ..manifest(name) }.print().unwrap()
            });
            let files = [(object(&manifest(name)), 4)].into();
            Found::of(name.to_owned(), files, text.as_deref().map(str::as_bytes), object)
        };
        let check = |all: &[(&str, Option<&str>)], resource: &str, expected: &[&str]| {
            let all = all.iter().map(|(name, resource)| found(name, *resource)).collect();
            let own = own(all, Selection { resource, ..Selection::default() });
            assert_eq!(own.iter().map(|it| &it.name[..]).collect::<Vec<_>>(), expected);
        };
        let alone = [("p.n.1", Some("a")), ("p.n.2", None)];
        check(&alone, "a", &["p.n.1", "p.n.2"]);
        check(&alone, "", &["p.n.1", "p.n.2"]);
        // Data without a manifest may be an unfinished upload, so `b` must not claim it.
        check(&alone, "b", &[]);
        let shared = [("p.n.1", Some("a")), ("p.n.2", None), ("p.n.3", Some("b"))];
        check(&shared, "a", &["p.n.1"]);
        check(&shared, "b", &["p.n.3"]);
    }

    #[test]
    fn reads_time_from_name() {
        assert_eq!(time_in("prod.nightly.19700101T000102Z"), Some(62));
        assert_eq!(time_in(&format!("p.n.{}", stamp(1_796_004_000))), Some(1_796_004_000));
        assert_eq!(time_in("p.n.else"), None);
    }
}
