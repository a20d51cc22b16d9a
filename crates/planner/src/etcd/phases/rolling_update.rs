//! Rolling changes of version, settings, name and address: one member at a time, with the leader last.

use super::bootstrap::{is_spec, names_of, too_small};
use super::{PhaseResult, downgrade};
use crate::Next;
use crate::etcd::desired::version::Version;
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::observed::{Certificates, Host, Member};
use crate::etcd::refusal::Refusal;
use crate::etcd::refusal::subject::Subject;
use crate::etcd::steps::Step;
use crate::host::Owner;

/// The first minor version that cannot read v2 requests in the Raft log.
const READS_NO_V2: u16 = 7;

/// A member to change.
struct Candidate<'a> {
    member_view: &'a MemberView<'a>,
    member: &'a Member,
    /// The version that the member runs.
    from: Version,
    /// The version with which the member will restart.
    to: Version,
}

impl Candidate<'_> {
    /// Returns true if no apply has finished since the member joined.
    fn is_new(&self) -> bool {
        self.member_view.facts.is_some_and(|it| it.owner == Owner::Unfinished)
    }

    fn changes_minor(&self) -> bool {
        self.from.minor != self.to.minor
    }
}

/// Returns the next step of a rolling change. Certificates and binaries reach all hosts before the first restart.
pub(crate) fn next(view: &View) -> PhaseResult {
    let version = view.desired.version;
    let candidates = candidates(view, Some(version));
    if let Some(refusal) = candidates.iter().find_map(|candidate| refuse_version(view, candidate)) {
        return Some(Next::Refuse(refusal));
    }
    if let Some(decision) = prepare(view, &candidates) {
        return Some(decision);
    }
    let hosts = view.seen();
    let lacking_release = names_of(&hosts, |facts| !facts.installed.contains(&version));
    if !lacking_release.is_empty() {
        return Some(Next::Act(Step::InstallRelease { hosts: lacking_release, version }));
    }
    if let Some(decision) = roll_first(view, &candidates) {
        return Some(decision);
    }
    let edited = names_of(&hosts, |facts| !is_spec(facts.on_disk, version));
    if !edited.is_empty() {
        return Some(Next::Act(Step::Rewrite { hosts: edited }));
    }
    if let Some(decision) = downgrade::finish(view) {
        return Some(decision);
    }
    let unreachable: Vec<_> = view
        .member_views
        .iter()
        .filter(|member_view| member_view.facts.is_none() && is_behind(view, member_view))
        .map(|member_view| member_view.name.clone())
        .collect();
    (!unreachable.is_empty()).then_some(Next::Refuse(Refusal::Unreachable(unreachable)))
}

/// Returns the next step that rolls out only the settings. Each member keeps its current version, which is already installed.
pub(crate) fn settings(view: &View) -> PhaseResult {
    let candidates = candidates(view, None);
    for candidate in &candidates {
        let unknown_arguments = view.desired.arguments.unknown_to(candidate.from.minor);
        if let Some((at, error)) = unknown_arguments.into_iter().next() {
            return Some(Next::Refuse(Refusal::Argument {
                subject: Subject::ExtraArgs(at),
                error,
            }));
        }
    }
    prepare(view, &candidates).or_else(|| roll_first(view, &candidates))
}

/// Returns the next step that rolls out the settings, if they must not wait for the changes of the membership.
///
/// An undo adds and removes no member. A member that has joined with the settings of an interrupted apply is corrected before the
/// cluster relies on it. And the only member that stays gets new settings while the leaving ones can still serve.
pub(crate) fn before_membership(view: &View) -> PhaseResult {
    let voters = view.cluster.voters();
    let shrinks_to_one =
        view.desired.members.len() == 1 && 1 < voters && view.cluster.healthy() == voters;
    let candidates = candidates(view, None);
    // One of two members cannot move to another address, so a move follows the changes of the membership.
    if candidates.iter().any(|it| !it.member.peer_urls.contains(&view.url(it.member_view))) {
        return None;
    }
    let has_outdated_newcomer = candidates.iter().any(Candidate::is_new);
    if !(view.observed.done.has_failed_trial || has_outdated_newcomer || shrinks_to_one) {
        return None;
    }
    // A refusal may no longer hold after the changes of the membership.
    settings(view).filter(|next| matches!(next, Next::Act(_)))
}

/// Returns the running members whose settings, peer URL or version must change. Without a `target`, each member keeps its version.
fn candidates<'a>(view: &'a View<'a>, target: Option<Version>) -> Vec<Candidate<'a>> {
    let candidate = |member_view: &'a MemberView<'a>| {
        let member = member_view.member?;
        let running = member_view.facts?.running?;
        let from = running.version;
        let to = target.unwrap_or(from);
        let is_moved = !member.peer_urls.contains(&view.url(member_view));
        (!running.is_spec(to) || is_moved).then_some(Candidate { member_view, member, from, to })
    };
    view.member_views.iter().filter_map(candidate).collect()
}

