//! Compatibility tests with the Terraform state and the host files of the first release, from `tests/fixtures/released`. The simulated
//! hosts run no binaries, so only stored data is checked.

mod captured_lab;
mod later;
mod seventh;
mod sixth;

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use formats::backup::{Manifest, Settings};
use formats::consumers::Consumers;
use formats::recovery::{Identity, open};
use formats::service;
use serde_json::{Map, Value as Json, json};
use testkit::hosts::FakeHost;
use tfplugin::api::{Resource, Saved};
use tfplugin::model::{Model, decode, encode_over};
use tfplugin::schema::Presence;
use tfplugin::value::Datum;
use tfplugin::wire::decode_state;

use super::fake_engine::{SimulatedHosts, Terraform};
use crate::drivers::records::AnyRecord;
use crate::engine::record::Record;
use crate::lifecycle::host_resource::OnHosts;
use crate::registry;
use crate::resources::control_plane::ControlPlane;
use crate::resources::dns_record::DnsRecord;
use crate::resources::etcd_backup::EtcdBackup;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::resources::kubeconfig_file::KubeconfigFile;
use crate::resources::load_balancer::LoadBalancer;

/// The directory of a host's records. The first line of each record gives its format version.
const RECORDS: &str = "/var/lib/ha-agent/records/";
const UNITS: &str = "/etc/systemd/system/";
/// The key that opens the captured recovery bundles.
const AGE_IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

fn fixture(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(path)
}

/// Returns the resource of this type from the captured state.
fn stored(kind: &str) -> Json {
    stored_in(&fixture("state.json"), kind)
}

fn stored_in(state: &Path, kind: &str) -> Json {
    let text = fs::read_to_string(state).unwrap();
    let state: Json = serde_json::from_str(&text).unwrap();
    let mut all = state["resources"].as_array().unwrap().iter();
    all.find(|it| it["type"] == kind).unwrap()["instances"][0].clone()
}

fn private(object: &Json) -> Vec<u8> {
    BASE64_STANDARD.decode(object["private"].as_str().unwrap_or_default()).unwrap()
}

/// The captured hosts by their root directories. Hosts that were not captured are unreachable.
struct Captured(HashMap<String, FakeHost>);

impl Captured {
    fn new() -> Self {
        let state = stored("ha_etcd_cluster");
        let member = |it: &Json| it["host"]["root"].as_str().unwrap().to_owned();
        let members = state["attributes"]["members"].as_object().unwrap();
        let mut roots: Vec<_> = members.values().map(member).collect();
        roots.push(roots[0].replace("/hosts/a", "/hosts/front"));
        Self(roots.into_iter().map(|it| (it.clone(), host(&it))).collect())
    }
}

impl Captured {
    fn host(&self, name: &str) -> &FakeHost {
        let end = format!("/{name}");
        self.0.iter().find(|(root, _)| root.ends_with(&end)).unwrap().1
    }
}

impl SimulatedHosts for Captured {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        self.0.clone()
    }
}

fn host(root: &str) -> FakeHost {
    host_with_files(root, &fixture("hosts").join(root.rsplit('/').next().unwrap()))
}

fn host_with_files(machine: &str, dir: &Path) -> FakeHost {
    let host = FakeHost::new(machine);
    host.set_unreachable(!dir.exists());
    for (path, content) in files(dir) {
        if let Some(name) = path.strip_prefix(RECORDS) {
            let text = String::from_utf8(content).unwrap();
            let (format, text) = text.split_once('\n').unwrap();
            host.remember(name, format.strip_prefix("format ").unwrap().parse().unwrap(), text);
            continue;
        }
        for parent in Path::new(&path).ancestors().skip(1).filter(|it| *it != Path::new("/")) {
            host.make_directory(parent.to_str().unwrap());
        }
        host.edit(&path, &content);
        if let Some(unit) = path.strip_prefix(UNITS) {
            host.start(unit);
        }
    }
    host
}

