//! Maintenance of the recovery bundle. Each node keeps a copy, which is sealed again when the keys, the phase or the recipients change.
//! etcd keeps one too, so that each snapshot contains its own keys.

use crate::control_plane::ClusterWork;
use crate::control_plane::observed::view::View;
use crate::control_plane::observed::{Facts, StoredBundle};
use crate::control_plane::steps::Step;
use crate::name::Name;

/// Returns the step that seals, copies or removes the bundle, if one is needed.
pub(crate) fn next(view: &View) -> Option<Step> {
    if view.desired.recipients.is_empty() {
        return remove(view);
    }
    let has_keys = |it: &Facts| it.owner.is_us() && it.keys.is_some();
    let current = |(name, facts): (&Name, &Facts)| match &facts.bundle {
        StoredBundle::Current(text) if has_keys(facts) => Some((name.clone(), text.clone())),
        _ => None,
    };
    let found = view.seen().find_map(current);
    let wanted = found.as_ref().map(|(_, text)| StoredBundle::Current(text.clone()));
    let hosts = view.names_of(|it| has_keys(it) && Some(&it.bundle) != wanted.as_ref());
    let from = found.map(|(name, _)| name);
    if !hosts.is_empty() {
        return Some(Step::StoreBundle { from, hosts });
    }
    let is_due = from.is_some()
        && view.observed.in_cluster.is_bundle_outdated
        && !view.has_postponed(ClusterWork::EtcdBundle);
    is_due.then_some(Step::UpdateEtcdBundle { from })
}

/// Removes the bundle from etcd first, because the copies on the nodes tell a later run that etcd may still have it.
fn remove(view: &View) -> Option<Step> {
    if view.has_postponed(ClusterWork::EtcdBundle) {
        return None;
    }
    if view.observed.in_cluster.is_bundle_outdated {
        return Some(Step::UpdateEtcdBundle { from: None });
    }
    let hosts = view.names_of(|it| it.owner.is_us() && it.bundle != StoredBundle::Absent);
    (!hosts.is_empty()).then_some(Step::ForgetBundle { hosts })
}
