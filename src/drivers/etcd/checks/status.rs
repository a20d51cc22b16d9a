//! The status of a cluster, as its health check has read it.

use std::collections::{BTreeMap, BTreeSet};

use clients::etcd::{AlarmType, Members};
use planner::etcd::MemberId;
use planner::health::Unusable;
use time::OffsetDateTime;

use crate::drivers::etcd::observe::members::Answer;
use crate::engine::FleetKey;

/// The status of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// All members are serving voters, the cluster has a leader, and no alarm is active.
    pub is_healthy: bool,
    /// A member has answered a linearizable read.
    pub has_quorum: bool,
    /// The name of the leader.
    pub leader: Option<String>,
    /// The highest revision that a member reports.
    pub revision: Option<u64>,
    /// Active alarms, such as "b: NOSPACE".
    pub alarms: Vec<String>,
    /// The status of each configured member, by name.
    pub members: BTreeMap<FleetKey, MemberReport>,
}

/// The status of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReport {
    /// The member ID, from the member list or from the member itself.
    pub id: Option<MemberId>,
    /// True if the member is a learner, which has no vote.
    pub is_learner: Option<bool>,
    /// The member's own report, or `None` if it did not answer.
    pub reported: Option<Reported>,
    /// The earliest expiry of the member's server and peer certificates.
    pub expires: Option<OffsetDateTime>,
    /// The reason why the status is missing or incomplete.
    pub trouble: Option<Unusable>,
}

/// The status that a member reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reported {
    /// The etcd version that the member runs.
    pub version: String,
    /// The size of the database in bytes.
    pub db_size: u64,
    id: u64,
    revision: u64,
    is_learner: bool,
    is_leader: bool,
    serves: bool,
    alarms: Vec<(u64, &'static str)>,
    list: Option<Vec<Listed>>,
}

/// An entry of the member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Listed {
    id: u64,
    name: String,
    is_learner: bool,
}

/// The results of the health check on one host.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) reported: Option<Reported>,
    pub(super) expires: Option<OffsetDateTime>,
    pub(super) trouble: Option<Unusable>,
}

pub(super) fn reported(answer: &Answer) -> Reported {
    let alarm = |it: &clients::etcd::AlarmMember| match it.alarm() {
        AlarmType::Nospace => Some((it.member_id, "NOSPACE")),
        AlarmType::Corrupt => Some((it.member_id, "CORRUPT")),
        AlarmType::None => None,
    };
    let listed = |list: &Members| {
        let one = |it: &clients::etcd::Member| Listed {
            id: it.id,
            name: it.name.clone(),
            is_learner: it.is_learner,
        };
        list.members.iter().map(one).collect()
    };
    Reported {
        version: answer.status.version.to_string(),
        db_size: answer.status.db_size,
        id: answer.id,
        revision: answer.status.revision,
        // Only a learner serves without answering a linearizable read.
        is_learner: answer.serves && answer.members.is_none(),
        is_leader: answer.status.is_leader,
        serves: answer.serves,
        alarms: answer.alarms.iter().filter_map(alarm).collect(),
        list: answer.members.as_ref().map(listed),
    }
}

