//! Members that are down are started again; removed only what is proven to be gone or asked to go.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::bootstrap::names_of;
use super::damage::{self, has_damage, is_damaged, refuse_rebuild};
use super::desired::{Desired, Name};
use super::finish::{is_for_others, is_refused, renew_refused, settling};
use super::next::PhaseResult;
use super::observed::{Alarm, ClusterId, Data, Facts, Host, Member, Observed, Unit, quorum};
use super::refusal::Refusal;
use super::steps::Step;
use super::version::Version;
use super::view::{MemberView, View, others};
use crate::Next;

/// Repairs unhealthy members: restart first, removal last.
pub(super) fn next(view: &View) -> PhaseResult {
    let holders = view.member_views.iter().filter(|it| it.holds);
    correct_owner(&holders.filter_map(|it| Some((it.name, it.facts?))).collect::<Vec<_>>())
        .or_else(|| restart(view))
        .or_else(|| corrupt(view))
        .or_else(|| gone(view))
        .or_else(|| dead(view))
        .or_else(|| damage::next(view))
}

/// A member that cannot open one of its files fails at its next start, even if it serves now.
fn correct_owner(holders: &[(&Name, &Facts)]) -> PhaseResult {
    let hosts = names_of(holders, |it| it.misowned.is_some());
    (!hosts.is_empty()).then_some(Next::Act(Step::CorrectOwner { hosts }))
}

/// A quorum was once seen, and now no list can be had: whatever holds data is started, and nothing else is touched.
pub(super) fn revive(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let wanted = observed.hosts.iter().filter(|(name, _)| desired.members.contains_key(*name));
    // A name means the wanted host of that key, where there is one.
    let former = others(observed).filter(|(name, _)| !desired.members.contains_key(*name));
    let former = former.map(|(name, it)| (name, &it.host));
    let all = wanted.chain(former).filter_map(|(name, host)| Some((name, host.seen()?)));
    let has_vote = |it: &Facts| it.data.is_some_and(|it| observed.last_voters.contains(&it.member));
    let is_wanted = |it: &Name| desired.members.contains_key(it);
    // The data of a former member that was removed is as intact as that of one that is still needed.
    let is_of_use = |name: &Name, it: &Facts| is_wanted(name) || has_vote(it);
    let is_intact = |it: &Facts| it.is_ours() && holds(it.data, observed.known);
    let intact: Vec<_> = all.filter(|(name, it)| is_intact(it) && is_of_use(name, it)).collect();
    if let Some(refusal) = unfindable(desired, observed, &intact) {
        return Next::Refuse(refusal);
    }
    if let Some(decision) = correct_owner(&intact) {
        return decision;
    }
    let (damaged, intact): (Vec<_>, Vec<_>) =
        intact.into_iter().partition(|(_, it)| is_damaged(it, None));
    let refused = names_of(&intact, |it| is_refused(it) || is_for_others(it));
    if !refused.is_empty() {
        return Next::Act(Step::IssueCertificates { hosts: refused });
    }
    for (name, facts) in &intact {
        let Some(placement) = desired.members.get(*name) else { continue };
        let is_alone = observed.last_voters.len() == 1 && has_vote(facts);
        if let Some(decision) = relocate(name, facts, placement.address, desired.version, is_alone)
        {
            return decision;
        }
    }
    let down = names_of(&intact, |it| it.unit.is_down());
    if !down.is_empty() {
        return Next::Act(Step::Start { hosts: down });
    }
    // A learner helps no member to find a leader.
    let counts = |it: &Facts| has_vote(it) || observed.last_voters.is_empty();
    let is_stuck = |it: &Facts| it.unit == Unit::Stuck && counts(it);
    if let Some((name, _)) = intact.iter().find(|(_, it)| is_stuck(it)) {
        return Next::Act(Step::Restart { host: (*name).clone() });
    }
    // A machine may be known by more than one former key.
    let able = intact.iter().filter(|(_, it)| has_vote(it)).filter_map(|(_, it)| it.data);
    let healthy = able.map(|it| it.member).collect::<BTreeSet<_>>().len();
    let voters = observed.last_voters.len();
    if voters == 0 {
        return Next::Refuse(unknown_to_all(desired, observed));
    }
    if healthy < quorum(voters) {
        let damage = damaged.iter().find_map(|(name, it)| refuse_rebuild(name, it, None));
        let lost = Refusal::QuorumLost { healthy, voters, needed: quorum(voters) };
        return Next::Refuse(damage.unwrap_or(lost));
    }
    Next::Wait("the members to find a leader".to_owned())
}

