//! Tests of encryption, restore drills, metrics and the failure command.

use std::sync::Arc;

use formats::backup::{Activity, Failure, Settings, activity_path, metrics_path};
use planner::health::{About, Finding};
use serde_json::{Value as Json, json};
use testkit::hosts::{self, FakeHost};
use tfplugin::api::erase_resource;

use super::{Idle, backup, cluster, members, plan_of, reported};
use crate::drivers::fake::machines::Machines;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::etcd_backup::EtcdBackup;
use crate::tests::fake_engine::{Outcome, Terraform};
use crate::tests::plans::expect;

const ADDRESSES: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const SETTINGS: &str = "/etc/etcd-backup/prod_nightly.json";
const FAILED: &str = "b: the restore drill failed at 2027-02-03T04:05:06Z: the hash differs";

fn drills() -> Json {
    json!({"restore_drill": {"schedule": "0 4 * * 1"}})
}

/// A backup on three in-memory hosts.
struct Deployment {
    machines: Arc<Machines<Idle>>,
    engine: Terraform,
}

impl Deployment {
    fn new() -> Self {
        let engine = Terraform::new(erase_resource(OnHosts(EtcdBackup)), json!({}));
        Self { machines: members(&ADDRESSES), engine }
    }

    fn host(&self, index: usize) -> &FakeHost {
        self.machines.host(ADDRESSES[index])
    }

    async fn try_apply(&mut self, edit: &Json) -> Outcome {
        Box::pin(self.engine.apply(&self.machines, Some(&backup(edit)))).await
    }

    async fn is_clean(&mut self, edit: &Json) -> bool {
        Box::pin(self.engine.has_empty_plan(&self.machines, Some(&backup(edit)))).await
    }

    /// Applies a configuration, checks that the next plan is empty, and returns the snapshots that the apply took.
    async fn apply(&mut self, edit: &Json) -> Vec<String> {
        let before = self.machines.changes().len();
        self.try_apply(edit).await.unwrap();
        assert!(self.is_clean(edit).await, "{edit}");
        let changes = self.machines.changes().split_off(before);
        let taken = changes.iter().filter(|it| it.contains("take a snapshot"));
        taken.map(|it| it.replace(&format!(" with {SETTINGS}"), "")).collect()
    }

    /// Records a failed drill of the cluster with this ID on a host, as the backup service does.
    fn fail_drill(&self, index: usize, cluster_id: &str) {
        let activity = Activity {
            cluster_resource: cluster_id.to_owned(),
            drill_failure: Some(Failure {
                at: 1_801_627_506,
                reason: "the hash differs".to_owned(),
            }),
            ..Activity::default()
        };
        let content = serde_json::to_vec(&activity).unwrap();
        self.host(index).edit(&activity_path("prod", "nightly"), &content);
    }

    /// Writes the metrics file on every host, as the backup service does.
    fn write_metrics(&self, directory: &str) {
        for index in 0..ADDRESSES.len() {
            self.host(index).edit(&metrics_path(directory, "prod", "nightly"), b"metrics");
        }
    }

    fn has_metrics(&self, directory: &str) -> [bool; 3] {
        let path = metrics_path(directory, "prod", "nightly");
        [0, 1, 2].map(|index| self.host(index).file(&path).is_some())
    }
}

#[tokio::test]
async fn refuses_invalid_settings() {
    let check = async |edit: Json, path: &str, words: &str| {
        let found = plan_of(None, &edit).await;
        expect(&found, &edit, path, words);
        assert!(found.iter().all(|it| !it.detail().contains("SESAME")), "{edit}");
    };
    let keys = |keys: &[&str]| json!({"encryption": {"recipients": keys}});
    let second = "encryption.recipients[1]";
    check(keys(&[]), "encryption.recipients", "non-empty").await;
    check(keys(&[RECIPIENT, "AGE-SECRET-KEY-1SESAME"]), second, "this is a private key").await;
    check(keys(&[RECIPIENT, "AGE-PLUGIN-YUBIKEY-1SESAME"]), second, "not an age public key").await;
    let drill = json!({"restore_drill": {"schedule": "0 25 * * *"}});
    check(drill, "restore_drill.schedule", "is not a valid hour").await;
    check(json!({"metrics_directory": "metrics"}), "metrics_directory", "absolute path").await;
    for command in [json!([]), json!(["page"]), json!(["/bin/page", "a\nb"])] {
        let edit = json!({"on_failure": {"command": command}});
        check(edit, "on_failure.command", "the command must begin").await;
    }
    let unknown = json!({
        "encryption": {"recipients": [RECIPIENT, "?"]}, "restore_drill": {"schedule": "?"},
        "metrics_directory": "?", "on_failure": {"command": ["?"]},
    });
    assert!(!plan_of(None, &unknown).await.has_errors());
}

#[tokio::test]
async fn predicts_drills() {
    let write = "write the backup settings and unit on a, b, c";
    let start = "start the backup service on a, b, c with the current settings";
    let first = "take a snapshot and run a restore drill on a";
    let again = "take a snapshot and run a restore drill on b: its last drill failed";
    let check = async |before: Json, drift: &[Finding], edit: Json, expected: &[&str]| {
        assert_eq!(reported(Some((before, drift)), edit.clone()).await, expected, "{edit}");
    };
    check(json!({}), &[], drills(), &[write, start, first]).await;
    check(drills(), &[], json!({"restore_drill": {"schedule": "@daily"}}), &[write, start]).await;
    let failed = [Finding::on("b", "x is not a usable snapshot").about(About::Drill)];
    check(drills(), &failed, drills(), &[again]).await;
    check(drills(), &failed, json!({}), &[write, start]).await;
    let encrypted = json!({"encryption": {"recipients": [RECIPIENT]}});
    check(json!({}), &[], encrypted, &[write, "take a snapshot on a, b, c", start]).await;
}

