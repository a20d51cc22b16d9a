//! Table tests of the restore planner's refusals and of the order of its steps.

use std::collections::BTreeSet;

use crate::Next;
use crate::etcd::Desired;
use crate::etcd::observed::{Facts, Host};
use crate::etcd::restore::*;
use crate::etcd::tests::notation::{observe, want};

pub(crate) fn wanted() -> Wanted {
    Wanted {
        member: None,
        generation: 1,
        source: "the snapshot x".to_owned(),
        is_from_survivor: false,
        discards: true,
        clients_stopped: false,
        clone_of: None,
        control_planes: [].into(),
        resource: Some("7".to_owned()),
    }
}

pub(crate) fn observed(fleet: &str) -> Observed {
    let etcd = observe(&want("a b c", "3.6"), fleet).unwrap();
    let seen = etcd.hosts.iter().filter(|it| it.1.seen().is_some());
    let progress = seen.map(|(name, _)| (name.clone(), Progress::default())).collect();
    let (heard, clients) = (BTreeSet::new(), Clients::default());
    Observed { etcd, progress, found: None, heard, clients }
}

/// Returns all predicted steps, and a description of how the prediction ended.
pub(crate) fn steps(
    desired: &Desired,
    wanted: &Wanted,
    mut observed: Observed,
) -> (Vec<String>, String) {
    let mut steps = Vec::new();
    loop {
        match next(desired, wanted, &observed) {
            Next::Act(step) => {
                assert!(steps.len() < 30, "{steps:#?}");
                predict(desired, wanted, &mut observed, &step);
                steps.push(step.to_string());
            }
            Next::Done => return (steps, "done".to_owned()),
            Next::Wait(what) => return (steps, format!("waits for {what}")),
            Next::Refuse(refusal) => return (steps, refusal.to_string()),
        }
    }
}

#[test]
fn prepares_while_cluster_runs() {
    let desired = want("a b c", "3.6");
    let fleet = "a healthy leader, b healthy, c healthy";
    let (steps, end) = steps(&desired, &wanted(), observed(fleet));
    assert_eq!(
        steps,
        [
            "verify the snapshot x",
            "record the start of the restore on a, b, c",
            "copy the snapshot to b, c",
            "restore the snapshot on a, b, c, next to the current data",
            "stop etcd on a, b, c",
            "switch to the restored data on a, b, c, and keep the previous data next to it",
            "start etcd on a, b, c with the restored data",
            "record on a, b, c that the restore of generation 1 is complete",
        ]
    );
    assert_eq!(end, "done");
}

#[test]
fn prepares_rebuilt_hosts_first() {
    let desired = want("a b c", "3.6");
    let (steps, end) = steps(&desired, &wanted(), observed("a empty, b empty, c empty"));
    assert_eq!(
        steps[..5],
        [
            "verify the snapshot x",
            "record the start of the restore on a, b, c",
            "take ownership of a, b, c",
            "issue certificates for a, b, c",
            "install etcd 3.6.16 on a, b, c",
        ]
    );
    assert_eq!(end, "done");
}

#[test]
fn refuses_before_any_change() {
    let check = |fleet: &str, edit: &dyn Fn(&mut Wanted, &mut Observed), expected: &str| {
        let (mut wanted, mut observed) = (wanted(), observed(fleet));
        edit(&mut wanted, &mut observed);
        let (steps, end) = steps(&want("a b c", "3.6"), &wanted, observed);
        assert!(end.starts_with(expected), "{fleet}: {end}");
        assert!(steps.iter().all(|it| it.starts_with("verify ")), "{steps:?}");
    };
    let all = "a healthy leader, b healthy, c healthy";
    let same = |_: &mut Wanted, _: &mut Observed| ();
    check(all, &|it, _| it.discards = false, "the cluster has a quorum");
    check(
        "a healthy leader, b never seen, c healthy",
        &same,
        "b cannot be reached, and every member must receive the restored data",
    );
    check(
        "a healthy leader, b healthy, c healthy, d never seen",
        &same,
        "the restore must stop etcd on d, but cannot connect",
    );
    let used = |_: &mut Wanted, it: &mut Observed| {
        it.clients.unknown = BTreeSet::from(["k".to_owned()]);
    };
    check(all, &used, "the API servers of k use the cluster");
    let foreign = |_: &mut Wanted, observed: &mut Observed| {
        on(observed, "b", |it| it.owner = crate::etcd::Owner::Foreign("x".to_owned()));
    };
    check(all, &foreign, "b belongs to x");
    let of = |resource: &str, version: &str| {
        let (resource, version) = (resource.to_owned(), version.parse().ok());
        move |_: &mut Wanted, it: &mut Observed| {
            let (name, cluster) = ("s".to_owned(), "prod".to_owned());
            let (resource, origin_version) = (resource.clone(), version);
            let origin = Origin { name, cluster, resource, taken: 0, version: origin_version };
            let digest = String::new();
            it.found =
                Some(Found { digest, size: 1, revision: 1, origin: Some(origin), foreign: None });
        }
    };
    check(all, &of("8", "3.6.14"), "the snapshot s belongs to another cluster (name prod, id 8)");
    check(
        all,
        &of("7", "3.5.33"),
        "the snapshot s was taken with etcd 3.5.33, but `version` is 3.6.16",
    );
    check(all, &of("7", "?"), "the snapshot s was taken with an unknown version of etcd");
}

