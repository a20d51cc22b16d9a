//! The repair of a cluster that once had a quorum but returns no member list.

use std::collections::BTreeSet;

use super::{correct_owner, reconfigure, version_to_reconfigure};
use crate::Next;
use crate::etcd::desired::{Desired, Name};
use crate::etcd::observed::damage::{is_damaged, refuse_rebuild};
use crate::etcd::observed::view::others;
use crate::etcd::observed::{Facts, MemberId, Observed, Owner, Unit, quorum};
use crate::etcd::phases::PhaseResult;
use crate::etcd::phases::bootstrap::names_of;
use crate::etcd::phases::finish::{has_certificates_for_other_names, has_unusable_certificates};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// Starts the members that hold data, and touches nothing else. Refuses if they cannot form a quorum.
pub(crate) fn revive(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let hosts = usable_hosts(desired, observed);
    let mut unowned =
        names_of(&hosts, |facts| facts.owner == Owner::Unowned && has_vote(observed, facts));
    unowned.retain(|name| desired.members.contains_key(name));
    if !unowned.is_empty() {
        return Next::Act(Step::TakeOwnership { hosts: unowned });
    }
    let data_holders: Vec<_> =
        hosts.into_iter().filter(|(_, facts)| holds_our_data(observed, facts)).collect();
    if let Some(refusal) = refuse_lost_addresses(desired, observed, &data_holders) {
        return Next::Refuse(refusal);
    }
    if let Some(decision) = correct_owner(&data_holders) {
        return decision;
    }
    let (damaged, intact): (Vec<_>, Vec<_>) =
        data_holders.into_iter().partition(|(_, facts)| is_damaged(facts, None));
    if let Some(decision) = start(desired, observed, &intact) {
        return decision;
    }
    let voters = observed.last_voters.len();
    if voters == 0 {
        return Next::Refuse(refuse_without_voters(desired, observed));
    }
    // A machine may be known by more than one former key.
    let intact_voters: BTreeSet<_> =
        intact.iter().filter_map(|(_, facts)| voter_id(observed, facts)).collect();
    let healthy = intact_voters.len();
    let needed = quorum(voters);
    if healthy < needed {
        let damage = damaged.iter().find_map(|(name, facts)| refuse_rebuild(name, facts, None));
        return Next::Refuse(damage.unwrap_or(Refusal::QuorumLost { healthy, voters, needed }));
    }
    Next::Wait("the members to elect a leader".to_owned())
}

/// Returns the reachable hosts whose member may be started: the desired hosts, and then the former hosts of voters. A removed member's
/// data looks as intact as a current member's, so no other former host is used.
fn usable_hosts<'a>(desired: &Desired, observed: &'a Observed) -> Vec<(&'a Name, &'a Facts)> {
    let mut hosts = Vec::new();
    for (name, host) in &observed.hosts {
        if desired.members.contains_key(name)
            && let Some(facts) = host.seen()
        {
            hosts.push((name, facts));
        }
    }
    for (name, former) in others(observed) {
        // If a key has both a desired and a former host, its name refers to the desired host.
        if !desired.members.contains_key(name)
            && let Some(facts) = former.host.seen()
            && has_vote(observed, facts)
        {
            hosts.push((name, facts));
        }
    }
    hosts
}

/// Returns the ID of the member whose data is on this host, if that member was a voter.
fn voter_id(observed: &Observed, facts: &Facts) -> Option<MemberId> {
    let member = facts.data?.member;
    observed.last_voters.contains(&member).then_some(member)
}

fn has_vote(observed: &Observed, facts: &Facts) -> bool {
    voter_id(observed, facts).is_some()
}

/// Returns true if the host belongs to this resource and has data, which must be of this cluster if the cluster's ID is known.
fn holds_our_data(observed: &Observed, facts: &Facts) -> bool {
    let Some(data) = facts.data else { return false };
    facts.is_ours() && observed.known.is_none_or(|cluster| cluster == data.cluster)
}

