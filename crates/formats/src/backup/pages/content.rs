//! The parts of etcd's database schema that a restore reads (`server/storage/schema` of etcd).

use prost::Message as _;
use prost::bytes::Bytes;

use super::survey::Surveyor;
use super::walk::Leaf;
use super::{Damage, Source};

/// Name of the bucket that maps revisions to changes.
const KEY: &str = "key";
const META: &str = "meta";
const CLUSTER: &str = "cluster";
/// Length of an encoded revision: main revision, separator and sub revision. For a deletion, a tombstone marker follows
/// (`mvcc/revision.go`).
const REVISION: usize = 17;
const TOMBSTONE: &[u8] = b"t";

/// Summary of a database that passed the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Revision of a member that starts from this database, computed as in etcd's `store.restore`.
    pub revision: u64,
    /// Number of key changes in the database.
    pub changes: u64,
    /// Major and minor version of the cluster. A member with another minor version does not start from this database. `None` if the
    /// cluster never agreed on a version.
    pub version: Option<(u16, u16)>,
    /// Total size of all pages in bytes.
    pub size: u64,
}

#[derive(Debug, Default)]
pub(super) struct Reading {
    /// Collects more than the facts, if the caller asks for that.
    pub(super) surveyor: Option<Surveyor>,
    last: u64,
    compacted: u64,
    changes: u64,
    version: Option<(u16, u16)>,
    /// Revision and page of the last empty change. A restore that bumps the revision, by any amount, writes an empty change at the new
    /// revision and marks everything up to it as compacted (`unsafeBumpBucketsRevision` in `etcdutl/snapshot`).
    raised: Option<(u64, u64)>,
}

/// Checks that a database with these buckets is one of etcd. Other programs also use bbolt.
pub(super) fn require_buckets(names: &[&[u8]]) -> Result<(), Damage> {
    let missing = [KEY, META].into_iter().find(|it| !names.contains(&it.as_bytes()));
    missing.map_or(Ok(()), |it| Err(Damage::Bucket(it)))
}

impl Reading {
    pub(super) fn surveying() -> Self {
        Self { surveyor: Some(Surveyor::default()), ..Self::default() }
    }

    /// Checks and records one key and value of `bucket`.
    pub(super) fn take<S: Source>(
        &mut self,
        bucket: &[u8],
        leaf: &Leaf<'_, S>,
    ) -> Result<(), Damage> {
        if leaf.is_bucket() {
            return Err(Damage::Page(leaf.page(), "has an unexpected nested bucket"));
        }
        let revision = |bytes: &[u8]| revision(bytes).ok_or(Damage::Revision(leaf.page()));
        match (std::str::from_utf8(bucket), leaf.key) {
            (Ok(KEY), key) => {
                let (main, is_tombstone) = revision(key)?;
                let value = leaf.value()?;
                if value.is_empty() && self.last < main {
                    (self.last, self.raised) = (main, Some((main, leaf.page())));
                    return Ok(());
                }
                let change = KeyValue::decode(Bytes::from(value)).ok();
                let change = change.filter(|it| it.fits(main, is_tombstone));
                let change = change.ok_or(Damage::Change(leaf.page(), main))?;
                if let Some(surveyor) = &mut self.surveyor {
                    surveyor.change(&change.key, (!is_tombstone).then_some(&change.value[..]));
                }
                self.last = self.last.max(main);
                self.changes += 1;
            }
            (Ok(META), b"finishedCompactRev" | b"scheduledCompactRev") => {
                self.compacted = self.compacted.max(revision(&leaf.value()?)?.0);
            }
            (Ok(CLUSTER), b"clusterVersion") => self.version = version(&leaf.value()?),
            (name, _) => {
                if let (Ok(name), Some(surveyor)) = (name, &mut self.surveyor) {
                    surveyor.setting(name, leaf)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn facts(&self, size: u64) -> Result<Facts, Damage> {
        if let Some((main, page)) = self.raised.filter(|it| self.compacted < it.0) {
            return Err(Damage::Change(page, main));
        }
        let revision = self.last.max(self.compacted).max(1);
        Ok(Facts { revision, changes: self.changes, version: self.version, size })
    }
}

/// The value stored for a change (`mvccpb.KeyValue`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(int64, tag = "2")]
    pub(super) created: i64,
    #[prost(int64, tag = "3")]
    pub(super) modified: i64,
    #[prost(int64, tag = "4")]
    pub(super) version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) value: Bytes,
    #[prost(int64, tag = "6")]
    pub(super) lease: i64,
}

impl KeyValue {
    /// Returns true if this is a valid change at `revision`. A tombstone has only its key.
    fn fits(&self, revision: u64, is_tombstone: bool) -> bool {
        if self.key.is_empty() {
            return false;
        }
        if is_tombstone {
            return *self == Self { key: self.key.clone(), ..Self::default() };
        }
        let is_own = u64::try_from(self.modified).is_ok_and(|it| it == revision);
        is_own && (1..=self.modified).contains(&self.created) && 1 <= self.version
    }
}

/// Parses an encoded revision into the main revision and a flag that is true for a tombstone.
fn revision(bytes: &[u8]) -> Option<(u64, bool)> {
    let (revision, mark) = bytes.split_at_checked(REVISION)?;
    if revision[8] != b'_' || !(mark.is_empty() || mark == TOMBSTONE) {
        return None;
    }
    // etcd stores both as signed integers, but neither is ever negative.
    let number = |it: &[u8]| it.try_into().ok().map(i64::from_be_bytes);
    let (main, sub) = (number(&revision[..8])?, number(&revision[9..])?);
    let main = u64::try_from(main).ok().filter(|_| 0 <= sub)?;
    Some((main, !mark.is_empty()))
}

fn version(text: &[u8]) -> Option<(u16, u16)> {
    let mut numbers = std::str::from_utf8(text).ok()?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