/// Members whose hosts have other addresses now. Where they would be a quorum, all that is missing is that they find each other,
/// and without a quorum no member can inform them where.
fn unfindable(
    desired: &Desired,
    observed: &Observed,
    intact: &[(&Name, &Facts)],
) -> Option<Refusal> {
    let voters = intact.iter().filter_map(|(name, it)| {
        let member = it.data.map(|it| it.member)?;
        observed.last_voters.contains(&member).then_some((*name, *it, member))
    });
    let (gone, there): (Vec<_>, Vec<_>) = voters.partition(|(_, it, _)| it.is_address_gone);
    let gone = gone.into_iter().filter_map(|(name, it, _)| Some((name, it.on_disk?.address)));
    let gone: Vec<(Name, IpAddr)> = gone.map(|(name, at)| (name.clone(), at)).collect();
    let found = there.into_iter().map(|it| it.2).collect::<BTreeSet<_>>().len();
    let needed = quorum(observed.last_voters.len());
    match gone.as_slice() {
        [] => None,
        // It needs no member to find it.
        [(name, address)] if needed == 1 => {
            let specified = desired.members.get(name).map(|it| it.address);
            let (name, address) = (name.clone(), *address);
            (specified == Some(address)).then_some(Refusal::AddressGone { name, address })
        }
        _ => (found < needed).then_some(Refusal::AddressesGone(gone)),
    }
}

/// No host that answers remembers who had a vote.
fn unknown_to_all(desired: &Desired, observed: &Observed) -> Refusal {
    let is_wanted = |it: &Name| desired.members.contains_key(it);
    let unreachable = |(name, host): (&Name, &Host)| host.seen().is_none().then(|| name.clone());
    let former = || others(observed).map(|(name, it)| (name, &it.host));
    let left = former().filter(|(name, _)| !is_wanted(name));
    let unobserved: Vec<Name> = observed.hosts.iter().chain(left).filter_map(unreachable).collect();
    let moved = former().filter(|(name, _)| is_wanted(name));
    let moved: Vec<Name> = moved.filter_map(unreachable).collect();
    let is_anybody_seen = observed.hosts.values().any(|it| it.seen().is_some());
    match (unobserved.is_empty(), moved.is_empty()) {
        (true, true) => Refusal::NothingLeft,
        (true, false) => Refusal::FormerUnreachable(moved),
        (false, _) if is_anybody_seen => Refusal::StateUnknown(unobserved),
        (false, _) => Refusal::AllUnreachable(unobserved),
    }
}

/// A member must be where the others look for it, and without a list no member can inform them of another place. One that is alone
/// goes where it is to be.
fn relocate(
    name: &Name,
    facts: &Facts,
    specified: IpAddr,
    version: Version,
    is_alone: bool,
) -> PhaseResult {
    let is = facts.running.or(facts.on_disk).map_or(specified, |it| it.address);
    if is_alone && facts.is_address_gone && is != specified {
        let version = facts.on_disk.map_or(version, |it| it.version);
        return Some(Next::Act(reconfigure(name, facts, version)));
    }
    let reported = facts.reported.unwrap_or(is);
    if reported != specified && reported != is {
        return Some(Next::Refuse(Refusal::OtherAddressFirst { name: name.clone(), reported }));
    }
    // What runs in its place may be about to find a leader.
    let is_lost = reported != is || facts.unit.is_down() || facts.unit == Unit::Stuck;
    if reported != specified || !is_lost {
        return None;
    }
    let version = needs_settings(facts, version)?;
    Some(Next::Act(reconfigure(name, facts, version)))
}

fn holds(data: Option<Data>, known: Option<ClusterId>) -> bool {
    data.is_some_and(|it| known.is_none_or(|known| known == it.cluster))
}

