//! Tests that read what the releases after the first have stored: a cluster on real hosts with a node pool, after a maintenance and a
//! rotation of keys, and in the middle of a rotation of CAs. Each function below is a test for each release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use formats::backup::{Activity, activity_path};
use formats::balancer::{Peers, Report};
use formats::node::ApiProxy;
use formats::recovery::open;
use formats::{etcd_proxy, renewal, service};
use planner::control_plane::{Generations, Keyring, Rewrite};
use planner::host::Owner;
use planner::maintenance::Phase as MaintenancePhase;
use planner::node_pool::{Files, Observed};
use planner::operation::mark::{Mark, Purpose};
use planner::pki::rotation::{Ca, Phase};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use tfplugin::api::Context;
use tfplugin::model::{Model, decode};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tfplugin::wire::decode_state;
use tokio_util::sync::CancellationToken;

use super::captured_lab::{Cluster, Release};
use super::{
    AGE_IDENTITY, ControlPlane, DnsRecord, EtcdBackup, EtcdCluster, KubeconfigFile, LoadBalancer,
    OnHosts, drift_of_files, keeps_object, keeps_text, private, terraform_with,
};
use crate::attributes::etcd_access;
use crate::drivers::node_pool::{DrainPolicy, Pool};
use crate::drivers::operation::maintenance::{self, Maintenance};
use crate::drivers::records::{NodePoolRecord, RecordType as _};
use crate::engine::record::Record;
use crate::engine::{ApprovedChanges, Fleet, Run, World as _};
use crate::lifecycle::host_resource::{Converges as _, Describes as _};
use crate::provider::inventory::Inventory;
use crate::reports::explain::run;
use crate::resources::machines::Machines;
use crate::resources::maintenance::HostMaintenance;
use crate::resources::maintenance::layers::Layers;
use crate::resources::node_pool::NodePool;
use crate::tests::fake_engine::Terraform;

const PKI: &str = "hosts/a/etc/kubernetes-prod/pki";

/// The release before the etcd proxy, the monitor, and corrections of the files of etcd and the nodes.
const SECOND: Release = Release("4156378d");
/// The last release without the etcd proxy and the monitor.
const THIRD: Release = Release("1ea2cf97");
const FOURTH: Release = Release("f6388b61");
/// The first release with `ha_machines`, suspended hosts and unfinished creates.
const FIFTH: Release = Release("c06e9272");

