//! Plans as an engine makes them, from a configuration and a state, in tables. No host is asked, but for those in memory that
//! have files of others.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use formats::backup::{Bucket, Keys, Manifest, MissingDisk, disk_record};
use planner::backup::{Agent, Facts, Observed, Refusal};
use planner::host::{MachineId, Owner};
use serde_json::{Value as Json, json};
use tfplugin::api::erase_resource;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::value::{Datum, Value};
use tokio::io::DuplexStream;
use tokio::time::Instant;

use super::*;
use crate::actions::etcd::fake::Machines;
use crate::actions::machines::{self, Hosts, SimulatedPrograms};
use crate::resources::fake_engine::{Terraform, agents, agents_of};
use crate::resources::host_resource::{HostResource as _, OnHosts};
use crate::resources::planned::{self, edited, imported, planned};

/// What a host remembers of a disk that is mounted at the directory.
const NOTED_DISK: &str = r#"{"mount":"/srv/etcd","device":"/dev/vdb"}"#;

pub(in crate::resources) fn cluster(names: &str, id: &str) -> Json {
    let names: Vec<_> = names.split_whitespace().collect();
    let address = |name: &str| format!("192.0.2.{}", name.as_bytes()[0] - b'a' + 1);
    let host = |name: &&str| {
        let at = address(name);
        ((*name).to_owned(), json!({"host": {"address": at}, "address": at}))
    };
    json!({
        "id": id, "name": "prod", "generation": 0,
        "ca_certificate": "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n",
        "endpoints": names.iter().map(|it| format!("https://{}:2379", address(it))).collect::<Vec<_>>(),
        "hosts": names.iter().map(host).collect::<serde_json::Map<_, _>>(),
    })
}

/// A backup of three, with these attributes instead.
fn backup(edit: &Json) -> Json {
    let it = json!({
        "name": "nightly", "cluster": cluster("a b c", "7"), "schedule": "0 2 * * *",
        "directory": "/srv/etcd", "retention": {"last": 7},
    });
    edited(it, edit)
}

pub(in crate::resources) fn applied(edit: &Json, drift: &[&str]) -> (EtcdBackupModel, Datum) {
    planned::applied(&backup(edit), |model: &mut EtcdBackupModel| {
        model.id = "1".into();
        model.drift = Value::Known(drift.iter().map(|it| (*it).to_owned()).collect());
    })
}

/// What a plan shows: errors and warnings with their paths, and steps.
async fn reported(prior: Option<(Json, &[&str])>, edit: Json) -> Vec<String> {
    let prior = prior.map(|(edit, drift)| applied(&edit, drift));
    let (found, change) =
        planned(&OnHosts(EtcdBackup), &backup(&edit), prior, PrivateState::default()).await;
    shown(&found).into_iter().chain(change.into_iter().flat_map(|it| it.steps)).collect()
}

fn shown(diags: &Diagnostics) -> Vec<String> {
    diags.iter().map(|it| format!("{}: {}", it.path(), it.summary())).collect()
}