/// A member that does not serve gets the settings that are specified before it is started again: they may be the remedy.
/// Of the versions only a later patch is; a minor comes with an upgrade.
fn needs_settings(facts: &Facts, wanted: Version) -> Option<Version> {
    let Some(on_disk) = facts.on_disk else {
        return Some(facts.installed.first().copied().unwrap_or(wanted));
    };
    let is_remedy = on_disk.version.minor == wanted.minor && on_disk.version < wanted;
    let version = if is_remedy { wanted } else { on_disk.version };
    let runs_other = facts.running.is_some_and(|it| !it.is_spec(version));
    (!on_disk.is_spec(version) || runs_other).then_some(version)
}

/// A member with wrong data makes the others refuse writes, and cannot be repaired.
fn corrupt(view: &View) -> PhaseResult {
    let alarms = view.cluster.alarms.iter().filter(|(_, it)| *it == Alarm::Corrupt);
    for (id, _) in alarms {
        if !view.lists(*id) {
            return Some(Next::Act(Step::Disarm { member: *id }));
        }
        let member_view =
            view.member_views.iter().find(|it| it.member.is_some_and(|it| it.id == *id));
        let Some((member_view, member)) = member_view.and_then(|it| Some((it, it.member?))) else {
            continue;
        };
        // It could not be added again.
        if member_view.facts.is_none() {
            return Some(Next::Refuse(Refusal::Unreachable(vec![member_view.name.clone()])));
        }
        return Some(remove(view, member, Some(member_view.name)));
    }
    None
}

fn restart(view: &View) -> PhaseResult {
    // A corrupt one may never become ready again, and is to be replaced anyway.
    let is_sound = |it: &Member| !view.cluster.alarms.contains(&(it.id, Alarm::Corrupt));
    let is_degraded = |it: &&MemberView| {
        let is_down = it.member.is_some_and(|it| !it.is_healthy() && is_sound(it));
        it.holds && !has_damage(view, it) && (is_down || is_half_moved(view, it))
    };
    let member_views: Vec<_> = view.member_views.iter().filter(is_degraded).collect();
    let remedy = member_views.iter().find_map(|it| remedy(view, it));
    if let Some(step) = remedy {
        return Some(Next::Act(step));
    }
    // Where it is to be the same, no start can help.
    let gone = |it: &&&MemberView| {
        let is = it.facts.filter(|it| it.is_address_gone).and_then(|it| it.on_disk);
        is.is_some_and(|is| is.address == it.placement.address)
    };
    if let Some(MemberView { name, placement, .. }) = member_views.iter().find(gone) {
        let (name, address) = ((*name).clone(), placement.address);
        return Some(Next::Refuse(Refusal::AddressGone { name, address }));
    }
    let degraded: Vec<_> =
        member_views.iter().filter_map(|it| Some((it.name, it.facts?))).collect();
    start(view, &degraded)
}

/// Members that do not serve are started or waited for; nothing else is touched.
pub(super) fn await_those_that_hold_data(view: &View) -> PhaseResult {
    if let Some(step) = renew_refused(view) {
        return Some(Next::Act(step));
    }
    // In its first seconds a member has no data yet.
    let is_new = |it: &Facts| !it.is_formed && it.data.is_none() && !it.unit.is_down();
    let is_degraded = |it: &&MemberView| {
        let counts = it.holds || it.facts.is_some_and(is_new);
        counts && !has_damage(view, it) && it.member.is_some_and(|it| !it.is_healthy())
    };
    let degraded = view.member_views.iter().filter(is_degraded);
    start(view, &degraded.filter_map(|it| Some((it.name, it.facts?))).collect::<Vec<_>>())
}

fn start(view: &View, degraded: &[(&Name, &Facts)]) -> PhaseResult {
    let down = names_of(degraded, |it| it.unit.is_down());
    if !down.is_empty() {
        return Some(Next::Act(Step::Start { hosts: down }));
    }
    if let Some((name, facts)) = degraded.iter().find(|(_, it)| it.unit == Unit::Stuck) {
        let name = (*name).clone();
        return Some(match &facts.exit {
            Some(exit) if view.observed.done.started.contains(&name) => {
                Next::Refuse(Refusal::KeepsExiting { name, line: exit.line.clone() })
            }
            _ => Next::Act(Step::Restart { host: name }),
        });
    }
    degraded.first().map(|(name, _)| Next::Wait(format!("{name} to serve")))
}

