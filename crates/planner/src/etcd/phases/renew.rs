//! The last work on the members, which clients do not notice: renewal of expiring certificates, the defragmentation service, and update
//! of the host records.

use super::PhaseResult;
use super::bootstrap::names_of;
use crate::Next;
use crate::etcd::observed::view::View;
use crate::etcd::observed::{Certificates, Owner};
use crate::etcd::steps::Step;

/// Renews certificates, then updates that service and the records. etcd rereads certificates for each connection, so all hosts are
/// renewed at once.
pub(crate) fn next(view: &View) -> PhaseResult {
    let hosts: Vec<_> =
        view.member_views.iter().filter_map(|it| Some((it.name, it.facts?))).collect();
    let due = names_of(&hosts, |it| it.certificates != Certificates::Good);
    if !due.is_empty() {
        return Some(Next::Act(Step::IssueCertificates { hosts: due }));
    }
    let unscheduled = names_of(&hosts, |it| it.is_schedule_outdated);
    if !unscheduled.is_empty() {
        let is_enabled = view.desired.defragmentation.is_some();
        return Some(Next::Act(Step::Schedule { hosts: unscheduled, is_enabled }));
    }
    // Write the records last, because a complete record means that no work is left to resume.
    let stale = names_of(&hosts, |it| it.owner != Owner::Ours { is_current: true });
    (!stale.is_empty()).then_some(Next::Act(Step::Record { hosts: stale }))
}
