//! Completion of work that an earlier run left unfinished. This phase runs before any new change.

use super::PhaseResult;
use super::bootstrap::{names_of, prepare_hosts};
use super::promote_learner::joining_version;
use crate::Next;
use crate::etcd::desired::Name;
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::observed::{Certificates, Facts, Owner};
use crate::etcd::steps::Step;

/// Sets up new machines that have a member's data, records that the cluster has formed, and reissues unusable certificates.
pub(crate) fn next(view: &View) -> PhaseResult {
    let hosts = hosts_with_data(view);
    // A new machine that was given a member's data disk needs everything else.
    let new_machines: Vec<_> =
        hosts.iter().copied().filter(|(_, facts)| needs_setup(facts)).collect();
    if let Some(step) = prepare_hosts(&new_machines, joining_version(view), None) {
        return Some(Next::Act(step));
    }
    let unrecorded = names_of(&hosts, could_bootstrap_again);
    if !unrecorded.is_empty() {
        return Some(Next::Act(Step::RecordFormed { hosts: unrecorded }));
    }
    reissue_rejected_certificates(view).map(Next::Act)
}

/// Lists the reachable hosts that have the data of their member.
fn hosts_with_data<'a>(view: &View<'a>) -> Vec<(&'a Name, &'a Facts)> {
    let mut hosts = Vec::new();
    for member_view in &view.member_views {
        if member_view.has_data
            && let Some(facts) = member_view.facts
        {
            hosts.push((member_view.name, facts));
        }
    }
    hosts
}

/// Returns true if the host was never claimed, or if its setup was interrupted before etcd's files were written.
fn needs_setup(facts: &Facts) -> bool {
    let was_interrupted = facts.owner == Owner::Unfinished && facts.on_disk.is_none();
    facts.owner == Owner::Unowned || was_interrupted
}

/// Returns true if the host could start a second cluster after losing its data: its journal does not record that the cluster has formed,
/// or its files still have the initial cluster state `new`.
fn could_bootstrap_again(facts: &Facts) -> bool {
    if !facts.is_ours() {
        return false;
    }
    let has_state_new = facts.seeds.is_some();
    !facts.is_formed || has_state_new
}

/// Returns a step that reissues the certificates that clients reject. This takes priority over other repairs.
pub(crate) fn reissue_rejected_certificates(view: &View) -> Option<Step> {
    let rejected = view.member_views.iter().filter(|it| is_rejected_by_clients(it));
    let hosts: Vec<_> = rejected.map(|it| it.name.clone()).collect();
    if hosts.is_empty() {
        return None;
    }
    Some(Step::IssueCertificates { hosts })
}

fn is_rejected_by_clients(member_view: &MemberView) -> bool {
    let Some(facts) = member_view.facts else { return false };
    if !member_view.has_data {
        return false;
    }
    if has_unusable_certificates(facts) {
        return true;
    }
    // A healthy member shows that clients accept its certificates despite the names.
    let is_unhealthy = member_view.member.is_some_and(|member| !member.is_healthy());
    is_unhealthy && has_certificates_for_other_names(facts)
}

/// Returns true if the member's certificates are missing or invalid, so that no client can connect to it.
pub(crate) fn has_unusable_certificates(facts: &Facts) -> bool {
    matches!(facts.certificates, Certificates::Missing | Certificates::Invalid)
}

/// Returns true if the certificates were issued for other names, so that clients may fail to verify the member.
pub(crate) fn has_certificates_for_other_names(facts: &Facts) -> bool {
    facts.certificates == Certificates::OtherNames
}
