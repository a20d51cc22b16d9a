//! An object as one run knows it: who it is, the spec of it, and what its hosts remember of both.

use std::collections::BTreeSet;

use host::{HostError, Locked};
use planner::host::Owner;
use serde_json::{Map, Value as Json};

use super::{Marker, Recorded, begun_before, record_name, write_record};
use crate::engine::record::{Claim, Record};

/// Who an object is, and its configuration.
#[derive(Clone, Debug)]
pub struct OwnedResource {
    /// What hosts are asked for.
    pub claim: Claim,
    /// Of the object. A creation that was begun before brings its own.
    pub id: String,
    /// The configuration for the record.
    pub applied: Map<String, Json>,
}

impl OwnedResource {
    /// The object of this kind and name. `is_new`: no state knows it, so only an unfinished record can be its own.
    pub fn new(kind: &str, name: &str, id: &str, is_new: bool, applied: Map<String, Json>) -> Self {
        let claim = Claim {
            kind: kind.to_owned(),
            name: name.to_owned(),
            id: (!is_new).then(|| id.to_owned()),
            given: Some(id.to_owned()),
        };
        Self { claim, id: id.to_owned(), applied }
    }

    /// What a host is to remember, without those who live off the object.
    pub fn record(&self, complete: bool) -> Record {
        Record {
            kind: self.claim.kind.clone(),
            name: self.claim.name.clone(),
            id: self.id.clone(),
            complete,
            applied: self.applied.clone(),
            consumers: BTreeSet::new(),
        }
    }

    /// Whose a host is, as planners see it.
    pub fn owner(&self, recorded: &Recorded) -> Owner {
        match recorded {
            Recorded::Absent => Owner::Unowned,
            Recorded::OursUnfinished(_) => Owner::Unfinished,
            Recorded::Ours(record) => {
                Owner::Ours { is_current: is_same(&record.applied, &self.applied) }
            }
            Recorded::Other(other) => Owner::Foreign(other.clone()),
            Recorded::Newer(format) => Owner::Newer(*format),
        }
    }

    /// Continues under the id with which a creation was begun that stopped partway. Whether it has another now: then the hosts
    /// have to be checked once more, for what is complete under that id is ours.
    pub fn resumes<'a>(&mut self, markers: impl IntoIterator<Item = &'a Marker>) -> bool {
        let begun = begun_before(markers).filter(|it| self.claim.id.is_none() && *it != self.id);
        let Some(id) = begun.map(str::to_owned) else { return false };
        self.claim.given = Some(id.clone());
        self.id = id;
        true
    }

    /// Brings the record of a host that is ours up to date, if it has one that is complete.
    ///
    /// # Errors
    /// As the calls that it is made of.
    pub async fn update_record(&self, host: &Locked) -> Result<(), HostError> {
        let records = host.records(&[&record_name(&self.claim)]).await?;
        let Recorded::Ours(found) = Recorded::of(&records, &self.claim) else { return Ok(()) };
        if is_same(&found.applied, &self.applied) {
            return Ok(());
        }
        let record = Record { consumers: found.consumers, ..self.record(true) };
        write_record(host, &self.claim, &record).await
    }
}

/// Whether two configurations are the same. An attribute that a record does not have came later, and was not set.
fn is_same(one: &Map<String, Json>, other: &Map<String, Json>) -> bool {
    let agree = |key: &String| {
        let [one, other] = [one, other].map(|it| it.get(key).unwrap_or(&Json::Null));
        match (one, other) {
            (Json::Object(one), Json::Object(other)) => is_same(one, other),
            _ => one == other,
        }
    };
    one.keys().chain(other.keys()).all(agree)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ignores_attributes_that_came_later() {
        let check = |one: &Json, other: &Json, expected: bool| {
            let [one, other] = [one, other].map(|it| it.as_object().unwrap());
            assert_eq!((is_same(one, other), is_same(other, one)), (expected, expected));
        };
        let recorded = json!({"port": 1, "audit": {"age": 2}});
        check(
            &recorded,
            &json!({"port": 1, "audit": {"age": 2, "size": null}, "disk": null}),
            true,
        );
        check(&recorded, &json!({"port": 1, "audit": {"age": 2, "size": 3}}), false);
        check(&recorded, &json!({"port": 1, "audit": null}), false);
    }
}
