//! Table tests of changing the backends of a running proxy.

use std::collections::BTreeMap;

use super::*;
use crate::name::Name;

fn unmanaged(backends: &mut BTreeMap<Name, Backend>, is_drained: bool, sessions: u64) {
    let (endpoint, is_up) = (([10, 0, 0, 99], 1).into(), true);
    let backend = Backend { endpoint, is_up, is_drained, sessions };
    backends.insert("old".parse().unwrap(), backend);
}

#[test]
fn changes_backends_while_running() {
    let it = without_vip();
    let check = |edit: fn(&mut BTreeMap<Name, Backend>), tried: bool, expected: &str| {
        let mut seen = observed(
            &it,
            if tried {
                "lb1 tried, other saved config; lb2 healthy"
            } else {
                "lb1 healthy; lb2 healthy"
            },
        );
        let Some(Node::Seen(facts)) = seen.nodes.values_mut().next() else { panic!() };
        let Process::Running(running) = &mut facts.proxy else { panic!() };
        edit(&mut running.backends);
        let found = reported(next(&it, &seen));
        assert!(found.starts_with(expected), "{found}");
    };
    check(|it| drop(it.pop_first()), false, "add cp1 to the backends on lb1");
    check(
        |backends| backends.values_mut().for_each(|it| it.is_drained = true),
        false,
        "re-enable drained backends cp1, cp2, cp3 on lb1",
    );
    check(|it| unmanaged(it, false, 0), false, "drain old on lb1");
    check(|it| unmanaged(it, true, 0), false, "remove old from the backends on lb1");
    // After a reload, the old process keeps the backend's connections.
    check(|it| unmanaged(it, true, 7), false, "reload HAProxy on lb1: a removed backend still has");
    check(|it| unmanaged(it, true, 7), true, "roll back lb1");
    check(
        |backends| backends.values_mut().for_each(|it| it.endpoint.set_port(1)),
        false,
        "drain cp1, cp2, cp3",
    );
}

#[test]
fn limits_wait_for_backends() {
    let it = without_vip();
    let mut seen = observed(&it, "lb1 unfinished; lb2 unfinished");
    for node in seen.nodes.values_mut() {
        let Node::Seen(facts) = node else { panic!() };
        let Process::Running(running) = &mut facts.proxy else { panic!() };
        running.backends.values_mut().for_each(|it| it.is_up = false);
    }
    seen.in_grace_period = true;
    assert_eq!(reported(next(&it, &seen)), "wait for a backend to become healthy");
    seen.in_grace_period = false;
    assert_eq!(reported(next(&it, &seen)), "record the applied configuration on lb1, lb2");
}