/// Reads all files below `dir`, keyed by their absolute paths on the host.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let (mut directories, mut found) = (vec![dir.to_owned()], BTreeMap::new());
    while let Some(next) = directories.pop() {
        for entry in fs::read_dir(&next).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else {
                let name = format!("/{}", path.strip_prefix(dir).unwrap().display());
                found.insert(name, fs::read(&path).unwrap());
            }
        }
    }
    found
}

/// Returns a Terraform with the captured resource in its state, and the configuration of that resource.
fn terraform(kind: &str) -> (Terraform, Json) {
    terraform_with(kind, &stored(kind))
}

fn terraform_with(kind: &str, object: &Json) -> (Terraform, Json) {
    let resource = Arc::clone(&registry().resources[kind]);
    let version = object["schema_version"].as_i64().unwrap();
    let mut state = object["attributes"].clone();
    if version != resource.schema().version {
        state = resource.upgrade(version, state).unwrap();
    }
    let configurable = resource.schema().attributes.iter();
    let configurable = configurable.filter(|it| it.rules.presence != Presence::Computed);
    let config: Map<_, _> =
        configurable.map(|it| (it.name.to_owned(), state[it.name].clone())).collect();
    let identity = resource.identity().unwrap();
    let saved = Saved {
        state: decode_state(&state, resource.schema().ty()).unwrap(),
        private: private(object).into(),
        identity: decode_state(&object["identity"], identity.ty()).unwrap(),
    };
    let mut terraform = Terraform::new(resource, json!({}));
    terraform.stored = Some(saved);
    (terraform, config.into())
}

fn drift(terraform: &Terraform) -> Vec<String> {
    let found = terraform.stored.as_ref().unwrap().state.get("drift").unwrap();
    let Datum::List(found) = found else { panic!("{found:?}") };
    found.iter().map(|it| it.as_str().unwrap().to_owned()).collect()
}

/// Returns `drift` without the services that do not answer: captured hosts have files, and no processes.
fn drift_of_files(terraform: &Terraform) -> Vec<String> {
    drift(terraform).into_iter().filter(|it| !it.ends_with("does not answer")).collect()
}

/// The drift of hosts from before the etcd proxy.
const LACKS_NAME: &str = "a: server certificate does not cover etcd-member";
const LACKS_PROXY: &str = "a: kube-etcd-proxy-prod.service is missing or outdated";
/// The drift of hosts whose default audit policy has changed since.
const HAS_OLD_POLICY: &str = "a: kube-apiserver-prod.service or a file that it reads was edited";
/// The drift of hosts from before the defragmentation service was the default.
const LACKS_DEFRAGMENTATION: &str = "a: defragment-etcd-store.service is missing or outdated";

fn rewritten(unit: &str) -> String {
    format!("a: {unit} was written by an earlier provider version")
}

/// Asserts the drift of a resource. Then stops a service to prove that the refresh reads the host.
async fn has_drift(kind: &str, unit: &str, expected: &[&str]) {
    let hosts = Captured::new();
    let (mut terraform, config) = terraform(kind);
    terraform.has_empty_plan(&hosts, Some(&config)).await;
    assert_eq!(drift_of_files(&terraform), expected, "{kind}");
    hosts.host("a").crash(unit);
    terraform.has_empty_plan(&hosts, Some(&config)).await;
    let stopped = format!("a: {unit} does not run");
    assert_eq!(drift_of_files(&terraform), [expected, &[&stopped]].concat(), "{kind}");
}

#[tokio::test(start_paused = true)]
async fn plans_only_unit_of_etcd() {
    let unit = "etcd-store.service";
    has_drift("ha_etcd_cluster", unit, &[&rewritten(unit), LACKS_DEFRAGMENTATION, LACKS_NAME])
        .await;
}

