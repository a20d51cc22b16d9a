//! What no client notices: certificates before their time is up, the recovery bundle, and the records.

use super::bundle;
use super::next::PhaseResult;
use super::refusal::Refusal;
use super::steps::Step;
use super::view::View;
use crate::Next;
use crate::host::{Certificates, Owner};

/// Certificates are read again by what runs, so all are renewed at once.
pub(super) fn next(view: &View) -> PhaseResult {
    let due = view.names_of(|it| it.certificates != Certificates::Good);
    if !due.is_empty() {
        return Some(Next::Act(Step::IssueCertificates { hosts: due }));
    }
    if let Some(step) = bundle::next(view) {
        return Some(Next::Act(step));
    }
    if let Some(next) = super::rotation::advance(view) {
        return Some(next);
    }
    // A record that is complete reports that there is nothing to continue.
    let stale = view.names_of(|it| it.owner != Owner::Ours { is_current: true });
    if !stale.is_empty() {
        return Some(Next::Act(Step::Record { hosts: stale }));
    }
    let version = view.desired.version;
    let is_behind = |it: &&super::view::NodeView| {
        it.facts.is_none() && it.last.is_none_or(|it| !it.is_spec(version))
    };
    let unreachable: Vec<_> =
        view.node_views.iter().filter(is_behind).map(|it| it.name.clone()).collect();
    (!unreachable.is_empty()).then_some(Next::Refuse(Refusal::Unreachable(unreachable)))
}
