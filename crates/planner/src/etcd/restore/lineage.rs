//! Clusters that were created from each other's snapshots.
//!
//! A cluster that is created from a snapshot needs an id of its own: the original may still run, and a backup deletes old snapshots by
//! id. The new id begins like the id in the snapshot manifest. The state, the host records and all manifests contain the id, so the
//! relation survives the loss of any of them, over any number of generations.

/// The length of the id prefix that related clusters share: the first two groups of a UUID, which are 48 random bits.
const SHARED_PREFIX_LEN: usize = 13;

/// Returns the id for a cluster that is created from a snapshot of `ancestor`. `fresh` is a new random id.
pub fn descendant_id(ancestor: &str, fresh: &str) -> String {
    let is_plain = |prefix: &&str| prefix.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    match (ancestor.get(..SHARED_PREFIX_LEN).filter(is_plain), fresh.get(SHARED_PREFIX_LEN..)) {
        (Some(shared), Some(rest)) => format!("{shared}{rest}"),
        _ => fresh.to_owned(),
    }
}

/// Returns true if the ids are equal, or belong to clusters with a common ancestor.
pub fn are_related(one: &str, other: &str) -> bool {
    one == other || one.get(..SHARED_PREFIX_LEN).is_some_and(|it| other.starts_with(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: [&str; 3] = [
        "11111111-1111-4111-8111-111111111111",
        "22222222-2222-4222-8222-222222222222",
        "33333333-3333-4333-8333-333333333333",
    ];

    #[test]
    fn relates_all_generations() {
        let second = descendant_id(IDS[0], IDS[1]);
        assert_eq!(second, "11111111-1111-4222-8222-222222222222");
        let third = descendant_id(&second, IDS[2]);
        assert!(are_related(&third, IDS[0]) && are_related(IDS[0], &third) && third != second);
        assert!(!are_related(&second, IDS[1]) && !are_related("", IDS[0]));
    }

    #[test]
    fn takes_nothing_from_malformed_id() {
        for ancestor in ["", "7", "../../../../etc/passwd"] {
            assert_eq!(descendant_id(ancestor, IDS[1]), IDS[1]);
        }
    }
}
