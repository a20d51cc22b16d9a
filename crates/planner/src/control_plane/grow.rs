//! Addition of nodes, one at a time, once all existing nodes are ready.

use super::arguments::Component;
use super::create::prepare_hosts;
use super::next::{PhaseResult, strays};
use super::steps::Step;
use super::view::View;
use crate::Next;
use crate::host::Owner;

/// Prepares all new nodes together, and starts their API servers one at a time. `rescue` then starts their other two components.
pub(super) fn next(view: &View) -> PhaseResult {
    let is_new = |owner: &Owner| matches!(owner, Owner::Unowned | Owner::Unfinished);
    let new: Vec<_> = view.seen().filter(|(_, it)| is_new(&it.owner) && !it.is_begun).collect();
    let (first, _) = new.first()?;
    let hosts = strays(view);
    if !hosts.is_empty() {
        return Some(Next::Act(Step::CleanUp { hosts }));
    }
    if let Some(step) = prepare_hosts(&new, view.joining_version()) {
        return Some(Next::Act(step));
    }
    let joining = new.iter().find(|(_, it)| it.part(Component::ApiServer).unit.is_down());
    let host = joining.map_or(*first, |(name, _)| *name).clone();
    Some(Next::Act(Step::Join { host }))
}
