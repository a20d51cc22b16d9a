//! The choice of the current record among those that several hosts have of one resource. The commands, the operations, the health
//! checks and the import all decide here.
//!
//! The choice uses no clock. An apply that changes the configuration writes a higher revision. Earlier releases wrote no revision, so
//! among their records the configuration that most hosts have counts as the newest.

use serde_json::{Map, Value as Json};

use super::{NodePoolRecord, RecordType as _};
use crate::engine::record::Record;

/// A record, with the host that stores it. `H` is the caller's way to name a host.
#[derive(Clone, Copy, Debug)]
pub struct HostRecord<'a, H> {
    pub host: H,
    pub record: &'a Record,
}

/// The records of one resource on its hosts.
///
/// A resource that was created again has a new ID, but a host that has missed this keeps the former one. Only the records with the ID
/// of most complete records are included. There are none if no record is complete.
#[derive(Debug)]
pub struct ResourceRecords<'a, H> {
    records: Vec<HostRecord<'a, H>>,
}

impl<'a, H> ResourceRecords<'a, H> {
    /// Collects the records that hosts have under one kind and name. The last record wins each tie.
    pub fn new(found: impl IntoIterator<Item = (H, &'a Record)>) -> Self {
        Self::preferring_id(found, |_| false)
    }

    /// Like [`Self::new`], but an ID that the caller already knows wins a tie between IDs.
    pub fn preferring_id(
        found: impl IntoIterator<Item = (H, &'a Record)>,
        is_known_id: impl Fn(&str) -> bool,
    ) -> Self {
        let mut records: Vec<_> =
            found.into_iter().map(|(host, record)| HostRecord { host, record }).collect();
        let complete = records.iter().map(|it| it.record).filter(|record| record.complete);
        let ids: Vec<&'a str> = complete.map(|record| record.id.as_str()).collect();
        let votes = |id: &str| ids.iter().filter(|other| **other == id).count();
        let chosen_id = ids.iter().copied().max_by_key(|id| (votes(id), is_known_id(id)));
        records.retain(|it| Some(it.record.id.as_str()) == chosen_id);
        Self { records }
    }

    /// Returns all records, including unfinished and short ones.
    pub fn all(&self) -> &[HostRecord<'a, H>] {
        &self.records
    }

    /// Lists the records that have the whole configuration, which leaves out the short records of a large pool.
    pub fn full(&self) -> impl Iterator<Item = &HostRecord<'a, H>> {
        self.records.iter().filter(|it| !is_short(it.record))
    }

    /// Returns the record with the resource's current configuration: the newest one that is complete and not short.
    pub fn current(&self) -> Option<&'a Record> {
        let complete: Vec<&Record> =
            self.full().map(|it| it.record).filter(|record| record.complete).collect();
        newest(&complete)
    }

    /// Lists the hosts that have missed a change of the configuration.
    pub fn lagging(&self) -> Vec<&H> {
        let Some(current) = self.current() else { return Vec::new() };
        let complete = self.full().filter(|it| it.record.complete);
        complete.filter(|it| differs(it.record, current, &[])).map(|it| &it.host).collect()
    }
}

/// Returns the record with the highest revision, and among those the configuration that most hosts have. The last record wins a tie.
pub fn newest<'a>(records: &[&'a Record]) -> Option<&'a Record> {
    let votes = |record: &Record| records.iter().filter(|it| !differs(it, record, &[])).count();
    records.iter().copied().max_by_key(|record| (record.revision, votes(record)))
}

/// Returns true if two records have different configurations, apart from the attributes in `ignored`.
pub fn differs(one: &Record, other: &Record, ignored: &[&str]) -> bool {
    let names = one.applied.keys().chain(other.applied.keys());
    let mut compared = names.filter(|name| !ignored.contains(&name.as_str()));
    compared.any(|name| !has_same_value(&one.applied, &other.applied, name))
}

/// Returns true if two configurations are equal. A missing attribute equals null: it was added by a later provider version.
pub(crate) fn is_same(one: &Map<String, Json>, other: &Map<String, Json>) -> bool {
    one.keys().chain(other.keys()).all(|name| has_same_value(one, other, name))
}

fn has_same_value(one: &Map<String, Json>, other: &Map<String, Json>, name: &str) -> bool {
    let [one, other] = [one, other].map(|it| it.get(name).unwrap_or(&Json::Null));
    match (one, other) {
        (Json::Object(one), Json::Object(other)) => is_same(one, other),
        _ => one == other,
    }
}

/// Returns true for the record of a large pool that omits the list of nodes.
pub fn is_short(record: &Record) -> bool {
    NodePoolRecord::of(record).is_some_and(|pool| pool.nodes_listed_on.is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::drivers::records::testing::record;

    fn with_port(revision: u64, port: u16) -> Record {
        record("node_pool", revision, &json!({"port": port}))
    }

    /// Returns the port in the current record, and the positions of the lagging hosts.
    fn choose(records: &[Record]) -> (Option<u64>, Vec<usize>) {
        let records = ResourceRecords::new(records.iter().enumerate());
        let port = records.current().and_then(|it| it.applied["port"].as_u64());
        (port, records.lagging().into_iter().copied().collect())
    }

    #[test]
    fn orders_by_revision_and_then_by_majority() {
        let choose = |all: [(u64, u16); 3]| choose(&all.map(|it| with_port(it.0, it.1)));
        assert_eq!(choose([(2, 7), (1, 6), (1, 6)]), (Some(7), vec![1, 2]));
        assert_eq!(choose([(0, 6), (0, 6), (0, 7)]), (Some(6), vec![2]));
        assert_eq!(choose([(1, 7), (0, 6), (0, 6)]), (Some(7), vec![1, 2]));
    }

    #[test]
    fn passes_over_unfinished_short_and_former_records() {
        let unfinished = Record { complete: false, ..with_port(9, 7) };
        let short = record("node_pool", 9, &json!({"port": 7, "nodes_listed_on": {}}));
        let former = Record { id: "former".to_owned(), ..with_port(9, 7) };
        assert_eq!(choose(std::slice::from_ref(&unfinished)), (None, Vec::new()));
        for other in [unfinished, short, former] {
            assert_eq!(choose(&[with_port(1, 6), with_port(1, 6), other]), (Some(6), Vec::new()));
        }
    }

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