#[tokio::test(start_paused = true)]
async fn writes_and_imports_all_settings() {
    let mut on = Deployment::new();
    let mut all = json!({
        "encryption": {"recipients": [RECIPIENT]}, "restore_drill": {"schedule": "0 4 * * 1"},
        "metrics_directory": "/metrics", "on_failure": {"command": ["/bin/page", "{message}"]},
    });
    let taken = ["1", "2", "3"].map(|it| format!("192.0.2.{it}: take a snapshot"));
    let drilled = ["192.0.2.1: take a snapshot and drill it".to_owned()];
    assert_eq!(on.apply(&all).await, [&taken[..], &drilled].concat());
    let settings = Settings::parse(&on.host(2).file(SETTINGS).unwrap()).unwrap().0;
    assert_eq!(settings.recipients, [RECIPIENT]);
    assert_eq!(settings.drill.unwrap().schedule, "0 4 * * 1");
    assert_eq!(settings.metrics_directory.as_deref(), Some("/metrics"));
    assert_eq!(settings.on_failure, ["/bin/page", "{message}"]);

    on.engine = on.engine.restarted();
    Box::pin(on.engine.import(&on.machines, "prod/nightly@192.0.2.1")).await.unwrap();
    assert!(on.is_clean(&all).await);

    all["encryption"] = Json::Null;
    assert_eq!(on.apply(&all).await, taken);
}

#[tokio::test(start_paused = true)]
async fn repairs_failed_drill_on_its_host() {
    let mut on = Deployment::new();
    on.apply(&drills()).await;
    on.fail_drill(1, "an earlier cluster");
    on.host(2).edit(&activity_path("prod", "nightly"), b"{");
    assert!(on.is_clean(&drills()).await);

    on.fail_drill(1, "7");
    let client = on.engine.client(&on.machines);
    let found = Box::pin(on.engine.findings(&client)).await;
    assert!(found.iter().any(|it| it.contains(FAILED)), "{found:?}");
    on.host(1).fails_after(0, hosts::Failure::Refused("the disk is full".to_owned()));
    let error = on.try_apply(&drills()).await.unwrap_err();
    let reason = "cannot verify a new snapshot: the disk is full. Until a drill passes";
    assert!(error.contains(reason), "{error}");
    assert!(!on.is_clean(&drills()).await);
    assert_eq!(on.apply(&drills()).await, ["192.0.2.2: take a snapshot and drill it"]);

    on.fail_drill(1, "7");
    assert_eq!(on.apply(&json!({})).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn removes_metrics_that_nothing_updates() {
    let mut on = Deployment::new();
    let into = |directory: &str| json!({"metrics_directory": directory});
    on.apply(&into("/one")).await;
    on.write_metrics("/one");
    on.apply(&json!({"metrics_directory": "/one", "schedule": "@daily"})).await;
    assert_eq!(on.has_metrics("/one"), [true; 3]);

    // A host that misses the change is cleaned up when it is back, although the state no longer has the old directory.
    on.host(2).set_unreachable(true);
    on.try_apply(&into("/two")).await.unwrap();
    assert_eq!(on.has_metrics("/one"), [false, false, true]);
    on.host(2).set_unreachable(false);
    on.apply(&into("/two")).await;
    assert_eq!(on.has_metrics("/one"), [false; 3]);

    on.write_metrics("/two");
    on.apply(&json!({})).await;
    assert_eq!(on.has_metrics("/two"), [false; 3]);

    on.apply(&into("/one")).await;
    on.write_metrics("/one");
    on.apply(&json!({"metrics_directory": "/one", "cluster": cluster("a b", "7")})).await;
    assert_eq!(on.has_metrics("/one"), [true, true, false]);

    on.fail_drill(0, "7");
    Box::pin(on.engine.apply(&on.machines, None)).await.unwrap();
    assert_eq!(on.has_metrics("/one"), [false; 3]);
    assert_eq!(on.host(0).file(&activity_path("prod", "nightly")), None);
}

#[tokio::test(start_paused = true)]
async fn reports_failed_snapshot_until_any_host_stores_one() {
    let mut deployment = Deployment::new();
    deployment.apply(&json!({})).await;
    let Deployment { machines, engine } = &deployment;
    let (settings, _) = Settings::parse(&deployment.host(0).file(SETTINGS).unwrap()).unwrap();
    let record = |index: usize, mut activity: Json| {
        activity["cluster_resource"] = settings.cluster.resource.clone().into();
        deployment
            .host(index)
            .edit(&activity_path("prod", "nightly"), activity.to_string().as_bytes());
    };
    record(0, json!({"snapshot_failure": {"at": 100, "reason": "No space left on device"}}));
    let found = engine.findings(&engine.client(machines)).await.concat();
    assert!(
        found.contains("has failed to store its last snapshot (No space left on device)"),
        "{found}"
    );

    record(1, json!({"snapshot": {"snapshot": "s", "at": 101, "milliseconds": 1, "size": 1}}));
    assert_eq!(engine.findings(&engine.client(machines)).await, [""; 0]);
}
