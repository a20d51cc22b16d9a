//! Whose a host is, by its own report.

use std::fmt;

use host::{Host, HostError, Locked, messages};

use crate::engine::record::{Claim, FORMAT, Record, RecordError};

/// The record that a host has for one kind of object and one name. Planners see it as an `Owner`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Recorded {
    /// It has answered, and has no record.
    #[default]
    Absent,
    /// A creation of this object stopped partway.
    OursUnfinished(Record),
    /// This object's.
    Ours(Record),
    /// Another party's, in words: "the etcd_cluster "prod" with the id 6f…".
    Other(String),
    /// A later provider's; the format of its record.
    Newer(u32),
}

impl Recorded {
    /// From the records that a host has reported.
    pub fn of(records: &[messages::Record], claim: &Claim) -> Self {
        let name = record_name(claim);
        let Some(stored) = records.iter().find(|it| it.name == name) else { return Self::Absent };
        let record = match Record::parse(stored.format, &stored.content) {
            Ok(record) => record,
            Err(RecordError::Newer(format)) => return Self::Newer(format),
            // That is no proof of absence: an administrator has to look.
            Err(error) => {
                let why = Chain(&error);
                return Self::Other(format!("an object whose record cannot be read: {why}"));
            }
        };
        let is_ours = if let Some(id) = &claim.id {
            // An id is never given twice, so it decides, whatever the name is now.
            record.kind == claim.kind && record.id == *id
        } else {
            // One that is complete was finished by this very run, or is another party's.
            let is_given = claim.given.as_ref() == Some(&record.id);
            let is_namesake = record.kind == claim.kind && record.name == claim.name;
            is_namesake && (!record.complete || is_given)
        };
        match record {
            record if !is_ours => {
                let Record { kind, name, id, .. } = record;
                Self::Other(format!("the {kind} {name:?} with the id {id}"))
            }
            record if record.complete => Self::Ours(record),
            record => Self::OursUnfinished(record),
        }
    }

    /// The record, where it is ours.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::OursUnfinished(record) | Self::Ours(record) => Some(record),
            Self::Absent | Self::Other(_) | Self::Newer(_) => None,
        }
    }
}

/// What the record of an object contains, no matter who has made it: one of this kind and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The id that it was given.
    pub id: String,
    /// Whether its creation came to an end.
    pub is_complete: bool,
}

impl Marker {
    /// From the records that a host has reported. None: there is none that can be read.
    pub fn of(records: &[messages::Record], claim: &Claim) -> Option<Self> {
        let name = record_name(claim);
        let stored = records.iter().find(|it| it.name == name)?;
        let record = Record::parse(stored.format, &stored.content).ok()?;
        Some(Self { id: record.id, is_complete: record.complete })
    }
}

/// The id of a creation that stopped partway: one that some host keeps unfinished, if there is a choice the one that
/// another host has finished. A creation that continues with it also recognises what was finished.
pub fn begun_before<'a>(markers: impl IntoIterator<Item = &'a Marker>) -> Option<&'a str> {
    let markers: Vec<_> = markers.into_iter().collect();
    let unfinished = markers.iter().filter(|it| !it.is_complete).map(|it| it.id.as_str());
    let is_finished = |id: &str| markers.iter().any(|it| it.is_complete && it.id == id);
    unfinished.min_by_key(|id| (!is_finished(id), *id))
}

/// An error and its sources.
struct Chain<'a>(&'a dyn std::error::Error);

impl fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::engine::chain(self.0))
    }
}

/// What the record of an object is called on its hosts. Kinds have no `-`, so no two are called alike.
pub fn record_name(claim: &Claim) -> String {
    called(&claim.kind, &claim.name)
}

pub(super) fn called(kind: &str, name: &str) -> String {
    format!("{kind}-{name}")
}

/// Why a host knows nothing of an object that is to be imported.
#[derive(Debug, thiserror::Error)]
pub enum Unrecorded {
    /// It could not be asked.
    #[error("it could not be asked for its record")]
    Unasked(#[source] HostError),
    /// It has no such record, but those of other objects, in words.
    #[error("it has no record of that name{}", List(.0))]
    Absent(Vec<String>),
    /// A later provider wrote it, or it is damaged.
    #[error("its record cannot be read")]
    Unreadable(#[source] RecordError),
    /// Its creation has not come to its end.
    #[error("the creation of it was stopped partway, with the id {0}")]
    Unfinished(String),
}

/// What a host reports of the object of this kind and name, for an import: only hosts know it.
///
/// # Errors
/// It does not answer, has no such record, or one that reports no whole object.
pub async fn recorded(host: &Host, kind: &str, name: &str) -> Result<Record, Unrecorded> {
    let own = called(kind, name);
    let mut found = host.records(&[&own]).await.map_err(Unrecorded::Unasked)?;
    if found.is_empty() {
        // A record of another party that is damaged is not in the way of one that is there.
        found = host.records(&[]).await.map_err(Unrecorded::Unasked)?;
    }
    reported(&found, &own)
}

fn reported(records: &[messages::Record], own: &str) -> Result<Record, Unrecorded> {
    let Some(stored) = records.iter().find(|it| it.name == own) else {
        return Err(Unrecorded::Absent(records.iter().filter_map(object).collect()));
    };
    let record = Record::parse(stored.format, &stored.content).map_err(Unrecorded::Unreadable)?;
    if record.complete { Ok(record) } else { Err(Unrecorded::Unfinished(record.id)) }
}

/// Whose record it is, by its name. Notes next to a record have a dot in theirs.
fn object(record: &messages::Record) -> Option<String> {
    let (kind, name) = record.name.split_once('-').filter(|(_, name)| !name.contains('.'))?;
    Some(format!("{kind} {name:?}"))
}

/// What else there is, if anything.
struct List<'a>(&'a [String]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => f.write_str(", and none of any other object"),
            objects => write!(f, "; it has those of {}", objects.join(", ")),
        }
    }
}

