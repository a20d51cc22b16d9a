//! Repair of unhealthy members. Stopped members are restarted. A member is removed only if it is proven lost or corrupt, or is no longer
//! desired (`removal`). `revival` repairs a cluster that has no quorum.

mod removal;
mod revival;

pub(crate) use self::removal::remove;
pub(crate) use self::revival::revive;
use super::bootstrap::names_of;
use super::finish::reissue_rejected_certificates;
use super::{PhaseResult, consistency, swapped_addresses};
use crate::Next;
use crate::etcd::desired::Name;
use crate::etcd::desired::version::Version;
use crate::etcd::observed::damage::{self, has_damage};
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::observed::{Alarm, Cluster, Facts, Unit};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// Repairs unhealthy members: restart first, removal last.
pub(crate) fn next(view: &View) -> PhaseResult {
    let data_holders: Vec<_> = view
        .member_views
        .iter()
        .filter(|member_view| member_view.has_data)
        .filter_map(MemberView::seen)
        .collect();
    correct_owner(&data_holders)
        .or_else(|| restart(view))
        .or_else(|| consistency::next(view))
        .or_else(|| removal::remove_without_data(view))
        .or_else(|| removal::remove_dead_and_undesired(view))
        .or_else(|| damage::next(view))
}

/// Returns a step that fixes file ownership. A member that cannot open one of its files fails at its next start, even if it serves now.
fn correct_owner(data_holders: &[(&Name, &Facts)]) -> PhaseResult {
    let hosts = names_of(data_holders, |facts| facts.misowned.is_some());
    (!hosts.is_empty()).then_some(Next::Act(Step::CorrectOwner { hosts }))
}

/// Brings back the members that have intact data but do not serve at their desired address.
fn restart(view: &View) -> PhaseResult {
    let degraded: Vec<_> =
        view.member_views.iter().filter(|member_view| needs_restart(view, member_view)).collect();
    let remedy = degraded.iter().find_map(|member_view| remedy(view, member_view));
    if let Some(step) = remedy.or_else(|| swapped_addresses::release_peer_url(view, &degraded)) {
        return Some(Next::Act(step));
    }
    if let Some(refusal) = degraded.iter().copied().find_map(refuse_lost_address) {
        return Some(Next::Refuse(refusal));
    }
    let startable: Vec<_> = degraded
        .into_iter()
        .filter_map(MemberView::seen)
        .filter(|(_, facts)| !waits_for_disk(facts))
        .collect();
    start(view, &startable)
}

fn needs_restart(view: &View, member_view: &MemberView) -> bool {
    // Skip corrupt members: they may never become ready again, and will be replaced anyway.
    let is_down = member_view.member.is_some_and(|member| {
        !member.is_healthy() && !view.cluster.alarms.contains(&(member.id, Alarm::Corrupt))
    });
    member_view.has_data
        && !has_damage(view, member_view)
        && (is_down || is_half_moved(view, member_view))
}

/// Returns true if the only voter has announced its new peer URL but still runs at the old address, where a new member would not find
/// it.
fn is_half_moved(view: &View, member_view: &MemberView) -> bool {
    let is_announced =
        member_view.member.is_some_and(|member| member.peer_urls.contains(&view.url(member_view)));
    let running = member_view.facts.and_then(|facts| facts.running);
    let runs_at_old_address =
        running.is_some_and(|settings| settings.address != member_view.placement.address);
    view.cluster.voters() == 1 && is_announced && runs_at_old_address
}

/// Returns the step that an unhealthy member needs besides a start: an update of its peer URL or of its settings.
fn remedy(view: &View, member_view: &MemberView) -> Option<Step> {
    let facts = member_view.facts?;
    let member = member_view.member?;
    if facts.unit == Unit::Starting && !facts.is_address_gone {
        return None;
    }
    let peer_url = view.url(member_view);
    if !member.peer_urls.contains(&peer_url) {
        if view.taken_by(member_view).is_some() || member.is_learner {
            return None;
        }
        return Some(Step::UpdatePeerUrl {
            host: member_view.name.clone(),
            member: member.id,
            peer_url,
        });
    }
    let version = version_to_reconfigure(facts, view.desired.version, Some(view.cluster))?;
    Some(reconfigure(member_view.name, facts, version))
}

