//! Choice of the next backup step from the observed state.

use std::collections::BTreeMap;

use super::{Agent, Facts, Leave, Observed, Refusal, Step};
use crate::Next;
use crate::host::{MachineId, Owner};
use crate::name::{Name, OnDestroy};

/// The facts of each host, or `None` for a host that did not answer.
type Hosts = BTreeMap<Name, Option<Facts>>;

/// A host that answered.
struct SeenHost<'a> {
    name: &'a Name,
    facts: &'a Facts,
}

/// Returns the next step towards a backup that runs on all configured hosts and on no others.
///
/// # Guarantees
/// - Nothing is created, overwritten or removed on a host that did not answer or that another resource owns.
/// - A service starts only after its files are completely written. A requested snapshot is taken before the service starts, so that the
///   apply reveals settings that do not work. It is also taken before a former host loses its service.
/// - Agents are updated one host at a time, and only while all previously updated services run. While one service restarts, the others
///   take any snapshot that is due.
/// - A failed drill is repeated last, so that a drill that keeps failing delays no other change on the hosts. A host that cannot take a
///   snapshot keeps its failed drill.
/// - A host in the desired state is not touched. When all hosts are in that state, the planner is done.
pub fn next(observed: &Observed) -> Next<Step, Refusal> {
    if let Some(refusal) = refuse(observed) {
        return Next::Refuse(refusal);
    }
    let hosts = &observed.hosts;
    if let Some(unowned) = names_where(hosts, |facts| facts.owner == Owner::Unowned) {
        return Next::Act(Step::TakeOwnership(unowned));
    }
    if let Some(unwritten) = names_where(hosts, |facts| !facts.is_written) {
        return Next::Act(Step::Write(unwritten));
    }
    if observed.needs_snapshot {
        return take(observed);
    }
    if let Some(stopped) = names_where(hosts, |facts| !facts.runs && facts.agent == Agent::Current)
    {
        return Next::Act(Step::Start(stopped));
    }
    if let Some(outdated) = seen(hosts).find(|host| host.facts.agent == Agent::Outdated) {
        return Next::Act(Step::UpdateAgent(outdated.name.clone()));
    }
    if let Some(step) = decommission(observed) {
        return Next::Act(step);
    }
    let to_repeat = seen(hosts)
        .find(|host| observed.drills.failed.contains(host.name) && host.facts.can_take_snapshot());
    if let Some(host) = to_repeat {
        return Next::Act(Step::Drill { host: host.name.clone(), has_failed: true });
    }
    if observed.drills.is_requested {
        return take(observed);
    }
    match names_where(hosts, |facts| facts.owner != Owner::Ours { is_current: true }) {
        Some(unrecorded) => Next::Act(Step::Record(unrecorded)),
        None => Next::Done,
    }
}

/// Removes the backup from former hosts. A purge deletes only snapshots of which the other hosts have their own.
fn decommission(observed: &Observed) -> Option<Step> {
    let has_copies = |facts: &Facts| {
        facts.owner.is_us() && facts.keeps_own_snapshots && facts.directory_fault.is_none()
    };
    if observed.on_destroy == OnDestroy::Purge
        && let Some(hosts) = names_where(&observed.former, has_copies)
    {
        return Some(Step::Decommission { hosts, purges: true });
    }
    let hosts = names_where(&observed.former, |facts| facts.owner.is_us())?;
    Some(Step::Decommission { hosts, purges: false })
}

