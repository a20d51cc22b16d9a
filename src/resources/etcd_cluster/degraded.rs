//! Members that have to be replaced though no user edited anything: what the last observation found, for plans to report.

use std::collections::{BTreeMap, BTreeSet};

use planner::etcd::{Cluster, HealthIssue, MemberId, Name, are_replaceable};
use serde::{Deserialize, Serialize};

use crate::actions::etcd::HostObservation;

/// What was found, by the keys of the members.
pub(super) type Found = BTreeMap<String, DegradedMember>;

/// What is wrong with the data of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DegradedMember {
    /// The machine behind its key answers, and holds no data.
    Blank,
    /// Its data differs from that of the others.
    Corrupt,
    /// It exits at every start because its data is damaged.
    Damaged,
}

impl DegradedMember {
    /// What an apply would repair.
    fn drift(self, key: &str) -> String {
        match self {
            Self::Blank => format!("{key}: the data of the member is not there"),
            Self::Corrupt => {
                format!("{key}: the data of the member differs from that of the others (CORRUPT)")
            }
            Self::Damaged => {
                format!(
                    "{key}: the data of the member is damaged, and is rebuilt from the other members"
                )
            }
        }
    }
}

/// What these observations report; of hosts that were not seen it stays as it was. `is_member` knows the keys of the state.
pub(super) fn found(
    before: &Found,
    observations: &BTreeMap<String, HostObservation>,
    (corrupt, damaged): (&BTreeSet<MemberId>, &BTreeSet<String>),
    is_member: impl Fn(&str) -> bool,
) -> Found {
    let degraded = |(key, observation): (&String, &HostObservation)| {
        let is_corrupt = observation.member().is_some_and(|it| corrupt.contains(&it));
        let degraded = match () {
            () if observation.is_blank() => DegradedMember::Blank,
            () if is_corrupt => DegradedMember::Corrupt,
            () if damaged.contains(key) => DegradedMember::Damaged,
            () => return None,
        };
        Some((key.clone(), degraded))
    };
    let unobserved = before.iter().filter(|(key, _)| !observations.contains_key(*key));
    let unobserved = unobserved.map(|(key, degraded)| (key.clone(), *degraded));
    let now = observations.iter().filter_map(degraded);
    unobserved.chain(now).filter(|(key, _)| is_member(key)).collect()
}

/// The members whose data differs, by the last list of alarms.
pub(super) fn corrupt(cluster: Option<&Cluster>) -> BTreeSet<MemberId> {
    let alarms = cluster.into_iter().flat_map(|it| &it.alarms);
    let corrupt = alarms.filter(|(_, it)| *it == planner::etcd::Alarm::Corrupt);
    corrupt.map(|(id, _)| *id).collect()
}

/// Whether an apply can replace them all, as far as an observation can determine.
pub(super) fn are_repairable(found: &Found, members: usize) -> bool {
    let blank = found.values().filter(|it| **it == DegradedMember::Blank).count();
    are_replaceable(blank, members) || found.is_empty()
}

/// What an apply would repair, or why it would not.
pub(super) fn reported(found: &Found, members: usize) -> (Vec<String>, Option<HealthIssue>) {
    if are_repairable(found, members) {
        return (found.iter().map(|(key, it)| it.drift(key)).collect(), None);
    }
    let blank = found.iter().filter(|(_, it)| **it == DegradedMember::Blank);
    let names: Vec<Name> = blank.filter_map(|(key, _)| key.parse().ok()).collect();
    (Vec::new(), (!names.is_empty()).then_some(HealthIssue::Lost(names)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_repairable_drift() {
        let check = |degraded: &[(&str, DegradedMember)], members, drift: &[&str], issue: &str| {
            let found = degraded.iter().map(|(key, it)| ((*key).to_owned(), *it)).collect();
            let (reported, why) = reported(&found, members);
            assert_eq!(reported, drift);
            assert_eq!(why.map(|it| it.to_string()).unwrap_or_default(), issue);
        };
        check(&[], 1, &[], "");
        let lost = "c: the data of the member is not there";
        check(&[("c", DegradedMember::Blank)], 3, &[lost], "");
        check(
            &[("a", DegradedMember::Corrupt), ("c", DegradedMember::Blank)],
            3,
            &["a: the data of the member differs from that of the others (CORRUPT)", lost],
            "",
        );
        check(
            &[("b", DegradedMember::Blank), ("c", DegradedMember::Blank)],
            3,
            &[],
            "the data of b, c is not there, and the other members have no quorum: recover the data, or restore a snapshot",
        );
        check(
            &[("a", DegradedMember::Blank)],
            1,
            &[],
            "the data of a is not there, and the other members have no quorum: recover the data, or restore a snapshot",
        );
        check(&[("a", DegradedMember::Corrupt)], 1, &[], "");
    }
}
