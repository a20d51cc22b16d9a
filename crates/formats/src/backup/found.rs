//! What is in a directory or a bucket, put together to snapshots by the names of files.

use std::collections::BTreeMap;

use super::manifest::{Compression, MANIFEST, Manifest};
use super::retention::{Retention, StoredSnapshot, forget};
use super::schedule::{Schedule, UnixSeconds, unstamp};
use super::settings::is_of;

/// Of the digest in the name of an object, in hexadecimal digits.
const DIGITS: usize = 16;

/// A snapshot that is somewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Of its files, without their ends.
    pub name: String,
    /// Its files, and how many bytes each of them has.
    pub files: BTreeMap<String, u64>,
    /// Id of its cluster in Terraform. None: no manifest contains it.
    pub resource: Option<String>,
    /// Why it does not count is reported in words.
    pub manifest: Result<Manifest, String>,
}

/// Which snapshots are meant. An empty text stands for any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Selection<'a> {
    /// Name of the cluster.
    pub cluster: &'a str,
    /// Its id in Terraform, since two clusters may have one name and one bucket.
    pub resource: &'a str,
    /// Name of the backup.
    pub backup: &'a str,
}

/// The snapshots that these files are of, by name: only names are compared. A file of another party is of none.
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

/// In a bucket the digest stands before the end.
fn snapshot_of(file: &str) -> Option<&str> {
    let whole = Compression::before_end(file).or_else(|| file.strip_suffix(MANIFEST))?;
    let is_digest = |it: &str| it.len() == DIGITS && it.bytes().all(|it| it.is_ascii_hexdigit());
    match whole.rsplit_once('.') {
        Some((name, digest)) if is_digest(digest) => Some(name),
        _ => Some(whole),
    }
}

/// The name of the data in a bucket. What has other bytes has another name, so nothing takes the place of anything.
pub fn object(manifest: &Manifest) -> String {
    let digest = manifest.sha256.get(..DIGITS).unwrap_or(&manifest.sha256);
    format!("{}.{digest}{}", manifest.name, manifest.compression.end())
}

impl Found {
    /// By the text of its manifest, if it has one; `data` reports what its data is called.
    pub fn of(
        name: String,
        files: BTreeMap<String, u64>,
        text: Option<&[u8]>,
        data: fn(&Manifest) -> String,
    ) -> Self {
        let parse = |text| {
            Manifest::parse(text, &name)
                .map_err(|error| format!("its manifest cannot be used: {error}"))
        };
        let manifest = text.ok_or_else(|| "it has no manifest".to_owned()).and_then(parse);
        let resource = manifest.as_ref().ok().map(|it| it.cluster_resource.clone());
        let manifest = manifest.and_then(|manifest| match files.get(&data(&manifest)) {
            None => Err("its data is gone".to_owned()),
            Some(size) if *size != manifest.size => {
                Err(format!("it has {size} bytes instead of {}", manifest.size))
            }
            Some(_) => Ok(manifest),
        });
        Self { name, files, resource, manifest }
    }

    /// Its files in the order in which they go.
    pub fn leaving(&self) -> Vec<&str> {
        leaving(self.files.keys())
    }
}

/// Those of the cluster that is meant. Data whose manifest is still on its way does not show whose it is: where another cluster
/// has snapshots, too, it is left alone.
pub fn own(mut found: Vec<Found>, of: Selection<'_>) -> Vec<Found> {
    if of.resource.is_empty() {
        return found;
    }
    let is_other = |it: &Found| it.resource.as_deref().is_some_and(|it| it != of.resource);
    let is_shared = found.iter().any(is_other);
    found.retain(|it| it.resource.as_ref().map_or(!is_shared, |it| it == of.resource));
    found
}

/// The files of a snapshot in the order in which they go: the data first, so that what is left never counts.
pub fn leaving<'a>(files: impl IntoIterator<Item = &'a String>) -> Vec<&'a str> {
    let mut files: Vec<_> = files.into_iter().map(String::as_str).collect();
    files.sort_by_key(|it| it.ends_with(MANIFEST));
    files
}

/// Which of these may go by [`forget`].
pub fn surplus<'a>(
    retention: &Retention,
    schedule: &Schedule,
    all: &'a [Found],
) -> impl Iterator<Item = &'a Found> {
    let retained = |it: &Found| match &it.manifest {
        Ok(manifest) => StoredSnapshot { at: manifest.covers(), is_verified: true },
        // When it was taken follows from what is next to it alone; its name shows it, too.
        Err(_) => StoredSnapshot { at: time_in(&it.name), is_verified: false },
    };
    let retained: Vec<_> = all.iter().map(retained).collect();
    forget(retention, schedule, &retained).into_iter().map(|it| &all[it])
}

/// From the end of a name. One that reports none is as old as can be.
fn time_in(name: &str) -> UnixSeconds {
    unstamp(name.rsplit('.').next().unwrap_or_default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::stamp;

    const DIGEST: &str = "0123456789abcdef0123";

    fn manifest(name: &str) -> Manifest {
        let name = name.to_owned();
        Manifest { name, size: 4, sha256: DIGEST.to_owned(), ..Manifest::empty() }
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
        check(&[manifest_file], Some(&whole), "its data is gone");
        // Of another attempt, whose manifest did not come.
        check(&["p.n.1.ffffffffffffffff.db.zst", manifest_file], Some(&whole), "its data is gone");
        let longer = Manifest { size: 5, ..manifest("p.n.1") }.print().unwrap();
        check(&[data, manifest_file], Some(&longer), "it has 4 bytes instead of 5");
        let other = manifest("p.n.2").print().unwrap();
        let expected = "its manifest cannot be used: it is the manifest of \"p.n.2\"";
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
        // What `b` has no manifest of yet may be on its way.
        check(&alone, "b", &[]);
        let shared = [("p.n.1", Some("a")), ("p.n.2", None), ("p.n.3", Some("b"))];
        check(&shared, "a", &["p.n.1"]);
        check(&shared, "b", &["p.n.3"]);
    }

    #[test]
    fn reads_time_from_name() {
        assert_eq!(time_in("prod.nightly.19700101T000102Z"), 62);
        assert_eq!(time_in(&format!("p.n.{}", stamp(1_796_004_000))), 1_796_004_000);
        assert_eq!(time_in("p.n.else"), 0);
    }
}
