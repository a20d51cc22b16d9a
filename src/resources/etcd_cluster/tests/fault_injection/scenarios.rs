//! Scenarios that create, change, repair and destroy a cluster, and tests of failures during an apply.

use std::time::Duration;

use host::messages::Subject;
use serde_json::{Value as Json, json};
use testkit::hosts::{Failure, FakeHost};

use super::{HOSTS, Scenario, scenario, spec};
use crate::tests::fake_engine::{scenarios, some};

const UNIT: &str = "etcd-prod.service";

fn plain(members: &str) -> Json {
    spec(members, json!({}))
}

fn of(version: &str) -> Json {
    spec("a1 b2 c3", json!({ "version": version }))
}

fn changes(before: &str, last: &str) -> Scenario {
    scenario(&[plain(before)], plain(last))
}

/// Changes the timing settings of a three-member cluster.
fn changes_arguments() -> Scenario {
    let last = spec("a1 b2 c3", json!({"heartbeat_interval": "200ms", "election_timeout": "2s"}));
    scenario(&[plain("a1 b2 c3")], last)
}

scenarios! {
    creates_members {
        creates_first_member = scenario(&[], plain("a1"));
        creates_three_members = scenario(&[], plain("a1 b2 c3"));
        grows_from_one_to_three = changes("a1", "a1 b2 c3");
    }
    adds_and_removes_members {
        grows_from_three_to_five = changes("a1 b2 c3", "a1 b2 c3 d4 e5");
        shrinks_from_five_to_three = changes("a1 b2 c3 d4 e5", "b2 c3 e5");
        shrinks_from_three_to_one = changes("a1 b2 c3", "b2");
    }
    moves_members {
        renames_key = changes("a1 b2 c3", "a1 b2 d3");
        moves_member_to_other_machine = changes("a1 b2 c3", "a1 b2 c4");
        replaces_first_machine_and_key = changes("a1 b2 c3", "b2 c3 d4");
        changes_address = changes("a1 b2 c3", "a1@9 b2 c3");
    }
    installs_versions {
        installs_patch = scenario(&[of("3.6.14")], of("3.6.16"));
        installs_minor = scenario(&[of("3.5.33")], of("3.6.16"));
        installs_lower_patch = scenario(&[of("3.6.16")], of("3.6.14"));
        installs_lower_minor = scenario(&[of("3.7.1")], of("3.6.16"));
        // Forces a Raft snapshot first, because 3.7 cannot read the log entries of 3.5.
        installs_minor_without_old_log = scenario(&[of("3.5.33"), of("3.6.16")], of("3.7.1"));
    }
    changes_settings {
        changes_arguments = changes_arguments();
        imports_then_changes = Scenario { is_imported: true, ..changes_arguments() };
        changes_certificate_names = {
            let last = spec("a1 b2 c3", json!({"certificates": {"extra_sans": ["etcd.example"]}}));
            scenario(&[plain("a1 b2 c3")], last)
        };
        // All certificates have expired, so no client can connect to any member.
        renews_expired_certificates = {
            let event = |it: &super::Machines| {
                for (number, host) in HOSTS.iter().enumerate().take(3) {
                    let (home, address) = ("/etc/etcd-prod", format!("10.0.0.{}", number + 1));
                    for leaf in ["server", "peer"] {
                        let subject = Subject {
                            common_name: format!("etcd-{leaf}"),
                            addresses: vec![address.clone()],
                            ..Subject::default()
                        };
                        it.host(host).expire(
                            &format!("{home}/{leaf}.crt"),
                            &format!("{home}/ca"),
                            &subject,
                        );
                    }
                }
            };
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("a1 b2 c3")) }
        };
        restarts_stopped_member = {
            let event = |it: &super::Machines| it.host(HOSTS[0]).crash(UNIT);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("a1 b2 c3")) }
        };
        frees_space_when_full = {
            let event = |it: &super::Machines| it.fill(1 << 20);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("a1 b2 c3")) }
        };
    }
    replaces_lost_members {
        adds_rebuilt_machine = {
            let mut last = plain("a1 b2 c3");
            last["members"]["c"]["host"]["host_key"] = FakeHost::new("new").host_key().into();
            let event = |it: &super::Machines| it.host(HOSTS[2]).rebuild("new");
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], last) }
        };
        removes_member_of_lost_host = {
            let event = |it: &super::Machines| it.host(HOSTS[2]).set_unreachable(true);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("a1 b2")) }
        };
        replaces_lost_host = {
            let event = |it: &super::Machines| it.host(HOSTS[0]).set_unreachable(true);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("b2 c3 d4")) }
        };
    }
    destroys_members {
        destroys_and_keeps_data =
            Scenario { last: None, ..scenario(&[plain("a1 b2 c3")], Json::Null) };
        destroys_with_data = {
            let before = spec("a1 b2 c3", json!({"on_destroy": "purge"}));
            Scenario { last: None, ..scenario(&[before], Json::Null) }
        };
        destroys_with_lost_host = {
            let before = spec("a1 b2 c3", json!({"lost_hosts": ["c"]}));
            let event = |it: &super::Machines| it.host(HOSTS[2]).set_unreachable(true);
            Scenario { event, last: None, ..scenario(&[before], Json::Null) }
        };
    }
}

