//! Rolling changes of version, settings, name and address: one member at a time, with the leader last.

use super::bootstrap::{is_spec, names_of, too_small};
use super::downgrade;
use super::next::PhaseResult;
use super::observed::{Certificates, Member};
use super::refusal::Refusal;
use super::steps::Step;
use super::subject::Subject;
use super::version::Version;
use super::view::{MemberView, View};
use crate::Next;

/// The first minor version that cannot read v2 requests in the Raft log.
const READS_NO_V2: u16 = 7;

/// A member to change.
struct Candidate<'a> {
    member_view: &'a MemberView<'a>,
    member: &'a Member,
    runs: Version,
    to: Version,
}

/// Returns the next step of a rolling change. Certificates and binaries reach all hosts before the first restart.
pub(super) fn next(view: &View) -> PhaseResult {
    let version = view.desired.version;
    let candidates: Vec<_> =
        view.member_views.iter().filter_map(|it| candidate(view, it, |_| version)).collect();
    if let Some(refusal) = candidates.iter().find_map(|it| refuse(view, it)) {
        return Some(Next::Refuse(refusal));
    }
    if let Some(decision) = prepare(view, &candidates) {
        return Some(decision);
    }
    let hosts: Vec<_> =
        view.member_views.iter().filter_map(|it| Some((it.name, it.facts?))).collect();
    let lacking_release = names_of(&hosts, |it| !it.installed.contains(&version));
    if !lacking_release.is_empty() {
        return Some(Next::Act(Step::InstallRelease { hosts: lacking_release, version }));
    }
    if let Some(decision) = roll_first(view, &candidates) {
        return Some(decision);
    }
    let edited = names_of(&hosts, |it| !is_spec(it.on_disk, version));
    if !edited.is_empty() {
        return Some(Next::Act(Step::Rewrite { hosts: edited }));
    }
    if let Some(decision) = downgrade::finish(view) {
        return Some(decision);
    }
    let unreachable =
        view.member_views.iter().filter(|it| it.facts.is_none() && is_behind(view, it));
    let unreachable: Vec<_> = unreachable.map(|it| it.name.clone()).collect();
    (!unreachable.is_empty()).then_some(Next::Refuse(Refusal::Unreachable(unreachable)))
}

/// Returns the next step that rolls out only the settings. Each member keeps its current version, which is already installed.
pub(super) fn settings(view: &View) -> PhaseResult {
    let candidates: Vec<_> =
        view.member_views.iter().filter_map(|it| candidate(view, it, |runs| runs)).collect();
    let unknown = candidates.iter().find_map(|it| {
        let (at, error) = view.desired.arguments.unknown_to(it.runs.minor).into_iter().next()?;
        Some(Refusal::Argument { subject: Subject::ExtraArgs(at), error })
    });
    if let Some(refusal) = unknown {
        return Some(Next::Refuse(refusal));
    }
    prepare(view, &candidates).or_else(|| roll_first(view, &candidates))
}

/// Checks the candidates' memory and reissues certificates with outdated names, before any member restarts.
fn prepare(view: &View, candidates: &[Candidate]) -> PhaseResult {
    let changing: Vec<_> = candidates
        .iter()
        .filter_map(|it| Some((it.member_view.name, it.member_view.facts?)))
        .collect();
    if let Some(refusal) = too_small(&changing, view.desired) {
        return Some(Next::Refuse(refusal));
    }
    let hosts: Vec<_> =
        view.member_views.iter().filter_map(|it| Some((it.name, it.facts?))).collect();
    let others = names_of(&hosts, |it| it.certificates == Certificates::OtherNames);
    (!others.is_empty()).then_some(Next::Act(Step::IssueCertificates { hosts: others }))
}

fn roll_first(view: &View, candidates: &[Candidate]) -> PhaseResult {
    let order = |it: &&Candidate| (view.taken_by(it.member_view).is_some(), it.member.is_leader());
    let first = candidates.iter().min_by_key(order)?;
    Some(roll(view, first, candidates))
}