pub(super) fn conclude(seen: BTreeMap<FleetKey, Seen>) -> Report {
    let reported = || seen.values().filter_map(|it| it.reported.as_ref());
    let list = reported().find_map(|it| it.list.clone());
    let has_quorum = list.is_some();
    let list = list.unwrap_or_default();
    let name = |id: u64| {
        let here =
            seen.iter().find(|(_, host)| host.reported.as_ref().is_some_and(|it| it.id == id));
        let listed = || list.iter().find(|it| it.id == id).map(|it| it.name.clone());
        here.map(|(key, _)| key.to_string()).or_else(listed).filter(|it| !it.is_empty())
    };
    let leader = reported().find(|it| it.is_leader && it.serves).and_then(|it| name(it.id));
    let alarms: BTreeSet<_> = reported().flat_map(|it| &it.alarms).collect();
    let alarm = |(id, what): &&(u64, &str)| {
        format!("{}: {what}", name(*id).unwrap_or_else(|| MemberId(*id).to_string()))
    };
    let alarms: Vec<_> = alarms.iter().map(alarm).collect();
    let votes =
        |it: &Listed| !it.is_learner && reported().any(|other| other.id == it.id && other.serves);
    let is_healthy = has_quorum && leader.is_some() && alarms.is_empty() && list.iter().all(votes)
        // A member that answers but is not in the member list was removed.
        && reported().all(|it| list.iter().any(|other| other.id == it.id))
        && seen.values().all(|it| it.reported.is_some());
    let revision = reported().map(|it| it.revision).max();
    let member = |(key, host): (FleetKey, Seen)| {
        let listed = list.iter().find(|other| match &host.reported {
            Some(reported) => reported.id == other.id,
            None => other.name == key.as_str(),
        });
        let own = host.reported.as_ref().map(|it| (it.id, it.is_learner));
        let (id, is_learner) = listed.map(|it| (it.id, it.is_learner)).or(own).unzip();
        let Seen { reported, expires, trouble } = host;
        (key, MemberReport { id: id.map(MemberId), is_learner, reported, expires, trouble })
    };
    let (has_quorum, leader, alarms) = (has_quorum, leader.clone(), alarms);
    let members = seen.into_iter().map(member).collect();
    Report { is_healthy, has_quorum, leader, revision, alarms, members }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> Vec<Listed> {
        let one = |(id, name): (u64, &str)| Listed { id, name: name.to_owned(), is_learner: false };
        [(1, "a"), (2, "b"), (3, "c")].map(one).into()
    }

    fn voter(id: u64) -> Seen {
        let reported = Reported {
            id,
            revision: 40 + id,
            serves: true,
            list: Some(list()),
            ..Reported::default()
        };
        Seen { reported: Some(Reported { is_leader: id == 2, ..reported }), ..Seen::default() }
    }

    /// Applies `change` to a healthy cluster of a, b and c, and compares health, quorum, leader, revision and alarms with `expected`.
    fn check(change: impl Fn(&mut BTreeMap<FleetKey, Seen>), expected: &str) -> Report {
        let mut seen: BTreeMap<_, _> =
            [("a", 1), ("b", 2), ("c", 3)].map(|(key, id)| (key.into(), voter(id))).into();
        change(&mut seen);
        let report = conclude(seen);
        let Report { is_healthy, has_quorum, leader, revision, alarms, .. } = &report;
        let words = [(is_healthy, "healthy"), (has_quorum, "quorum")];
        let mut printed: Vec<_> =
            words.iter().filter(|it| *it.0).map(|it| it.1.to_owned()).collect();
        printed.extend(leader.iter().map(|it| format!("{it} leads")));
        printed.extend(revision.iter().map(ToString::to_string));
        printed.extend(alarms.iter().cloned());
        assert_eq!(printed.join(", "), expected);
        report
    }

    fn reported(seen: &mut BTreeMap<FleetKey, Seen>, key: &str, change: impl Fn(&mut Reported)) {
        seen.get_mut(key).and_then(|it| it.reported.as_mut()).into_iter().for_each(change);
    }

    #[test]
    fn merges_member_statuses() {
        check(|_| (), "healthy, quorum, b leads, 43");
        // One member is unreachable. Its ID comes from the member list.
        let report = check(|it| it.get_mut("c").unwrap().reported = None, "quorum, b leads, 42");
        assert_eq!(report.members["c"].id, Some(MemberId(3)));
        assert_eq!(report.members["c"].is_learner, Some(false));
        // Two members are unreachable. The third reports only its own status.
        let alone = |seen: &mut BTreeMap<FleetKey, Seen>| {
            (seen.get_mut("b").unwrap().reported, seen.get_mut("c").unwrap().reported) =
                (None, None);
            reported(seen, "a", |it| (it.serves, it.list) = (false, None));
        };
        let report = check(alone, "41");
        assert_eq!((report.members["a"].id, report.members["b"].id), (Some(MemberId(1)), None));
        check(BTreeMap::clear, "");
        let full = |seen: &mut BTreeMap<FleetKey, Seen>| {
            reported(seen, "a", |it| it.alarms = vec![(3, "NOSPACE")]);
            reported(seen, "b", |it| it.alarms = vec![(3, "NOSPACE"), (9, "CORRUPT")]);
        };
        check(full, "quorum, b leads, 43, c: NOSPACE, 9: CORRUPT");
        // A learner serves, and has no vote.
        let learner = |seen: &mut BTreeMap<FleetKey, Seen>| {
            for key in ["a", "b"] {
                reported(seen, key, |it| it.list.as_mut().unwrap()[2].is_learner = true);
            }
            reported(seen, "c", |it| (it.is_learner, it.list) = (true, None));
        };
        let report = check(learner, "quorum, b leads, 43");
        assert_eq!(report.members["c"].is_learner, Some(true));
        // A member that answers is not in the member list. Then a listed member is not configured.
        check(|seen| reported(seen, "c", |it| it.id = 4), "quorum, b leads, 43");
        check(|it| drop(it.remove("c")), "quorum, b leads, 42");
    }
}
