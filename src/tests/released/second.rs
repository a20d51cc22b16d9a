//! Tests that read what the second release has stored: a cluster on real hosts with a node pool, after a maintenance and a rotation
//! of keys, and in the middle of a rotation of CAs. The fixtures are in `tests/fixtures/released/4156378d`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clients::kubernetes::fake::{identity, serve};
use formats::recovery::open;
use formats::{renewal, service};
use host::messages::Subject;
use planner::control_plane::{Generations, Keyring, Rewrite};
use planner::host::Owner;
use planner::maintenance::Phase as MaintenancePhase;
use planner::node_pool::{Files, Observed};
use planner::pki::rotation::{Ca, Phase};
use serde_json::{Value as Json, json};
use testkit::hosts::{Around, Failure, FakeHost};
use tfplugin::api::Context;
use tfplugin::model::{Model, decode};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tfplugin::wire::decode_state;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use super::{
    AGE_IDENTITY, ControlPlane, DnsRecord, EtcdBackup, EtcdCluster, KubeconfigFile, LoadBalancer,
    OnHosts, drift_of_files, host_with_files, keeps_object, keeps_text, private, stored_in,
    terraform_with,
};
use crate::actions::maintenance::{self, Maintenance};
use crate::actions::node_pool::{DrainPolicy, Pool};
use crate::engine::{ApprovedChanges, Fleet, Run, World as _};
use crate::provider::Client;
use crate::resources::maintenance::HostMaintenance;
use crate::resources::node_pool::NodePool;
use crate::resources::registry;
use crate::shared::control_plane_access::session;
use crate::shared::etcd_access;
use crate::shared::explain::run;
use crate::shared::host_resource::HostResource;
use crate::tests::fake_engine::{SimulatedHosts, Terraform};

const PKI: &str = "hosts/a/etc/kubernetes-prod/pki";

fn fixture(path: &str) -> PathBuf {
    super::fixture("4156378d").join(path)
}

fn text(path: &str) -> String {
    fs::read_to_string(fixture(path)).unwrap()
}

fn parsed(path: &str) -> Json {
    text(path).parse().unwrap()
}

fn stored(kind: &str) -> Json {
    stored_in(&fixture("state.json"), kind)
}

fn model<M: Model>(attributes: &Json) -> M {
    decode(&decode_state(attributes, M::schema(0).ty()).unwrap()).unwrap()
}

fn new_run() -> Run {
    run(
        &Context::new(CancellationToken::new(), Duration::from_hours(1)),
        ApprovedChanges::default(),
    )
}

/// The captured hosts by their addresses, with an API server that lists the captured Node objects.
struct Cluster(HashMap<String, FakeHost>);

impl Cluster {
    fn new() -> Arc<Self> {
        let hosts = ["a", "w1"]
            .map(|name| (address(name), host_with_files(name, &fixture("hosts").join(name))));
        Arc::new(Self(hosts.into()))
    }

    /// Starts the API server. It gets a new certificate of the captured CA, because the captured certificate expires.
    fn with_api() -> Arc<Self> {
        let cluster = Self::new();
        let subject = Subject { addresses: vec![address("a")], ..Subject::default() };
        let host = cluster.host("a");
        host.issue_certificates("/etc/api.crt", "/etc/kubernetes-prod/pki/ca", &subject, 3600);
        host.put_into(Arc::<Self>::downgrade(&cluster));
        cluster
    }

    fn host(&self, name: &str) -> &FakeHost {
        &self.0[&address(name)]
    }

    /// Returns a configured provider that connects to these hosts.
    fn client(&self) -> Client {
        Terraform::new(Arc::clone(&registry().resources[NodePool::NAME]), json!({})).client(self)
    }

    /// Returns an object of the state with its pinned host keys replaced by those of the simulated hosts.
    fn object(&self, kind: &str) -> Json {
        let pool: Json = serde_json::from_slice(&private(&stored("ha_node_pool"))).unwrap();
        let mut object = stored(kind);
        let mut data = String::from_utf8(private(&object)).unwrap();
        for (address, host) in &self.0 {
            data = data.replace(pool["pins"][address].as_str().unwrap(), &host.host_key());
        }
        object["private"] = BASE64_STANDARD.encode(data).into();
        object
    }
}

fn address(name: &str) -> String {
    let pool = stored("ha_node_pool");
    pool["attributes"]["nodes"][name]["host"]["address"].as_str().unwrap().to_owned()
}

impl SimulatedHosts for Cluster {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        self.0.clone()
    }
}

impl Around for Cluster {
    fn comes(&self, _: &FakeHost, _: Option<&str>) -> Option<Failure> {
        None
    }