/// Chooses the hosts for the requested snapshot or drill, among those whose member is running and whose snapshot directory can be used.
/// Hosts that keep their own snapshots all take one, so that it survives the loss of any of them.
fn take(observed: &Observed) -> Next<Step, Refusal> {
    let needs_own = |facts: &Facts| facts.can_take_snapshot() && facts.keeps_own_snapshots;
    let hosts = names_where(&observed.hosts, needs_own).unwrap_or_default();
    if observed.needs_snapshot && 1 < hosts.len() {
        return Next::Act(Step::Take(hosts));
    }
    let members = || seen(&observed.hosts).filter(|host| host.facts.has_member);
    if let Some(member) = members().find(|host| host.facts.can_take_snapshot()) {
        let host = member.name.clone();
        if observed.drills.is_requested {
            let has_failed = observed.drills.failed.contains(&host);
            return Next::Act(Step::Drill { host, has_failed });
        }
        return Next::Act(Step::Take(vec![host]));
    }
    let directory_fault = members().find_map(|host| {
        let fault = host.facts.directory_fault.clone()?;
        Some(Refusal::UnusableDirectory { name: host.name.clone(), fault })
    });
    Next::Refuse(directory_fault.unwrap_or(Refusal::NoMember))
}

/// Returns the next step towards removing the backup from all hosts.
///
/// # Guarantees
/// - Nothing is stopped while a host is unreachable and not declared lost, because that host would keep taking snapshots.
/// - The planner is done only when every host that is not lost reports no trace of the backup. Anything that another resource owns
///   stays.
pub fn leave(spec: &Leave, observed: &Observed) -> Next<Step, Refusal> {
    let awaited: Vec<_> = unreachable(&observed.hosts)
        .chain(unreachable(&observed.former))
        .filter(|name| !spec.lost_hosts.contains(*name))
        .cloned()
        .collect();
    if !awaited.is_empty() {
        let lost_hosts = spec.lost_hosts.iter().chain(&awaited).cloned().collect();
        return Next::Refuse(Refusal::UnreachableAtDestroy { hosts: awaited, lost_hosts });
    }
    let ours: Vec<_> = seen(&observed.hosts)
        .chain(seen(&observed.former))
        .filter(|host| host.facts.owner.is_us())
        .map(|host| host.name.clone())
        .collect();
    if ours.is_empty() {
        return Next::Done;
    }
    Next::Act(Step::Destroy { hosts: ours, purges: spec.on_destroy == OnDestroy::Purge })
}

/// Applies the expected effect of a step to `observed`.
pub fn predict(observed: &mut Observed, step: &Step) {
    match step {
        Step::TakeOwnership(names) => {
            update(&mut observed.hosts, names, |facts| facts.owner = Owner::Unfinished);
        }
        Step::Write(names) => update(&mut observed.hosts, names, |facts| {
            facts.is_written = true;
            facts.runs = false;
        }),
        Step::Take(_) => observed.needs_snapshot = false,
        Step::Drill { host, .. } => {
            observed.needs_snapshot = false;
            observed.drills.is_requested = false;
            observed.drills.failed.remove(host);
        }
        Step::UpdateAgent(name) => {
            update(&mut observed.hosts, std::slice::from_ref(name), |facts| {
                facts.agent = Agent::Current;
                facts.runs = true;
            });
        }
        Step::Start(names) => update(&mut observed.hosts, names, |facts| facts.runs = true),
        Step::Record(names) => {
            update(&mut observed.hosts, names, |facts| {
                facts.owner = Owner::Ours { is_current: true }
            });
        }
        Step::Decommission { hosts, .. } => update(&mut observed.former, hosts, remove_backup),
        Step::Destroy { hosts, .. } => {
            update(&mut observed.hosts, hosts, remove_backup);
            update(&mut observed.former, hosts, remove_backup);
        }
    }
}

/// Changes the facts of the named hosts that answered.
fn update(hosts: &mut Hosts, names: &[Name], change: fn(&mut Facts)) {
    for name in names {
        if let Some(Some(facts)) = hosts.get_mut(name) {
            change(facts);
        }
    }
}

fn remove_backup(facts: &mut Facts) {
    facts.owner = Owner::Unowned;
    facts.is_written = false;
    facts.runs = false;
}

