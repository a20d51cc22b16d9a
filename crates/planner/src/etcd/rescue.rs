//! Repair of unhealthy members. Stopped members are restarted. A member is removed only if it is proven lost or corrupt, or is no longer
//! desired.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::bootstrap::names_of;
use super::consistency::{self, await_hashes};
use super::damage::{self, has_damage, is_damaged, refuse_rebuild};
use super::desired::{Desired, Name};
use super::finish::{is_for_others, is_refused, renew_refused, settling};
use super::next::PhaseResult;
use super::observed::{
    Alarm, Cluster, ClusterId, Data, Facts, Host, Member, Observed, Owner, Unit, quorum,
};
use super::refusal::Refusal;
use super::steps::{RemovalReason, Step};
use super::swap;
use super::version::Version;
use super::view::{MemberView, View, others};
use crate::Next;

/// Repairs unhealthy members: restart first, removal last.
pub(super) fn next(view: &View) -> PhaseResult {
    let holders = view.member_views.iter().filter(|it| it.holds);
    correct_owner(&holders.filter_map(|it| Some((it.name, it.facts?))).collect::<Vec<_>>())
        .or_else(|| restart(view))
        .or_else(|| consistency::next(view))
        .or_else(|| gone(view))
        .or_else(|| dead(view))
        .or_else(|| damage::next(view))
}

/// Returns a step that fixes file ownership. A member that cannot open one of its files fails at its next start, even if it serves now.
fn correct_owner(holders: &[(&Name, &Facts)]) -> PhaseResult {
    let hosts = names_of(holders, |it| it.misowned.is_some());
    (!hosts.is_empty()).then_some(Next::Act(Step::CorrectOwner { hosts }))
}

/// Plans for a cluster that once had a quorum but returns no member list. Starts the members that hold data, and touches nothing else.
pub(super) fn revive(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let wanted = observed.hosts.iter().filter(|(name, _)| desired.members.contains_key(*name));
    // If a key has both a desired and a former host, its name refers to the desired host.
    let former = others(observed).filter(|(name, _)| !desired.members.contains_key(*name));
    let former = former.map(|(name, it)| (name, &it.host));
    let all = wanted.chain(former).filter_map(|(name, host)| Some((name, host.seen()?)));
    let has_vote =
        |facts: &Facts| facts.data.is_some_and(|it| observed.last_voters.contains(&it.member));
    let is_wanted = |it: &Name| desired.members.contains_key(it);
    // A removed member's data looks as intact as a current member's, so a former host is used only if its member was a voter.
    let is_of_use = |name: &Name, it: &Facts| is_wanted(name) || has_vote(it);
    let all: Vec<_> = all.collect();
    let mut unowned = names_of(&all, |it| it.owner == Owner::Unowned && has_vote(it));
    unowned.retain(is_wanted);
    if !unowned.is_empty() {
        return Next::Act(Step::TakeOwnership { hosts: unowned });
    }
    let is_intact = |it: &Facts| it.is_ours() && holds(it.data, observed.known);
    let intact: Vec<_> =
        all.into_iter().filter(|(name, it)| is_intact(it) && is_of_use(name, it)).collect();
    if let Some(refusal) = refuse_lost_addresses(desired, observed, &intact) {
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
    // Restarting a learner does not help to elect a leader.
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
        return Next::Refuse(refuse_without_voters(desired, observed));
    }
    if healthy < quorum(voters) {
        let damage = damaged.iter().find_map(|(name, it)| refuse_rebuild(name, it, None));
        let lost = Refusal::QuorumLost { healthy, voters, needed: quorum(voters) };
        return Next::Refuse(damage.unwrap_or(lost));
    }
    Next::Wait("the members to elect a leader".to_owned())
}

/// Returns a refusal if so many hosts have lost their addresses that the remaining voters cannot form a quorum. Without a quorum, the
/// members cannot be told each other's new addresses.
fn refuse_lost_addresses(
    desired: &Desired,
    observed: &Observed,
    intact: &[(&Name, &Facts)],
) -> Option<Refusal> {
    let voters = intact.iter().filter_map(|(name, facts)| {
        let member = facts.data.map(|it| it.member)?;
        observed.last_voters.contains(&member).then_some((*name, *facts, member))
    });
    let (gone, there): (Vec<_>, Vec<_>) = voters.partition(|(_, it, _)| it.is_address_gone);
    let gone = gone.into_iter().filter_map(|(name, it, _)| Some((name, it.on_disk?.address)));
    let gone: Vec<(Name, IpAddr)> = gone.map(|(name, at)| (name.clone(), at)).collect();
    let found = there.into_iter().map(|it| it.2).collect::<BTreeSet<_>>().len();
    let needed = quorum(observed.last_voters.len());
    match gone.as_slice() {
        [] => None,
        // A single voter has no peers that need to find it, so it can move to a new address.
        [(name, address)] if needed == 1 => {
            let specified = desired.members.get(name).map(|it| it.address);
            let (name, address) = (name.clone(), *address);
            (specified == Some(address)).then_some(Refusal::AddressGone { name, address })
        }
        _ => (found < needed).then_some(Refusal::AddressesGone(gone)),
    }
}

