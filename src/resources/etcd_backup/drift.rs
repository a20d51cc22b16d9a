//! Drift messages about missing, overdue and unusable snapshots, and about failed restore drills.

use formats::backup::{Failure, Missed, UnixSeconds, is_future};

use super::model::EtcdBackupModel;
use super::spec;
use crate::actions::backup::{OTHER_AGENT, Stored};
use crate::resources::etcd_snapshots::rfc3339;

const NO_SNAPSHOT: &str = "there is no verified snapshot";
const MISSED_ONE: &str = "one scheduled snapshot was missed";
const MISSED_SEVERAL: &str = "two or more scheduled snapshots were missed";
const UNVERIFIED: &str = "is not a usable snapshot";
const AWAITING_UPLOAD: &str = "snapshots are waiting for upload to the object store";
const IN_FUTURE: &str =
    "is dated in the future, so the clock of that host or of this machine is wrong";
const DRILL_FAILED: &str = "the restore drill failed at";

/// Returns true if taking a snapshot repairs the drift that this message reports.
pub(super) fn wants_snapshot(sentence: &str) -> bool {
    let is_about_snapshots = [NO_SNAPSHOT, MISSED_ONE, MISSED_SEVERAL].contains(&sentence)
        || sentence.contains(UNVERIFIED)
        || sentence.contains(AWAITING_UPLOAD)
        || sentence.ends_with(IN_FUTURE);
    // The reason for a failed drill can contain the same words.
    is_about_snapshots && failed_drill(sentence).is_none()
}

/// Returns the drift message for the failed drill of a host.
pub(super) fn drill_failure(key: &str, failure: &Failure) -> String {
    let at = rfc3339(failure.at).unwrap_or_else(|| failure.at.to_string());
    format!("{key}: {DRILL_FAILED} {at}: {}", failure.reason)
}

/// Returns the host that a drift message names, if the message reports a failed drill.
pub(super) fn failed_drill(sentence: &str) -> Option<&str> {
    let (key, rest) = sentence.split_once(": ")?;
    rest.starts_with(DRILL_FAILED).then_some(key)
}

/// Returns the host that a drift message names, if the message reports an outdated agent.
pub(super) fn outdated_agent(sentence: &str) -> Option<&str> {
    sentence.strip_suffix(OTHER_AGENT)?.strip_suffix(": ")
}

/// Returns the drift messages for the stored snapshots. An unreachable host may have the newest snapshot, so a missing snapshot or a
/// single missed slot is reported only if all hosts answered.
pub(super) fn drift(model: &EtcdBackupModel, stored: &Stored, now: UnixSeconds) -> Vec<String> {
    let damaged = |(name, (key, why)): (&String, &(String, String))| {
        format!("{key}: {name} {UNVERIFIED}: {why}")
    };
    let mut found: Vec<_> = stored.unverified.iter().map(damaged).collect();
    found.extend(stored.waits.iter().map(|(key, why)| format!("{key}: {AWAITING_UPLOAD}: {why}")));
    let all_answered = stored.unreachable.is_empty();
    let schedule = spec::schedule(model).ok();
    match (stored.newest(), schedule) {
        (None, _) if all_answered => found.push(NO_SNAPSHOT.to_owned()),
        (Some(newest), _) if is_future(newest.covers(), now) => {
            found.push(format!(
                "{}: the newest snapshot, {}, {IN_FUTURE}",
                newest.member, newest.name
            ));
        }
        (Some(newest), Some(schedule)) => match Missed::of(&schedule, newest.covers(), now) {
            Missed::More => found.push(MISSED_SEVERAL.to_owned()),
            Missed::One if all_answered => found.push(MISSED_ONE.to_owned()),
            Missed::One | Missed::None => {}
        },
        (None, _) | (Some(_), None) => {}
    }
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use formats::backup::Manifest;

    use super::*;

    #[test]
    fn requests_missing_snapshot() {
        let mut model = EtcdBackupModel::default();
        (model.schedule, model.time_zone) = ("0 * * * *".into(), "UTC".into());
        let snapshot = |slot| ("a".to_owned(), Manifest { slot: Some(slot), ..Manifest::empty() });
        let unreachable = || BTreeMap::from([("b".to_owned(), "no".into())]);
        let check = |stored: &Stored, now, expected: &[&str]| {
            let found = drift(&model, stored, now);
            assert_eq!(found, expected);
            assert!(found.iter().all(|it| wants_snapshot(it)));
        };
        let mut stored = Stored::default();
        check(&stored, 9000, &[NO_SNAPSHOT]);
        stored.snapshots = vec![snapshot(3600)];
        check(&stored, 7300, &[]);
        check(&stored, 9000, &[MISSED_ONE]);
        check(&stored, 90_000, &[MISSED_SEVERAL]);
        stored.unreachable = unreachable();
        check(&stored, 9000, &[]);
        check(&stored, 90_000, &[MISSED_SEVERAL]);
        stored.snapshots.clear();
        check(&stored, 90_000, &[]);
        let damaged = ("c".to_owned(), "its data is gone".to_owned());
        stored.unverified.insert("prod.x.1".to_owned(), damaged);
        check(&stored, 0, &["c: prod.x.1 is not a usable snapshot: its data is gone"]);
        stored.waits.insert("c".to_owned(), "it is gone".to_owned());
        let waits = "c: snapshots are waiting for upload to the object store: it is gone";
        check(&stored, 0, &["c: prod.x.1 is not a usable snapshot: its data is gone", waits]);
        assert!(!wants_snapshot("a: etcd-backup-prod_x.service does not run"));
    }
}
