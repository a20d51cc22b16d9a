//! Tests of the node pool planner: the cases in `cases/node_pool`, and randomly generated pools.

use std::collections::{BTreeMap, BTreeSet};

use testkit::{Rng, some_of};

use super::*;
use crate::Next;
use crate::cases::{self, Case, Words, apply};
use crate::control_plane::Version;
use crate::host::MachineId;
use crate::name::Name;

struct PoolCase {
    desired: Desired,
    observed: Observed,
    leaves: bool,
}

struct CaseHost {
    host: Facts,
    node: NodeFacts,
    answers: bool,
    is_replaced: bool,
}

const HOST: &Words<CaseHost> = &[
    ("healthy", |_| ()),
    ("outdated", |it| it.host.files = Files::Outdated),
    ("down", |it| (it.host.health, it.node.is_alive) = (Health::Down, false)),
    ("unreachable", |it| it.answers = false),
    ("replaced", |it| it.is_replaced = true),
    ("empty", |it| it.host = Facts::bare(it.host.machine.clone())),
    ("failed", |it| it.host.health = Health::Failed("it has crashed".to_owned())),
    ("draining", |it| it.node.cordon = Cordon::Draining),
    ("drained", |it| it.node.cordon = Cordon::Drained),
    ("swap", |it| it.host.obstacle = Some(Obstacle::Swap)),
    ("foreign", |it| it.node.is_ours = false),
    ("on the machine of a", |it| it.host.machine = MachineId("a".to_owned())),
];

const POOL: &Words<PoolCase> = &[
    ("two at once", |it| it.desired.max_unavailable = 2),
    ("destroyed", |it| it.leaves = true),
    ("b lost", |it| it.desired.lost.extend("b".parse())),
    ("one range left", |it| it.observed.cluster.as_mut().unwrap().free_ranges = 1),
];

impl Case for PoolCase {
    type Step = Step;
    type Refusal = Refusal;

    fn read(want: &str, have: &str) -> Result<Self, String> {
        let (names, more) = want.split_once(',').unwrap_or((want, ""));
        let (version, mut observed, mut nodes) =
            (Version::new(34, 4), Observed::default(), BTreeMap::new());
        for text in have.split(',') {
            let (key, words) =
                text.trim().split_once(' ').ok_or("a host needs a name and a state")?;
            let (name, machine): (Name, _) = (key.parse().unwrap(), MachineId(key.to_owned()));
            let (host, node) = (Facts::serving(machine.clone()), NodeFacts::new(Some(machine)));
            let mut it = CaseHost { host, node, answers: true, is_replaced: false };
            apply(words, HOST, &mut it, |_, _| false)?;
            if it.host.files != Files::Absent || !it.node.is_ours {
                nodes.insert(name.clone(), it.node);
            }
            let is_wanted = names.split(' ').any(|it| it == key);
            if is_wanted && it.is_replaced {
                observed
                    .hosts
                    .insert(name.clone(), Some(Facts::bare(MachineId(format!("new {key}")))));
            }
            let map = if is_wanted && !it.is_replaced {
                &mut observed.hosts
            } else {
                &mut observed.former
            };
            map.insert(name, it.answers.then_some(it.host));
        }
        observed.cluster =
            Some(Cluster { version, free_ranges: 100, objects: Progress::Done, nodes });
        let mut case = Self {
            desired: Desired { version, max_unavailable: 1, lost: BTreeSet::new() },
            observed,
            leaves: false,
        };
        apply(more, POOL, &mut case, |it, word| {
            word.parse().map(|version| it.desired.version = version).is_ok()
        })?;
        Ok(case)
    }

    fn next(&self) -> Next<Step, Refusal> {
        (if self.leaves { leave } else { next })(&self.desired, &self.observed)
    }

