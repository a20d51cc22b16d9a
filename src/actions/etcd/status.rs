//! How a cluster is at this moment. Nothing is changed, locked or waited for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clients::etcd::{AlarmType, Api, Credentials, Members};
use host::{Host, HostError};
use planner::etcd::MemberId;
use planner::pki::Certificate;
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

use super::access::{Access, issue};
use super::layout::certificates;
use super::members::{Answer, ask};
use super::run_config::{PEER, SERVER};
use crate::engine::{Fleet, chain};

/// Longer than any observation.
const LIFETIME: Duration = Duration::from_mins(10);

/// How a cluster is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Every member votes and serves, one leads, and there is no alarm.
    pub is_healthy: bool,
    /// A member has answered a linearizable read.
    pub has_quorum: bool,
    /// Its name.
    pub leader: Option<String>,
    /// The newest that a member knows.
    pub revision: Option<u64>,
    /// "b: NOSPACE".
    pub alarms: Vec<String>,
    /// By name, those that were asked for.
    pub members: BTreeMap<String, MemberReport>,
}

/// How a member is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReport {
    /// As itself or the others report.
    pub id: Option<MemberId>,
    /// Without a vote.
    pub is_learner: Option<bool>,
    /// What it printed of itself. None: it has not answered.
    pub reported: Option<Reported>,
    /// When the first certificate on its host expires.
    pub expires: Option<OffsetDateTime>,
    /// Why it, or something of it, is not known.
    pub trouble: Option<String>,
}

/// What a member reports of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reported {
    /// What it runs.
    pub version: String,
    /// In bytes.
    pub db_size: u64,
    id: u64,
    revision: u64,
    is_learner: bool,
    is_leader: bool,
    serves: bool,
    alarms: Vec<(u64, &'static str)>,
    list: Option<Vec<Listed>>,
}

/// A member in the list of another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Listed {
    id: u64,
    name: String,
    is_learner: bool,
}

/// What one host brought.
#[derive(Debug, Default)]
struct Seen {
    reported: Option<Reported>,
    expires: Option<OffsetDateTime>,
    trouble: Option<String>,
}

/// Asks all members at the same time, each through its own host, until `by` at the latest.
pub async fn status(fleet: &Fleet, access: &Access, by: Instant) -> Report {
    let issued = timeout_at(by, issue(fleet, access, "provider", LIFETIME)).await;
    let credentials = match issued {
        Ok(Ok(it)) => {
            Credentials::new(&access.ca, &it.certificate, &it.key).map_err(|it| chain(&it))
        }
        Ok(Err(_)) => Err("no host signs a certificate to ask it with".to_owned()),
        Err(_) => Err("no host has signed a certificate in time".to_owned()),
    };
    let credentials = &credentials;
    let answers = fleet.observe(async |key, host| {
        // What was learnt of the host until then stays.
        let mut seen = Seen::default();
        let observation =
            timeout_at(by, observe(&key, &host, access, credentials, &mut seen)).await;
        seen.trouble = match observation {
            Ok(Ok(())) => None,
            Ok(Err(why)) => Some(why),
            Err(_) => Some("it has not answered in time".to_owned()),
        };
        Ok(seen)
    });
    let late = |key: &String| {
        let trouble = Some("its host has not answered in time".to_owned());
        (key.clone(), Seen { trouble, ..Seen::default() })
    };
    let seen = match timeout_at(by, answers).await {
        Ok(answers) => {
            answers.into_iter().map(|(key, it)| (key, it.unwrap_or_else(unreachable))).collect()
        }
        Err(_) => access.members.keys().map(late).collect(),
    };
    conclude(seen)
}

#[expect(clippy::needless_pass_by_value, reason = "for `unwrap_or_else`")]
fn unreachable(error: HostError) -> Seen {
    Seen { trouble: Some(chain(&error)), ..Seen::default() }
}

async fn observe(
    key: &str,
    host: &Host,
    access: &Access,
    credentials: &Result<Credentials, String>,
    seen: &mut Seen,
) -> Result<(), String> {
    seen.expires = expires(host, access).await;
    let credentials = credentials.as_ref().map_err(Clone::clone)?;
    let at = access.members.get(key).ok_or("it has no address")?;
    let stream = host.forward(&at.to_string()).await.map_err(|it| chain(&it))?;
    let api = Api::open(stream, at.ip(), credentials).await.map_err(|it| chain(&it))?;
    // Which process answers does not matter here.
    let answer = ask(api, 0, false).await.ok_or("its member does not report its status")?;
    seen.reported = Some(reported(&answer));
    if answer.serves { Ok(()) } else { Err("its member sees no quorum".to_owned()) }
}

/// None where a certificate is missing or cannot be read: what is wrong with it is reported as drift.
async fn expires(host: &Host, access: &Access) -> Option<OffsetDateTime> {
    let directory = certificates(access.name.as_str());
    let mut first = None;
    for leaf in [SERVER, PEER] {
        let read = host.read(&format!("{directory}/{leaf}.crt"), 1 << 16).await.ok()?;
        let ends = Certificate::parse(&read.content).ok()?.not_after;
        first = Some(first.map_or(ends, |it: OffsetDateTime| it.min(ends)));
    }
    first
}

