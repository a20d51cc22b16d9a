//! Changes of etcd's members and restores of its data, and the restarts that they do or do not cause.

use std::sync::Arc;

use planner::control_plane::Route;

use super::*;
use crate::drivers::control_plane::fake::PROXY;

const UNIT: &str = "kube-apiserver-prod.service";
const JOURNAL: &str = "control_plane-prod.notes";
/// The hosts through which the provider reaches the members. Only the first has the CA.
const ETCD_HOSTS: [&str; 3] = [ETCD, "192.0.2.10", "192.0.2.11"];

/// Returns a configuration whose etcd members have addresses that end in these numbers. The nodes have the numbers 1 to 5.
pub(super) fn with_members(nodes: &str, members: &[u8]) -> Json {
    let mut etcd = etcd(0);
    etcd["endpoints"] = members.iter().map(|it| format!("https://192.0.2.{it}:2379")).collect();
    let host = |(index, number): (usize, &u8)| {
        let host =
            json!({"host": {"address": ETCD_HOSTS[index]}, "address": format!("192.0.2.{number}")});
        (format!("m{index}"), host)
    };
    etcd["hosts"] = Json::Object(members.iter().enumerate().map(host).collect());
    spec(nodes, &json!({"etcd": etcd}))
}

/// Creates nodes whose API servers run with these members, and without the proxy.
pub(super) async fn created(nodes: &str, members: &[u8]) -> (Arc<Machines>, Terraform) {
    created_with(nodes, members, Route::Direct).await
}

pub(super) async fn created_with(
    nodes: &str,
    members: &[u8],
    route: Route,
) -> (Arc<Machines>, Terraform) {
    let machines = Machines::with_etcd(&[&HOSTS[..], &ETCD_HOSTS[1..]].concat());
    machines.programs().skips_delays = true;
    machines.programs().lacks_server_name = route == Route::Direct;
    let mut engine = new_engine();
    for config in [plain(nodes), with_members(nodes, members)] {
        engine.apply(&machines, Some(&config)).await.unwrap();
    }
    (machines, engine)
}

/// Applies a configuration, and returns the sorted numbers of the hosts whose API servers were restarted.
pub(super) async fn restarts(machines: &Machines, engine: &mut Terraform, config: &Json) -> String {
    let before = machines.changes().len();
    engine.apply(machines, Some(config)).await.unwrap();
    assert_eq!(machines.violations(), [""; 0]);
    let (changes, end) = (machines.changes(), format!(": restart {UNIT}"));
    let hosts = changes[before..].iter().filter_map(|it| it.strip_suffix(&end)?.rsplit('.').next());
    let mut hosts: Vec<_> = hosts.collect();
    hosts.sort_unstable();
    hosts.join(" ")
}

/// Like [`restarts`], for an apply that must leave nothing to do.
pub(super) async fn finishes(machines: &Machines, engine: &mut Terraform, config: &Json) -> String {
    let restarted = restarts(machines, engine, config).await;
    assert!(!engine.warnings.contains("second apply"), "{}", engine.warnings);
    assert!(engine.has_empty_plan(machines, Some(config)).await);
    restarted
}

/// Returns the steps of the last apply. A refresh removes them.
pub(super) fn planned_steps(engine: &Terraform) -> String {
    format!("{:?}", engine.stored.as_ref().unwrap().state.get("planned_steps"))
}

pub(super) fn reboot(machines: &Machines, at: &str) {
    machines.host(at).crash(UNIT);
    machines.host(at).start(UNIT);
    machines.forgive();
}

#[tokio::test(start_paused = true)]
async fn replaces_three_stacked_hosts_without_restart() {
    let (machines, mut engine) = created("a1 b2 c3", &[1, 2, 3]).await;
    for (dead, nodes, members) in
        [(0, "b2 c3 d4", [2, 3, 4]), (1, "c3 d4 e5", [3, 4, 5]), (2, "d4 e5 f1", [4, 5, 1])]
    {
        machines.host(HOSTS[dead]).set_unreachable(true);
        if dead == 2 {
            machines.host(HOSTS[0]).rebuild("new");
        }
        machines.forgive();
        let config = with_members(nodes, &members);
        assert_eq!(finishes(&machines, &mut engine, &config).await, "", "{nodes}");
    }
    let found = machines.describe_api_server(HOSTS[3], "7").await.unwrap();
    let [running, unit] =
        [[4, 2, 3], [4, 5, 1]].map(|all| all.map(|it| format!("192.0.2.{it}:2379")).join(", "));
    assert_eq!(found, format!("serves true, known true, [{running}], unit [{unit}]"));
    assert_eq!(machines.describe_api_server(HOSTS[3], "8").await, None);
}

