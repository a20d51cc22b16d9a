//! The highest minor version that may have written to etcd. Kubernetes does not know it, and starts as any version that it is told.
//!
//! Each node records that version before an API server first acts as it. Only the restore of the snapshot from that moment lowers it.

use serde::{Deserialize, Serialize};

use super::arguments::Component;
use super::next::PhaseResult;
use super::observed::Facts;
use super::refusal::Refusal;
use super::steps::Step;
use super::version::VersionError;
use super::view::View;
use crate::Next;
use crate::name::Name;

/// The minor versions of a node's API server, each after any emulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minors {
    /// The version in the node's journal. Nodes of earlier provider versions have none.
    pub recorded: Option<u16>,
    /// The version with which the unit starts the API server.
    pub on_disk: Option<u16>,
    /// The version of the process.
    pub running: Option<u16>,
    /// True if etcd was restored after the unit was written.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub predates_restore: bool,
}

impl Minors {
    /// Returns the versions of a node that runs as this minor version.
    pub fn all(minor: u16) -> Self {
        Self {
            recorded: Some(minor),
            on_disk: Some(minor),
            running: Some(minor),
            predates_restore: false,
        }
    }

    /// Returns the highest version that may have written to etcd, as far as this node knows.
    pub fn written(self) -> Option<u16> {
        self.recorded.or(self.on_disk).max(self.running)
    }

    /// Returns true if the unit is newer than the data, as after a restore. No rollback may bring such a unit back.
    pub fn is_ahead_of_data(self) -> bool {
        self.written() < self.on_disk
    }

    /// Returns true if [`Self::written`] is known to describe the data that etcd has now, and not the data before a restore.
    fn knows_data(self) -> bool {
        !self.predates_restore || self.is_ahead_of_data()
    }
}

/// Checks that API servers may act as `wanted` on data that `written` may have written.
pub fn check_minor_change(written: u16, wanted: u16) -> Result<(), VersionError> {
    if wanted < written {
        return Err(VersionError::Irreversible { written, wanted });
    }
    if written + 1 < wanted {
        return Err(VersionError::SkipsEmulated { from: written, to: wanted });
    }
    Ok(())
}

fn has_started(facts: &Facts) -> bool {
    facts.is_begun && facts.owner.is_us()
}

fn started<'a>(view: &'a View) -> impl Iterator<Item = Minors> + 'a {
    view.seen().filter(|it| has_started(it.1)).map(|it| it.1.minors)
}

fn written(view: &View) -> Option<u16> {
    let leaving = view.leaving().filter_map(|it| it.1.minors.running);
    started(view).filter_map(Minors::written).chain(leaving).max()
}

fn record(view: &View, minor: u16, is_due: impl Fn(Minors) -> bool) -> PhaseResult {
    let hosts = view.names_of(|it| has_started(it) && is_due(it.minors));
    (!hosts.is_empty()).then_some(Next::Act(Step::RecordMinor { hosts, minor, from: None }))
}

/// Returns the step for a node that was unreachable while a restore brought back the data of an earlier minor version.
fn follow_restore(view: &View) -> Option<Step> {
    let minor = started(view).filter(|it| it.knows_data()).filter_map(Minors::written).max()?;
    let has_missed = |it: &Facts| has_started(it) && Some(minor) < it.minors.written();
    let hosts = view.names_of(has_missed);
    (!hosts.is_empty()).then_some(Step::FollowRestore { hosts, minor })
}

/// Refuses a spec that is older than the data, and corrects records that contradict the API servers. It precedes all other phases,
/// because a repair would start an API server with that spec.
pub(super) fn next(view: &View) -> PhaseResult {
    if let Some(step) = follow_restore(view) {
        return Some(Next::Act(step));
    }
    let (written, wanted) = (written(view)?, view.desired.minor());
    if written <= wanted {
        return record(view, written, |it| it.recorded.is_some() && it.recorded < it.running);
    }
    // If an upgrade was rolled back or never restarted a node, the old version has served the data all along.
    let mut all = started(view).chain(view.leaving().map(|it| it.1.minors));
    let is_undone = view.node_views.iter().all(|it| it.facts.is_some() || it.last.is_none())
        && view.seen().any(|it| it.1.serves())
        && all.all(|it| it.on_disk.max(it.running) <= Some(wanted));
    if is_undone {
        return record(view, wanted, |it| Some(wanted) < it.recorded);
    }
    Some(Next::Refuse(Refusal::Version(VersionError::Irreversible { written, wanted })))
}

/// Returns what must happen before a step that lets an API server act as a higher minor version: a snapshot in this run if it is the
/// first such API server, and a record on each node.
pub(super) fn protect(view: &View, step: &Step) -> PhaseResult {
    let (minor, written) = (deployed_by(view, step)?, written(view)?);
    let lowest = started(view).filter_map(|it| it.running).fold(written, u16::min);
    if let Err(error) = check_minor_change(lowest.min(minor), minor) {
        return Some(Next::Refuse(Refusal::Version(error)));
    }
    // An earlier run may have recorded `minor` and then failed. Its snapshot lacks all writes since, so the records do not decide.
    let leaving = view.leaving().filter_map(|(_, facts)| facts.minors.running);
    let acting = started(view).filter_map(|it| it.running.or(it.on_disk)).chain(leaving).max();
    let from = acting.map_or(written, |acting| acting.min(written));
    if from < minor && !view.observed.has_upgrade_snapshot {
        let hosts = view.names_of(has_started);
        return Some(Next::Act(Step::RecordMinor { hosts, minor, from: Some(from) }));
    }
    record(view, minor, |it| it.written().is_some_and(|it| it < minor))
}

/// Returns the minor version of the API server that a step starts, or whose unit it writes.
fn deployed_by(view: &View, step: &Step) -> Option<u16> {
    let on_disk = |hosts: &[Name]| {
        view.seen().filter(|it| hosts.contains(it.0)).filter_map(|it| it.1.minors.on_disk).max()
    };
    let has_server = |it: &[Component]| it.contains(&Component::ApiServer);
    match step {
        Step::Reconfigure { components, version, .. } if has_server(components) => {
            Some(view.desired.minor_of(*version))
        }
        Step::Prepare { version, .. } => Some(view.desired.minor_of(*version)),
        Step::Rewrite { .. } => Some(view.desired.minor()),
        Step::Start { hosts, components } if has_server(components) => on_disk(hosts),
        Step::Join { hosts } => on_disk(hosts),
        Step::Restart { host, component: Component::ApiServer } => {
            on_disk(std::slice::from_ref(host))
        }
        _ => None,
    }
}
