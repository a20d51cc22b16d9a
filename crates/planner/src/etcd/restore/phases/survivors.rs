//! The start of the surviving members, before a restore chooses among their data.

use super::{MemberView, names, stop};
use crate::Next;
use crate::etcd::observed::Unit;
use crate::etcd::phases::finish::{has_certificates_for_other_names, has_unusable_certificates};
use crate::etcd::phases::rescue::reconfigure;
use crate::etcd::restore::{Observed, Refusal, Step, Wanted};
use crate::etcd::{self, Desired};

/// Starts the surviving members and waits for them. The most recent data can be chosen only after all of them have reported.
pub(super) fn start(
    desired: &Desired,
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
) -> Option<Next<Step, Refusal>> {
    let is_chosen = |host: &MemberView| wanted.member.as_ref().is_none_or(|name| name == host.name);
    let is_survivor = |host: &MemberView| host.facts.has_member_data() && is_chosen(host);
    if !hosts.iter().any(is_survivor) {
        let refusal = wanted.member.clone().map_or(Refusal::NoSurvivor, Refusal::EmptyMember);
        return Some(Next::Refuse(refusal));
    }
    let unowned = names(hosts, |host| is_survivor(host) && !host.facts.is_ours());
    if !unowned.is_empty() {
        return Some(Next::Act(Step::PrepareHost(etcd::Step::TakeOwnership { hosts: unowned })));
    }
    // A new machine with an old data volume has no unit. Its database is read from the disk.
    let can_start = |host: &MemberView| is_survivor(host) && host.facts.unit != Unit::Absent;
    let is_unheard = |host: &MemberView| can_start(host) && !observed.heard.contains(host.name);
    if let Some(step) = relocate(desired, hosts, is_unheard) {
        return Some(Next::Act(Step::PrepareHost(step)));
    }
    let down = names(hosts, |host| can_start(host) && host.facts.unit.is_down());
    if !down.is_empty() {
        // A member that starts may replace its data with that of the leader, which may be wrong.
        let evidence = &observed.etcd.evidence;
        if wanted.member.is_none() && !evidence.dispute.is_empty() {
            return None;
        }
        if evidence.is_suspect()
            && let Some(step) = stop(observed, hosts, |host| !is_chosen(host))
        {
            return Some(Next::Act(step));
        }
        return Some(Next::Act(Step::PrepareHost(etcd::Step::Start { hosts: down })));
    }
    // A member that starts without a quorum never answers, but has applied its log by the time that it counts as stuck.
    let starting = hosts.iter().find(|host| is_unheard(host) && host.facts.unit != Unit::Stuck)?;
    Some(Next::Wait(format!("{} to report how recent its data is", starting.name)))
}

/// Moves a selected member whose host has lost its address to the new address. Its peers cannot find it there, but it can report its
/// position.
fn relocate(
    desired: &Desired,
    hosts: &[MemberView],
    is_selected: impl Fn(&MemberView) -> bool,
) -> Option<etcd::Step> {
    let has_moved = |host: &MemberView| {
        let address_on_disk = host.facts.on_disk.map(|settings| settings.address);
        is_selected(host) && host.facts.is_address_gone && address_on_disk != Some(host.address)
    };
    let refused = names(hosts, |host| {
        has_moved(host)
            && (has_unusable_certificates(host.facts)
                || has_certificates_for_other_names(host.facts))
    });
    if !refused.is_empty() {
        return Some(etcd::Step::IssueCertificates { hosts: refused });
    }
    let moved = hosts.iter().find(|host| has_moved(host))?;
    let version = moved.facts.on_disk.map_or(desired.version, |settings| settings.version);
    Some(reconfigure(moved.name, moved.facts, version))
}