    fn predict(&mut self, step: &Step) {
        predict(&mut self.observed, step);
    }

    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

#[test]
fn decides_as_in_cases() {
    cases::check::<PoolCase>("node_pool");
}

/// Injects unreachable hosts, partly performed steps and further configuration changes. Once the faults stop, the run must converge.
#[test]
fn drains_no_more_than_max_unavailable() {
    for seed in 1..=some_of(10_000) {
        let mut rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let names = &["a", "b", "c", "d", "e", "f", "g"][..=rng.below(7)];
        let want: Vec<_> = names.iter().copied().filter(|_| !rng.one_in(4)).collect();
        let states = ["healthy", "outdated", "outdated down", "down", "replaced", "empty"];
        let have: Vec<_> =
            names.iter().map(|it| format!("{it} {}", states[rng.below(6)])).collect();
        let PoolCase { mut desired, observed: mut world, .. } =
            PoolCase::read(&want.join(" "), &have.join(",")).unwrap();
        desired.max_unavailable = 1 + rng.below(3);
        for round in 0..100 {
            let mut fails = |odds| round < 40 && rng.one_in(odds);
            for host in world
                .hosts
                .values_mut()
                .flatten()
                .filter(|it| it.files == Files::Current && fails(30))
            {
                host.files = Files::Outdated;
            }
            let mut seen = world.clone();
            seen.hosts
                .values_mut()
                .chain(seen.former.values_mut())
                .filter(|_| fails(6))
                .for_each(|it| *it = None);
            let Next::Act(mut step) = next(&desired, &seen) else { continue };
            for name in &step.nodes {
                let disrupts = match step.action {
                    Action::Start => world.hosts[name].as_ref().unwrap().files == Files::Outdated,
                    Action::Clean | Action::Delete => {
                        world.is_leaving(name) && world.node(name).unwrap().is_alive
                    }
                    _ => false,
                };
                assert!(!disrupts || world.cordon(name) == Cordon::Drained, "seed {seed}: {step}");
                if step.action == Action::Drain {
                    world.cluster.as_mut().unwrap().nodes.get_mut(name).unwrap().cordon =
                        Cordon::Draining;
                }
            }
            step.nodes.retain(|_| !fails(4));
            predict(&mut world, &step);
            let cordoned = world
                .cluster
                .as_ref()
                .unwrap()
                .nodes
                .values()
                .filter(|it| it.cordon != Cordon::None);
            assert!(cordoned.count() <= desired.max_unavailable, "seed {seed}: {step}");
        }
        assert_eq!(next(&desired, &world), Next::Done, "seed {seed}");
        assert!(
            world.seen().all(|it| *it.1 == Facts::serving(it.1.machine.clone())),
            "seed {seed}"
        );
        let wanted =
            world.seen().map(|it| (it.0.clone(), NodeFacts::new(Some(it.1.machine.clone()))));
        assert_eq!(world.cluster.as_ref().unwrap().nodes, wanted.collect(), "seed {seed}");
    }
}

#[test]
fn names_reason_for_each_node() {
    let case = PoolCase::read("a, two at once", "a outdated, b healthy").unwrap();
    let Next::Act(step) = case.next() else { panic!("no step") };
    assert_eq!(
        step.to_string(),
        "drain a, b: kubelet or containerd version or configuration changed (a); removed from `nodes` (b)"
    );
}

#[test]
fn takes_steps_by_batch() {
    let steps = |count: usize, state: &str| {
        let names: Vec<_> = (0..count).map(|it| format!("n{it}")).collect();
        let have: Vec<_> = names.iter().map(|it| format!("{it} {state}")).collect();
        let mut case =
            PoolCase::read(&format!("{}, two at once", names.join(" ")), &have.join(",")).unwrap();
        let mut steps = 0;
        while let Next::Act(step) = case.next() {
            case.predict(&step);
            steps += 1;
        }
        steps
    };
    assert_eq!([steps(3, "empty"), steps(20, "empty")], [5, 5]);
    assert_eq!([steps(2, "outdated"), steps(20, "outdated")], [3, 30]);
}