/// Returns the next step that gets the members with intact data running: certificates first, then settings, starts and restarts.
fn start(desired: &Desired, observed: &Observed, intact: &[(&Name, &Facts)]) -> PhaseResult {
    let refused = names_of(intact, |facts| {
        has_unusable_certificates(facts) || has_certificates_for_other_names(facts)
    });
    if !refused.is_empty() {
        return Some(Next::Act(Step::IssueCertificates { hosts: refused }));
    }
    if let Some(decision) =
        intact.iter().find_map(|(name, facts)| relocate(desired, observed, name, facts))
    {
        return Some(decision);
    }
    let down = names_of(intact, |facts| facts.unit.is_down());
    if !down.is_empty() {
        return Some(Next::Act(Step::Start { hosts: down }));
    }
    // Restarting a learner does not help to elect a leader.
    let may_vote = |facts: &Facts| has_vote(observed, facts) || observed.last_voters.is_empty();
    let &(stuck, _) =
        intact.iter().find(|(_, facts)| facts.unit == Unit::Stuck && may_vote(facts))?;
    Some(Next::Act(Step::Restart { host: stuck.clone() }))
}

/// Reconfigures a desired member, if necessary, to run at the address that its peers expect. Without a quorum they cannot be told a new
/// address. A sole voter moves straight to its desired address.
fn relocate(desired: &Desired, observed: &Observed, name: &Name, facts: &Facts) -> PhaseResult {
    let specified = desired.members.get(name)?.address;
    let current = facts.running.or(facts.on_disk).map_or(specified, |settings| settings.address);
    let is_sole_voter = observed.last_voters.len() == 1 && has_vote(observed, facts);
    if is_sole_voter && facts.is_address_gone && current != specified {
        let version = facts.on_disk.map_or(desired.version, |settings| settings.version);
        return Some(Next::Act(reconfigure(name, facts, version)));
    }
    let reported = facts.reported.unwrap_or(current);
    if reported != specified && reported != current {
        return Some(Next::Refuse(Refusal::OtherAddressFirst { name: name.clone(), reported }));
    }
    // Leave a member alone that is running at the expected address: it may be about to find a leader.
    let may_find_leader = reported == current && !facts.unit.is_down() && facts.unit != Unit::Stuck;
    if reported != specified || may_find_leader {
        return None;
    }
    let version = version_to_reconfigure(facts, desired.version, None)?;
    Some(Next::Act(reconfigure(name, facts, version)))
}

/// Returns a refusal if so many hosts have lost their addresses that the remaining voters cannot form a quorum. Without a quorum, the
/// members cannot be told each other's new addresses.
fn refuse_lost_addresses(
    desired: &Desired,
    observed: &Observed,
    data_holders: &[(&Name, &Facts)],
) -> Option<Refusal> {
    let mut lost_addresses = Vec::new();
    let mut voters_with_address = BTreeSet::new();
    for &(name, facts) in data_holders {
        let Some(voter) = voter_id(observed, facts) else { continue };
        if !facts.is_address_gone {
            voters_with_address.insert(voter);
        } else if let Some(on_disk) = facts.on_disk {
            lost_addresses.push((name.clone(), on_disk.address));
        }
    }
    let needed = quorum(observed.last_voters.len());
    match lost_addresses.as_slice() {
        [] => None,
        // A single voter has no peers that need to find it, so it can move to a new address.
        [(name, address)] if needed == 1 => {
            let is_still_specified = desired.members.get(name)?.address == *address;
            is_still_specified
                .then(|| Refusal::AddressGone { name: name.clone(), address: *address })
        }
        _ => (voters_with_address.len() < needed).then_some(Refusal::AddressesGone(lost_addresses)),
    }
}

/// Returns the refusal for the case that no reachable host knows who the voters were.
fn refuse_without_voters(desired: &Desired, observed: &Observed) -> Refusal {
    let mut seen = Vec::new();
    let mut unreachable = Vec::new();
    for (name, host) in &observed.hosts {
        match host.seen() {
            Some(facts) => seen.push((name, facts)),
            None => unreachable.push(name.clone()),
        }
    }
    // These keys now point to another host, and their former host is unreachable.
    let mut moved = Vec::new();
    for (name, _) in others(observed).filter(|(_, former)| former.host.seen().is_none()) {
        if desired.members.contains_key(name) {
            moved.push(name.clone());
        } else {
            unreachable.push(name.clone());
        }
    }
    let data_holders = names_of(&seen, Facts::has_member_data);
    if !unreachable.is_empty() && seen.is_empty() {
        Refusal::AllUnreachable(unreachable)
    } else if !unreachable.is_empty() {
        Refusal::StateUnknown(unreachable)
    } else if !data_holders.is_empty() {
        Refusal::OnlyData(data_holders)
    } else if !moved.is_empty() {
        Refusal::FormerUnreachable(moved)
    } else {
        Refusal::NothingLeft
    }
}