/// Units that an earlier provider version wrote are updated without restarting any member.
#[tokio::test(start_paused = true)]
async fn rewrites_released_units_without_restart() {
    let (machines, config) = (super::Machines::new(&HOSTS), plain("a1 b2 c3"));
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&config)).await.unwrap();
    let path = format!("/etc/systemd/system/{UNIT}");
    let unit = |host: &str| String::from_utf8(machines.host(host).file(&path).unwrap()).unwrap();
    for host in &HOSTS[..3] {
        let released =
            unit(host).replace("RestartForceExitStatus=SIGHUP SIGINT SIGTERM SIGPIPE\n", "");
        machines.host(host).edit(&path, released.as_bytes());
        machines.host(host).wipe(&crate::drivers::launches::path(UNIT));
    }
    let before = machines.changes().len();
    assert!(!terraform.has_empty_plan(&machines, Some(&config)).await);
    terraform.apply(&machines, Some(&config)).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&config)).await);
    for host in &HOSTS[..3] {
        assert!(unit(host).contains("RestartForceExitStatus="), "{host}");
    }
    let changes = machines.changes().split_off(before);
    assert!(!changes.iter().any(|it| it.contains("start")), "{changes:#?}");
}

#[tokio::test(start_paused = true)]
async fn sends_write_only_environment_by_version() {
    let (machines, mut terraform) = (super::Machines::new(&HOSTS), super::new_engine());
    let config = |token: &str, version: i64| {
        let secret = json!({ "TOKEN": token });
        let more = json!({"environment": {"A": "b"}, "environment_wo": secret, "environment_wo_version": version});
        spec("a1", more)
    };
    let on_host = |end: &str| {
        let file = machines.host(HOSTS[0]).file(&format!("/etc/systemd/system/etcd-prod.{end}"));
        String::from_utf8(file.unwrap()).unwrap()
    };
    terraform.apply(&machines, Some(&config("hunter1", 1))).await.unwrap();
    assert_eq!(on_host("env"), "A=\"b\"\n# environment_wo\nTOKEN=\"hunter1\"\n");
    assert!(!on_host("service").contains("hunter") && !on_host("service").contains("A=b"));
    assert!(terraform.has_empty_plan(&machines, Some(&config("hunter2", 1))).await);
    terraform.apply(&machines, Some(&config("hunter2", 2))).await.unwrap();
    assert!(on_host("env").ends_with("TOKEN=\"hunter2\"\n"));
    assert!(!terraform.describe_state().concat().contains("hunter"));
}

/// The file is the only copy of these variables on the host.
#[tokio::test(start_paused = true)]
async fn writes_deleted_file_of_write_only_environment_again() {
    let (machines, mut terraform) = (super::Machines::new(&HOSTS), super::new_engine());
    let more = json!({"environment_wo": {"TOKEN": "hunter1"}, "environment_wo_version": 1});
    let (config, path) = (spec("a1", more), "/etc/systemd/system/etcd-prod.env");
    terraform.apply(&machines, Some(&config)).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&config)).await);
    let written = machines.host(HOSTS[0]).file(path);
    machines.host(HOSTS[0]).wipe(path);
    assert!(!terraform.has_empty_plan(&machines, Some(&config)).await);
    terraform.apply(&machines, Some(&config)).await.unwrap();
    assert!(written.is_some() && machines.host(HOSTS[0]).file(path) == written);
    assert!(terraform.has_empty_plan(&machines, Some(&config)).await);
}

