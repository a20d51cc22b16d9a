//! Tests of restores on real hosts, with rebuilt hosts, power losses and interrupted applies.

use std::fs;
use std::time::{Duration, SystemTime};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED, Written};
use harness::processes::until_within;
use harness::run::Run;
use harness::versions::ETCD;

use crate::running_apply::{Kills, LIMIT, during, interrupt, kill_provider, killed_after_steps};

const ALL: [usize; 3] = [0, 1, 2];

/// Returns a backup resource that takes a snapshot whenever `number` changes.
fn backup(number: u32) -> String {
    format!(
        "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"0 0 1 1 *\"\n  retention = {{ last = 5 }}\n  directory = \"/srv/etcd\"\n  \
         triggers = {{ it = \"{number}\" }}\n}}\n"
    )
}

fn restore(generation: u32, more: &str) -> String {
    format!("restore = {{ generation = {generation}, {more} }}")
}

/// Returns a `restore` attribute that replaces the current data with the newest snapshot.
fn restore_from_backup(generation: u32) -> String {
    restore(generation, "directory = \"/srv/etcd\", discard_current_data = true")
}

/// Configures the cluster with the machines' current host keys, and a backup with the trigger `number`.
fn spec(on: &Cluster, number: u32, more: &str) {
    let keys = ALL.map(|it| on.host_key(it));
    let member = |(it, of_host): (&(&'static str, usize), _)| Written {
        key: it.0,
        host: it.1,
        of_host,
        of_member: "",
    };
    let keys = keys.iter().map(String::as_str);
    let members: Vec<_> = ABC.iter().zip(keys).map(member).collect();
    on.spec_of(ETCD, &members, &format!("{UNPROTECTED}\n  {more}"));
    let cluster = fs::read_to_string(on.at.path("main.tf")).unwrap();
    on.at.config(&(cluster + &backup(number)));
}

/// Asserts that the cluster has three members, and that each has this value.
#[track_caller]
fn assert_value(on: &Cluster, key: &str, value: &str) {
    for host in ALL {
        assert_eq!(on.etcdctl(host, &["get", key, "--print-value-only"]), value, "h{host}");
    }
    assert_eq!(on.members(0).len(), 3);
}

/// Starts a member with its data from before the restore, and asserts that the cluster rejects it.
fn an_old_member_is_not_let_in(on: &Cluster, host: usize) {
    let since = SystemTime::now();
    let data = "/var/lib/etcd/prod";
    let stop = "systemctl stop etcd-prod";
    on.lab.ssh(
        host,
        &format!("{stop} && mv {data} /var/lib/etcd/new && mv {data}.aside-before-* {data}"),
    );
    on.lab.ssh(host, "systemctl start --no-block etcd-prod");
    let others: Vec<_> = ALL.into_iter().filter(|it| *it != host).collect();
    let is_refused = || on.journal(&others, since).contains("cluster ID mismatch").then_some(());
    until_within(Duration::from_mins(1), "the old member is refused", is_refused);
    let alone = on.try_etcdctl(host, &["endpoint", "health"]);
    assert!(alone.is_err(), "it serves: {alone:?}");
    on.etcdctl(others[0], &["put", "without", "it"]);
    on.lab
        .ssh(host, &format!("{stop}; mv {data} /var/lib/etcd/old && mv /var/lib/etcd/new {data}"));
    on.lab.ssh(host, "systemctl start etcd-prod");
    assert_value(on, "without", "it");
}

mod soak {
    use super::*;

    #[test]
    fn restores_despite_interruptions() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        spec(&on, 0, "");
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "apple"]);

        // Two of three machines are rebuilt, so only the third has data.
        for host in [1, 2] {
            on.lab.cut_power(host);
            on.lab.rebuild(host);
        }
        // A mount point cannot be renamed or removed.
        on.lab.small_disk(1, "/var/lib/etcd/prod", 1024);
        spec(&on, 0, &restore(1, "from = \"survivor\""));
        on.at.apply_until_clean();
        assert_value(&on, "fruit", "apple");
        an_old_member_is_not_let_in(&on, 0);

        spec(&on, 1, &restore(1, "from = \"survivor\""));
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "pear"]);
        spec(&on, 1, &restore_from_backup(2));
        let running = during(&on.at, "stop etcd on");
        interrupt(&running);
        let ended = Run::new("interrupted", &running.end_within(LIMIT)).fails();
        ended
            .prints("the run was cancelled after this step: stop etcd on a, b, c")
            .never_prints("tainted");
        // During a restore, etcd must not start at boot.
        on.lab.cut_power(2);
        on.lab.start(2);
        for host in ALL {
            on.lab.ssh(
                host,
                "systemctl is-system-running --wait >&2; ! systemctl -q is-active etcd-prod",
            );
        }
        let running = during(&on.at, "switch to the restored data");
        kill_provider(&running);
        assert!(!running.end_within(LIMIT).status.success());
        // After the switch, the restore must be finished.
        spec(&on, 1, "");
        on.at
            .apply_fails()
            .prints("the restore of generation 2 was interrupted and must be finished");
        spec(&on, 1, &restore_from_backup(2));
        let running = during(&on.at, "with the restored data");
        kill_provider(&running);
        assert!(!running.end_within(LIMIT).status.success());
        on.at.apply_until_clean().never_prints("tainted");
        assert_value(&on, "fruit", "apple");
        on.at.destroy();
    }

    /// A host loses power at each phase of a restore. The restore continues only once the host is back.
    #[test]
    fn continues_restore_with_returned_host() {
        let Some(on) = Cluster::new(Engine::Tofu, 3) else { return };
        spec(&on, 0, "");
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "apple"]);
        spec(&on, 1, "");
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "pear"]);
        for (number, words) in
            (1..).zip(["restore the snapshot", "stop etcd on", "with the restored data"])
        {
            spec(&on, 1, &restore_from_backup(number));
            let running = during(&on.at, words);
            on.lab.cut_power(1);
            let ended = Run::new(words, &running.end_within(LIMIT)).fails();
            ended.never_prints("tainted");
            on.at
                .apply_fails()
                .prints("b cannot be reached, and every member must receive the restored data");
            on.lab.start(1);
            on.at.apply_until_clean();
            assert_value(&on, "fruit", "apple");
            on.etcdctl(0, &["put", "fruit", "pear"]);
        }
        on.at.destroy();
    }

    /// Kills the provider after every step of a restore.
    #[test]
    fn survives_killed_providers() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        let kills = Kills { chosen: |_| true, limit: LIMIT, max_runs: 60 };
        spec(&on, 0, "");
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "apple"]);
        spec(&on, 1, "");
        on.at.apply_until_clean();
        on.etcdctl(0, &["put", "fruit", "pear"]);
        spec(&on, 1, &restore_from_backup(1));
        let killed = killed_after_steps(&on.at, &[], &kills);
        eprintln!("over what was there: {killed} killed");
        assert!(8 <= killed, "{killed}");
        on.at.plan_is_empty();
        assert_value(&on, "fruit", "apple");

        for host in [0, 1] {
            on.lab.cut_power(host);
            on.lab.rebuild(host);
        }
        spec(&on, 1, &restore(2, "from = \"survivor\""));
        let killed = killed_after_steps(&on.at, &[], &kills);
        eprintln!("two of three: {killed} killed");
        assert!(8 <= killed, "{killed}");
        on.at.plan_is_empty();
        assert_value(&on, "fruit", "apple");
        on.at.destroy();
    }
}
