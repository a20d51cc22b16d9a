//! Tests that kill the provider after a step: the next apply reaches the same result, and clients are not affected.

use std::time::Duration;

use harness::engine::Engine;
use harness::load::{Load, NoAnswer};

use super::front::{Front, LBS};
use crate::running_apply::{Kills, killed_after_steps};

/// More than the number of steps of any operation.
const MAX_RUNS: usize = 40;
const LIMIT: Duration = Duration::from_mins(2);

fn inject_faults(engine: Engine, chosen: fn(usize) -> bool) {
    let Some(on) = Front::new(engine, 4) else { return };
    let other = [LBS[0], ("lb3", 2)];
    // The virtual IP moves in the last operation.
    let operations = [
        ("creation", &LBS, &[0, 1][..], ""),
        ("backends", &LBS, &[1, 2], ""),
        ("parameters", &LBS, &[1, 2], "balance = \"roundrobin\""),
        ("a node", &other, &[1, 2], "balance = \"roundrobin\""),
    ];
    let kills = Kills { chosen, limit: LIMIT, max_runs: MAX_RUNS };
    let mut load: Option<Load> = None;
    for (what, nodes, servers, more) in operations {
        on.spec(nodes, servers, more);
        let began = load.as_ref().map(Load::begin);
        let killed = killed_after_steps(&on.at, &[], &kills);
        assert!(1 <= killed, "{what}");
        on.at.plan_is_empty();
        let hosts: Vec<_> = nodes.iter().map(|it| it.1).collect();
        on.settled_on(&hosts);
        if let (Some(load), Some(began)) = (&load, began) {
            let lap = load.lap(&began);
            eprintln!("{what}: {killed} killed, {lap:?}");
            assert!(lap.failed == 0 || what == "a node", "{what}: {lap:?}");
            assert!(lap.outage < Duration::from_secs(3), "{what}: {lap:?}");
        }
        load = load.or_else(|| Some(Load::start(on.to(), &on.trust)));
    }
    drop(load);
    assert!(1 <= killed_after_steps(&on.at, &["-destroy"], &kills));
    for host in 0..3 {
        on.is_bare(host);
    }
}

mod soak {
    use super::*;

    /// Kills the provider after the first two steps of each operation.
    #[test]
    fn continues_after_killed_provider() {
        inject_faults(Engine::Terraform, |run| run < 2);
    }

    /// Kills the provider after every step of each operation. Takes minutes.
    #[test]
    fn continues_after_kill_at_every_step() {
        inject_faults(Engine::Tofu, |_| true);
    }

    /// Keeps as many connections open as a small cluster has watches, through about a year's worth of changes.
    #[test]
    fn keeps_connections_during_hundred_changes() {
        let Some(on) = Front::new(Engine::Terraform, 3) else { return };
        on.spec(&LBS, &[0, 1, 2], "");
        on.apply_until_clean("bring-up");
        on.settled_on(&[0, 1]);
        let load = Load::start(on.to(), &on.trust);
        let mut idle = NoAnswer::open(on.to(), &on.trust, 200);
        let began = load.begin();
        for change in 0..100 {
            // A backend is added and removed in turn, and every third change needs a reload.
            let servers: &[usize] = if change % 2 == 0 { &[0, 1] } else { &[0, 1, 2] };
            on.spec(
                &LBS,
                servers,
                &format!("proxy_timeouts = {{ idle = \"{}m\" }}", 60 + change / 3),
            );
            on.at.apply();
        }
        on.at.plan_is_empty();
        let lap = load.lap(&began);
        eprintln!("a hundred changes: {lap:?}");
        assert_eq!((lap.failed, idle.cut()), (0, 0), "{lap:?}");
        drop(load);
        on.at.destroy();
    }
}
