//! Rules for when a host runs a restore drill, and for which snapshot the drill uses.

use super::listing::{Found, time_in};
use super::manifest::Manifest;
use super::schedule::{Schedule, UnixSeconds, stamp};
use super::slot_decision::MAX_MEMBERS;

/// Maximum time between the drills of two hosts with adjacent ranks.
const APART: UnixSeconds = 600;

/// Returns the time of a host's next drill, if the host has handled all scheduled times up to `done`. The result is in the past if a
/// drill was missed. Hosts begin in the order of their ranks, all within half the time between two drills.
pub fn drill_due(schedule: &Schedule, done: UnixSeconds, rank: u32) -> Option<UnixSeconds> {
    let slot = schedule.next(done)?;
    let between = schedule.next(slot).map_or(UnixSeconds::MAX, |it| it - slot);
    let rank = UnixSeconds::from(rank).min(MAX_MEMBERS - 1);
    Some(slot + rank * (between / 2 / MAX_MEMBERS).min(APART))
}

/// The place whose snapshots were listed for a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// The directory of this host, which has only some of the cluster's snapshots.
    Directory,
    /// A store, with the latest time that etcd recorded as covered before the listing began.
    Store(Option<UnixSeconds>),
}

/// Returns the manifest of the newest snapshot of the cluster with the Terraform ID `resource`, or `None` if it has no snapshot. `all`
/// is ordered by name, and includes the snapshots of other clusters with the same name.
///
/// # Errors
/// Returns a message if the newest snapshot is damaged or has vanished. An older snapshot is never chosen instead.
pub fn drill_candidate(
    all: Vec<Found>,
    resource: &str,
    listed: Listed,
) -> Result<Option<Manifest>, String> {
    let covered = match listed {
        Listed::Directory => None,
        Listed::Store(covered) => covered,
    };
    let is_shared = all.iter().any(|it| it.resource.as_deref().is_some_and(|it| it != resource));
    let counts = |found: &Found| {
        if let Some(owner) = &found.resource {
            return owner == resource;
        }
        // An upload writes the manifest last, and is recorded in etcd after that.
        let may_be_uploading = listed != Listed::Directory
            && !found.files.contains_key(&Manifest::file_name_of(&found.name));
        let is_recorded = covered.is_some_and(|it| time_in(&found.name) == Some(it));
        is_recorded || !(is_shared || may_be_uploading)
    };
    let newest = all.into_iter().rfind(counts);
    if let Some(covered) = covered
        && newest.as_ref().is_none_or(|it| time_in(&it.name) < Some(covered))
    {
        return Err(format!("the snapshot of {} is missing from the object store", stamp(covered)));
    }
    let Some(Found { name, manifest, .. }) = newest else { return Ok(None) };
    manifest.map(Some).map_err(|why| format!("{name} is damaged: {why}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn staggers_drills_by_rank() {
        let daily = Schedule::new("0 0 * * *", "UTC").unwrap();
        assert_eq!(drill_due(&daily, 5, 0), Some(86_400));
        assert_eq!(drill_due(&daily, 5, 2), Some(86_400 + 1200));
        assert_eq!(drill_due(&daily, 86_400, 0), Some(2 * 86_400));
        let minutely = Schedule::new("* * * * *", "UTC").unwrap();
        assert_eq!(drill_due(&minutely, 5, 99), Some(60 + 24));
    }

    /// Returns a snapshot of the second `at` in the given state.
    fn found(at: UnixSeconds, state: &str) -> Found {
        let name = format!("p.n.{}", stamp(at));
        let cluster_resource = if state == "foreign" { "2" } else { "1" }.to_owned();
        let manifest =
            Manifest { name: name.clone(), cluster_resource, size: 4, ..Manifest::empty() };
        let text = match state {
            "data only" => None,
            "garbled" => Some("{".to_owned()),
            _ => Some(manifest.print().unwrap()),
        };
        let mut files =
            BTreeMap::from([(manifest.file(), if state == "truncated" { 3 } else { 4 })]);
        files.extend(text.as_ref().map(|_| (Manifest::file_name_of(&name), 1)));
        Found::of(name, files, text.as_deref().map(str::as_bytes), Manifest::file)
    }

    #[test]
    fn never_skips_damaged_snapshot() {
        let check = |states: &[&str], listed, expected: &str| {
            let all = (1..).zip(states).map(|(at, state)| found(at, state)).collect();
            let outcome = match drill_candidate(all, "1", listed) {
                Ok(manifest) => manifest.map_or_else(|| "nothing".to_owned(), |it| it.name),
                Err(why) => why,
            };
            assert!(outcome.ends_with(expected), "{states:?} {listed:?}: {outcome}");
        };
        let store = |covered| Listed::Store(Some(covered));
        check(&[], Listed::Directory, "nothing");
        check(&[], Listed::Store(None), "nothing");
        check(&["truncated", "good", "foreign"], store(2), "000002Z");
        for listed in [Listed::Directory, store(2)] {
            check(&["good", "truncated"], listed, "2Z is damaged: it has 3 bytes instead of 4");
            check(&["good", "garbled"], listed, "the file is not a snapshot manifest");
            check(&["good", "data only"], listed, "2Z is damaged: it has no manifest");
        }
        // The second snapshot is still being uploaded.
        check(&["good", "data only"], store(1), "000001Z");
        check(&["good"], store(2), "000002Z is missing from the object store");
        // Without a readable manifest, only the time in etcd shows which cluster a snapshot belongs to.
        check(&["foreign", "good", "garbled"], store(2), "000002Z");
        check(&["foreign", "good", "garbled"], store(3), "the file is not a snapshot manifest");
    }
}