#[test]
fn checks_snapshot_without_manifest() {
    let check = |version: &str, minor: Option<u16>, unreadable: &[&str], expected: &str| {
        let mut observed = observed("a empty, b empty, c empty");
        let unreadable = unreadable.iter().map(|it| (*it).to_owned()).collect();
        let foreign = Some(Foreign { minor, unreadable });
        let digest = String::new();
        observed.found = Some(Found { digest, size: 1, revision: 1, origin: None, foreign });
        let (steps, end) = steps(&want("a b c", version), &wanted(), observed);
        assert!(end.contains(expected), "{version}, {minor:?}: {end}");
        assert_eq!(steps.is_empty(), expected != "done", "{steps:?}");
    };
    for minor in [None, Some(5), Some(6)] {
        check("3.6", minor, &[], "done");
    }
    check("3.5", Some(4), &[], "done");
    check("3.6", Some(7), &[], "set `version` to 3.7.1 or a later release of 3.7");
    check("3.7.1", Some(8), &[], "this provider does not support etcd 3.8");
    check("3.7.1", Some(5), &[], "set `version` to 3.5.33 or a later release of 3.5");
    check("3.6", Some(4), &[], "set `version` to 3.5.33 or a later release of 3.5");
    check("3.5", Some(3), &[], "upgrade the cluster that it came from to etcd 3.4");
    check("3.6", Some(6), &["3 with the aescbc key"], "(3 with the aescbc key)");
}

pub(crate) fn on(observed: &mut Observed, name: &str, edit: impl Fn(&mut Facts)) {
    let host = observed.etcd.hosts.get_mut(&name.parse().unwrap());
    if let Some(Host::Seen(facts)) = host {
        edit(facts);
    }
}

#[test]
fn accepts_lost_hosts() {
    let mut wanted = wanted();
    wanted.clients_stopped = true;
    let mut observed = observed("a healthy leader, b healthy, c healthy, d never seen");
    observed.clients.unknown = BTreeSet::from(["k".to_owned()]);
    let mut spec = crate::etcd::tests::notation::spec("a b c", "3.6");
    spec.lost_hosts = BTreeSet::from(["d".parse().unwrap()]);
    let (_, end) = steps(&Desired::new(spec).unwrap(), &wanted, observed);
    assert_eq!(end, "done");
}

#[test]
fn stops_clients_first() {
    let mut observed = observed("a healthy leader, b healthy, c healthy");
    observed.clients.up = BTreeSet::from(["k".to_owned()]);
    let (steps, _) = steps(&want("a b c", "3.6"), &wanted(), observed);
    let at = |step: &str| steps.iter().position(|it| it.starts_with(step)).unwrap();
    assert!(at("restore the snapshot") < at("stop the API servers of k"));
    assert!(at("stop the API servers of k") < at("stop etcd"));
    assert!(at("start etcd") < at("start the API servers of k again"));
}

#[test]
fn raises_revision() {
    assert_eq!(bump(1, 500, 600), BUMP + 100);
    assert_eq!(bump(1, 500, 0), BUMP);
    // The snapshot predates the last restore, and no host remembers the highest revision.
    assert_eq!(bump(2, 500, 0), 2 * BUMP);
    assert_eq!(bump(2, 500, 2 * BUMP), 3 * BUMP - 500);
    assert_eq!(bump(MAX_GENERATION, 1, 0), MAX_GENERATION * BUMP);
}

