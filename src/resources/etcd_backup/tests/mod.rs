//! Tests of `ha_etcd_backup`: plans from a configuration and a state, and applies on in-memory hosts.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod drills;

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::backup::{Bucket, DirectoryFault, Keys, Manifest, Retention, Settings, disk_record};
use planner::backup::{Agent, Drills, Facts, Observed, Refusal};
use planner::health::{About, Finding};
use planner::host::{MachineId, Owner};
use serde_json::{Value as Json, json};
use tfplugin::api::erase_resource;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::value::{Datum, Value};
use tokio::io::DuplexStream;
use tokio::time::Instant;

use super::*;
use crate::drivers::etcd::fake::Machines;
use crate::drivers::fake::machines::{self, Hosts, SimulatedPrograms};
use crate::lifecycle::host_resource::{Describes as _, OnHosts};
use crate::tests::fake_engine::Terraform;
use crate::tests::plans::{self, edited, imported, planned};

/// A host's record of the disk that is mounted at the snapshot directory.
const DISK_RECORD: &str = r#"{"mount":"/srv/etcd","device":"/dev/vdb"}"#;

pub(crate) fn cluster(names: &str, id: &str) -> Json {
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

/// Returns the configuration of a backup on three hosts, with the attributes in `edit` overridden.
fn backup(edit: &Json) -> Json {
    let it = json!({
        "name": "nightly", "cluster": cluster("a b c", "7"), "schedule": "0 2 * * *",
        "directory": "/srv/etcd", "retention": {"last": 7},
    });
    edited(it, edit)
}

pub(crate) fn applied(edit: &Json, drift: &[Finding]) -> (EtcdBackupModel, Datum) {
    plans::applied(&backup(edit), |model: &mut EtcdBackupModel| {
        model.id = "1".into();
        model.drift = Value::Known(drift.iter().map(ToString::to_string).collect());
    })
}

/// Returns the errors and warnings of a plan with their paths, followed by its steps.
async fn reported(prior: Option<(Json, &[Finding])>, edit: Json) -> Vec<String> {
    let mut private = PrivateState::default();
    private.common.findings.0.extend(prior.iter().flat_map(|it| it.1).cloned());
    let prior = prior.map(|(edit, drift)| applied(&edit, drift));
    let (found, change) = planned(&OnHosts(EtcdBackup), &backup(&edit), prior, private).await;
    shown(&found).into_iter().chain(change.into_iter().flat_map(|it| it.steps)).collect()
}

fn shown(diags: &Diagnostics) -> Vec<String> {
    diags.iter().map(|it| format!("{}: {}", it.path(), it.summary())).collect()
}

#[tokio::test]
async fn predicts_same_steps_as_apply() {
    let check = async |prior: Option<(Json, &[Finding])>, edit: Json, expected: &[&str]| {
        assert_eq!(reported(prior, edit.clone()).await, expected, "{edit}");
    };
    check(
        None,
        json!({}),
        &[
            "write the backup settings and unit on a, b, c",
            "take a snapshot on a, b, c",
            "start the backup service on a, b, c with the current settings",
        ],
    )
    .await;
    let same = || Some((json!({}), &[][..]));
    check(same(), json!({}), &[]).await;
    let online = [
        "write the backup settings and unit on a, b, c",
        "start the backup service on a, b, c with the current settings",
    ];
    check(same(), json!({"schedule": "0 3 * * *"}), &online).await;
    check(same(), json!({"retention": {"daily": 3}}), &online).await;
    let takes = |then: &[&'static str]| -> Vec<&'static str> {
        [&online[..1], &["take a snapshot on a, b, c"], &online[1..]]
            .concat()
            .into_iter()
            .chain(then.iter().copied())
            .collect()
    };
    check(same(), json!({"lost_hosts": ["b"], "on_destroy": "purge"}), &[]).await;
    check(same(), json!({"triggers": {"now": "1"}}), &takes(&[])).await;
    check(
        Some((json!({}), &[Finding::new("one was missed").about(About::Snapshot)])),
        json!({}),
        &takes(&[]),
    )
    .await;
    check(Some((json!({}), &[Finding::on("b", "the service does not run")])), json!({}), &online)
        .await;
    let agent = [Finding::on("b", "another agent").about(About::Agent)];
    let outdated = || Some((json!({}), &agent[..]));
    let update = "update and restart the backup agent on b: provider version changed";
    check(outdated(), json!({}), &[update]).await;
    check(
        outdated(),
        json!({"schedule": "0 3 * * *"}),
        &[online[0], "start the backup service on a, c with the current settings", update],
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
    let with_id =
        |id: &str| moved("/hosts/b/host", json!({"address": "192.0.2.2", "instance_id": id}));
    check(Some((with_id("1"), &[][..])), with_id("2"), &takes(&[])).await;
    check(
        same(),
        json!({"cluster": cluster("a c d", "7")}),
        &[
            "write the backup settings and unit on a, c, d",
            "take a snapshot on a, c, d",
            "start the backup service on a, c, d with the current settings",
            "remove the backup service from b: no longer in `cluster.hosts`. Snapshots on that disk stay there, out of reach of `snapshots` and `restore`; a remaining host has a newer one",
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
    check(json!({"store": "x"}), "directory: Two destinations for snapshots").await;
    let store = json!({"store": "x", "directory": null});
    check(store, "store: `store` refers to a name that the provider block does not define").await;
    let other = reported(Some((json!({}), &[])), json!({"cluster": cluster("a b c", "8")})).await;
    assert_eq!(other, ["cluster.id: A backup cannot move to another cluster"]);
    let late = json!({"schedule": "0 25 * * *", "time_zone": "?"});
    check(late, "schedule: Invalid `schedule`").await;
    let late = json!({"schedule": "?", "time_zone": "Mars/Base"});
    check(late, "time_zone: Invalid `time_zone`").await;
    // Unknown values are not validated.
    let unknown = json!({"schedule": "?", "directory": "?", "cluster": "?"});
    assert_eq!(reported(None, unknown).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn keeps_foreign_files() {
    for path in [
        "/etc/etcd-backup/prod_nightly.json",
        "/etc/etcd-backup/prod_nightly.keys",
        "/etc/systemd/system/etcd-backup-prod_nightly.service",
    ] {
        let machines = Machines::new(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
        machines.host("192.0.2.2").edit(path, b"# mine");
        let mut engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
        let refused = engine.apply(&machines, Some(&backup(&json!({})))).await.unwrap_err();
        let reason = format!(
            "{path} already exists on b, and was not written by this provider. Move the file away"
        );
        assert!(refused.contains(&reason), "{refused}");
        assert_eq!(machines.changes(), [""; 0]);
    }
}

/// Simulated services that run and do nothing.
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

/// Creates hosts that each have a running etcd member, and a snapshot that was just taken.
fn members(addresses: &[&str]) -> Arc<machines::Machines<Idle>> {
    let machines = machines::Machines::<Idle>::new(addresses);
    let name = "prod.nightly.1".to_owned();
    let taken = time::OffsetDateTime::from(std::time::SystemTime::now()).unix_timestamp();
    let manifest = Manifest { name, taken, ..Manifest::empty() }.print().unwrap();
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
    let mut engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&config)).await);

    let before = machines.changes().len();
    let mut engine = engine.with_agent("a newer agent");
    for address in addresses {
        machines.host(address).replace_agent(b"a newer agent");
    }
    assert!(!engine.has_empty_plan(&machines, Some(&config)).await);
    engine.apply(&machines, Some(&config)).await.unwrap();
    let mut changes = machines.changes().split_off(before);
    // Ignore the stamp files, which record what each service was started with.
    changes.retain(|it| !it.contains(" /var/lib/ha"));
    let update = |at: &str| {
        [
            format!("{at}: place the agent at /usr/local/lib/ha/backup-prod_nightly/ha-agent"),
            format!("{at}: enable etcd-backup-prod_nightly.service"),
            format!("{at}: restart etcd-backup-prod_nightly.service"),
        ]
    };
    assert_eq!(changes, addresses.map(update).concat());
    assert!(engine.has_empty_plan(&machines, Some(&config)).await);
}

#[tokio::test(start_paused = true)]
async fn takes_hourly_snapshots_on_every_member_by_default() {
    for (every_member, copies) in [(Json::Null, 3), (json!(false), 1)] {
        let machines = members(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
        let config = json!({"name": "nightly", "cluster": cluster("a b c", "7"), "every_member": every_member});
        let mut engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
        engine.apply(&machines, Some(&config)).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&config)).await);
        let changes = machines.changes();
        assert_eq!(changes.iter().filter(|it| it.contains("take a snapshot")).count(), copies);

        let text = machines.host("192.0.2.3").file("/etc/etcd-backup/prod_nightly.json").unwrap();
        let (settings, _) = Settings::parse(&text).unwrap();
        assert_eq!([settings.schedule, settings.directory], ["0 * * * *", "/srv/etcd"]);
        assert_eq!(settings.retention, Retention { last: 24, daily: 7, ..Retention::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn takes_snapshots_only_on_mounted_disks() {
    let addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    let (machines, config) = (members(&addresses), backup(&json!({})));
    let host = machines.host(addresses[0]);
    host.remember(&disk_record("/srv/etcd"), 1, DISK_RECORD);
    let mut engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
    engine.apply(&machines, Some(&config)).await.unwrap();
    let mut changes = machines.changes();
    changes.retain(|it| it.contains("take a snapshot"));
    let taken = |at: &str| format!("{at}: take a snapshot with /etc/etcd-backup/prod_nightly.json");
    assert_eq!(changes, [taken(addresses[1]), taken(addresses[2])]);
    assert!(!engine.has_empty_plan(&machines, Some(&config)).await);
    host.mount("/srv/etcd");
    assert!(engine.has_empty_plan(&machines, Some(&config)).await);
    // The disk record must stay, because another backup may use the same directory.
    host.unmount("/srv/etcd");
    engine.apply(&machines, None).await.unwrap();
    let record = disk_record("/srv/etcd");
    assert!(host.contents().iter().any(|it| it.starts_with(&record)), "{:#?}", host.contents());
}

/// Validates and plans a configuration as Terraform would, and returns the diagnostics.
pub(crate) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    let prior = prior.map(|it| applied(it, &[]));
    planned(&OnHosts(EtcdBackup), &backup(edit), prior, PrivateState::default()).await.0
}

/// Returns the error that a plan shows for a refusal.
pub(crate) fn refused(refusal: &Refusal) -> Diagnostic {
    spec::explain(refusal)
}

/// Returns the errors for a store with keys from the environment, and for one with a session token.
pub(crate) fn unfit_keys() -> [Diagnostic; 2] {
    [true, false].map(|has_ambient_keys| {
        let [access_key, secret_key, token] = ["x", "y", "z"].map(str::to_owned);
        let keys = Some(Keys { access_key, secret_key, session_token: Some(token) });
        let name = "backups".to_owned();
        unfit_keys_error(&ObjectStore { name, bucket: Bucket::default(), keys, has_ambient_keys })
            .unwrap()
    })
}

/// Returns an apply's warnings for an unreachable host, an unreachable former host, and a host that cannot repeat a failed drill because
/// its member is stopped and its disk is not mounted.
pub(crate) fn notices() -> Diagnostics {
    let unmounted = Facts {
        machine: MachineId("3".to_owned()),
        owner: Owner::Ours { is_current: true },
        foreign: None,
        is_written: true,
        agent: Agent::Current,
        runs: true,
        has_member: false,
        keeps_own_snapshots: true,
        directory_fault: Some(directory_fault()),
    };
    let [unreachable, leaving, lacking] =
        ["etcd-1", "etcd-2", "etcd-3"].map(|it| it.parse().unwrap());
    let drills = Drills { is_requested: false, failed: ["etcd-3".parse().unwrap()].into() };
    let hosts = BTreeMap::from([(unreachable, None), (lacking, Some(unmounted))]);
    let former = BTreeMap::from([(leaving, None)]);
    let on_destroy = planner::name::OnDestroy::Keep;
    let observed =
        Observed { hosts, former, is_known: true, needs_snapshot: false, on_destroy, drills };
    lifecycle::notices(&observed)
}

/// Returns the snapshot directory's disk as a missing disk.
pub(crate) fn directory_fault() -> DirectoryFault {
    DirectoryFault::unmounted("/srv/etcd", DISK_RECORD.as_bytes(), "/").unwrap()
}