#[tokio::test(start_paused = true)]
async fn plans_only_units_and_policy_of_control_plane() {
    let [manager, scheduler] =
        ["kube-controller-manager-prod.service", "kube-scheduler-prod.service"].map(rewritten);
    let expected = [HAS_OLD_POLICY, &manager, &scheduler, LACKS_PROXY];
    has_drift("ha_control_plane", "kube-apiserver-prod.service", &expected).await;
}

/// The captured host has no monitor, and its process does not exist.
#[tokio::test(start_paused = true)]
async fn reports_missing_monitor_of_load_balancer() {
    let hosts = Captured::new();
    let (mut terraform, config) = terraform("ha_load_balancer");
    terraform.has_empty_plan(&hosts, Some(&config)).await;
    assert_eq!(
        drift(&terraform),
        [
            "front: /etc/balancer-front/haproxy.cfg does not match the configuration or the host's network",
            "front: /etc/systemd/system/haproxy-front.service does not match the configuration or the host's network",
            "front: backend-monitor-front.service is missing or outdated",
            "front: /usr/local/lib/ha/probe-front/ha-agent is missing",
            "front: haproxy-front.service does not answer",
            "front: backend-monitor-front.service does not run",
        ]
    );
}

/// The first release wrote the object store credentials on hosts that have the backup's record. The provider treats that file as its
/// own, and removes it if the backup has no store.
#[tokio::test(start_paused = true)]
async fn accepts_store_credential_of_backup() {
    let hosts = Captured::new();
    let path = "/etc/etcd-backup/store_nightly.keys";
    hosts.host("a").edit(path, b"{}");
    let (mut terraform, config) = terraform("ha_etcd_backup");
    terraform.apply(&hosts, Some(&config)).await.unwrap();
    assert_eq!(hosts.host("a").file(path), None);
}

/// A host has the agent of the release that set it up, so the plan updates the agent, with its unit. The backup's settings are
/// unchanged.
#[tokio::test(start_paused = true)]
async fn lists_only_agent_of_backup() {
    let hosts = Captured::new();
    hosts.host("a").edit("/usr/local/lib/ha/backup/ha-agent", b"the first release");
    let (mut terraform, config) = terraform("ha_etcd_backup");
    // Only drift of the host is compared, because the age of the snapshots depends on the date.
    let on_host = |terraform: &Terraform| -> Vec<String> {
        drift(terraform).into_iter().filter(|it| it.starts_with("a: ")).collect()
    };
    terraform.has_empty_plan(&hosts, Some(&config)).await;
    assert_eq!(on_host(&terraform), ["a: the backup agent is from another provider version"]);
    terraform.apply(&hosts, Some(&config)).await.unwrap();
    terraform.has_empty_plan(&hosts, Some(&config)).await;
    assert_eq!(on_host(&terraform), [""; 0]);
}

/// Asserts that the state and private data survive a round trip through the current types, which would drop or reject a renamed field.
fn keeps<R: Resource>() {
    keeps_object::<R>(&stored(R::NAME));
}

fn keeps_object<R: Resource>(object: &Json) {
    let state = decode_state(&object["attributes"], R::Model::schema(0).ty()).unwrap();
    let model: R::Model = decode(&state).unwrap();
    assert_eq!(encode_over(&model, &state), state, "{}", R::NAME);
    let text = private(object);
    let data: R::Private = serde_json::from_slice(&text).unwrap();
    let before: Json = serde_json::from_slice(&text).unwrap();
    let after = serde_json::to_value(&data).unwrap();
    assert!(before.is_object() || after == before, "{}", R::NAME);
    // Later versions may add fields.
    for (key, value) in before.as_object().into_iter().flatten() {
        assert_eq!(after[key], *value, "{}: {key}", R::NAME);
    }
}

#[test]
fn keeps_state_and_private_data() {
    keeps::<DnsRecord>();
    keeps::<KubeconfigFile>();
    keeps::<OnHosts<ControlPlane>>();
    keeps::<OnHosts<EtcdBackup>>();
    keeps::<OnHosts<EtcdCluster>>();
    keeps::<OnHosts<LoadBalancer>>();
}