/// Returns the first reason why no host may be changed.
fn refuse(observed: &Observed) -> Option<Refusal> {
    let mut machines: BTreeMap<&MachineId, &Name> = BTreeMap::new();
    for SeenHost { name, facts } in seen(&observed.hosts) {
        if let Some(refusal) = refuse_foreign(name, facts) {
            return Some(refusal);
        }
        if let Some(other) = machines.insert(&facts.machine, name) {
            return Some(Refusal::SameMachine { name: name.clone(), other: other.clone() });
        }
    }
    let unobserved: Vec<_> = unreachable(&observed.hosts).cloned().collect();
    (!observed.is_known && !unobserved.is_empty()).then_some(Refusal::StateUnknown(unobserved))
}

/// Refuses a host whose backup or files this resource must not overwrite.
fn refuse_foreign(name: &Name, facts: &Facts) -> Option<Refusal> {
    let name = name.clone();
    match &facts.owner {
        Owner::Foreign(owner) => Some(Refusal::Foreign { name, owner: owner.clone() }),
        Owner::Newer(format) => Some(Refusal::Newer { name, format: *format }),
        Owner::Unowned => facts.foreign.clone().map(|path| Refusal::ForeignFile { name, path }),
        Owner::Unfinished | Owner::Ours { .. } => None,
    }
}

fn seen(hosts: &Hosts) -> impl Iterator<Item = SeenHost<'_>> {
    hosts.iter().filter_map(|(name, facts)| Some(SeenHost { name, facts: facts.as_ref()? }))
}

fn unreachable(hosts: &Hosts) -> impl Iterator<Item = &Name> {
    hosts.iter().filter(|(_, facts)| facts.is_none()).map(|(name, _)| name)
}

/// Returns the names of the hosts that answered and match, or `None` if there are none.
fn names_where(hosts: &Hosts, matches: fn(&Facts) -> bool) -> Option<Vec<Name>> {
    let names: Vec<_> =
        seen(hosts).filter(|host| matches(host.facts)).map(|host| host.name.clone()).collect();
    (!names.is_empty()).then_some(names)
}

#[cfg(test)]
mod tests {
    use formats::backup::DirectoryFault;
    use proptest::prelude::*;

    use super::*;
    use crate::backup::Drills;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn facts(machine: &str, owner: Owner) -> Facts {
        let is_there = owner.is_us();
        Facts {
            machine: MachineId(machine.to_owned()),
            owner,
            foreign: None,
            is_written: is_there,
            agent: Agent::Current,
            runs: is_there,
            has_member: true,
            keeps_own_snapshots: false,
            directory_fault: None,
        }
    }

    fn observed(hosts: &[(&str, Option<Facts>)]) -> Observed {
        Observed {
            hosts: hosts.iter().map(|(key, it)| (name(key), it.clone())).collect(),
            former: BTreeMap::new(),
            is_known: true,
            needs_snapshot: false,
            on_destroy: OnDestroy::Keep,
            drills: Drills::default(),
        }
    }

    const OURS: Owner = Owner::Ours { is_current: true };

    /// Runs the planner to the end, and returns all steps and the outcome.
    fn steps_until_done(
        mut it: Observed,
        next: impl Fn(&Observed) -> Next<Step, Refusal>,
    ) -> Vec<String> {
        let mut reported = Vec::new();
        loop {
            match next(&it) {
                Next::Act(step) => {
                    reported.push(step.to_string());
                    predict(&mut it, &step);
                    assert!(reported.len() < 20, "{reported:?}");
                }
                Next::Done => return reported,
                Next::Wait(it) => reported.push(it),
                Next::Refuse(it) => {
                    reported.push(it.to_string());
                    return reported;
                }
            }
        }
    }