/// After a reboot or a restart by the etcd resource, an API server has the members of its unit.
#[tokio::test(start_paused = true)]
async fn restarts_only_servers_with_too_few_external_members() {
    let nodes = "a1 b2 c3";
    let (machines, mut engine) = created(nodes, &[21, 22, 23]).await;
    let second = with_members(nodes, &[21, 22, 24]);
    assert_eq!(finishes(&machines, &mut engine, &second).await, "");
    reboot(&machines, HOSTS[0]);
    machines.restart_for_etcd(HOSTS[1]).await;
    assert!(engine.has_empty_plan(&machines, Some(&second)).await);

    let third = with_members(nodes, &[21, 24, 25]);
    let planned = engine.plan_warnings(&machines, &third).await;
    assert!(!planned.contains("second apply"), "{planned}");
    assert_eq!(restarts(&machines, &mut engine, &third).await, "3");
    let steps = planned_steps(&engine);
    assert!(engine.has_empty_plan(&machines, Some(&third)).await);
    assert_eq!(steps.matches("restart ").count(), 1, "{steps}");
    assert!(steps.contains("restart kube-apiserver on c: etcd endpoints changed"), "{steps}");
}

/// When etcd grew from one member, earlier provider versions rewrote the unit and kept the stamp in the journal.
#[tokio::test(start_paused = true)]
async fn understands_journal_of_earlier_provider() {
    let (machines, mut engine) = created("a1", &[1]).await;
    let host = machines.host(HOSTS[0]);
    let journal = String::from_utf8(host.record(JOURNAL).unwrap()).unwrap();
    let grown = with_members("a1", &[1, 2, 3]);
    assert_eq!(finishes(&machines, &mut engine, &grown).await, "");
    host.remember(JOURNAL, 1, &journal);
    assert!(engine.has_empty_plan(&machines, Some(&grown)).await);
    reboot(&machines, HOSTS[0]);
    assert!(engine.has_empty_plan(&machines, Some(&grown)).await);
    assert_eq!(finishes(&machines, &mut engine, &with_members("a1", &[1, 2, 4])).await, "");
}

#[tokio::test(start_paused = true)]
async fn restarts_only_nodes_that_restore_has_not_stopped() {
    let (machines, mut engine) = created("a1 b2 c3", &[1, 2, 3]).await;
    let processes = || [0, 1, 2].map(|it| machines.host(HOSTS[it]).processes());
    let before = processes();
    for at in &HOSTS[..2] {
        machines.host(at).crash(UNIT);
    }
    for at in &HOSTS[..3] {
        machines.end_restore(at, 1).await;
    }
    machines.forgive();
    let started = processes();
    let mut kubernetes = before[0].iter().filter(|it| it.0.starts_with("kube-") && it.0 != PROXY);
    assert!(kubernetes.all(|it| !started[0].contains(it)) && started[2] == before[2]);

    let mut config = with_members("a1 b2 c3", &[1, 2, 3]);
    config["etcd"]["generation"] = 1.into();
    assert_eq!(finishes(&machines, &mut engine, &config).await, "3");
    assert_eq!(processes()[..2], started[..2]);
    // The record of one restore does not count for the next.
    config["etcd"]["generation"] = 2.into();
    assert_eq!(finishes(&machines, &mut engine, &config).await, "1 2 3");
}

/// The snapshot may have Secrets of a key that the API server was started without.
#[tokio::test(start_paused = true)]
async fn restarts_after_restore_for_older_encryption_keys() {
    // The rewrite asks etcd for its size, and only the member with this number answers.
    let (machines, mut engine) = created("a1", &[9]).await;
    let mut config = with_members("a1", &[9]);
    config["rotations"] = json!({"encryption_key": 2});
    finishes(&machines, &mut engine, &config).await;
    machines.host(HOSTS[0]).crash(UNIT);
    machines.end_restore(HOSTS[0], 1).await;
    config["etcd"]["generation"] = 1.into();
    assert_eq!(restarts(&machines, &mut engine, &config).await, "1 1");
    assert_eq!(planned_steps(&engine).matches("restart kube-apiserver").count(), 2);
}