    fn connect(&self, host: &FakeHost, _: &str) -> Option<DuplexStream> {
        let [ca, certificate, key] =
            ["/etc/kubernetes-prod/pki/ca.crt", "/etc/api.crt", "/etc/api.key"]
                .map(|it| host.file(it).unwrap());
        let answer = |path: &str| match path {
            "/readyz" => (200, "ok".to_owned()),
            "/api/v1/nodes" => (200, text("nodes.json")),
            _ => (404, String::new()),
        };
        let (near, far) = tokio::io::duplex(64 << 10);
        tokio::spawn(serve(far, identity(&ca, &certificate, &key)?, Box::new(answer)));
        Some(near)
    }
}

#[test]
fn keeps_state_and_private_data() {
    keeps_object::<DnsRecord>(&stored("ha_dns_record"));
    keeps_object::<KubeconfigFile>(&stored("ha_kubeconfig_file"));
    keeps_object::<HostMaintenance>(&stored("ha_maintenance"));
    keeps_object::<OnHosts<ControlPlane>>(&stored("ha_control_plane"));
    keeps_object::<OnHosts<EtcdBackup>>(&stored("ha_etcd_backup"));
    keeps_object::<OnHosts<EtcdCluster>>(&stored("ha_etcd_cluster"));
    keeps_object::<OnHosts<LoadBalancer>>(&stored("ha_load_balancer"));
    keeps_object::<OnHosts<NodePool>>(&stored("ha_node_pool"));
}

#[test]
fn keeps_pending_repairs_of_pool() {
    let pool = parsed("pool-with-drift.json");
    keeps_object::<OnHosts<NodePool>>(&pool);
    let data: Json = serde_json::from_slice(&private(&pool)).unwrap();
    assert_eq!(data["needs"], json!({"a": "Start", "w1": "Drain"}));
}

#[test]
fn keeps_text_of_host_files() {
    keeps_text(&fixture("hosts"), |name, text| {
        // The parser accepts a unit only if it can render the same text. The units of the pool have a test of their own.
        if !["kubelet", "containerd"].contains(&name) {
            service::parse(name, text, "").unwrap();
        }
        text.to_owned()
    });
}

#[test]
fn keeps_settings_of_renewal_services() {
    for name in ["renew-certificates-etcd-store", "renew-certificates-kubernetes-prod"] {
        let unit = text(&format!("hosts/a/etc/systemd/system/{name}.service"));
        let argument = &service::parse(name, &unit, "").unwrap().arguments[1];
        let settings: renewal::Settings = serde_json::from_str(argument).unwrap();
        assert_eq!(serde_json::to_string(&settings).unwrap(), *argument);
    }
}

#[test]
fn opens_keyring() {
    let file = parsed(&format!("{PKI}/keyring.json"));
    let keyring: Keyring = serde_json::from_value(file["v1"].clone()).unwrap();
    assert_eq!(json!({"v1": keyring}), file);

    let (rotation, second) =
        (keyring.rotation, Generations { encryption_key: 2, service_account_key: 2 });
    assert_eq!((rotation.newest, rotation.active), (second, second));
    assert_eq!((rotation.rewrite, rotation.trusts_previous), (Rewrite::Done(0), true));
    let encryption = text("hosts/a/etc/kubernetes-prod/encryption.yaml");
    assert!(encryption.contains(keyring.encryption_keys[&2].base64()));
    assert_eq!(keyring.account_keys[&1].private, text(&format!("{PKI}/sa.key")));
    assert_eq!(keyring.account_keys[&2].private, text(&format!("{PKI}/sa-active.key")));
}

#[test]
fn opens_unfinished_ca_rotations() {
    for (kind, directory, names) in [
        ("ha_etcd_cluster", "hosts/a/etc/etcd-store", &["ca"][..]),
        ("ha_control_plane", PKI, &["ca", "front-proxy-ca"]),
    ] {
        let file = &parsed(&format!("{directory}/ca-rotation.json"))["v1"];
        let cas: BTreeMap<String, Ca> = serde_json::from_value(file["cas"].clone()).unwrap();
        assert_eq!(json!(cas), file["cas"], "{kind}");
        assert!(cas.keys().eq(names), "{kind}");

        let ca = &cas["ca"];
        assert_eq!((ca.generation, ca.phase), (2, Phase::Publish), "{kind}");
        assert_eq!(ca.previous.as_ref().unwrap().key, text(&format!("{directory}/ca/ca.key")));
        assert_eq!(ca.newest.key, text(&format!("{directory}/ca-newest/ca.key")));
        assert_eq!(ca.published(), stored(kind)["attributes"]["ca_certificate"], "{kind}");
    }
}

#[test]
fn opens_recovery_bundle_with_rotated_keys() {
    let object = stored("ha_control_plane");
    let sealed = object["attributes"]["recovery_bundle"].as_str().unwrap();
    let bundle = open(sealed, &AGE_IDENTITY.parse().unwrap()).unwrap();
    for file in ["keyring.json", "ca-rotation.json", "sa.key", "secretbox.key"] {
        assert_eq!(bundle.files[file], text(&format!("{PKI}/{file}")), "{file}");
    }
}