/// Returns the member as a candidate if its settings, peer URL or version must change. `to` maps its running version to the target.
fn candidate<'a>(
    view: &'a View<'a>,
    member_view: &'a MemberView<'a>,
    to: impl Fn(Version) -> Version,
) -> Option<Candidate<'a>> {
    let (facts, member) = (member_view.facts?, member_view.member?);
    let running = facts.running?;
    let (runs, to) = (running.version, to(running.version));
    let is_moved = !member.peer_urls.contains(&view.url(member_view));
    (!running.is_spec(to) || is_moved).then_some(Candidate { member_view, member, runs, to })
}

/// Returns a refusal if the change of the version is unsupported, or changes the minor version while a voter is unhealthy.
fn refuse(view: &View, candidate: &Candidate) -> Option<Refusal> {
    let (from, to) = (candidate.runs, candidate.to);
    if from == to {
        return None;
    }
    if let Err(error) = from.check_change(to) {
        return Some(Refusal::Version(error));
    }
    let unhealthy = view.unhealthy();
    (from.minor != to.minor && !unhealthy.is_empty()).then_some(Refusal::Unhealthy(unhealthy))
}

fn roll(view: &View, candidate: &Candidate, all: &[Candidate]) -> Next<Step, Refusal> {
    let Candidate { member_view, member, to: version, .. } = *candidate;
    let cluster = view.cluster;
    if let Some(other) = view.taken_by(member_view) {
        let (name, other) = (member_view.name.clone(), other.label());
        return Next::Refuse(Refusal::AddressTaken { name, other });
    }
    let is_minor = all.iter().any(|it| it.runs.minor != it.to.minor);
    // A snapshot that is taken during a downgrade cannot be restored, and would displace the one from before it.
    if is_minor && !view.observed.done.snapshot && cluster.downgrade().is_none() {
        let from = view.helper(member.id).map_or(member_view.name, |(name, _)| name);
        return Next::Act(view.snapshot(from));
    }
    if let Some(step) = force_raft_snapshot(view, all) {
        return Next::Act(step);
    }
    let goes_back = all.iter().any(|it| it.to.minor < it.runs.minor);
    if let Some(decision) = downgrade::prepare(view, version.minor).filter(|_| goes_back) {
        return decision;
    }
    // A cluster of one or two loses its quorum during any restart. Require all members to be healthy, so that the pause is short.
    let is_small = cluster.voters() <= 2 && cluster.healthy() == cluster.voters();
    if !is_small && !cluster.tolerates_loss_of(member) {
        let (healthy, voters) = (cluster.healthy() - 1, cluster.voters());
        return Next::Refuse(Refusal::WouldLoseQuorum { without: member.label(), healthy, voters });
    }
    if let Some((to, helper)) = view.next_leader(member.id)
        && member.is_leader()
    {
        let (from, to) = (member.label(), to.clone());
        return Next::Act(Step::MoveLeader { from, to, member: helper.id });
    }
    let (host, peer_url) = (member_view.name.clone(), view.url(member_view));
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
    let version = view.desired.version;
    let may_hold_them =
        all.iter().filter(|it| it.runs.minor < READS_NO_V2 && READS_NO_V2 <= it.to.minor);
    let hosts: Vec<_> = may_hold_them.map(|it| it.member_view.name.clone()).collect();
    (!hosts.is_empty() && !view.observed.done.forced_raft_snapshot)
        .then_some(Step::ForceRaftSnapshot { hosts, version })
}

/// Returns true unless this unreachable host matched the spec when it was last observed.
fn is_behind(view: &View, member_view: &MemberView) -> bool {
    let last = match view.observed.hosts.get(member_view.name) {
        Some(super::observed::Host::Unreachable { last }) => *last,
        _ => None,
    };
    !is_spec(last, view.desired.version)
}
