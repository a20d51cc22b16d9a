//! Tests that kill the provider after a step: the next apply reaches the same result, and no acknowledged write is lost.

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster};
use harness::versions::ETCD_MINORS;

use super::client::Client;
use super::running_apply::quota;
use crate::running_apply::{Kills, LIMIT, killed_after_steps};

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
}

fn inject_faults(engine: Engine, chosen: fn(usize) -> bool) {
    let Some(on) = Cluster::new(engine, 4) else { return };
    let kills = Kills { chosen, limit: LIMIT, max_runs: 60 };
    let [_, now, next] = ETCD_MINORS;
    on.offer_etcd(&[now]);
    let (less, renamed) = ([("a", 0), ("b", 1), ("d", 3)], [("a", 0), ("d", 3), ("z", 1)]);
    let more = [&ABC[..], &less[2..]].concat();
    let operations = [
        ("creation", now, &ABC[..], 0),
        ("one more", now, &more, 0),
        ("one less", now, &less, 0),
        ("another name", now, &renamed, 0),
        ("other settings", now, &renamed, 1),
        ("another version", next, &renamed, 1),
    ];
    let mut client = None;
    for (what, version, members, setting) in operations {
        on.spec(version, members, &quota(setting));
        let killed = killed_after_steps(&on.at, &[], &kills);
        eprintln!("{what}: {killed} killed");
        assert!(1 <= killed, "{what}");
        on.at.plan_is_empty();
        let specified: Vec<_> = members.iter().map(|it| it.0.to_owned()).collect();
        assert_eq!(on.members(0).into_keys().collect::<Vec<_>>(), specified, "{what}");
        let client = client.get_or_insert_with(|| Client::start(&on, &[0, 1, 2, 3]));
        eprintln!("{what}: {:?}", client.lap());
    }
    eprintln!("{} writes", client.unwrap().end());
    assert!(1 <= killed_after_steps(&on.at, &["-destroy"], &kills));
    for host in [0, 1, 3] {
        on.lab.ssh(host, "test ! -e /etc/etcd-prod && ! pgrep -x etcd");
    }
}
