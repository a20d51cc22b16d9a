//! Tests of etcd members that are killed or partitioned, or that lose their data.

use std::thread;
use std::time::{Duration, SystemTime};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster};
use harness::processes::until_within;
use harness::versions::ETCD;

use super::client::Client;
use super::running_apply::{during_a_roll, quota};
use crate::running_apply::{converges, during, while_waiting_for};

const ALL: [usize; 3] = [0, 1, 2];
/// The longest write pause after the leader dies: up to twice the election timeout, plus the client's request timeout.
const ELECTED: Duration = Duration::from_secs(4);

mod soak {
    use super::*;

    #[test]
    fn keeps_impaired_members() {
        let Some(on) = Cluster::new(Engine::Terraform, 4) else { return };
        on.spec(ETCD, &ABC, &quota(0));
        on.at.apply_until_clean();
        let client = Client::start(&on, &ALL);

        // The leader dies while a member joins.
        on.spec(ETCD, &[&ABC[..], &[("d", 3)]].concat(), &quota(0));
        let running = during(&on.at, "add d as a learner");
        let leader = leader(&on);
        client.lap();
        on.lab.ssh(leader, &format!("kill -KILL {}", on.pid(leader)));
        converges(&on.at, running);
        let lap = client.lap();
        eprintln!("a leader killed: {lap:?}");
        assert!(lap.outage < ELECTED, "{lap:?}");
        on.spec(ETCD, &ABC, &quota(0));
        on.at.apply_until_clean();
        assert_eq!(on.members(0).len(), 3);

        // A follower is cut off: the apply must neither restart another member nor remove this one.
        let cut_off = follower(&on);
        let others: Vec<_> = ALL.into_iter().filter(|it| *it != cut_off).collect();
        let processes = || others.iter().map(|it| on.pid(*it)).collect::<Vec<_>>();
        let (ids, before) = (on.etcdctl(0, &["member", "list"]), processes());
        on.lab.partition(&[cut_off], &others);
        on.spec(ETCD, &ABC, &quota(1));
        let running = while_waiting_for(&on.at, &format!("{} to become healthy", ABC[cut_off].0));
        // The apply observes the members again in this time.
        thread::sleep(Duration::from_secs(5));
        assert_eq!(processes(), before, "no other member restarts meanwhile");
        on.lab.heal();
        converges(&on.at, running);
        assert_ne!(processes(), before, "the edit restarts them afterwards");
        assert_eq!(on.etcdctl(0, &["member", "list"]), ids);
        eprintln!("a follower parted from the others: {:?}", client.lap());

        // The leader is partitioned. The others elect a new leader, and the apply must not stop a second member.
        let alone = self::leader(&on);
        let rest: Vec<_> = ALL.into_iter().filter(|it| *it != alone).collect();
        let running = during_a_roll(&on, 2);
        on.lab.partition(&[alone], &rest);
        thread::sleep(Duration::from_secs(8));
        on.lab.heal();
        converges(&on.at, running);
        assert_eq!(on.etcdctl(0, &["member", "list"]), ids);
        eprintln!("a leader parted from the others: {:?}", client.lap());

        // Every member is partitioned from every other.
        let running = during_a_roll(&on, 3);
        on.lab.partition(&[0], &[1, 2]);
        on.lab.partition(&[1], &[2]);
        thread::sleep(Duration::from_secs(8));
        on.lab.heal();
        converges(&on.at, running);
        assert_eq!(on.etcdctl(0, &["member", "list"]), ids);
        eprintln!("all parted: {:?}", client.lap());

        data_is_lost_and_comes_back(&on, &client);
        eprintln!("{} writes", client.end());
        an_old_state_is_refused(&on);
        on.at.destroy();
    }
}

