//! Members whose data differs, and the CORRUPT alarm.
//!
//! The alarm does not show which member is wrong. etcd takes the leader's hash as the reference, so a corrupt leader blames the healthy
//! followers, and it blames the member ID 0 if no hash has a majority (`server/etcdserver/corrupt.go`). Only a comparison of all hashes
//! decides which member is rebuilt. A new member copies the leader's data, so the hashes are also compared before each membership change.

use std::collections::{BTreeMap, BTreeSet};

use super::desired::Desired;
use super::next::{PhaseResult, next as next_step};
use super::observed::{Alarm, Cluster, Member, MemberId, Observed, quorum};
use super::refusal::Refusal;
use super::rescue::remove;
use super::steps::Step;
use super::view::View;
use crate::Next;

const AWAITED: &str =
    "the members to report the hash of their data at the same compaction revision";

/// The result of comparing the data of several members at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Hashes {
    /// The members were not compared, one of them did not answer, or a compaction has reached only some of them.
    #[default]
    Unknown,
    /// All have the same data.
    Equal,
    /// At least two have different data. The members of each group have the same data.
    Differ(Vec<BTreeSet<MemberId>>),
}

impl Hashes {
    /// Compares the answers to `HashKV` for one revision. Each answer has the hash, and the revision at which the history begins.
    pub fn of(answers: impl IntoIterator<Item = (MemberId, (u32, i64))>) -> Self {
        let (mut groups, mut compactions) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
        for (member, (hash, compacted)) in answers {
            groups.entry(hash).or_default().insert(member);
            compactions.insert(compacted);
        }
        if compactions.len() == 1 { Self::grouped(groups.into_values()) } else { Self::Unknown }
    }

    /// Builds the result from the groups of members that have the same data.
    pub fn grouped(groups: impl IntoIterator<Item = BTreeSet<MemberId>>) -> Self {
        let groups: Vec<_> = groups.into_iter().filter(|it| !it.is_empty()).collect();
        if groups.len() < 2 { Self::Equal } else { Self::Differ(groups) }
    }

    /// Returns the members whose data differs from that of a majority of the `voters`. Returns `None` if the data differs and no
    /// majority agrees. A member that was not compared counts against the majority.
    pub fn minority(&self, voters: usize) -> Option<BTreeSet<MemberId>> {
        let Self::Differ(groups) = self else { return Some(BTreeSet::new()) };
        let majority = groups.iter().find(|it| quorum(voters) <= it.len())?;
        Some(groups.iter().flatten().filter(|it| !majority.contains(it)).copied().collect())
    }
}

impl Cluster {
    /// Returns true if a majority of the voters agrees on other data than this member has.
    ///
    /// A member that does not serve cannot be compared. It counts as corrupt if it has the alarm and a majority agrees.
    pub fn is_corrupt(&self, member: &Member) -> bool {
        let Some(minority) = self.hashes.minority(self.voters()) else { return false };
        let is_blamed = self.alarms.contains(&(member.id, Alarm::Corrupt));
        minority.contains(&member.id)
            || is_blamed && !member.is_healthy() && self.hashes != Hashes::Unknown
    }

    /// Returns the names of the members, grouped by their data, if the data differs and no majority agrees.
    pub fn dispute(&self) -> Option<Vec<Vec<String>>> {
        let Hashes::Differ(groups) = &self.hashes else { return None };
        let names = |group: &BTreeSet<MemberId>| {
            let members = self.members.iter().filter(|it| group.contains(&it.id));
            members.map(Member::label).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
        };
        let groups: BTreeSet<_> = groups.iter().map(names).collect();
        self.hashes.minority(self.voters()).is_none().then(|| groups.into_iter().collect())
    }
}

/// Returns true if the next step depends on a comparison of the members' data. It reads all data, so it is made only then.
pub fn needs_hashes(desired: &Desired, observed: &Observed) -> bool {
    let now = next_step(desired, observed);
    if !matches!(now, Next::Wait(_)) {
        return false;
    }
    let mut compared = observed.clone();
    let Some(cluster) = compared.cluster.as_mut().filter(|it| it.hashes == Hashes::Unknown) else {
        return false;
    };
    cluster.hashes = Hashes::Equal;
    now != next_step(desired, &compared)
}

/// Returns a wait unless the members' data has been compared.
pub(super) fn await_hashes(view: &View) -> PhaseResult {
    (view.cluster.hashes == Hashes::Unknown).then(|| Next::Wait(AWAITED.to_owned()))
}

/// Removes the corrupt members, and then clears the alarms. The phase that grows the cluster adds these members again.
pub(super) fn next(view: &View) -> PhaseResult {
    let cluster = view.cluster;
    let alarm = cluster.alarms.iter().find(|(_, it)| *it == Alarm::Corrupt);
    if alarm.is_some()
        && let Some(wait) = await_hashes(view)
    {
        return Some(wait);
    }
    if let Some(groups) = cluster.dispute() {
        return Some(Next::Refuse(Refusal::Inconsistent(groups)));
    }
    let Some(member) = cluster.members.iter().find(|it| cluster.is_corrupt(it)) else {
        return alarm.map(|(member, _)| Next::Act(Step::Disarm { member: *member }));
    };
    let own = view.member_views.iter().find(|it| it.member.is_some_and(|it| it.id == member.id));
    // Do not remove the member while its host is unreachable, because it could not be added again.
    if let Some(own) = own.filter(|it| it.facts.is_none()) {
        return Some(Next::Refuse(Refusal::Unreachable(vec![own.name.clone()])));
    }
    let leaving = || view.leaving.iter().find(|it| it.member.id == member.id)?.key;
    Some(remove(view, member, own.map(|it| it.name).or_else(leaving)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(answers: &[(u32, i64)]) -> Hashes {
        Hashes::of((1..).map(MemberId).zip(answers.iter().copied()))
    }

    #[test]
    fn compares_only_after_the_same_compaction() {
        assert_eq!(compare(&[(7, 1), (7, 1), (7, 1)]), Hashes::Equal);
        assert_eq!(compare(&[(7, 1), (7, 1), (8, 2)]), Hashes::Unknown);
        assert_eq!(compare(&[]), Hashes::Unknown);
    }

    #[test]
    fn needs_majority_of_all_voters() {
        let hashes = compare(&[(8, 1), (7, 1), (7, 1)]);
        assert_eq!(hashes.minority(3), Some([MemberId(1)].into()));
        assert_eq!(hashes.minority(4), None);
        assert_eq!(compare(&[(8, 1), (7, 1)]).minority(3), None);
    }
}