/// Lists the alarms that these members report, each with the member that it is about: "b: NOSPACE".
pub(super) fn alarms<'a>(answers: impl Iterator<Item = (&'a String, &'a Answer)>) -> Vec<String> {
    let seen = |answer| Seen { reported: Some(reported(answer)), ..Seen::default() };
    conclude(answers.map(|(key, answer)| (key.clone(), seen(answer))).collect()).alarms
}

fn reported(answer: &Answer) -> Reported {
    let alarm = |it: &clients::etcd::AlarmMember| match it.alarm() {
        AlarmType::Nospace => Some((it.member_id, "NOSPACE")),
        AlarmType::Corrupt => Some((it.member_id, "CORRUPT")),
        AlarmType::None => None,
    };
    let listed = |it: &Members| {
        let one = |it: &clients::etcd::Member| Listed {
            id: it.id,
            name: it.name.clone(),
            is_learner: it.is_learner,
        };
        it.members.iter().map(one).collect()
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

fn conclude(seen: BTreeMap<String, Seen>) -> Report {
    let reported = || seen.values().filter_map(|it| it.reported.as_ref());
    let list = reported().find_map(|it| it.list.clone());
    let has_quorum = list.is_some();
    let list = list.unwrap_or_default();
    let name = |id: u64| {
        let here = seen.iter().find(|(_, it)| it.reported.as_ref().is_some_and(|it| it.id == id));
        let listed = || list.iter().find(|it| it.id == id).map(|it| &it.name);
        here.map(|(key, _)| key).or_else(listed).filter(|it| !it.is_empty()).cloned()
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
        // One that answers and is in no list was removed.
        && reported().all(|it| list.iter().any(|other| other.id == it.id))
        && seen.values().all(|it| it.reported.is_some());
    let revision = reported().map(|it| it.revision).max();
    let member = |(key, it): (String, Seen)| {
        let listed = list.iter().find(|other| match &it.reported {
            Some(reported) => reported.id == other.id,
            None => other.name == key,
        });
        let own = it.reported.as_ref().map(|it| (it.id, it.is_learner));
        let (id, is_learner) = listed.map(|it| (it.id, it.is_learner)).or(own).unzip();
        let Seen { reported, expires, trouble } = it;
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

    /// Of a, b and c after `change`: health, quorum, leader, revision, alarms.
    fn check(change: impl Fn(&mut BTreeMap<String, Seen>), expected: &str) -> Report {
        let mut seen: BTreeMap<_, _> =
            [("a", 1), ("b", 2), ("c", 3)].map(|(key, id)| (key.to_owned(), voter(id))).into();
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

    fn reported(seen: &mut BTreeMap<String, Seen>, key: &str, change: impl Fn(&mut Reported)) {
        seen.get_mut(key).and_then(|it| it.reported.as_mut()).into_iter().for_each(change);
    }

    #[test]
    fn merges_member_statuses() {
        check(|_| (), "healthy, quorum, b leads, 43");
        // One is unreachable: the others know who it is.
        let report = check(|it| it.get_mut("c").unwrap().reported = None, "quorum, b leads, 42");
        assert_eq!(report.members["c"].id, Some(MemberId(3)));
        assert_eq!(report.members["c"].is_learner, Some(false));
        // Two are: the third knows no more than itself.
        let alone = |it: &mut BTreeMap<String, Seen>| {
            (it.get_mut("b").unwrap().reported, it.get_mut("c").unwrap().reported) = (None, None);
            reported(it, "a", |it| (it.serves, it.list) = (false, None));
        };
        let report = check(alone, "41");
        assert_eq!((report.members["a"].id, report.members["b"].id), (Some(MemberId(1)), None));
        check(BTreeMap::clear, "");
        let full = |it: &mut BTreeMap<String, Seen>| {
            reported(it, "a", |it| it.alarms = vec![(3, "NOSPACE")]);
            reported(it, "b", |it| it.alarms = vec![(3, "NOSPACE"), (9, "CORRUPT")]);
        };
        check(full, "quorum, b leads, 43, c: NOSPACE, 9: CORRUPT");
        // A learner serves, and has no vote.
        let learner = |it: &mut BTreeMap<String, Seen>| {
            for key in ["a", "b"] {
                reported(it, key, |it| it.list.as_mut().unwrap()[2].is_learner = true);
            }
            reported(it, "c", |it| (it.is_learner, it.list) = (true, None));
        };
        let report = check(learner, "quorum, b leads, 43");
        assert_eq!(report.members["c"].is_learner, Some(true));
        // One that answers was removed; one in the list is no member's.
        check(|it| reported(it, "c", |it| it.id = 4), "quorum, b leads, 43");
        check(|it| drop(it.remove("c")), "quorum, b leads, 42");
    }
}