/// A single member serves on its old address, where no second one would find it.
fn is_half_moved(view: &View, member_view: &MemberView) -> bool {
    let is_reported =
        member_view.member.is_some_and(|it| it.peer_urls.contains(&view.url(member_view)));
    let runs = member_view.facts.and_then(|it| it.running);
    view.cluster.voters() == 1
        && is_reported
        && runs.is_some_and(|it| it.address != member_view.placement.address)
}

/// What a member needs in addition to a start: the others have to know its address, and it its settings.
fn remedy(view: &View, member_view: &MemberView) -> Option<Step> {
    let (facts, member) = (member_view.facts?, member_view.member?);
    if facts.unit == Unit::Starting && !facts.is_address_gone {
        return None;
    }
    let peer_url = view.url(member_view);
    if !member.peer_urls.contains(&peer_url) {
        let is_free = view.taken_by(member_view).is_none() && !member.is_learner;
        let (host, member) = (member_view.name.clone(), member.id);
        return is_free.then_some(Step::UpdatePeerUrl { host, member, peer_url });
    }
    let version = needs_settings(facts, view.desired.version)?;
    Some(reconfigure(member_view.name, facts, version))
}

pub(super) fn reconfigure(name: &Name, facts: &Facts, version: Version) -> Step {
    if facts.installed.contains(&version) {
        return Step::Reconfigure { host: name.clone(), version };
    }
    Step::InstallRelease { hosts: vec![name.clone()], version }
}

/// Whether the host of this key was edited since its member was made.
pub(super) fn has_moved(view: &View, name: &Name) -> bool {
    view.observed.former.contains_key(name)
}

/// The machine behind the key answers, and does not hold what the member had.
fn gone(view: &View) -> PhaseResult {
    let gone = || {
        view.absent()
            .filter(|(member_view, it)| !(it.is_healthy() && has_moved(view, member_view.name)))
    };
    let (member_view, member) = gone().min_by_key(|(_, it)| it.is_healthy())?;
    if member_view.facts.is_some_and(|it| it.unit == Unit::Starting) {
        return Some(Next::Wait(format!("{} to join", member_view.name)));
    }
    if member.is_healthy() {
        return Some(Next::Refuse(Refusal::WrongMachine(member_view.name.clone())));
    }
    Some(remove(view, member, Some(member_view.name)))
}

/// Its key has left the map and it does not serve: it goes before anybody comes, who would raise the quorum.
fn dead(view: &View) -> PhaseResult {
    let leaving =
        view.leaving.iter().find(|it| !it.member.is_learner && !it.member.is_healthy())?;
    Some(remove(view, leaving.member, leaving.key))
}

/// Takes the vote of a member, after the leadership.
pub(super) fn remove(view: &View, member: &Member, host: Option<&Name>) -> Next<Step, Refusal> {
    let cluster = view.cluster;
    // The machine behind a key that has moved may be that of this member: then it is renamed, and not removed.
    let unobserved =
        view.member_views.iter().filter(|it| it.facts.is_none() && has_moved(view, it.name));
    let unobserved: Vec<_> = unobserved.map(|it| it.name.clone()).collect();
    if !unobserved.is_empty() {
        return Next::Refuse(Refusal::StateUnknown(unobserved));
    }
    if !cluster.tolerates_removal_of(member) {
        let healthy = cluster.healthy() - usize::from(member.is_healthy());
        let (without, voters) = (member.label(), cluster.voters() - 1);
        return Next::Refuse(Refusal::WouldLoseQuorum { without, healthy, voters });
    }
    if !cluster.is_settled {
        return settling();
    }
    match view.next_leader(member.id) {
        Some((to, helper)) if member.is_leader() => {
            Next::Act(Step::MoveLeader { from: member.label(), to: to.clone(), member: helper.id })
        }
        _ => Next::Act(Step::RemoveMember {
            label: member.label(),
            member: member.id,
            host: host.cloned(),
        }),
    }
}
