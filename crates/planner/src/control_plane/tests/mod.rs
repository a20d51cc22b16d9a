//! Tests of the planner's decisions: the cases in `cases/control_plane`, and properties that their text does not show.

pub(super) mod notation;
mod simulate;

use self::notation::{KubernetesCase, observe, spec};
use super::{Desired, Warning, warnings};
use crate::tests::cases::{self, Case as _};
use crate::{Kind, Next, Step as _};

#[test]
fn decides_as_in_cases() {
    cases::check::<KubernetesCase>("control_plane");
}

#[test]
fn marks_only_removal_destructive() {
    for (want, have, kind, host) in [
        ("a", "a healthy leader, b healthy", Kind::Remove, "b"),
        ("a", "a healthy leader, b healthy unfinished", Kind::Prepare, "b"),
        ("a b", "a healthy leader, b API server stopped", Kind::Restart, "b"),
        ("a b", "a healthy leader, b healthy with due certificates", Kind::Prepare, "b"),
        ("a, destroyed", "a healthy leader", Kind::MoveAside, "a"),
    ] {
        let Next::Act(step) = KubernetesCase::read(want, have).unwrap().next() else {
            panic!("{have}")
        };
        assert_eq!((step.kind(), step.hosts()), (kind, vec![host]), "{have}");
    }
}

#[test]
fn warns_of_closed_paths_at_plan_time() {
    let mut spec = spec("a", "1.34");
    spec.anonymous_paths.clear();
    let closed = Desired::new(spec).unwrap();
    let found = warnings(&closed, &observe(&closed, "a healthy leader").unwrap());
    assert_eq!(found, [Warning::NoReadyz]);
}
