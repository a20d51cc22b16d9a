//! Destruction of a cluster, which needs no quorum.

use super::desired::{Desired, Name, OnDestroy};
use super::next::name_disk;
use super::observed::{Host, Observed};
use super::refusal::Refusal;
use super::steps::Step;
use crate::Next;

/// Returns the next step towards destroying the cluster. Only hosts that have this resource's record are cleaned.
///
/// Refuses before changing anything if a host is unreachable and is not listed in `lost_hosts`.
pub fn leave(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    if desired.is_protected {
        return Next::Refuse(Refusal::Protected);
    }
    let former = super::view::others(observed).map(|(name, it)| (name, &it.host));
    let hosts: Vec<(&Name, &Host)> = observed.hosts.iter().chain(former).collect();
    let is_awaited =
        |it: &(&Name, &Host)| it.1.seen().is_none() && !desired.lost_hosts.contains(it.0);
    let unreachable: Vec<_> =
        hosts.iter().copied().filter(is_awaited).map(|it| it.0.clone()).collect();
    if !unreachable.is_empty() {
        return Next::Refuse(name_disk(observed, Refusal::UnreachableAtDestroy(unreachable)));
    }
    let is_ours = |it: &Host| it.seen().is_some_and(super::observed::Facts::is_ours);
    let ours: Vec<_> = hosts.iter().filter(|it| is_ours(it.1)).map(|it| it.0.clone()).collect();
    if ours.is_empty() {
        return Next::Done;
    }
    Next::Act(Step::Destroy { hosts: ours, is_purged: desired.on_destroy == OnDestroy::Purge })
}