/// Generates the tests of one release in a module.
macro_rules! tests_of {
    ($module:ident, $release:ident) => {
        mod $module {
            tests_of![$release:
                keeps_state_and_private_data,
                keeps_pending_repairs_of_pool,
                keeps_text_of_host_files,
                keeps_settings_of_renewal_services,
                opens_keyring,
                opens_unfinished_ca_rotations,
                opens_recovery_bundle_with_rotated_keys,
                keeps_unit_of_maintenance;
                finds_only_corrections_in_host_files,
                renders_pool_files_that_need_no_drain,
                reads_maintenance_notes,
                starts_services_after_interrupted_maintenance
            ];
        }
    };
    ($release:ident: $($test:ident),+; $($on_hosts:ident),+) => {
        $(#[test] fn $test() { super::$test(super::$release); })+
        $(#[tokio::test(start_paused = true)] async fn $on_hosts() { super::$on_hosts(super::$release).await; })+
    };
}
tests_of!(second, SECOND);
tests_of!(third, THIRD);
tests_of!(fourth, FOURTH);
tests_of!(fifth, FIFTH);

fn model<M: Model>(attributes: &Json) -> M {
    decode(&decode_state(attributes, M::schema(0).ty()).unwrap()).unwrap()
}

fn new_run() -> Run {
    run(
        &Context::new(CancellationToken::new(), Duration::from_hours(1)),
        ApprovedChanges::default(),
    )
}

fn keeps_state_and_private_data(release: Release) {
    keeps_object::<DnsRecord>(&release.stored("ha_dns_record"));
    keeps_object::<KubeconfigFile>(&release.stored("ha_kubeconfig_file"));
    keeps_object::<HostMaintenance>(&release.stored("ha_maintenance"));
    keeps_object::<OnHosts<ControlPlane>>(&release.stored("ha_control_plane"));
    keeps_object::<OnHosts<EtcdBackup>>(&release.stored("ha_etcd_backup"));
    keeps_object::<OnHosts<EtcdCluster>>(&release.stored("ha_etcd_cluster"));
    keeps_object::<OnHosts<LoadBalancer>>(&release.stored("ha_load_balancer"));
    keeps_object::<OnHosts<NodePool>>(&release.stored("ha_node_pool"));
}

fn keeps_pending_repairs_of_pool(release: Release) {
    let pool = release.parsed("pool-with-drift.json");
    keeps_object::<OnHosts<NodePool>>(&pool);
    let data: Json = serde_json::from_slice(&private(&pool)).unwrap();
    // Later releases rewrite an edited file without a drain.
    let of_edited_file = if release == SECOND { "Drain" } else { "Rewrite" };
    assert_eq!(data["needs"], json!({"a": "Start", "w1": of_edited_file}));
}

fn keeps_text_of_host_files(release: Release) {
    keeps_text(&release.fixture("hosts"), |name, text| {
        // The parser accepts a unit only if it can render the same text. The units of the pool have a test of their own.
        if !["kubelet", "containerd"].contains(&name) {
            service::parse(name, text, "").unwrap();
        }
        text.to_owned()
    });
}

/// Asserts that a JSON file is the same after a round trip through today's type, which would drop or reject a renamed field.
#[track_caller]
fn keeps_json<T: Serialize + DeserializeOwned>(release: Release, path: &str) {
    let stored = release.parsed(path);
    let again = json!(serde_json::from_value::<T>(stored.clone()).unwrap());
    // Later versions may add fields.
    for (key, value) in stored.as_object().unwrap() {
        assert_eq!(again[key], *value, "{path}: {key}");
    }
}

#[test]
fn keeps_activity_of_backup() {
    for release in [THIRD, FOURTH, FIFTH] {
        keeps_json::<Activity>(release, &format!("hosts/a{}", activity_path("store", "nightly")));
    }
}

#[test]
fn keeps_files_of_proxies_and_monitor() {
    for release in [FOURTH, FIFTH] {
        keeps_json::<etcd_proxy::Settings>(release, "hosts/a/etc/kubernetes-prod/etcd-proxy.json");
        keeps_json::<ApiProxy>(release, "hosts/w1/etc/kubelet/api-proxy.json");
        keeps_json::<Peers>(release, "hosts/a/etc/balancer-front/peers.json");
        keeps_json::<Report>(release, "monitor.json");
    }
}

#[test]
fn keeps_state_of_machines() {
    keeps_object::<Machines>(&FIFTH.stored("ha_machines"));
}

#[test]
fn keeps_marks_of_suspended_host() {
    for host in ["a", "w1"] {
        for path in FIFTH.files(&format!("suspended/{host}")) {
            let mark = Mark::parse(FIFTH.text(&path).as_bytes()).unwrap();
            assert_eq!((mark.host.as_str(), mark.purpose), ("w1", Purpose::Suspended));
            keeps_json::<Mark>(FIFTH, &path);
        }
    }
}

#[test]
fn keeps_inventory_and_unfinished_creates() {
    let inventory = Inventory::new(&FIFTH.fixture("inventory"), Json::Null);
    let stored =
        |directory| -> Json { FIFTH.files(directory).iter().map(|it| FIFTH.parsed(it)).collect() };
    assert_eq!(json!(inventory.all().unwrap()), stored("inventory/objects"));
    assert_eq!(json!(inventory.creates().unwrap()), stored("inventory/unfinished"));
}

#[test]
fn keeps_short_record_of_pool() {
    let text = FOURTH.text("short-record");
    let record = Record::parse(1, text.as_bytes()).unwrap();
    assert_eq!(NodePoolRecord::of(&record).unwrap().nodes_listed_on.unwrap().len(), 5);
    assert_eq!(record.print().unwrap(), text);
}

fn keeps_settings_of_renewal_services(release: Release) {
    for name in ["renew-certificates-etcd-store", "renew-certificates-kubernetes-prod"] {
        let unit = release.text(&format!("hosts/a/etc/systemd/system/{name}.service"));
        let argument = &service::parse(name, &unit, "").unwrap().arguments[1];
        let settings: renewal::Settings = serde_json::from_str(argument).unwrap();
        assert_eq!(serde_json::to_string(&settings).unwrap(), *argument);
    }
}

fn opens_keyring(release: Release) {
    let file = release.parsed(&format!("{PKI}/keyring.json"));
    let keyring: Keyring = serde_json::from_value(file["v1"].clone()).unwrap();
    assert_eq!(json!({"v1": keyring}), file);

    let (rotation, second) =
        (keyring.rotation, Generations { encryption_key: 2, service_account_key: 2 });
    assert_eq!((rotation.newest, rotation.active), (second, second));
    assert_eq!((rotation.rewrite, rotation.trusts_previous), (Rewrite::Done(0), true));
    let encryption = release.text("hosts/a/etc/kubernetes-prod/encryption.yaml");
    assert!(encryption.contains(keyring.encryption_keys[&2].base64()));
    assert_eq!(keyring.account_keys[&1].private, release.text(&format!("{PKI}/sa.key")));
    assert_eq!(keyring.account_keys[&2].private, release.text(&format!("{PKI}/sa-active.key")));
}

fn opens_unfinished_ca_rotations(release: Release) {
    for (kind, directory, names) in [
        ("ha_etcd_cluster", "hosts/a/etc/etcd-store", &["ca"][..]),
        ("ha_control_plane", PKI, &["ca", "front-proxy-ca"]),
    ] {
        let file = &release.parsed(&format!("{directory}/ca-rotation.json"))["v1"];
        let cas: BTreeMap<String, Ca> = serde_json::from_value(file["cas"].clone()).unwrap();
        assert_eq!(json!(cas), file["cas"], "{kind}");
        assert!(cas.keys().eq(names), "{kind}");

        let ca = &cas["ca"];
        assert_eq!((ca.generation, ca.phase), (2, Phase::Publish), "{kind}");
        assert_eq!(
            ca.previous.as_ref().unwrap().key,
            release.text(&format!("{directory}/ca/ca.key"))
        );
        assert_eq!(ca.newest.key, release.text(&format!("{directory}/ca-newest/ca.key")));
        assert_eq!(ca.published(), release.stored(kind)["attributes"]["ca_certificate"], "{kind}");
    }
}

fn opens_recovery_bundle_with_rotated_keys(release: Release) {
    let object = release.stored("ha_control_plane");
    let sealed = object["attributes"]["recovery_bundle"].as_str().unwrap();
    let bundle = open(sealed, &AGE_IDENTITY.parse().unwrap()).unwrap();
    for file in ["keyring.json", "ca-rotation.json", "sa.key", "secretbox.key"] {
        assert_eq!(bundle.files[file], release.text(&format!("{PKI}/{file}")), "{file}");
    }
}

/// Today's provider derives the same units and keys from the keyring and the CA files. The stopped service at the end
/// proves that the host was read. The files of the load balancer depend on package versions, which simulated hosts do not report.
async fn finds_only_corrections_in_host_files(release: Release) {
    // Copies of the agent were not captured, and certificates and snapshots grow old.
    let expected =
        ["renew-certificates-", "the backup agent is from another", "expires on", "expired on"];
    let unexpected = |terraform: &Terraform| {
        let mut found = drift_of_files(terraform);
        found
            .retain(|line| line.starts_with("a: ") && !expected.iter().any(|it| line.contains(it)));
        found
    };
    // The units of all releases lack the exceptions from an inherited proxy.
    let [etcd, controller_manager, scheduler] =
        ["etcd-store", "kube-controller-manager-prod", "kube-scheduler-prod"]
            .map(|unit| format!("a: {unit}.service was written by an earlier provider version"));
    let of_etcd: &[&str] = match release {
        SECOND | THIRD => &[&etcd, super::LACKS_DEFRAGMENTATION, super::LACKS_NAME],
        _ => &[&etcd, super::LACKS_DEFRAGMENTATION],
    };
    // Their default audit policy lacks a rule, and no record shows who has written it.
    let api_server = super::HAS_OLD_POLICY;
    let of_control_plane: &[&str] =
        &[api_server, &controller_manager, &scheduler, super::LACKS_PROXY];
    // A release either has no etcd proxy, or one whose settings name the release's agent.
    for (kind, unit, corrections) in [
        ("ha_etcd_cluster", "etcd-store.service", of_etcd),
        ("ha_control_plane", "kube-apiserver-prod.service", of_control_plane),
        ("ha_etcd_backup", "etcd-backup-store_nightly.service", &[]),
    ] {
        let cluster = Cluster::new(release);
        let (mut terraform, config) = terraform_with(kind, &cluster.object(kind));
        terraform.has_empty_plan(&cluster, Some(&config)).await;
        assert_eq!(unexpected(&terraform), corrections, "{kind}");
        cluster.host("a").crash(unit);
        terraform.has_empty_plan(&cluster, Some(&config)).await;
        assert_eq!(
            unexpected(&terraform),
            [corrections, &[&format!("a: {unit} does not run")]].concat()
        );
    }
}

async fn observe_pool(cluster: &Cluster) -> Observed {
    let object = cluster.object(NodePool::NAME);
    let client = cluster.client();
    let data = serde_json::from_slice(&private(&object)).unwrap();
    let id = object["attributes"]["id"].as_str().unwrap();
    let ready = NodePool::resolve(&client, &model(&object["attributes"]), None, &data, id).unwrap();
    let mut fleet = Fleet::new(Arc::clone(&client.hosts), ready.targets, "node_pool-workers");
    let run = new_run();
    fleet.lock(&BTreeSet::new(), run.by).await.unwrap();
    Pool::new(&mut fleet, ready.run_config, ready.layouts, false, &run).observe().await.unwrap()
}

/// The planner drains a node without a launch record only if its restart was interrupted. Files are only rewritten.
async fn renders_pool_files_that_need_no_drain(release: Release) {
    let cluster = Cluster::with_api(release);
    let files = |observed: &Observed| observed.seen().map(|it| it.1.files).collect::<Vec<_>>();
    let observed = observe_pool(&cluster).await;
    assert_eq!(files(&observed), [Files::Current, Files::Current]);
    for (name, facts) in observed.seen() {
        assert_eq!(facts.owner, Owner::Ours { is_current: true }, "{name}");
        assert!(!facts.lacks_images, "{name}");
        assert!(facts.needs_rewrite, "{name} lacks the exceptions from an inherited proxy");
        assert!(observed.node(name).unwrap().matches_spec, "{name}");
    }

    cluster.host("w1").edit("/etc/kubelet/config.json", b"{}");
    assert_eq!(files(&observe_pool(&cluster).await), [Files::Current, Files::Current]);
    cluster.host("w1").edit("/var/lib/ha/kubelet.service", b"restarting\n");
    assert_eq!(files(&observe_pool(&cluster).await), [Files::Current, Files::Outdated]);
}

/// Returns the phase of the host `a` in the maintenance with this id, when the host has this note.
async fn maintenance_phase(release: Release, note: &str, id: &str) -> MaintenancePhase {
    let (cluster, object) = (Cluster::with_api(release), release.stored("ha_maintenance"));
    let note = note.strip_prefix("format 1\n").unwrap();
    cluster.host("a").remember("maintenance-host.notes", 1, note);
    let client = cluster.client();
    let attributes = &object["attributes"];
    let etcd = Value::Known(model(&attributes["etcd"]));
    let control_plane = Value::Known(model(&attributes["control_plane"]));
    let layers =
        Layers { etcd: etcd.clone(), control_plane, ..Layers::default() }.open(&client).unwrap();
    let request = maintenance::Request {
        id: id.to_owned(),
        order: vec!["a".to_owned()],
        command: Vec::new(),
        reboots: false,
        drain: DrainPolicy::default(),
    };
    let (_, mut fleet) = etcd_access::open(&etcd, &Path::root("etcd"), &client).unwrap();
    let run = new_run();
    fleet.lock(&BTreeSet::new(), run.by).await.unwrap();
    Maintenance::new(&layers, &mut fleet, &request, &run).observe().await.unwrap().hosts[0].phase
}

async fn reads_maintenance_notes(release: Release) {
    let done = release.text("hosts/a/var/lib/ha-agent/records/maintenance-host.notes");
    let note: Json = done.split_once('\n').unwrap().1.parse().unwrap();
    let id = note["Done"]["id"].as_str().unwrap();
    for (note, id, phase) in [
        (&release.text("maintenance/Begun"), id, MaintenancePhase::Begun),
        (&release.text("maintenance/Ran"), id, MaintenancePhase::Maintained),
        (&done, id, MaintenancePhase::Done),
        (&done, "the next maintenance", MaintenancePhase::Pending),
    ] {
        assert_eq!(maintenance_phase(release, note, id).await, phase, "{note}");
    }
}

/// The user has interrupted the apply while the command ran on `a`, whose services were stopped for it.
async fn starts_services_after_interrupted_maintenance(release: Release) {
    use tfplugin::api::{Object, Resource as _, Wanted};

    let (cluster, attributes) =
        (Cluster::new(release), release.stored("ha_maintenance")["attributes"].take());
    let (host, note) = (cluster.host("a"), release.text("maintenance/Ran"));
    host.remember("maintenance-host.notes", 1, note.strip_prefix("format 1\n").unwrap());
    let units = ["kube-apiserver-prod.service", "etcd-store.service"];
    for unit in units {
        host.crash(unit);
    }
    let mut wanted = attributes.clone();
    wanted["triggers"] = json!({"round": "next"});
    let prior = Object { state: model(&attributes), private: (), identity: None };
    let wanted = Wanted { planned: model(&wanted), config: model(&wanted), private: () };
    let interrupt = CancellationToken::new();
    interrupt.cancel();
    let context = Context::new(interrupt, Duration::from_hours(1));
    let applied = HostMaintenance.update(&cluster.client(), prior, wanted, &context).await;
    assert!(applied.diags.has_errors());
    assert_eq!(units.map(|it| host.runs(it)), [true; 2], "{:?}", applied.diags);
}

fn keeps_unit_of_maintenance(release: Release) {
    let command = release.stored("ha_maintenance")["attributes"]["command"].clone();
    let command: Vec<String> = serde_json::from_value(command).unwrap();
    let unit = release.text("maintenance/ha-maintenance.service");
    let rest = unit.strip_prefix(&service::render_command(&command)).unwrap();
    // Only the settings for unattended package managers may follow the command.
    assert_eq!(rest.is_empty(), [SECOND, THIRD].contains(&release), "{unit}");
}
