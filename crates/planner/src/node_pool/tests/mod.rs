//! Tests of the node pool planner: the cases in `cases/node_pool`.

mod simulate;

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::Next;
use crate::control_plane::Version;
use crate::host::{MachineId, Owner};
use crate::name::Name;
use crate::tests::cases::{self, Case, Words, apply};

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
    /// True if an empty host has a Node object.
    has_node: bool,
}

fn no_image(pool_runs_pods: bool) -> Sandbox {
    Sandbox::NoImage { error: "no pause image".to_owned(), pool_runs_pods }
}

const HOST: &Words<CaseHost> = &[
    ("healthy", |_| ()),
    ("outdated", |it| it.host.files = Files::Outdated),
    ("down", |it| (it.host.health, it.node.is_alive) = (Health::Down, false)),
    ("unreachable", |it| it.answers = false),
    ("replaced", |it| it.is_replaced = true),
    ("empty", |it| it.host = Facts::bare(it.host.machine.clone())),
    ("failed", |it| it.host.health = Health::Failed("it has crashed".to_owned())),
    ("stopped", |it| (it.host.health, it.host.is_stopped) = (Health::Down, true)),
    ("corrected", |it| it.host.needs_rewrite = true),
    ("at the old endpoint", |it| it.host.needs_switch = true),
    ("new", |it| it.host.owner = Owner::Unfinished),
    ("reinstalled", |it| (it.host, it.has_node) = (Facts::bare(it.host.machine.clone()), true)),
    ("another provider ID", |it| it.node.other_provider_id = Some("hcloud://1".to_owned())),
    ("a broken runtime", |it| it.host.sandbox = Sandbox::Failed("no shim".to_owned())),
    ("a missing image", |it| it.host.sandbox = no_image(true)),
    ("no images yet", |it| it.host.sandbox = no_image(false)),
    ("draining", |it| it.node.cordon = Cordon::Draining),
    ("drained", |it| it.node.cordon = Cordon::Drained),
    ("swap", |it| it.host.obstacle = Some(Obstacle::Swap)),
    ("foreign", |it| it.node.is_ours = false),
    ("on the machine of a", |it| it.host.machine = MachineId("a".to_owned())),
];

const POOL: &Words<PoolCase> = &[
    ("two at once", |it| it.desired.max_unavailable = 2),
    ("destroyed", |it| it.leaves = true),
    ("drains", |it| it.desired.drains_on_destroy = true),
    ("no API", |it| it.observed.cluster = None),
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
            let mut it =
                CaseHost { host, node, answers: true, is_replaced: false, has_node: false };
            apply(words, HOST, &mut it, |_, _| false)?;
            if it.host.files != Files::Absent || !it.node.is_ours || it.has_node {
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
        observed.cluster = Some(Cluster {
            version,
            emulated: None,
            free_ranges: 100,
            objects: Progress::Done,
            nodes,
        });
        let mut case = Self {
            desired: Desired {
                version,
                max_unavailable: 1,
                lost: BTreeSet::new(),
                drains_on_destroy: false,
            },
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
    assert_eq!([steps(2, "outdated"), steps(20, "outdated")], [4, 40]);
}