    #[test]
    fn plans_install_and_removal() {
        let unowned = |it: &str| Some(facts(it, Owner::Unowned));
        let mut new = observed(&[("a", unowned("1")), ("b", unowned("2"))]);
        (new.is_known, new.needs_snapshot) = (false, true);
        let all = [
            "write the backup's ownership record on a, b",
            "write the backup settings and unit on a, b",
            "take a snapshot on a",
            "start the backup service on a, b with the current settings",
            "record the applied configuration on a, b",
        ];
        assert_eq!(steps_until_done(new.clone(), next), all);

        new.hosts.insert(name("c"), None);
        assert_eq!(
            steps_until_done(new.clone(), next),
            [
                "the backup cannot be created while these hosts are unreachable: c. Make them reachable, and apply again"
            ]
        );
        // An existing backup continues without the unreachable host.
        let mut old = observed(&[("a", Some(facts("1", OURS))), ("c", None)]);
        assert_eq!(steps_until_done(old.clone(), next), [""; 0]);
        old.former.insert(name("b"), Some(facts("2", OURS)));
        old.former.insert(name("d"), None);
        assert_eq!(
            steps_until_done(old.clone(), next),
            [
                "remove the backup service from b: no longer in `cluster.hosts`. Snapshots on that disk stay there, out of reach of `snapshots` and `restore`; a remaining host has a newer one"
            ]
        );
        old.hosts.remove(&name("c"));
        old.former.remove(&name("d"));
        assert_eq!(
            steps_until_done(old, |it| leave(&spec(OnDestroy::Purge, ""), it)),
            [
                "remove the backup service from a, b and delete the snapshots: the backup is being destroyed"
            ]
        );
    }

    #[test]
    fn updates_one_agent_at_a_time() {
        let outdated = |it: &str| Some(Facts { agent: Agent::Outdated, ..facts(it, OURS) });
        let update = |host: &str| {
            format!("update and restart the backup agent on {host}: provider version changed")
        };
        let mut found =
            observed(&[("a", outdated("1")), ("b", Some(facts("2", OURS))), ("c", outdated("3"))]);
        assert_eq!(steps_until_done(found.clone(), next), [update("a"), update("c")]);

        // The updated service did not become ready, so no other host is updated until it runs.
        let updated = Facts { runs: false, ..facts("1", OURS) };
        found.hosts.insert(name("a"), Some(updated));
        assert_eq!(
            steps_until_done(found.clone(), next),
            ["start the backup service on a with the current settings".to_owned(), update("c")]
        );

        // Only the new agent reads the new settings, so each service restarts once.
        for facts in found.hosts.values_mut().flatten() {
            (facts.is_written, facts.runs, facts.agent) = (false, true, Agent::Outdated);
        }
        let all = ["write the backup settings and unit on a, b, c".to_owned()];
        let all = all.into_iter().chain(["a", "b", "c"].map(update)).collect::<Vec<_>>();
        assert_eq!(steps_until_done(found, next), all);
    }

    fn spec(on_destroy: OnDestroy, lost_hosts: &str) -> Leave {
        Leave { on_destroy, lost_hosts: lost_hosts.split_whitespace().map(name).collect() }
    }

    #[test]
    fn destroy_waits_for_all_but_lost_hosts() {
        let mut found = observed(&[("a", Some(facts("1", OURS))), ("b", None), ("c", None)]);
        found.former.insert(name("d"), None);
        let reported = |lost_hosts| {
            steps_until_done(found.clone(), |it| leave(&spec(OnDestroy::Keep, lost_hosts), it))
        };
        let [printed] = &reported("b")[..] else { panic!("something was done") };
        assert!(
            printed.starts_with(
                "these hosts are unreachable, and would continue taking snapshots: c, d."
            ),
            "{printed}"
        );
        assert!(printed.contains("set `lost_hosts = [\"b\", \"c\", \"d\"]`, apply"), "{printed}");
        assert_eq!(
            reported("b c d"),
            [
                "remove the backup service from a and keep the snapshots: the backup is being destroyed"
            ]
        );
    }