/// Returns the refusal for the case that no reachable host knows who the voters were.
fn refuse_without_voters(desired: &Desired, observed: &Observed) -> Refusal {
    let is_wanted = |it: &Name| desired.members.contains_key(it);
    let unreachable = |(name, host): (&Name, &Host)| host.seen().is_none().then(|| name.clone());
    let former = || others(observed).map(|(name, it)| (name, &it.host));
    let left = former().filter(|(name, _)| !is_wanted(name));
    let unobserved: Vec<Name> = observed.hosts.iter().chain(left).filter_map(unreachable).collect();
    let moved = former().filter(|(name, _)| is_wanted(name));
    let moved: Vec<Name> = moved.filter_map(unreachable).collect();
    let is_anybody_seen = observed.hosts.values().any(|it| it.seen().is_some());
    let seen = observed.hosts.iter().filter_map(|(name, it)| Some((name, it.seen()?)));
    let holders = names_of(&seen.collect::<Vec<_>>(), Facts::has_member_data);
    match (unobserved.is_empty(), moved.is_empty()) {
        (true, _) if !holders.is_empty() => Refusal::OnlyData(holders),
        (true, true) => Refusal::NothingLeft,
        (true, false) => Refusal::FormerUnreachable(moved),
        (false, _) if is_anybody_seen => Refusal::StateUnknown(unobserved),
        (false, _) => Refusal::AllUnreachable(unobserved),
    }
}

/// Reconfigures a member, if necessary, to run at the address that its peers expect. Without a quorum they cannot be told a new address.
/// A sole voter moves straight to its desired address.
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
    // Leave a member alone that is running at the expected address: it may be about to find a leader.
    let is_lost = reported != is || facts.unit.is_down() || facts.unit == Unit::Stuck;
    if reported != specified || !is_lost {
        return None;
    }
    let version = needs_settings(facts, version, None)?;
    Some(Next::Act(reconfigure(name, facts, version)))
}

fn holds(data: Option<Data>, known: Option<ClusterId>) -> bool {
    data.is_some_and(|it| known.is_none_or(|known| known == it.cluster))
}

/// Returns the version with which to reconfigure an unhealthy member, or `None` if its settings are current.
///
/// The desired settings are applied before a restart because they may fix the problem. So is another patch release. Another minor
/// version requires a regular upgrade, unless the healthy members show that `cluster` has it.
fn needs_settings(facts: &Facts, wanted: Version, cluster: Option<&Cluster>) -> Option<Version> {
    let Some(on_disk) = facts.on_disk else {
        return Some(facts.installed.first().copied().unwrap_or(wanted));
    };
    let is_remedy = on_disk.version.minor == wanted.minor
        && on_disk.version.check_change(wanted).is_ok()
        || cluster.is_some_and(|it| it.calls_for(on_disk.version, wanted));
    let version = if is_remedy { wanted } else { on_disk.version };
    let runs_other = facts.running.is_some_and(|it| !it.is_spec(version));
    (!on_disk.is_spec(version) || runs_other).then_some(version)
}

fn restart(view: &View) -> PhaseResult {
    // Skip corrupt members: they may never become ready again, and will be replaced anyway.
    let is_sound = |it: &Member| !view.cluster.alarms.contains(&(it.id, Alarm::Corrupt));
    let is_degraded = |it: &&MemberView| {
        let is_down = it.member.is_some_and(|member| !member.is_healthy() && is_sound(member));
        it.holds && !has_damage(view, it) && (is_down || is_half_moved(view, it))
    };
    let member_views: Vec<_> = view.member_views.iter().filter(is_degraded).collect();
    let remedy = member_views.iter().find_map(|it| remedy(view, it));
    if let Some(step) = remedy.or_else(|| swap::release_peer_url(view, &member_views)) {
        return Some(Next::Act(step));
    }
    // If the host has lost an address that the spec still uses, no restart can help.
    let gone = |member_view: &&&MemberView| {
        let on_disk = member_view.facts.filter(|it| it.is_address_gone).and_then(|it| it.on_disk);
        on_disk.is_some_and(|it| it.address == member_view.placement.address)
    };
    if let Some(MemberView { name, placement, .. }) = member_views.iter().find(gone) {
        let (name, address) = ((*name).clone(), placement.address);
        return Some(Next::Refuse(Refusal::AddressGone { name, address }));
    }
    let mut degraded: Vec<_> =
        member_views.iter().filter_map(|it| Some((it.name, it.facts?))).collect();
    degraded.retain(|(_, facts)| !waits_for_disk(facts));
    start(view, &degraded)
}