/// Writes the record of the object that `claim` names.
///
/// # Errors
/// As every call.
pub async fn write_record(host: &Locked, claim: &Claim, record: &Record) -> Result<(), HostError> {
    let name = record_name(claim);
    let text = record.print().map_err(|err| HostError::Failed {
        host: host.name().clone(),
        call: format!("put the record {name}"),
        reason: err.to_string(),
    })?;
    host.put_record(messages::Record { name, format: FORMAT, content: text.into() }).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn continues_creation_with_its_id() {
        let check = |markers: &[(&str, bool)], expected: Option<&str>| {
            let marker = |it: &(&str, bool)| Marker { id: it.0.to_owned(), is_complete: it.1 };
            let markers: Vec<_> = markers.iter().map(marker).collect();
            assert_eq!(begun_before(&markers), expected, "{markers:?}");
        };
        check(&[], None);
        // All are finished: whose they are, only an import can express.
        check(&[("1", true), ("1", true)], None);
        check(&[("1", false), ("1", true)], Some("1"));
        check(&[("1", false), ("2", false), ("2", true)], Some("2"));
        check(&[("2", false), ("1", false), ("3", true)], Some("1"));
    }

    #[test]
    fn identifies_owner() {
        let record = |id: &str, complete| Record {
            kind: "etcd_cluster".to_owned(),
            name: "prod".to_owned(),
            id: id.to_owned(),
            complete,
            applied: serde_json::Map::new(),
            consumers: BTreeSet::new(),
        };
        let stored = |format, content: String| messages::Record {
            name: "etcd_cluster-prod".to_owned(),
            format,
            content: content.into(),
        };
        let check = |records: &[messages::Record], id: Option<&str>| {
            let claim = Claim {
                kind: "etcd_cluster".to_owned(),
                name: "prod".to_owned(),
                id: id.map(str::to_owned),
                given: Some("3".to_owned()),
            };
            match Recorded::of(records, &claim) {
                Recorded::Absent => "nobody".to_owned(),
                Recorded::OursUnfinished(_) => "unfinished".to_owned(),
                Recorded::Ours(_) => "ours".to_owned(),
                Recorded::Other(whose) => whose,
                Recorded::Newer(format) => format!("newer: {format}"),
            }
        };
        let mine = record("1", true).print().unwrap();
        assert_eq!(check(&[], None), "nobody");
        assert_eq!(check(&[stored(1, mine.clone())], Some("1")), "ours");
        let half = record("1", false).print().unwrap();
        assert_eq!(check(&[stored(1, half.clone())], None), "unfinished");
        assert_eq!(check(&[stored(1, half.clone())], Some("1")), "unfinished");
        // This run has finished it.
        assert_eq!(check(&[stored(1, record("3", true).print().unwrap())], None), "ours");
        let other = "the etcd_cluster \"prod\" with the id 1";
        assert_eq!(check(&[stored(1, mine.clone())], Some("2")), other);
        assert_eq!(check(&[stored(1, half)], Some("2")), other);
        assert_eq!(check(&[stored(1, mine.clone())], None), other);
        assert_eq!(check(&[stored(9, mine)], Some("1")), "newer: 9");
        let broken = check(&[stored(1, "{".to_owned())], Some("1"));
        assert!(broken.starts_with("an object whose record cannot be read: it is not a record: "));
    }

    #[test]
    fn reads_record_for_import() {
        let record = |complete| {
            let (kind, name, id) = ("etcd_cluster".to_owned(), "prod".to_owned(), "1".to_owned());
            let (applied, consumers) = (serde_json::Map::new(), BTreeSet::new());
            Record { kind, name, id, complete, applied, consumers }.print().unwrap()
        };
        let stored = |name: &str, format, content: &str| messages::Record {
            name: name.to_owned(),
            format,
            content: content.to_owned().into(),
        };
        let check = |records: &[messages::Record], expected: &str| {
            let found = match reported(records, "etcd_cluster-prod") {
                Ok(record) => record.id,
                Err(err) => Chain(&err).to_string(),
            };
            assert_eq!(found, expected);
        };
        let (whole, own) = (record(true), "etcd_cluster-prod");
        check(&[stored("etcd_cluster-a", 7, ""), stored(own, 1, &whole)], "1");
        check(&[], "it has no record of that name, and none of any other object");
        let others = ["control_plane-prod", "etcd_cluster-a-b", "etcd_cluster-a-b.notes"];
        check(
            &others.map(|it| stored(it, 1, &whole)),
            "it has no record of that name; it has those of control_plane \"prod\", etcd_cluster \"a-b\"",
        );
        check(
            &[stored(own, 1, &record(false))],
            "the creation of it was stopped partway, with the id 1",
        );
        check(
            &[stored(own, 9, &whole)],
            "its record cannot be read: it has format 9, and this provider reads up to 1: use a later provider",
        );
        let damaged = reported(&[stored(own, 1, "{")], own).unwrap_err();
        assert!(
            Chain(&damaged)
                .to_string()
                .starts_with("its record cannot be read: it is not a record")
        );
    }
}