#[tokio::test]
async fn predicts_same_steps_as_apply() {
    let check = async |prior: Option<(Json, &[&str])>, edit: Json, expected: &[&str]| {
        assert_eq!(reported(prior, edit.clone()).await, expected, "{edit}");
    };
    let mortal = "directory: Snapshots are stored on the hosts of the cluster only";
    check(
        None,
        json!({}),
        &[
            mortal,
            "take ownership of a, b, c",
            "write the schedule of backups on a, b, c",
            "take a snapshot on a",
            "start backups on a, b, c",
            "record on a, b, c what was applied",
        ],
    )
    .await;
    let same = || Some((json!({}), &[][..]));
    check(same(), json!({}), &[]).await;
    let online = [
        "write the schedule of backups on a, b, c",
        "start backups on a, b, c",
        "record on a, b, c what was applied",
    ];
    check(same(), json!({"schedule": "0 3 * * *"}), &online).await;
    check(same(), json!({"retention": {"daily": 3}}), &online).await;
    let takes = |then: &[&'static str]| -> Vec<&'static str> {
        [&online[..1], &["take a snapshot on a"], &online[1..]]
            .concat()
            .into_iter()
            .chain(then.iter().copied())
            .collect()
    };
    check(same(), json!({"lost_hosts": ["b"], "on_destroy": "purge"}), &[]).await;
    check(same(), json!({"triggers": {"now": "1"}}), &takes(&[])).await;
    check(
        Some((json!({}), &["the newest verified snapshot misses a slot"])),
        json!({}),
        &takes(&[])[..3],
    )
    .await;
    check(
        Some((json!({}), &["b: etcd-backup-prod_nightly.service does not run"])),
        json!({}),
        &online[..2],
    )
    .await;
    let outdated =
        || Some((json!({}), &["b: the backup agent is of another provider version"][..]));
    let update = "update the backup agent on b, which is of another provider version";
    check(outdated(), json!({}), &[update]).await;
    check(
        outdated(),
        json!({"schedule": "0 3 * * *"}),
        &[online[0], "start backups on a, c", update, online[2]],
    )
    .await;
    let moved = |placement: &str, it: Json| {
        let mut cluster = cluster("a b c", "7");
        *cluster.pointer_mut(placement).unwrap() = it;
        json!({"cluster": cluster})
    };
    check(same(), moved("/generation", json!(1)), &takes(&[])).await;
    let host = json!({"address": "192.0.2.2", "host_key": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIP9rMlDHw9+CRoOBB0b/kZqVTHVXJTdBzHMO8zmcHcFG"});
    check(same(), moved("/hosts/b/host", host), &takes(&[])).await;
    check(
        same(),
        json!({"cluster": cluster("a c d", "7")}),
        &[
            "take ownership of d",
            "write the schedule of backups on a, c, d",
            "take a snapshot on a",
            "start backups on a, c, d",
            "stop backups on b, whose snapshots stay",
            "record on a, c, d what was applied",
        ],
    )
    .await;
}

#[test]
fn imports_backup_by_both_names() {
    let state = imported::<EtcdBackup>("prod/nightly@192.0.2.1", &backup(&json!({}))).unwrap();
    assert_eq!(EtcdBackup::name(&state), "prod/nightly".into());
    assert!(!spec::check(&state).has_errors());
}

#[tokio::test]
async fn names_attribute_of_each_refusal() {
    let check = async |edit: Json, expected: &str| {
        assert_eq!(reported(None, edit.clone()).await, [expected], "{edit}");
    };
    check(json!({"schedule": "0 25 * * *"}), "schedule: Invalid `schedule`").await;
    check(json!({"time_zone": "Mars/Base"}), "time_zone: Invalid `time_zone`").await;
    check(json!({"retention": {}}), "retention: No snapshot would be kept").await;
    check(json!({"retention": {"last": 0}}), "retention: No snapshot would be kept").await;
    check(json!({"directory": null}), ": No destination for snapshots").await;
    check(json!({"store": "x"}), "directory: Two destinations for snapshots").await;
    let store = json!({"store": "x", "directory": null});
    check(store, "store: `store` names what the provider does not have").await;
    let other = reported(Some((json!({}), &[])), json!({"cluster": cluster("a b c", "8")})).await;
    assert_eq!(other, ["cluster.id: A backup cannot move to another cluster"]);
    let late = json!({"schedule": "0 25 * * *", "time_zone": "?"});
    check(late, "schedule: Invalid `schedule`").await;
    let late = json!({"schedule": "?", "time_zone": "Mars/Base"});
    check(late, "time_zone: Invalid `time_zone`").await;
    // What is not known yet is not judged.
    let unknown = json!({"schedule": "?", "directory": "?", "cluster": "?"});
    assert_eq!(reported(None, unknown).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn keeps_foreign_files() {
    let agents = agents();
    for path in [
        "/etc/etcd-backup/prod_nightly.json",
        "/etc/etcd-backup/prod_nightly.keys",
        "/etc/systemd/system/etcd-backup-prod_nightly.service",
    ] {
        let machines = Machines::new(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
        machines.host("192.0.2.2").edit(path, b"# mine");
        let engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
        let mut engine = engine.with_agents(agents.path().to_owned());
        let refused = engine.apply(&machines, Some(&backup(&json!({})))).await.unwrap_err();
        let reason = format!("{path} on b is not of this provider: move it away");
        assert!(refused.contains(&reason), "{refused}");
        assert_eq!(machines.changes(), [""; 0]);
    }
}

/// Services on hosts in memory run, and do nothing.
#[derive(Clone, Default)]
struct Idle(Vec<String>);

impl SimulatedPrograms for Idle {
    fn advance(&mut self, _: &Hosts, _: Instant) {}

    fn picture(&self) -> String {
        String::new()
    }

    fn violations(&mut self) -> &mut Vec<String> {
        &mut self.0
    }

    fn ends(&self) -> &[String] {
        &self.0
    }

    fn connect(_: &Arc<machines::Machines<Self>>, _: &str, _: &str) -> Option<DuplexStream> {
        None
    }
}

/// Hosts with a member of etcd each, and a snapshot that is not old for a long time.
fn members(addresses: &[&str]) -> Arc<machines::Machines<Idle>> {
    let machines = machines::Machines::<Idle>::new(addresses);
    let name = "prod.nightly.1".to_owned();
    let manifest = Manifest { name, taken: 4_000_000_000, ..Manifest::empty() }.print().unwrap();
    for address in addresses {
        let host = machines.host(address);
        host.edit("/etc/systemd/system/etcd-prod.service", b"");
        host.start("etcd-prod.service");
        host.edit("/srv/etcd/prod.nightly.1.json", manifest.as_bytes());
    }
    machines
}

#[tokio::test(start_paused = true)]
async fn updates_agents_host_by_host() {
    let addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    let (machines, config) = (members(&addresses), backup(&json!({})));
    let (agents, newer) = (agents(), agents_of("a newer agent"));
    let engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
    let mut engine = engine.with_agents(agents.path().to_owned());
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert!(engine.is_content(&machines, Some(&config)).await);

    let before = machines.changes().len();
    let mut engine = engine.with_agents(newer.path().to_owned());
    for address in addresses {
        machines.host(address).replace_agent(b"a newer agent");
    }
    assert!(!engine.is_content(&machines, Some(&config)).await);
    engine.apply(&machines, Some(&config)).await.unwrap();
    let mut changes = machines.changes().split_off(before);
    // What a service was started with is noted.
    changes.retain(|it| !it.contains(" /var/lib/ha"));
    let update = |at: &str| {
        [
            format!("{at}: place the agent at /usr/local/lib/ha/backup/ha-agent"),
            format!("{at}: restart etcd-backup-prod_nightly.service"),
        ]
    };
    assert_eq!(changes, addresses.map(update).concat());
    assert!(engine.is_content(&machines, Some(&config)).await);
}

#[tokio::test(start_paused = true)]
async fn takes_snapshots_only_on_mounted_disks() {
    let addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    let (machines, config, agents) = (members(&addresses), backup(&json!({})), agents());
    let host = machines.host(addresses[0]);
    host.remember(&disk_record("/srv/etcd"), 1, NOTED_DISK);
    let engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
    let mut engine = engine.with_agents(agents.path().to_owned());
    engine.apply(&machines, Some(&config)).await.unwrap();
    let mut changes = machines.changes();
    changes.retain(|it| it.contains("take a snapshot"));
    let taken = "192.0.2.2: take a snapshot with /etc/etcd-backup/prod_nightly.json";
    assert_eq!(changes, [taken]);
    assert!(!engine.is_content(&machines, Some(&config)).await);
    host.mount("/srv/etcd");
    assert!(engine.is_content(&machines, Some(&config)).await);
    // Another backup may have its snapshots there, too.
    host.unmount("/srv/etcd");
    engine.apply(&machines, None).await.unwrap();
    let record = disk_record("/srv/etcd");
    assert!(host.contents().iter().any(|it| it.starts_with(&record)), "{:#?}", host.contents());
}

/// As an engine validates and plans it.
pub(in crate::resources) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    let prior = prior.map(|it| applied(it, &[]));
    planned(&OnHosts(EtcdBackup), &backup(edit), prior, PrivateState::default()).await.0
}

/// A refusal as a plan shows it.
pub(in crate::resources) fn refused(refusal: &Refusal) -> Diagnostic {
    spec::explain(refusal)
}

/// What a plan shows of a store whose keys end.
pub(in crate::resources) fn expiring_keys() -> Diagnostic {
    let planned = applied(&json!({"store": "backups", "directory": null}), &[]).0;
    let [access_key, secret_key, token] = ["x", "y", "z"].map(str::to_owned);
    let keys = Some(Keys { access_key, secret_key, session_token: Some(token) });
    let store = ObjectStore { name: "backups".to_owned(), bucket: Bucket::default(), keys };
    expiring(None, &planned, &store).unwrap()
}

/// What an apply reports hosts that do not answer, one that stays and one that leaves, and of one that lacks a disk.
pub(in crate::resources) fn notices() -> Diagnostics {
    let unmounted = Facts {
        machine: MachineId("3".to_owned()),
        owner: Owner::Ours { is_current: true },
        foreign: None,
        is_written: true,
        agent: Agent::Current,
        runs: true,
        has_member: true,
        missing_disk: Some(missing_disk()),
    };
    let [unreachable, leaving, lacking] =
        ["etcd-1", "etcd-2", "etcd-3"].map(|it| it.parse().unwrap());
    let hosts = BTreeMap::from([(unreachable, None), (lacking, Some(unmounted))]);
    let former = BTreeMap::from([(leaving, None)]);
    let observed = Observed { hosts, former, is_known: true, needs_snapshot: false };
    lifecycle::notices(&observed, &BTreeSet::new())
}

/// That of the directory in which snapshots are.
pub(in crate::resources) fn missing_disk() -> MissingDisk {
    MissingDisk::find("/srv/etcd", NOTED_DISK.as_bytes(), "/").unwrap()
}
