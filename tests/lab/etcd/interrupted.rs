//! Tests of applies that are interrupted, killed, disconnected or stalled, and of the applies that follow them.

use std::fs;
use std::os::unix::fs::symlink;
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster};
use harness::lab::network::End;
use harness::processes::until_within;
use harness::run::Run;
use harness::versions::ETCD;

use super::client::Client;
use super::running_apply::{during_a_roll, quota};
use crate::running_apply::{
    Interruption, LIMIT, converges, during, interrupt, interrupt_twice, kill_engine, kill_provider,
};

const ALL: [usize; 3] = [0, 1, 2];

/// Asserts that the preflight checks report each unsuitable host before any host is changed.
fn keeps_unsuitable_hosts_unchanged(on: &Cluster) {
    on.spec(ETCD, &ABC, &quota(0));
    on.lab.ssh(1, "systemd-run --quiet --unit=taken systemd-socket-activate -l 2380 true");
    on.lab.small_disk(2, "/var/lib/etcd", 64);
    on.at
        .apply_fails()
        .prints("b cannot be used: port 2380 of")
        .prints("is already in use")
        .prints("c cannot be used: /var/lib/etcd/prod has")
        .prints("but 268435456 are needed")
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

mod soak {
    use super::*;

    #[test]
    fn continues_interrupted_run() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        keeps_unsuitable_hosts_unchanged(&on);
        // An interrupted create must leave no state: Terraform would replace a tainted resource, which would destroy the cluster.
        let interruptions: [(&str, Interruption); 3] = [
            ("take ownership", interrupt),
            ("install etcd", interrupt_twice),
            ("start the initial members", kill_engine),
        ];
        for (words, interruption) in interruptions {
            on.spec(ETCD, &ABC, &quota(0));
            let running = during(&on.at, words);
            interruption(&running);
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
        for (number, (what, interruption)) in interruptions.into_iter().enumerate() {
            let running = during_a_roll(&on, number + 1);
            interruption(&running);
            let ended = Run::new(what, &running.end_within(LIMIT));
            assert!(!ended.has("tainted"), "{what}: {}", ended.text);
            if what == "interrupted" {
                ended.fails().prints("the run was cancelled after this step: restart etcd on");
            }
            // A member whose restart was interrupted becomes ready without an apply.
            wait_until_healthy(&on);
            on.at.plan().run.prints("restart etcd on");
            on.at.apply_until_clean().never_prints("tainted");
            eprintln!("{what}: {:?}", client.lap());
        }
        eprintln!("{} writes", client.end());
        on.at.destroy();
    }

    #[test]
    fn survives_lost_connections() {
        let Some(on) = Cluster::new(Engine::Tofu, 3) else { return };
        on.spec(ETCD, &ABC, &quota(0));
        on.at.apply_until_clean();
        let client = Client::start(&on, &ALL);

        // The provider's connection to c drops silently, while the member on c keeps serving.
        let running = during_a_roll(&on, 1);
        on.lab.block(End::Here, End::Host(2));
        on.lab.block(End::Host(2), End::Here);
        thread::sleep(Duration::from_secs(20));
        on.lab.heal();
        converges(&on.at, running);
        eprintln!("a connection lost silently: {:?}", client.lap());

        let running = during_a_roll(&on, 2);
        // This also kills the test's own session, so the exit status is ignored.
        on.lab.ssh_as("root", 2, "pkill -KILL -f '^sshd: root'");
        converges(&on.at, running);
        eprintln!("a connection closed: {:?}", client.lap());

        // A host stalls while a second apply starts.
        let running = during_a_roll(&on, 3);
        on.lab.freeze(2);
        let began = Instant::now();
        let refused = apply_in_other_directory(&on).fails();
        refused
            .prints("another run holds the lock")
            .prints("the lock is held by ")
            .prints(" (run ");
        thread::sleep(Duration::from_secs(17).saturating_sub(began.elapsed()));
        on.lab.thaw(2);
        converges(&on.at, running);
        eprintln!("a host frozen: {:?}", client.lap());

        // Every host loses some of its outgoing packets.
        for host in ALL {
            on.lab.lose(5, End::Host(host), End::Anyone);
        }
        on.spec(ETCD, &ABC, &quota(4));
        on.at.apply_until_clean();
        on.lab.heal();
        eprintln!("packets lost: {:?}", client.lap());

        // A host reboots during the apply.
        let running = during_a_roll(&on, 5);
        on.lab.reboot(1);
        Run::new("apply", &running.end_within(LIMIT)).succeeds();
        wait_until_healthy(&on);
        on.at.plan_is_empty();
        eprintln!("a host rebooted: {:?}", client.lap());
        eprintln!("{} writes", client.end());

        for host in ALL {
            on.lab.cut_power(host);
        }
        for host in ALL {
            on.lab.start(host);
        }
        wait_until_healthy(&on);
        on.at.plan_is_empty();
        on.at.destroy();
    }
}

/// Applies from another directory, with a copy of the state.
fn apply_in_other_directory(on: &Cluster) -> Run {
    let directory = tempfile::tempdir().unwrap();
    for file in ["main.tf", "provider.tf", "terraform.tfstate", ".terraform.lock.hcl"] {
        fs::copy(on.at.path(file), directory.path().join(file)).unwrap();
    }
    symlink(on.at.path(".terraform"), directory.path().join(".terraform")).unwrap();
    let mut apply = on.at.command(&["apply", "-auto-approve"]);
    Run::new("the other apply", &apply.current_dir(directory.path()).output().unwrap())
}

/// Waits until all members are healthy, without an apply.
fn wait_until_healthy(on: &Cluster) {
    until_within(Duration::from_secs(90), "all members", || {
        ALL.iter().all(|it| on.try_etcdctl(*it, &["endpoint", "health"]).is_ok()).then_some(())
    });
}

fn is_in_state(on: &Cluster) -> bool {
    fs::read_to_string(on.at.path("terraform.tfstate"))
        .is_ok_and(|it| it.contains("ha_etcd_cluster"))
}