/// The data disk is not mounted after a reboot. The data directory looks empty, but nothing may be written to it.
#[tokio::test(start_paused = true)]
async fn leaves_host_without_its_disk() {
    let machines = super::Machines::new(&HOSTS);
    let host = machines.host(HOSTS[2]);
    host.mount("/var/lib/etcd");
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    host.crash(UNIT);
    host.unmount("/var/lib/etcd");
    let before = host.contents();
    let last = spec("a1 b2 c3", json!({"heartbeat_interval": "200ms", "election_timeout": "2s"}));
    let why = terraform.apply(&machines, Some(&last)).await.unwrap_err();
    let words = "the data of c is on /dev/vdb, which is not mounted at /var/lib/etcd";
    assert!(why.contains(words), "{why}");
    assert_eq!(host.contents(), before);
    host.mount("/var/lib/etcd");
    terraform.apply(&machines, Some(&last)).await.unwrap();
    assert!(host.runs(UNIT));
    assert_eq!(machines.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn refuses_changes_without_space() {
    let machines = super::Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    machines.fill(3 << 30);
    let why = terraform.apply(&machines, Some(&plain("a1 b2 c3 d4 e5"))).await.unwrap_err();
    assert!(why.contains("`quota_backend_bytes` is 2147483648"), "{why}");
    assert_eq!(machines.clusters().values().map(Vec::len).collect::<Vec<_>>(), [3]);
    let larger = spec("a1 b2 c3 d4 e5", json!({"quota_backend_bytes": 4_u64 << 30}));
    terraform.apply(&machines, Some(&larger)).await.unwrap();
    assert_eq!(machines.clusters().values().map(Vec::len).collect::<Vec<_>>(), [5]);
    assert_eq!(machines.violations(), [""; 0]);
}

/// Interrupts the growth from one member to three at each change, then reverts `members`, with and without another edit.
#[tokio::test(start_paused = true)]
async fn cleans_up_after_stopped_growth() {
    let (start, last) = (super::Machines::new(&HOSTS), plain("a1 b2 c3"));
    let mut terraform = super::new_engine();
    terraform.apply(&start, Some(&plain("a1"))).await.unwrap();
    let start = start.checkpoints().remove(0);
    let machines = start.resume();
    terraform.clone().apply(&machines, Some(&last)).await.unwrap();
    let changes = machines.changes();
    let other = spec("a1", json!({"election_timeout": "2s"}));
    let numbered: Vec<_> = changes.iter().enumerate().collect();
    for &(at, change) in some(&numbered, 6) {
        for other in [plain("a1"), other.clone()] {
            let (machines, mut terraform) = (start.resume(), terraform.clone());
            machines.fails_after(at, Failure::Refused("stopped".to_owned()));
            if terraform.apply(&machines, Some(&last)).await.is_ok() {
                continue;
            }
            let done = terraform.apply(&machines, Some(&other)).await;
            done.unwrap_or_else(|why| panic!("stopped at {change:?}: {why}"));
            assert!(terraform.has_empty_plan(&machines, Some(&other)).await, "{change:?}");
            let found: Vec<_> =
                machines.clusters().into_values().flatten().map(|it| it.2).collect();
            assert_eq!(found, ["a https://10.0.0.1:2380"], "{change:?}");
            for host in &HOSTS[1..3] {
                assert!(machines.host(host).processes().is_empty(), "{change:?}: {host}");
                let key = machines.host(host).file("/etc/etcd-prod/ca/ca.key");
                assert!(key.is_none(), "{change:?}: {host} has the key of the CA");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_host_with_wrong_clock() {
    let machines = super::Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    machines.host(HOSTS[1]).set_clock_ahead(Duration::from_hours(2));
    let why = terraform.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap_err();
    assert!(why.contains("b cannot be used: its clock is 7"), "{why}");
    assert_eq!(machines.changes(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn refuses_hosts_that_cannot_talk() {
    let machines = super::Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    let first = machines.host(HOSTS[0]);
    first.wall_off("10.0.0.2:2380");
    let why = terraform.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap_err();
    assert!(why.contains("\n  a     b   10.0.0.2:2380  timed out\n"), "{why}");
    assert_eq!(machines.changes(), [""; 0]);
    first.unblock_all();
    // Only API servers need the client port of other hosts. The members do not.
    first.wall_off("10.0.0.2:2379");
    terraform.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
}

/// The error must report the host as down, and not blame a firewall.
#[tokio::test(start_paused = true)]
async fn names_host_that_is_down() {
    let machines = super::Machines::new(&HOSTS);
    machines.host(HOSTS[2]).set_unreachable(true);
    for host in &HOSTS[..2] {
        machines.host(host).wall_off("10.0.0.3:2380");
    }
    let why = super::new_engine().apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap_err();
    assert!(why.contains("c cannot be checked") && !why.contains("10.0.0.3:2380"), "{why}");
}

/// An open port does not prove that the expected member answers on it.
#[tokio::test(start_paused = true)]
async fn reports_foreign_listener_before_join() {
    let machines = super::Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&plain("a1"))).await.unwrap();
    let new_member = machines.host(HOSTS[1]);
    new_member.put_between("10.0.0.1:2379", "the TLS handshake timed out");
    let why = terraform.apply(&machines, Some(&plain("a1 b2"))).await.unwrap_err();
    let reported =
        "b cannot open a TLS connection to a at 10.0.0.1:2379: the TLS handshake timed out";
    assert!(why.contains(reported), "{why}");
    assert_eq!(machines.clusters().values().map(Vec::len).collect::<Vec<_>>(), [1]);
    new_member.unblock_all();
    terraform.apply(&machines, Some(&plain("a1 b2"))).await.unwrap();
    assert_eq!(machines.clusters().values().map(Vec::len).collect::<Vec<_>>(), [2]);
}

/// The backup settings files share a directory with the certificates of a cluster that is named `backup`.
#[tokio::test(start_paused = true)]
async fn removes_only_own_certificates() {
    let machines = super::Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    let config = spec("a1", json!({"name": "backup"}));
    terraform.apply(&machines, Some(&config)).await.unwrap();
    let host = machines.host(HOSTS[0]);
    host.edit("/etc/etcd-backup/prod_nightly.json", b"{}");
    terraform.apply(&machines, None).await.unwrap();
    let left = host.contents().into_iter().filter(|it| it.starts_with("/etc/etcd-backup/"));
    assert_eq!(left.collect::<Vec<_>>(), ["/etc/etcd-backup/prod_nightly.json 644 \"{}\""]);
}