/// Today's provider derives the same units, keys and restart stamps from the keyring and the CA files. The stopped service at the end
/// proves that the host was read. The files of the load balancer depend on package versions, which simulated hosts do not report.
#[tokio::test(start_paused = true)]
async fn finds_only_corrections_in_host_files() {
    // Copies of the agent were not captured, and certificates and snapshots grow old.
    let expected =
        ["renew-certificates-", "backup/ha-agent is missing", "expires on", "expired on"];
    let unexpected = |terraform: &Terraform| {
        let mut found = drift_of_files(terraform);
        found
            .retain(|line| line.starts_with("a: ") && !expected.iter().any(|it| line.contains(it)));
        found
    };
    let lacks_oom_score = "a: etcd-store.service was written by an earlier provider version";
    for (kind, unit, corrections) in [
        ("ha_etcd_cluster", "etcd-store.service", &[lacks_oom_score, super::LACKS_NAME][..]),
        ("ha_control_plane", "kube-apiserver-prod.service", &[super::LACKS_PROXY]),
        ("ha_etcd_backup", "etcd-backup-store_nightly.service", &[]),
    ] {
        let cluster = Cluster::new();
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

/// The planner drains each node whose restart stamp differs from the one that today's provider computes. Other files are only rewritten.
#[tokio::test(start_paused = true)]
async fn renders_pool_files_that_need_no_drain() {
    let cluster = Cluster::with_api();
    let files = |observed: &Observed| observed.seen().map(|it| it.1.files).collect::<Vec<_>>();
    let observed = observe_pool(&cluster).await;
    assert_eq!(files(&observed), [Files::Current, Files::Current]);
    for (name, facts) in observed.seen() {
        assert_eq!(facts.owner, Owner::Ours { is_current: true }, "{name}");
        assert!(!facts.lacks_images, "{name}");
        assert!(facts.needs_rewrite, "{name} already has the corrected files");
        assert!(observed.node(name).unwrap().matches_spec, "{name}");
    }

    cluster.host("w1").edit("/etc/kubelet/config.json", b"{}");
    assert_eq!(files(&observe_pool(&cluster).await), [Files::Current, Files::Current]);
    cluster.host("w1").edit("/var/lib/ha/kubelet.service", b"other settings");
    assert_eq!(files(&observe_pool(&cluster).await), [Files::Current, Files::Outdated]);
}

/// Returns the phase of the host `a` in the maintenance with this id, when the host has this note.
async fn maintenance_phase(note: &str, id: &str) -> MaintenancePhase {
    let (cluster, object) = (Cluster::with_api(), stored("ha_maintenance"));
    let note = note.strip_prefix("format 1\n").unwrap();
    cluster.host("a").remember("maintenance-host.notes", 1, note);
    let client = cluster.client();
    let attributes = &object["attributes"];
    let etcd = Value::Known(model(&attributes["etcd"]));
    let open_etcd = || etcd_access::open(&etcd, &Path::root("etcd"), &client).unwrap();
    let config = maintenance::RunConfig {
        id: id.to_owned(),
        order: vec!["a".to_owned()],
        command: Vec::new(),
        reboots: false,
        drain: DrainPolicy { timeout: Duration::ZERO, force: false },
        session: session(&Value::Known(model(&attributes["control_plane"])), &client).unwrap(),
        etcd: open_etcd(),
        balancer: None,
    };
    let (mut fleet, run) = (open_etcd().1, new_run());
    fleet.lock(&BTreeSet::new(), run.by).await.unwrap();
    Maintenance::new(&mut fleet, config, &run).observe().await.unwrap().hosts[0].phase
}

#[tokio::test(start_paused = true)]
async fn reads_maintenance_notes() {
    let done = text("hosts/a/var/lib/ha-agent/records/maintenance-host.notes");
    let note: Json = done.split_once('\n').unwrap().1.parse().unwrap();
    let id = note["Done"]["id"].as_str().unwrap();
    for (note, id, phase) in [
        (&text("maintenance/Begun"), id, MaintenancePhase::Begun),
        (&text("maintenance/Ran"), id, MaintenancePhase::Maintained),
        (&done, id, MaintenancePhase::Done),
        (&done, "the next maintenance", MaintenancePhase::Pending),
    ] {
        assert_eq!(maintenance_phase(note, id).await, phase, "{note}");
    }
}

/// The user has interrupted the apply while the command ran on `a`, whose services were stopped for it.
#[tokio::test(start_paused = true)]
async fn starts_services_after_interrupted_maintenance() {
    use tfplugin::api::{Object, Resource as _, Wanted};

    let (cluster, attributes) = (Cluster::new(), stored("ha_maintenance")["attributes"].take());
    let (host, note) = (cluster.host("a"), text("maintenance/Ran"));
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

#[test]
fn keeps_unit_of_maintenance() {
    let command = stored("ha_maintenance")["attributes"]["command"].clone();
    let command: Vec<String> = serde_json::from_value(command).unwrap();
    assert_eq!(service::render_command(&command), text("maintenance/ha-maintenance.service"));
}