/// Returns true if the member keeps exiting because it cannot write to its disk. No step repairs that, so the run continues as it would
/// with a dead host. systemd starts the member once the disk works.
fn waits_for_disk(facts: &Facts) -> bool {
    facts.unit == Unit::Stuck && facts.exit.as_ref().is_some_and(|exit| exit.is_disk_unwritable)
}

/// Starts or waits for the unhealthy members that hold data, after renewing any rejected certificates. Touches nothing else.
pub(super) fn await_data_holders(view: &View) -> PhaseResult {
    if let Some(step) = renew_refused(view) {
        return Some(Next::Act(step));
    }
    // In its first seconds a member has no data yet.
    let is_new = |it: &Facts| !it.is_formed && it.data.is_none() && !it.unit.is_down();
    let is_degraded = |it: &&MemberView| {
        let counts = it.holds || it.facts.is_some_and(is_new);
        counts && !has_damage(view, it) && it.member.is_some_and(|member| !member.is_healthy())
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
    degraded.first().map(|(name, _)| Next::Wait(format!("{name} to become healthy")))
}

/// Returns true if the only voter has announced its new peer URL but still runs at the old address, where a new member would not find
/// it.
fn is_half_moved(view: &View, member_view: &MemberView) -> bool {
    let is_reported =
        member_view.member.is_some_and(|it| it.peer_urls.contains(&view.url(member_view)));
    let runs = member_view.facts.and_then(|it| it.running);
    view.cluster.voters() == 1
        && is_reported
        && runs.is_some_and(|it| it.address != member_view.placement.address)
}

/// Returns the step that an unhealthy member needs besides a start: an update of its peer URL or of its settings.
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
    let version = needs_settings(facts, view.desired.version, Some(view.cluster))?;
    Some(reconfigure(member_view.name, facts, version))
}

pub(super) fn reconfigure(name: &Name, facts: &Facts, version: Version) -> Step {
    if facts.installed.contains(&version) {
        return Step::Reconfigure { host: name.clone(), version };
    }
    Step::InstallRelease { hosts: vec![name.clone()], version }
}

/// Returns true if this key's host was changed after its member was created.
pub(super) fn has_moved(view: &View, name: &Name) -> bool {
    view.observed.former.contains_key(name)
}

/// Removes a member whose host is reachable but no longer holds the member's data.
fn gone(view: &View) -> PhaseResult {
    let gone = || {
        view.absent()
            .filter(|(member_view, it)| !(it.is_healthy() && has_moved(view, member_view.name)))
    };
    let (member_view, member) = gone().min_by_key(|(_, it)| it.is_healthy())?;
    if member_view.facts.is_some_and(|it| it.unit == Unit::Starting) {
        return Some(Next::Wait(format!("{} to join the cluster", member_view.name)));
    }
    if member.is_healthy() {
        return Some(Next::Refuse(Refusal::WrongMachine(member_view.name.clone())));
    }
    Some(remove(view, member, Some(member_view.name)))
}

/// Removes an unhealthy voter whose key is no longer in `members`. This precedes any addition, which would raise the quorum size.
fn dead(view: &View) -> PhaseResult {
    let leaving =
        view.leaving.iter().find(|it| !it.member.is_learner && !it.member.is_healthy())?;
    Some(remove(view, leaving.member, leaving.key))
}

/// Returns the next step towards removing a voter. A leader transfers leadership first.
pub(super) fn remove(view: &View, member: &Member, host: Option<&Name>) -> Next<Step, Refusal> {
    let cluster = view.cluster;
    // The unreachable new host of a key may be this member's machine. The member would then have to be renamed, not removed.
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
    if let Some(wait) = await_hashes(view) {
        return wait;
    }
    match view.next_leader(member.id) {
        Some((to, helper)) if member.is_leader() => {
            Next::Act(Step::MoveLeader { from: member.label(), to: to.clone(), member: helper.id })
        }
        _ => Next::Act(Step::RemoveMember {
            label: member.label(),
            member: member.id,
            host: host.cloned(),
            reason: removal_reason(view, member),
        }),
    }
}

/// Returns the reason to show for a removal that the planner has already decided on.
fn removal_reason(view: &View, member: &Member) -> RemovalReason {
    let holds_data = |it: &MemberView| it.holds && it.member.is_some_and(|own| own.id == member.id);
    // A member whose data is on a desired host is removed only if that data is corrupt or damaged.
    if view.member_views.iter().any(holds_data) {
        let is_corrupt = view.cluster.is_corrupt(member);
        return if is_corrupt { RemovalReason::Corrupt } else { RemovalReason::Damaged };
    }
    match view.desired.members.keys().find(|it| it.as_str() == member.name) {
        None => RemovalReason::NotConfigured,
        Some(key) if has_moved(view, key) => RemovalReason::HostChanged,
        Some(_) => RemovalReason::DataMissing,
    }
}