#[test]
fn opens_recovery_bundle() {
    let identity: Identity = AGE_IDENTITY.parse().unwrap();
    let object = stored("ha_control_plane");
    let text = object["attributes"]["recovery_bundle"].as_str().unwrap();
    let bundle = open(text, &identity).unwrap();
    assert_eq!((bundle.kind.as_str(), bundle.name.as_str()), ("control_plane", "prod"));
    assert_eq!(bundle.id, object["attributes"]["id"]);
    for (file, on_host) in [("sa.key", "pki/sa.key"), ("secretbox.key", "pki/secretbox.key")] {
        let path = format!("hosts/a/etc/kubernetes-prod/{on_host}");
        assert_eq!(bundle.files[file], fs::read_to_string(fixture(&path)).unwrap(), "{file}");
    }
}

/// Parsing and printing each file yields the same text.
#[test]
fn keeps_text_of_host_files() {
    keeps_text(&fixture("hosts"), |name, text| {
        // The parser accepts a unit only if it can render the same text.
        service::parse(name, text, "").unwrap();
        text.to_owned()
    });
}

/// Asserts that the type of a record reads it, and finds the attributes that every release has written.
fn has_type(record: &Record) {
    let applied = AnyRecord::of(record).unwrap_or_else(|| panic!("{record:?}"));
    assert!(!applied.hosts().is_empty(), "{applied:?}");
    assert!(applied.hosts().values().all(|it| it.serving_ip().is_some()), "{applied:?}");
    let is_filled = match &applied {
        AnyRecord::Etcd(it) => {
            it.client_port.and(it.peer_port).and(it.quota_backend_bytes).is_some()
        }
        AnyRecord::ControlPlane(it) => {
            it.endpoint.is_some() && it.version.is_some() && !it.etcd_members().is_empty()
        }
        AnyRecord::LoadBalancer(it) => it.port.is_some() && it.backends.is_some(),
        AnyRecord::Backup(it) => it.cluster.id.is_some() && it.directory.is_some(),
        AnyRecord::NodePool(it) => it.control_plane.endpoint.is_some(),
    };
    assert!(is_filled, "{applied:?}");
}

/// Parses and prints each file below `hosts` whose format is known. `unit_again` does that for a unit, given its name and text.
fn keeps_text(hosts: &Path, unit_again: impl Fn(&str, &str) -> String) {
    let mut read = BTreeMap::<&str, usize>::new();
    for (path, content) in files(hosts) {
        let Ok(text) = String::from_utf8(content) else { continue };
        let (dir, name) = path.rsplit_once('/').unwrap();
        let (stem, end) = name.rsplit_once('.').unwrap_or((name, ""));
        let (kind, again) = match (dir.rsplit('/').next().unwrap(), end) {
            ("system", "service") => ("unit", unit_again(stem, &text)),
            ("etcd-backup", "json") => {
                ("settings", Settings::parse(text.as_bytes()).unwrap().0.print().unwrap())
            }
            ("backups", "json") => {
                ("manifest", Manifest::parse(text.as_bytes(), stem).unwrap().print().unwrap())
            }
            ("records", "") => {
                let record = text.strip_prefix("format 1\n").unwrap();
                let record = Record::parse(1, record.as_bytes()).unwrap();
                has_type(&record);
                ("record", format!("format 1\n{}", record.print().unwrap()))
            }
            ("records", "consumers") => {
                let record = text.strip_prefix("format 1\n").unwrap();
                let found: Consumers = serde_json::from_str(record).unwrap();
                let again = serde_json::to_string_pretty(&found).unwrap();
                ("consumers", format!("format 1\n{again}"))
            }
            _ => continue,
        };
        assert_eq!(again, text, "{path}");
        *read.entry(kind).or_default() += 1;
    }
    let kinds = ["consumers", "manifest", "record", "settings", "unit"];
    assert!(kinds.iter().all(|it| read.contains_key(it)), "{read:?}");
}
