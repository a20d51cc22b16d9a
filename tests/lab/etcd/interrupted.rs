//! Runs that are interrupted, killed, cut off and held up, and those that come after them.

use std::fs;
use std::os::unix::fs::symlink;
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, VERSION};
use harness::lab::network::End;
use harness::processes::until_within;
use harness::run::Run;

use super::client::Client;
use super::during::{during_a_roll, quota};
use crate::during::{
    Interruption, LIMIT, converges, during, interrupt, interrupt_twice, kill_engine, kill_provider,
};

const ALL: [usize; 3] = [0, 1, 2];

#[test]
fn continues_interrupted_run() {
    let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
    keeps_unsuitable_hosts_unchanged(&on);
    // A creation leaves no state: one with a fault in it would be replaced, and that would end the cluster.
    let interruptions: [(&str, Interruption); 3] = [
        ("take ownership", interrupt),
        ("install etcd", interrupt_twice),
        ("start the first", kill_engine),
    ];
    for (words, transport) in interruptions {
        on.spec(VERSION, &ABC, &quota(0));
        let running = during(&on.at, words);
        transport(&running);
        assert!(!running.end_within(LIMIT).status.success(), "{words}");
        assert!(!is_in_state(&on), "{words}");
    }
    on.at.apply_until_clean();
    assert_eq!(on.members(0).len(), 3);

    let client = Client::start(&on, &ALL);
    let interruptions: [(&str, Interruption); 4] = [
        ("interrupted", interrupt),
        ("interrupted twice", interrupt_twice),
        ("an engine killed", kill_engine),
        ("a provider killed", kill_provider),
    ];
    for (number, (what, transport)) in interruptions.into_iter().enumerate() {
        let running = during_a_roll(&on, number + 1);
        transport(&running);
        let ended = Run::new(what, &running.end_within(LIMIT));
        assert!(!ended.has("tainted"), "{what}: {}", ended.text);
        if what == "interrupted" {
            ended.fails().prints("it was stopped after this step: restart etcd on");
        }
        // A member that was being restarted becomes ready automatically.
        serve_by_themselves(&on);
        on.at.plan().run.prints("restart etcd on");
        on.at.apply_until_clean().never_prints("tainted");
        eprintln!("{what}: {:?}", client.lap());
    }
    eprintln!("{} writes", client.end());
    on.at.destroy();
}

/// Each is reported before anything is changed anywhere.
fn keeps_unsuitable_hosts_unchanged(on: &Cluster) {
    on.spec(VERSION, &ABC, &quota(0));
    on.lab.ssh(1, "systemd-run --quiet --unit=taken systemd-socket-activate -l 2380 true");
    on.lab.small_disk(2, "/var/lib/etcd", 64);
    on.at
        .apply_fails()
        .prints("b cannot be used: something listens on port 2380 of")
        .prints("c cannot be used: /var/lib/etcd/prod has")
        .prints("and 268435456 are needed")
        .prints("Nothing was changed.");
    for host in ALL {
        on.lab.ssh(host, "test ! -e /etc/etcd-prod && test ! -e /usr/local/lib/ha/etcd");
    }
    on.lab.ssh(1, "systemctl stop taken");
    on.lab.ssh(2, "umount /var/lib/etcd");

    on.lab.block_port(2380, End::Host(0), End::Host(1));
    on.at
        .apply_fails()
        .prints(&format!("a b {}:2380 timed out", on.lab.address(1)))
        .prints("Neither firewalld nor ufw is active on b: allow TCP port 2380")
        .prints("Nothing was changed.");
    on.lab.heal();
    for host in ALL {
        on.lab.ssh(host, "test ! -e /etc/etcd-prod && test -z \"$(ss -Hltn 'sport = :2380')\"");
    }
}

#[test]
fn survives_lost_connections() {
    let Some(on) = Cluster::new(Engine::Tofu, 3) else { return };
    on.spec(VERSION, &ABC, &quota(0));
    on.at.apply_until_clean();
    let client = Client::start(&on, &ALL);

    // The last to be reached: its member serves all the time, and no host signs off.
    let running = during_a_roll(&on, 1);
    on.lab.block(End::Here, End::Host(2));
    on.lab.block(End::Host(2), End::Here);
    thread::sleep(Duration::from_secs(20));
    on.lab.heal();
    converges(&on.at, running);
    eprintln!("a connection lost silently: {:?}", client.lap());

    let running = during_a_roll(&on, 2);
    // Its own connection goes with the others.
    on.lab.ssh_as("root", 2, "pkill -KILL -f '^sshd: root'");
    converges(&on.at, running);
    eprintln!("a connection closed: {:?}", client.lap());

    // A host stalls, and meanwhile another party applies.
    let running = during_a_roll(&on, 3);
    on.lab.freeze(2);
    let began = Instant::now();
    let turned_away = apply_in_other_directory(&on).fails();
    turned_away.prints("another run is at work").prints("holds it (run ");
    thread::sleep(Duration::from_secs(17).saturating_sub(began.elapsed()));
    on.lab.thaw(2);
    converges(&on.at, running);
    eprintln!("a host frozen: {:?}", client.lap());

    // Packets get lost on all ways.
    for host in ALL {
        on.lab.lose(5, End::Host(host), End::Anyone);
    }
    on.spec(VERSION, &ABC, &quota(4));
    on.at.apply_until_clean();
    on.lab.heal();
    eprintln!("packets lost: {:?}", client.lap());

    // Down and up again in the middle.
    let running = during_a_roll(&on, 5);
    on.lab.reboot(1);
    Run::new("apply", &running.end_within(LIMIT)).succeeds();
    serve_by_themselves(&on);
    on.at.plan_is_empty();
    eprintln!("a host rebooted: {:?}", client.lap());
    eprintln!("{} writes", client.end());

    for host in ALL {
        on.lab.cut_power(host);
    }
    for host in ALL {
        on.lab.start(host);
    }
    serve_by_themselves(&on);
    on.at.plan_is_empty();
    on.at.destroy();
}

/// Applies from another directory, with a copy of the state.
fn apply_in_other_directory(on: &Cluster) -> Run {
    let other_address = tempfile::tempdir().unwrap();
    for file in ["main.tf", "provider.tf", "terraform.tfstate", ".terraform.lock.hcl"] {
        fs::copy(on.at.path(file), other_address.path().join(file)).unwrap();
    }
    symlink(on.at.path(".terraform"), other_address.path().join(".terraform")).unwrap();
    let mut apply = on.at.command(&["apply", "-auto-approve"]);
    Run::new("the other apply", &apply.current_dir(other_address.path()).output().unwrap())
}

/// Nothing but systemd starts them.
fn serve_by_themselves(on: &Cluster) {
    until_within(Duration::from_secs(90), "all members", || {
        ALL.iter().all(|it| on.try_etcdctl(*it, &["endpoint", "health"]).is_ok()).then_some(())
    });
}

fn is_in_state(on: &Cluster) -> bool {
    fs::read_to_string(on.at.path("terraform.tfstate"))
        .is_ok_and(|it| it.contains("ha_etcd_cluster"))
}
