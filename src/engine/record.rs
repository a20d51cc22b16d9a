//! The record that a host stores for each resource deployed on it.
//!
//! A run writes the record as its first step, so that the next run can recognise unfinished work. Import, restore and clean-up also read
//! it. The host stores the format version alongside the record.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The record of one resource on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The resource type, such as `etcd_cluster`.
    pub kind: String,
    /// The resource's name, chosen by the user.
    pub name: String,
    /// The resource's ID, assigned at creation.
    pub id: String,
    /// True once the creation of the resource has finished.
    pub complete: bool,
    /// The configuration that was last applied, without secrets.
    pub applied: Map<String, Value>,
    /// The IDs of the resources that depend on this one.
    pub consumers: BTreeSet<String>,
    /// The position of `applied` among the configurations of the resource. 0 in the records of earlier releases.
    #[serde(skip)]
    pub revision: u64,
}

/// The key under which [`Record::revision`] is stored, inside `applied`.
const REVISION: &str = "record_revision";

/// The format version that [`Record::print`] writes.
pub const FORMAT: u32 = 1;

/// The reason why a stored record cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A newer provider wrote the record, in the given format version.
    #[error(
        "it has format version {0}, but this provider supports only up to {FORMAT}: upgrade the provider"
    )]
    Newer(u32),
    /// The record is damaged or was not written by a provider.
    #[error("its contents are malformed")]
    Malformed(#[source] serde_json::Error),
}

impl Record {
    /// Parses a record that was stored with format version `format`.
    ///
    /// # Errors
    /// Fails if `format` is newer than [`FORMAT`], or if `text` is not a valid record.
    pub fn parse(format: u32, text: &[u8]) -> Result<Self, RecordError> {
        if FORMAT < format {
            return Err(RecordError::Newer(format));
        }
        let mut record: Self = serde_json::from_slice(text).map_err(RecordError::Malformed)?;
        record.revision = record.applied.remove(REVISION).and_then(|it| it.as_u64()).unwrap_or(0);
        Ok(record)
    }

    /// Serialises the record as human-readable JSON in version [`FORMAT`], which [`Record::parse`] reads back.
    ///
    /// # Errors
    /// Passes on errors from `serde_json`, although no record can cause one.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        let mut stored = self.clone();
        if 0 < self.revision {
            stored.applied.insert(REVISION.to_owned(), self.revision.into());
        }
        let text = serde_json::to_string_pretty(&stored)?;
        Ok(text + "\n")
    }
}

/// The identity of the resource that a run works on, according to the Terraform state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The resource type.
    pub kind: String,
    /// The resource's name.
    pub name: String,
    /// The resource's ID. `None` during creation, when the state has no ID yet.
    pub id: Option<String>,
    /// The ID that this run assigns if it creates the resource.
    pub given: Option<String>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn record(complete: bool) -> Record {
        let applied = json!({ "members": { "a": { "address": "192.0.2.1" } }, "size": 1.10 });
        Record {
            kind: "etcd_cluster".to_owned(),
            name: "main".to_owned(),
            id: "id-1".to_owned(),
            complete,
            applied: applied.as_object().unwrap().clone(),
            consumers: BTreeSet::from(["control-plane-1".to_owned()]),
            revision: 0,
        }
    }

    #[test]
    fn writes_readable_record() {
        let text = r#"{
  "kind": "etcd_cluster",
  "name": "main",
  "id": "id-1",
  "complete": true,
  "applied": {},
  "consumers": [
    "control-plane-1"
  ]
}
"#;
        let record = Record { applied: Map::new(), ..record(true) };
        assert_eq!(record.print().unwrap(), text);
        assert_eq!(Record::parse(FORMAT, text.as_bytes()).unwrap(), record);
    }

    #[test]
    fn refuses_foreign_record() {
        let check = |format, text: &str, refusal: &str| {
            let refused = Record::parse(format, text.as_bytes()).unwrap_err();
            assert_eq!(refused.to_string(), refusal, "{text}");
        };
        check(
            2,
            r#"{"whatever": [1]}"#,
            "it has format version 2, but this provider supports only up to 1: upgrade the provider",
        );
        check(1, "", "its contents are malformed");
        check(1, "[]", "its contents are malformed");
        check(1, r#"{"kind": "etcd_cluster"}"#, "its contents are malformed");
        let text = record(true).print().unwrap();
        check(1, &text[..text.len() / 2], "its contents are malformed");
        check(1, &text.replacen("\"id\"", "\"extra\": 1, \"id\"", 1), "its contents are malformed");
    }

    proptest! {
        #[test]
        fn round_trips_every_record(kind: String, name: String, id: String, complete: bool, key: String, value: i64, revision: u64) {
            let applied = Map::from_iter([(key.clone(), json!([value, key, null]))]);
            let record = Record { kind, name, id, complete, applied, consumers: BTreeSet::from([key]), revision };
            prop_assert_eq!(Record::parse(FORMAT, record.print().unwrap().as_bytes()).unwrap(), record);
        }
    }
}