    #[test]
    fn refuses_foreign_hosts() {
        let check = |change: fn(&mut Facts), expected: &str| {
            let mut found = facts("1", Owner::Unowned);
            change(&mut found);
            let other = Some(facts("2", OURS));
            assert_eq!(
                steps_until_done(observed(&[("a", Some(found)), ("b", other)]), next)[0],
                expected
            );
        };
        check(
            |it| it.owner = Owner::Foreign("the etcd_backup \"x\"".to_owned()),
            "a belongs to the etcd_backup \"x\". Import that backup, or choose another `name`",
        );
        check(
            |it| it.owner = Owner::Newer(9),
            "the backup's record on a has format 9, which this provider version cannot read. Use the provider version that wrote it, or a newer one",
        );
        check(
            |it| it.foreign = Some("/etc/x".to_owned()),
            "/etc/x already exists on a, and was not written by this provider. Move the file away",
        );
        check(
            |it| it.machine.0 = "2".to_owned(),
            "a and b are the same machine. Give each member of the etcd cluster its own machine",
        );
        let mut down = observed(&[("a", Some(facts("1", OURS)))]);
        down.needs_snapshot = true;
        down.hosts.values_mut().flatten().for_each(|it| it.has_member = false);
        let printed = "no snapshot can be taken: etcd is not running on any reachable host";
        assert_eq!(steps_until_done(down, next), [printed]);
    }

    #[test]
    fn takes_snapshot_where_disk_is_mounted() {
        let text = br#"{"mount":"/srv/etcd","device":"/dev/vdb"}"#;
        let unmounted = |machine: &str| {
            let directory_fault = DirectoryFault::unmounted("/srv/etcd", text, "/");
            Some(Facts { directory_fault, ..facts(machine, OURS) })
        };
        let mut found = observed(&[("a", unmounted("1")), ("b", Some(facts("2", OURS)))]);
        found.needs_snapshot = true;
        assert_eq!(steps_until_done(found.clone(), next), ["take a snapshot on b"]);
        found.hosts.insert(name("b"), unmounted("2"));
        let refused = "no snapshot can be taken on a: /srv/etcd is on /dev/vdb, which is not mounted at /srv/etcd. Mount the disk, or choose another `directory`";
        assert_eq!(steps_until_done(found, next), [refused]);
    }

    #[test]
    fn takes_snapshot_on_each_host_that_keeps_its_own() {
        let own = |it: &str| Some(Facts { keeps_own_snapshots: true, ..facts(it, OURS) });
        let mut found = observed(&[("a", own("1")), ("b", None), ("c", own("3"))]);
        found.needs_snapshot = true;
        assert_eq!(steps_until_done(found.clone(), next), ["take a snapshot on a, c"]);
        found.drills.is_requested = true;
        assert_eq!(
            steps_until_done(found, next),
            ["take a snapshot on a, c", "take a snapshot and run a restore drill on a"]
        );
    }

    #[test]
    fn purges_only_own_snapshots_of_former_host() {
        let mut found = observed(&[("a", Some(facts("1", OURS)))]);
        found.on_destroy = OnDestroy::Purge;
        found.needs_snapshot = true;
        found.former.insert(name("b"), Some(facts("2", OURS)));
        found
            .former
            .insert(name("c"), Some(Facts { keeps_own_snapshots: true, ..facts("3", OURS) }));
        assert_eq!(
            steps_until_done(found, next),
            [
                "take a snapshot on a",
                "remove the backup service from c and delete the snapshots there: no longer in `cluster.hosts`, and `on_destroy` is \"purge\"",
                "remove the backup service from b: no longer in `cluster.hosts`. Snapshots on that disk stay there, out of reach of `snapshots` and `restore`; a remaining host has a newer one",
            ]
        );
    }

