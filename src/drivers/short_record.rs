//! Short records: the records of a large node pool that omit the list of its nodes.
//!
//! If each of n hosts stored that list, a refresh would transfer n × n entries. So only a few hosts, the holders, store the list, and
//! the short records on the other hosts name the holders.

use serde_json::{Map, Value as Json};
use sha256::Sha256;

/// The attribute that lists all nodes.
const NODES: &str = "nodes";
/// The attribute that replaces [`NODES`] in a short record. It has the entries of the holders. An earlier
/// provider finds no nodes in such a record, so it refuses to import it.
const HOLDERS: &str = "nodes_listed_on";
/// The size up to which all hosts of a pool store the list.
const MAX_NODES: usize = 20;
/// The number of hosts of a larger pool that store the list.
const COPIES: usize = 5;

/// Returns the configuration for the hosts that do not store the list of nodes. Returns `None` if all hosts store it.
pub(super) fn shorten(applied: &Map<String, Json>) -> Option<Map<String, Json>> {
    let nodes = applied.get(NODES)?.as_object().filter(|it| MAX_NODES < it.len())?;
    // Ordered by digest, the holders rarely change when nodes are added, and are not all in the zone or rack whose names come first.
    let mut holders: Vec<_> = nodes.iter().collect();
    holders.sort_by_cached_key(|it| Sha256::digest(it.0));
    let copy = |(key, value): (&String, &Json)| (key.clone(), value.clone());
    let mut short: Map<_, _> = applied.iter().filter(|it| it.0 != NODES).map(copy).collect();
    short.insert(
        HOLDERS.to_owned(),
        Json::Object(holders.into_iter().take(COPIES).map(copy).collect()),
    );
    Some(short)
}

/// Returns the nodes that store the list of all nodes, by their keys, if `applied` is from a short record.
pub(super) fn holders(applied: &Map<String, Json>) -> Option<&Map<String, Json>> {
    applied.get(HOLDERS)?.as_object()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pool(count: usize) -> Map<String, Json> {
        let nodes: Map<_, _> = (0..count).map(|it| (format!("w{it}"), json!({"id": it}))).collect();
        Map::from_iter([(NODES.to_owned(), nodes.into()), ("version".to_owned(), json!("1.37.3"))])
    }

    #[test]
    fn lists_few_nodes_of_large_pool() {
        assert_eq!(shorten(&pool(MAX_NODES)), None);
        assert_eq!(holders(&pool(1000)), None);
        let short = shorten(&pool(1000)).unwrap();
        assert_eq!(short.keys().collect::<Vec<_>>(), [HOLDERS, "version"]);
        assert_eq!(holders(&short).unwrap().len(), COPIES);
        assert_eq!(shorten(&pool(1001)), Some(short));
    }
}