#[test]
fn reports_half_done_restore() {
    let begun = |generation| Begun {
        generation,
        source: String::new(),
        token: Token(String::new()),
        digest: String::new(),
        size: 0,
        bump: 0,
        cluster: ClusterId(0),
    };
    let at = |generation, begun_with, is_switched| Progress {
        generation,
        begun: Some(begun(begun_with)),
        is_switched,
        ..Progress::default()
    };
    let none = Progress::default();
    assert_eq!(unfinished_generation([none.clone()].iter()), None);
    assert_eq!(unfinished_generation([at(0, 1, false), none.clone()].iter()), None);
    assert_eq!(unfinished_generation([at(0, 1, true), none].iter()), Some(1));
    let done = Progress { generation: 1, ..Progress::default() };
    assert_eq!(unfinished_generation([at(0, 1, true), done].iter()), None);
}

/// A host whose journal lacks the current restore gets its own `Begin` step, even if the other hosts have it.
#[test]
fn updates_outdated_host() {
    let mut observed = observed("a healthy leader, b healthy, c healthy");
    let names: Vec<Name> = observed.progress.keys().cloned().collect();
    let begun = |token: &str| Begun {
        generation: 1,
        source: "the snapshot x".to_owned(),
        token: Token(token.to_owned()),
        digest: "d".to_owned(),
        size: 1,
        bump: BUMP,
        cluster: ClusterId(9),
    };
    let set = |observed: &mut Observed, at: usize, token: &str, has_file| {
        let progress = Progress { begun: Some(begun(token)), has_file, ..Progress::default() };
        observed.progress.insert(names[at].clone(), progress);
    };
    let planned = |observed: &Observed| next(&want("a b c", "3.6"), &wanted(), observed);
    set(&mut observed, 0, "1", false);
    set(&mut observed, 1, "1", false);
    set(&mut observed, 1, "1", true);
    // The source may have other data by now, so it is read again.
    assert!(matches!(planned(&observed), Next::Act(Step::Find { .. })));
    let found = |digest: &str| Found {
        digest: digest.to_owned(),
        size: 1,
        revision: 1,
        origin: None,
        foreign: None,
    };
    observed.found = Some(found("newer"));
    assert_eq!(planned(&observed), Next::Act(Step::Begin { hosts: names.clone(), like: None }));
    observed.found = Some(found("d"));
    let like = Some(begun("1"));
    let expected = Step::Begin { hosts: vec![names[2].clone()], like: like.clone() };
    assert_eq!(planned(&observed), Next::Act(expected));
    set(&mut observed, 2, "2", false);
    let expected = Step::Begin { hosts: vec![names[2].clone()], like };
    assert_eq!(planned(&observed), Next::Act(expected));
}

/// Restored data contains the member list, so members that were restored for different lists never form a cluster.
#[test]
fn begins_again_for_other_members() {
    let mut observed = observed("a healthy leader, b healthy, c healthy");
    let begun = Begun {
        generation: 1,
        source: wanted().source,
        token: Token("1".to_owned()),
        digest: "d".to_owned(),
        size: 1,
        bump: BUMP,
        cluster: ClusterId(9),
    };
    let prepared = Progress {
        begun: Some(begun),
        has_file: true,
        is_prepared: true,
        is_for_other_members: true,
        ..Progress::default()
    };
    let (desired, b) = (want("a b c", "3.6"), "b".parse::<Name>().unwrap());
    let from_start = steps(&desired, &wanted(), observed.clone());
    observed.progress.insert(b.clone(), prepared.clone());
    assert_eq!(steps(&desired, &wanted(), observed.clone()), from_start);

    observed.progress.insert(b, Progress { is_switched: true, ..prepared });
    on(&mut observed, "b", |it| it.data.as_mut().unwrap().cluster = ClusterId(9));
    assert_eq!(next(&desired, &wanted(), &observed), Next::Refuse(Refusal::OtherMembers(1)));
    let (again, end) = steps(&desired, &Wanted { generation: 2, ..wanted() }, observed);
    assert_eq!((again.len(), end.as_str()), (from_start.0.len(), "done"));
}