    #[test]
    fn drills_first_snapshot() {
        let unowned = |it: &str| Some(facts(it, Owner::Unowned));
        let mut new = observed(&[("a", unowned("1")), ("b", unowned("2"))]);
        (new.is_known, new.needs_snapshot, new.drills.is_requested) = (false, true, true);
        let all = [
            "write the backup's ownership record on a, b",
            "write the backup settings and unit on a, b",
            "take a snapshot and run a restore drill on a",
            "start the backup service on a, b with the current settings",
            "record the applied configuration on a, b",
        ];
        assert_eq!(steps_until_done(new, next), all);
    }

    #[test]
    fn repeats_failed_drills_last() {
        let check = |change: fn(&mut Observed), expected: &[&str]| {
            let ours = |it: &str| Some(facts(it, OURS));
            let mut found = observed(&[("a", ours("1")), ("b", ours("2")), ("c", ours("3"))]);
            found.drills.failed = [name("b"), name("c")].into();
            change(&mut found);
            assert_eq!(steps_until_done(found, next), expected);
        };
        let on_b = "take a snapshot and run a restore drill on b: its last drill failed";
        let on_c = "take a snapshot and run a restore drill on c: its last drill failed";
        check(|_| {}, &[on_b, on_c]);
        // A repeated drill also serves as the requested one.
        check(|it| it.drills.is_requested = true, &[on_b, on_c]);
        check(|it| it.needs_snapshot = true, &["take a snapshot on a", on_b, on_c]);
        check(|it| drop(it.hosts.insert(name("b"), None)), &[on_c]);
        check(|it| it.hosts.values_mut().flatten().for_each(|it| it.has_member = false), &[]);
        check(
            |it| {
                it.hosts.insert(name("a"), Some(Facts { runs: false, ..facts("1", OURS) }));
                it.former.insert(name("d"), Some(facts("4", OURS)));
            },
            &[
                "start the backup service on a with the current settings",
                "remove the backup service from d: no longer in `cluster.hosts`. Snapshots on that disk stay there, out of reach of `snapshots` and `restore`; a remaining host has a newer one",
                on_b,
                on_c,
            ],
        );
        check(
            |it| it.drills = Drills { is_requested: true, ..Drills::default() },
            &["take a snapshot and run a restore drill on a"],
        );
    }

    proptest! {
        #[test]
        fn converges_without_unreachable_hosts(
            hosts in prop::collection::vec((0..5_u8, any::<[bool; 6]>()), 1..6), needs_snapshot: bool, needs_drill: bool,
        ) {
            let mut it = observed(&[]);
            (it.needs_snapshot, it.drills.is_requested) = (needs_snapshot, needs_drill);
            for (at, (owner, [is_written, runs, has_member, is_former, is_outdated, has_failed])) in hosts.iter().enumerate() {
                it.drills.failed.extend(has_failed.then(|| name(&format!("h{at}"))));
                let owners = [Owner::Unowned, Owner::Unfinished, OURS, Owner::Ours { is_current: false }];
                // The fifth case, which has no owner, is an unreachable host.
                let owner = owners.get(usize::from(*owner)).cloned();
                let agent = if *is_outdated { Agent::Outdated } else { Agent::Current };
                let found = owner.map(|owner| Facts {
                    agent, is_written: *is_written, runs: *runs, has_member: *has_member, ..facts(&at.to_string(), owner)
                });
                let map = if *is_former { &mut it.former } else { &mut it.hosts };
                map.insert(name(&format!("h{at}")), found);
            }
            let unreachable: Vec<_> = it.hosts.iter().chain(&it.former).filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect();
            for _ in 0..20 {
                match next(&it) {
                    Next::Act(step) => {
                        let touched = crate::Step::hosts(&step);
                        prop_assert!(unreachable.iter().all(|it| !touched.contains(&it.as_str())));
                        predict(&mut it, &step);
                    }
                    _ => return Ok(()),
                }
            }
            prop_assert!(false, "the planner does not finish");
        }
    }
}