/// Starts etcd on a host, and waits until it has exited by itself.
#[track_caller]
fn start_until_exit(on: &Cluster, host: usize) {
    let since = SystemTime::now();
    on.lab.ssh(host, "systemctl start --no-block etcd-prod");
    until_within(Duration::from_mins(1), "etcd exits", || {
        let journal = on.journal(&[host], since);
        // A member that learns of its removal exits without an error.
        let ends = ["Main process exited", "Deactivated successfully"];
        ends.iter().any(|it| journal.contains(it)).then_some(())
    });
}

/// Asserts that a member without data does not found its own cluster, and that the data of a removed member cannot serve.
fn data_is_lost_and_comes_back(on: &Cluster, client: &Client) {
    let lost = follower(on);
    let name = ABC[lost].0;
    let ids = on.etcdctl((lost + 1) % 3, &["endpoint", "status", "--cluster", "-w=fields"]);
    let cluster = field(&ids, "\"ClusterID\"");
    on.lab.ssh(lost, "systemctl stop etcd-prod && mv /var/lib/etcd/prod /var/lib/etcd/old");
    // The start fails, because the member has been bootstrapped before.
    start_until_exit(on, lost);
    let alone = on.try_etcdctl(lost, &["endpoint", "status"]);
    assert!(alone.is_err(), "it serves without its data: {alone:?}");
    on.at.plan().run.prints(&format!("{name}: the member's data is missing"));
    on.at.apply_until_clean();
    assert_eq!(on.members(0).len(), 3);
    let after = on.etcdctl(lost, &["endpoint", "status", "-w=fields"]);
    assert_eq!(field(&after, "\"ClusterID\""), cluster);

    on.lab.ssh(lost, "systemctl stop etcd-prod && mv /var/lib/etcd/prod /var/lib/etcd/new");
    on.lab.ssh(lost, "mv /var/lib/etcd/old /var/lib/etcd/prod");
    start_until_exit(on, lost);
    let old = on.try_etcdctl(lost, &["endpoint", "health"]);
    assert!(old.is_err(), "it serves with the data of a member that was removed: {old:?}");
    on.lab.ssh(lost, "systemctl stop etcd-prod; mv /var/lib/etcd/prod /var/lib/etcd/old");
    on.lab.ssh(lost, "mv /var/lib/etcd/new /var/lib/etcd/prod && systemctl start etcd-prod");
    on.at.apply_until_clean();
    assert_eq!(on.members(0).len(), 3);
    eprintln!("data lost, and old data back: {:?}", client.lap());
}

/// Asserts that an apply refuses the state of an earlier cluster on the same hosts.
fn an_old_state_is_refused(on: &Cluster) {
    let old = std::fs::read(on.at.path("terraform.tfstate")).unwrap();
    on.at.destroy();
    on.spec(ETCD, &ABC, &quota(9));
    on.at.apply_until_clean();
    let state = on.at.path("terraform.tfstate");
    let now = std::fs::read(&state).unwrap();
    std::fs::write(&state, old).unwrap();
    on.spec(ETCD, &ABC, &quota(10));
    let before = ALL.map(|it| on.pid(it));
    on.at.apply_fails().prints("the members belong to cluster").prints("but the state has cluster");
    assert_eq!(ALL.map(|it| on.pid(it)), before);
    std::fs::write(&state, now).unwrap();
}

/// Returns the host of the leader.
fn leader(on: &Cluster) -> usize {
    let has_leader = |host: &usize| {
        let printed =
            on.try_etcdctl(*host, &["endpoint", "status", "-w=fields"]).unwrap_or_default();
        !printed.is_empty() && field(&printed, "\"MemberID\"") == field(&printed, "\"Leader\"")
    };
    until_within(Duration::from_secs(30), "a leader", || ALL.into_iter().find(has_leader))
}

fn follower(on: &Cluster) -> usize {
    (leader(on) + 1) % ALL.len()
}

/// Returns a value from the output of `etcdctl -w=fields`.
fn field(printed: &str, name: &str) -> String {
    let line =
        printed.lines().find(|it| it.starts_with(name)).unwrap_or_else(|| panic!("{printed}"));
    line.split(" : ").nth(1).unwrap().trim().to_owned()
}