/// Returns a refusal if the host has lost an address that the spec still uses. No restart can help then.
fn refuse_lost_address(member_view: &MemberView) -> Option<Refusal> {
    let facts = member_view.facts?;
    let address = member_view.placement.address;
    let is_lost = facts.is_address_gone && facts.on_disk?.address == address;
    is_lost.then(|| Refusal::AddressGone { name: member_view.name.clone(), address })
}

/// Returns true if the member keeps exiting because it cannot write to its disk. No step repairs that, so the run continues as it would
/// with a dead host. systemd starts the member once the disk works.
fn waits_for_disk(facts: &Facts) -> bool {
    facts.unit == Unit::Stuck && facts.exit.as_ref().is_some_and(|exit| exit.is_disk_unwritable)
}

/// Starts or waits for the unhealthy members that hold data, after renewing any rejected certificates. Touches nothing else.
pub(crate) fn await_data_holders(view: &View) -> PhaseResult {
    if let Some(step) = reissue_rejected_certificates(view) {
        return Some(Next::Act(step));
    }
    // In its first seconds a member has no data yet.
    let is_new = |facts: &Facts| !facts.is_formed && facts.data.is_none() && !facts.unit.is_down();
    let degraded: Vec<_> = view
        .member_views
        .iter()
        .filter(|member_view| member_view.has_data || member_view.facts.is_some_and(is_new))
        .filter(|member_view| !has_damage(view, member_view))
        .filter(|member_view| member_view.member.is_some_and(|member| !member.is_healthy()))
        .filter_map(MemberView::seen)
        .collect();
    start(view, &degraded)
}

/// Starts the members that are down, restarts one that is stuck, or waits. Refuses if a member exits again after this run started it.
fn start(view: &View, degraded: &[(&Name, &Facts)]) -> PhaseResult {
    let down = names_of(degraded, |facts| facts.unit.is_down());
    if !down.is_empty() {
        return Some(Next::Act(Step::Start { hosts: down }));
    }
    if let Some(&(name, facts)) = degraded.iter().find(|(_, facts)| facts.unit == Unit::Stuck) {
        return Some(match &facts.exit {
            Some(exit) if view.observed.done.started.contains(name) => {
                Next::Refuse(Refusal::KeepsExiting { name: name.clone(), line: exit.line.clone() })
            }
            _ => Next::Act(Step::Restart { host: name.clone() }),
        });
    }
    degraded.first().map(|(name, _)| Next::Wait(format!("{name} to become healthy")))
}

/// Returns the version with which to reconfigure an unhealthy member, or `None` if its settings are current.
///
/// The desired settings are applied before a restart because they may fix the problem. So is another patch release. Another minor
/// version requires a regular upgrade, unless the cluster already runs that version. `cluster` is `None` without a quorum.
fn version_to_reconfigure(
    facts: &Facts,
    wanted: Version,
    cluster: Option<&Cluster>,
) -> Option<Version> {
    let Some(on_disk) = facts.on_disk else {
        return Some(facts.installed.first().copied().unwrap_or(wanted));
    };
    let is_patch_change =
        on_disk.version.minor == wanted.minor && on_disk.version.check_change(wanted).is_ok();
    let follows_cluster = cluster.is_some_and(|cluster| cluster.calls_for(on_disk.version, wanted));
    let version = if is_patch_change || follows_cluster { wanted } else { on_disk.version };
    let runs_other_settings = facts.running.is_some_and(|running| !running.is_spec(version));
    (!on_disk.is_spec(version) || runs_other_settings).then_some(version)
}

/// Returns the step that reconfigures a member with this version, or that installs the version first.
pub(crate) fn reconfigure(name: &Name, facts: &Facts, version: Version) -> Step {
    if facts.installed.contains(&version) {
        return Step::Reconfigure { host: name.clone(), version };
    }
    Step::InstallRelease { hosts: vec![name.clone()], version }
}
