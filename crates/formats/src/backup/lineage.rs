//! Clusters that continue a lost one, from whose snapshot they were created.
//!
//! A successor needs an ID of its own, because its predecessor may turn out to be running. That ID begins like the predecessor's, and
//! ends with the time of its own creation. The state, the host records and all manifests contain the ID, so the relation survives the
//! loss of any of them, over any number of generations. This is a stored format.
//!
//! A clone, a neighbour and an empty cluster in the place of a lost one have random IDs, and continue nothing.

use std::collections::BTreeSet;

use super::schedule::UnixSeconds;

/// The length of the prefix that a line of clusters shares: the first two groups of a UUID, which are 48 random bits.
const SHARED: usize = 13;
/// The text after that prefix in the ID of a successor. It marks version 8 of UUID, whose content is up to the application.
const MARK: &str = "-8";
/// The position of the last eight digits of a UUID. In the ID of a successor, they are the time of its creation.
const TIME: usize = 28;

/// Returns the ID for a cluster that is created at the time `now` from a snapshot of `predecessor`. `fresh` is a new random ID.
pub fn successor_id(predecessor: &str, fresh: &str, now: UnixSeconds) -> String {
    let is_plain = |prefix: &&str| prefix.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    let shared = predecessor.get(..SHARED).filter(is_plain);
    match (shared, fresh.get(SHARED + MARK.len()..TIME), u32::try_from(now)) {
        (Some(shared), Some(random), Ok(now)) => format!("{shared}{MARK}{random}{now:08x}"),
        _ => fresh.to_owned(),
    }
}

/// Returns the time at which a successor was created. Returns `None` for any other ID.
fn created(id: &str) -> Option<UnixSeconds> {
    id.get(SHARED..)?.strip_prefix(MARK)?;
    u32::from_str_radix(id.get(TIME..)?, 16).ok().map(UnixSeconds::from)
}

/// Returns true if the cluster `own` has inherited a snapshot that the cluster `other` took at the time `taken`.
pub fn inherits(own: &str, other: &str, taken: UnixSeconds) -> bool {
    let is_related = own.get(..SHARED).is_some_and(|shared| other.starts_with(shared));
    if !is_related || own == other {
        return false;
    }
    match created(own) {
        Some(created) => taken <= created,
        // Releases up to febfdc63 gave successors no time, so either of two such clusters may be the successor.
        None => created(other).is_none(),
    }
}

/// Returns the IDs of the clusters that `own` continues. `snapshots` has the cluster ID and the time of each snapshot in one location.
///
/// A cluster that has taken a snapshot since `own` was created is still running, so it is not continued.
pub fn predecessors<'a>(
    own: &str,
    snapshots: impl IntoIterator<Item = (&'a str, UnixSeconds)>,
) -> BTreeSet<String> {
    if created(own).is_none() {
        return BTreeSet::new();
    }
    let (mut inherited, mut others) = (BTreeSet::new(), BTreeSet::new());
    for (id, taken) in snapshots {
        let set = if inherits(own, id, taken) { &mut inherited } else { &mut others };
        set.insert(id.to_owned());
    }
    &inherited - &others
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "11111111-1111-4111-8111-111111111111";
    const FRESH: &str = "22222222-2222-4222-8222-222222222222";

    #[test]
    fn inherits_only_earlier_snapshots_of_own_line() {
        let second = successor_id(FIRST, FRESH, 256);
        assert_eq!(second, "11111111-1111-8222-8222-222200000100");
        let third = successor_id(&second, FRESH, 900);
        assert!(inherits(&third, FIRST, 100) && inherits(&third, &second, 900));
        assert!(!inherits(&second, FIRST, 257) && !inherits(&second, FRESH, 100));
        assert!(!inherits(FIRST, &second, 300) && !inherits(&second, &third, 1000));
    }

    #[test]
    fn relates_ids_of_earlier_releases() {
        let second = "11111111-1111-4222-8222-222222222222";
        assert!(inherits(second, FIRST, 100));
        assert!(predecessors(second, [(FIRST, 100)]).is_empty());
    }

    #[test]
    fn continues_no_running_cluster() {
        let second = successor_id(FIRST, FRESH, 200);
        let earlier = [(FIRST, 100), (FRESH, 100), (second.as_str(), 300)];
        assert_eq!(predecessors(&second, earlier), [FIRST.to_owned()].into());
        assert!(predecessors(&second, earlier.into_iter().chain([(FIRST, 400)])).is_empty());
    }

    #[test]
    fn takes_nothing_from_malformed_id() {
        for predecessor in ["", "7", "../../../../etc/passwd"] {
            assert_eq!(successor_id(predecessor, FRESH, 100), FRESH);
        }
    }
}