/// Returns a refusal if the change of the version is unsupported, or changes the minor version while a voter is unhealthy.
fn refuse_version(view: &View, candidate: &Candidate) -> Option<Refusal> {
    if candidate.from == candidate.to {
        return None;
    }
    if let Err(error) = candidate.from.check_change(candidate.to) {
        return Some(Refusal::Version(error));
    }
    let unhealthy = view.unhealthy();
    (candidate.changes_minor() && !unhealthy.is_empty()).then_some(Refusal::Unhealthy(unhealthy))
}

/// Checks the candidates' memory and reissues certificates with outdated names, before any member restarts.
fn prepare(view: &View, candidates: &[Candidate]) -> PhaseResult {
    let changing: Vec<_> =
        candidates.iter().filter_map(|candidate| candidate.member_view.seen()).collect();
    if let Some(refusal) = too_small(&changing, view.desired) {
        return Some(Next::Refuse(refusal));
    }
    let hosts = names_of(&view.seen(), |facts| facts.certificates == Certificates::OtherNames);
    (!hosts.is_empty()).then_some(Next::Act(Step::IssueCertificates { hosts }))
}

/// Returns the next step for the first candidate. New members come first, and followers before the leader. A member whose new address
/// is still in use comes last.
fn roll_first(view: &View, candidates: &[Candidate]) -> PhaseResult {
    let first = candidates.iter().min_by_key(|candidate| {
        let is_address_taken = view.taken_by(candidate.member_view).is_some();
        (is_address_taken, !candidate.is_new(), candidate.member.is_leader())
    })?;
    if let Some(other) = view.taken_by(first.member_view) {
        let name = first.member_view.name.clone();
        return Some(Next::Refuse(Refusal::AddressTaken { name, other: other.label() }));
    }
    prepare_minor_change(view, first, candidates).or_else(|| Some(restart(view, first)))
}

/// Returns the next of the steps that must precede a restart with another minor version.
fn prepare_minor_change(view: &View, first: &Candidate, all: &[Candidate]) -> PhaseResult {
    let needs_snapshot = all.iter().any(Candidate::changes_minor) && !view.observed.done.snapshot;
    // A snapshot that is taken during a downgrade cannot be restored, and would displace the one from before it.
    if needs_snapshot && view.cluster.downgrade().is_none() {
        let from = view.helper(first.member.id).map_or(first.member_view.name, |(name, _)| name);
        return Some(Next::Act(view.snapshot(from)));
    }
    if let Some(step) = force_raft_snapshot(view, all) {
        return Some(Next::Act(step));
    }
    if all.iter().any(|candidate| candidate.to.minor < candidate.from.minor) {
        return downgrade::prepare(view, first.to.minor);
    }
    None
}

/// Returns the next step towards restarting a member, if the cluster tolerates that. A leader transfers leadership first.
fn restart(view: &View, candidate: &Candidate) -> Next<Step, Refusal> {
    let Candidate { member_view, member, to: version, .. } = *candidate;
    let cluster = view.cluster;
    // A cluster of one or two loses its quorum during any restart. Require all members to be healthy, so that the pause is short.
    let accepts_pause = cluster.voters() <= 2 && cluster.healthy() == cluster.voters();
    if !accepts_pause && !cluster.tolerates_loss_of(member) {
        return Next::Refuse(Refusal::WouldLoseQuorum {
            without: member.label(),
            healthy: cluster.healthy() - 1,
            voters: cluster.voters(),
        });
    }
    if member.is_leader()
        && let Some((key, successor)) = view.next_leader(member.id)
    {
        return Next::Act(Step::MoveLeader {
            from: member.label(),
            to: key.clone(),
            member: successor.id,
        });
    }
    let host = member_view.name.clone();
    let peer_url = view.url(member_view);
    if !member.peer_urls.contains(&peer_url) {
        // If the run were interrupted after the update, the next run could not read the member list to find this member.
        if cluster.voters() == 2 {
            return Next::Refuse(Refusal::OneOfTwoMoves(host));
        }
        return Next::Act(Step::UpdatePeerUrl { host, member: member.id, peer_url });
    }
    Next::Act(Step::Reconfigure { host, version })
}

/// Returns a step that forces a Raft snapshot before an upgrade to 3.7, once per run.
///
/// etcd 3.7 exits on the log entries that 3.5 members wrote when they joined: `applyEntryNormal` in `server/etcdserver/server.go` no
/// longer handles v2 requests. A 3.6 member that took a snapshot after the last 3.5 member was gone starts from that snapshot and skips
/// the earlier entries.
fn force_raft_snapshot(view: &View, all: &[Candidate]) -> Option<Step> {
    if view.observed.done.forced_raft_snapshot {
        return None;
    }
    let hosts: Vec<_> = all
        .iter()
        .filter(|candidate| candidate.from.minor < READS_NO_V2 && READS_NO_V2 <= candidate.to.minor)
        .map(|candidate| candidate.member_view.name.clone())
        .collect();
    (!hosts.is_empty()).then_some(Step::ForceRaftSnapshot { hosts, version: view.desired.version })
}

/// Returns true unless this unreachable host matched the spec when it was last observed.
fn is_behind(view: &View, member_view: &MemberView) -> bool {
    let last = match view.observed.hosts.get(member_view.name) {
        Some(Host::Unreachable { last }) => *last,
        _ => None,
    };
    !is_spec(last, view.desired.version)
}
