//! Samples of the diagnostics about unreachable hosts, leftovers of a destroy, failed applies and imports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use planner::health::Unusable;
use planner::{Kind, backup, etcd};
use serde_json::{Value as Json, json};
use tfplugin::api::{
    Context, DataSource, Deleted, Ephemeral, ImportKey, Object, Read, Resource, erase_resource,
};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio_util::sync::CancellationToken;

use super::configuration::read;
use super::{listed, s};
use crate::data_sources::control_plane_status::ControlPlaneStatus;
use crate::data_sources::etcd_snapshots::EtcdSnapshots;
use crate::data_sources::etcd_status::EtcdStatus;
use crate::data_sources::load_balancer_status::LoadBalancerStatus;
use crate::drivers::Unrecorded;
use crate::drivers::etcd::fake::Machines;
use crate::engine::Stopped;
use crate::engine::preflight::{Difference, NetworkErrors, PreflightError};
use crate::engine::record::{Record, RecordError};
use crate::ephemeral::etcd_client::EtcdClient;
use crate::ephemeral::kubeconfig::Kubeconfig;
use crate::lifecycle::fleet::{ResolvedHost, combined_warning, untested_connection_warning};
use crate::lifecycle::host_resource::records::other_records_warning;
use crate::lifecycle::host_resource::unfinished::Leftover;
use crate::lifecycle::host_resource::{Concludes as _, Describes as _, OnHosts};
use crate::lifecycle::import::{no_list_of_nodes, unrecorded};
use crate::provider::Client;
use crate::provider::host_key_pins::HostKeyPins;
use crate::provider::host_model::{HostModel, target};
use crate::provider::inventory::UnfinishedCreate;
use crate::provider::reported_facts::ReportedFacts;
use crate::reports::explain::explain;
use crate::reports::network;
use crate::reports::unusable_hosts::skipped;
use crate::resources::control_plane::{self, ControlPlane};
use crate::resources::etcd_backup::{self, EtcdBackup};
use crate::resources::etcd_cluster::{self, EtcdCluster};
use crate::resources::kubeconfig_file::{self, KubeconfigFile, KubeconfigFileModel};
use crate::resources::load_balancer;
use crate::tests::fake_engine::Terraform;

fn unreachable_error() -> HostError {
    let source = std::io::Error::other("connection timed out").into();
    HostError::Unreachable { host: "etcd-2".parse().unwrap(), source }
}

/// Returns the errors of two creates, an update and a destroy that fail because of a blocked port or an unreachable host.
pub(super) async fn runs() -> Vec<String> {
    const HOSTS: [&str; 3] = ["10.0.0.11", "10.0.0.12", "10.0.0.13"];
    let file = |it: &str| (format!("etcd-v{it}-linux-amd64.tar.gz"), Json::from("a".repeat(64)));
    let checksums: serde_json::Map<_, _> = ["3.6.16", "3.7.1"].map(file).into_iter().collect();
    let provider = json!({"artifacts": {"checksums": checksums}});
    let mut engine = Terraform::new(erase_resource(OnHosts(EtcdCluster)), provider);
    let machines = Machines::new(&HOSTS);
    let cluster = |version: &str| {
        let member = |(at, address): (usize, &&str)| {
            (format!("etcd-{}", at + 1), json!({"host": {"address": address}}))
        };
        let members: serde_json::Map<_, _> = HOSTS.iter().enumerate().map(member).collect();
        json!({"name": "prod", "version": version, "members": members, "deletion_protection": false})
    };
    let first = machines.host(HOSTS[0]);
    first.wall_off("10.0.0.12:2380");
    let disconnected = engine.apply(&machines, Some(&cluster("3.6.16"))).await;
    first.unblock_all();
    let last = machines.host(HOSTS[2]);
    last.set_unreachable(true);
    let created = engine.apply(&machines, Some(&cluster("3.6.16"))).await;
    last.set_unreachable(false);
    engine.apply(&machines, Some(&cluster("3.6.16"))).await.unwrap();
    last.set_unreachable(true);
    let updated = engine.apply(&machines, Some(&cluster("3.7.1"))).await;
    let destroyed = engine.apply(&machines, None).await;
    let errors = [disconnected, created, updated, destroyed].into_iter().filter_map(Result::err);
    errors.map(|it| format!("Error: {}", it.replacen(": ", "\n", 1))).collect()
}

pub(super) fn stops() -> Vec<String> {
    let step = || s("restart etcd on etcd-2: it is not serving requests");
    let refusal = etcd::Refusal::QuorumLost { healthy: 1, voters: 3, needed: 2 };
    let all = [
        Stopped::Refused(refusal.into()),
        Stopped::Locked(unreachable_error()),
        Stopped::PreflightFailed(vec![("etcd-2".into(), PreflightError::NotRoot)]),
        Stopped::Host { step: step(), source: unreachable_error() },
        Stopped::StateUnknown(unreachable_error()),
        Stopped::NewMachinesUnusable(vec![s("etcd-2")]),
        Stopped::NoEffect { step: step(), times: 3 },
        Stopped::TimedOut { waiting_for: s("etcd-2 to become healthy") },
        Stopped::Cancelled { after: Some(step()) },
        Stopped::NotApproved {
            step: s("remove etcd-2 from the cluster: its data is missing"),
            kind: Kind::Remove,
        },
    ];
    let title = "The update of the etcd cluster did not complete";
    let mut found: Vec<_> = all
        .iter()
        .map(|it| explain(title, it, &BTreeMap::new(), EtcdCluster::PARTIAL_STATE_HINT))
        .collect();
    let denied = |login: &str| Unusable {
        login: Some(s(login)),
        ..s("sudo does not accept the password").into()
    };
    let unusable = BTreeMap::from([
        (s("etcd-1"), denied("ops@10.0.0.11")),
        (s("etcd-2"), denied("ops@10.0.0.12")),
    ]);
    found.push(untested_connection_warning(&Stopped::StateUnknown(unreachable_error()), &unusable));
    found.extend(skipped(
        "etcd cluster \"prod\"",
        &unusable,
        [&"etcd-2".into()].into_iter(),
        &ReportedFacts::default(),
    ));
    listed(found)
}

pub(super) fn destroy_warnings() -> Vec<String> {
    let lost = || "etcd-2".parse().unwrap();
    let backup = backup::Observed {
        on_destroy: planner::name::OnDestroy::Keep,
        hosts: BTreeMap::from([(lost(), None)]),
        former: BTreeMap::new(),
        is_known: true,
        needs_snapshot: false,
        drills: backup::Drills::default(),
    };
    let stored = json!({"store": "backups", "directory": null, "on_destroy": "purge"});
    let mut found =
        EtcdCluster::destroy_warnings(&etcd_cluster::tests::applied(&json!({})).0, None);
    found
        .extend(ControlPlane::destroy_warnings(&control_plane::tests::applied(&json!({})).0, None));
    found.extend(EtcdBackup::destroy_warnings(
        &etcd_backup::tests::applied(&stored, &[]).0,
        Some(&backup),
    ));
    listed(found)
}

/// Returns a provider for which these hosts are unreachable.
fn client_with_unreachable(addresses: &[&str]) -> Client {
    let machines = Machines::new(addresses);
    for address in addresses {
        machines.host(address).set_unreachable(true);
    }
    let s3 = json!({"bucket": "b", "access_key": "x", "secret_key": "y"});
    let provider = json!({"object_stores": {"backups": {"s3": s3}}});
    Terraform::new(erase_resource(OnHosts(EtcdCluster)), provider).client(&machines)
}

pub(super) async fn unreachable() -> Vec<String> {
    const HOSTS: [&str; 2] = ["198.51.100.1", "198.51.100.2"];
    let (client, context) = (
        client_with_unreachable(&HOSTS),
        Context::new(CancellationToken::new(), Duration::from_mins(1)),
    );
    let etcd = control_plane::tests::etcd;
    let hosts = json!({"x": {"host": {"address": HOSTS[0]}, "address": HOSTS[0]}});
    let control_plane = |name: &str| {
        json!({"control_plane": {
            "id": "1", "name": name, "endpoint": "api.example.test:6443", "port": 6443,
            "ca_certificate": "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n", "hosts": hosts,
        }})
    };
    let balancer = |name: &str| json!({"load_balancer": {"id": "1", "name": name, "hosts": hosts}});
    let mut found = Diagnostics::new();
    for name in ["prod", "?"] {
        let cluster = json!({"cluster": etcd(json!({"name": name}))});
        found.extend(EtcdStatus.read(&client, read(&cluster), &context).await.unwrap().diags);
        let nodes = read(&control_plane(name));
        found.extend(ControlPlaneStatus.read(&client, nodes, &context).await.unwrap().diags);
        let nodes = read(&balancer(name));
        found.extend(LoadBalancerStatus.read(&client, nodes, &context).await.unwrap().diags);
        for location in [json!({"directory": "/srv/etcd"}), json!({"store": "backups"})] {
            let mut config = cluster.clone();
            config.as_object_mut().unwrap().extend(location.as_object().unwrap().clone());
            found.extend(EtcdSnapshots.read(&client, read(&config), &context).await.unwrap().diags);
        }
    }
    let cluster = json!({"cluster": etcd(json!({}))});
    found.extend(EtcdClient.open(&client, read(&cluster), &context).await.err().unwrap());
    let nodes = read(&control_plane("prod"));
    found.extend(Kubeconfig.open(&client, nodes, &context).await.err().unwrap());
    found.extend(load_balancer::tests::notices());
    found.extend(load_balancer::tests::with_priority(None, 254).await);
    found.extend(etcd_backup::tests::notices());
    listed(found)
}

pub(super) fn warnings() -> Vec<String> {
    use etcd::{HealthIssue as H, Warning as W};
    use planner::control_plane::Warning as K;
    let (member, node) = (|| "etcd-2".parse().unwrap(), || "cp-2".parse().unwrap());
    let version = |it: &str| -> etcd::Version { it.parse().unwrap() };
    let newer = H::Newer { name: member(), found: version("3.7.1"), specified: version("3.5.35") };
    let members = [
        W::EvenSize(4),
        W::Shrinks { from: 3 },
        W::Pauses(2),
        W::OldVersion(version("3.5.1")),
        W::OldVersion(version("3.5.10")),
        W::Corrupt(etcd::MemberId(0xa1)),
    ];
    let health = [
        H::Corrupt,
        H::Lost(vec![member()]),
        H::UnmanagedVoter(s("etcd-9 (https://10.0.0.19:2380)")),
        newer,
    ];
    let nodes = [K::Pauses(node()), K::NoReadyz];
    let on = |it: &str| vec![s(it)];
    let name = Difference::Name {
        name: s("api.example.test"),
        found: [(s("to no address"), on("cp-2")), (s("to 10.0.0.100"), on("cp-1"))].into(),
    };
    let mtu = Difference::Mtu {
        found: [(1500, on("cp-1")), (9000, on("cp-2"))].into(),
        least: 1500,
        host: s("cp-2"),
        interface: s("eth0"),
    };
    let network = NetworkErrors { closed: None, differences: vec![name, mtu] };
    let all = [
        combined_warning("Reduced fault tolerance of the etcd cluster", members),
        combined_warning("Reduced fault tolerance of the control plane", nodes),
    ]
    .into_iter()
    .flatten();
    let health = health.iter().map(etcd_cluster::lifecycle::refresh::warning);
    let issuer = control_plane::tests::mismatched_issuer();
    let all = all.chain(health).chain(network::warning(&network)).chain([issuer]);
    listed(
        all.chain(control_plane::tests::postponements())
            .chain(control_plane::tests::postponed_work())
            .chain(control_plane::tests::renewal_warning(true, false))
            .chain(control_plane::tests::rotation_warning())
            .chain(control_plane::tests::upgrade_diagnostics()),
    )
}

pub(super) fn records() -> Vec<String> {
    let all = [
        Unrecorded::Unasked(unreachable_error()),
        Unrecorded::Absent(vec![s("etcd_cluster \"other\"")]),
        Unrecorded::Unreadable(RecordError::Newer(2)),
        Unrecorded::Unfinished(s("6f1c")),
    ];
    let resource = "the etcd_cluster \"prod\"";
    let mut found: Vec<_> = all.iter().map(|it| unrecorded(resource, "10.0.0.12", it)).collect();
    found
        .push(no_list_of_nodes("workers", &[s("w7: 10.0.0.37: the host does not have the list.")]));
    let record = Record {
        kind: s("etcd_cluster"),
        name: s("prod"),
        id: s("6f1c"),
        complete: true,
        applied: serde_json::Map::new(),
        consumers: BTreeSet::new(),
        revision: 0,
    };
    found.extend(EtcdCluster::state_from_record(&record).err().unwrap());
    found.push(other_records_warning(&[&"b".into(), &"c".into()]));
    let leftover = Leftover {
        create: UnfinishedCreate { record, host_keys: HostKeyPins::default() },
        title: s("etcd cluster \"prod\""),
        hosts: vec![s("a (10.0.0.11)")],
        is_complete: false,
        parents: Vec::new(),
    };
    found.push(leftover.removed());
    found.push(leftover.remains(
        "To remove it from the hosts, run `terraform-provider-ha abandon 6f1c` on this machine.",
    ));
    found.push(leftover.missing_from_state());
    let at = Path::root("members").key("etcd-1");
    let host = HostModel { address: "10.0.0.11".into(), ..HostModel::default() };
    let transport = target(&host, "etcd-1", &at, &client_with_unreachable(&[]), None).unwrap();
    let resolved = ResolvedHost {
        key: "etcd-1",
        name: "etcd-1".parse().unwrap(),
        host: &host,
        at,
        transport: &transport,
    };
    found.push(resolved.invalid_error(etcd::TextError::DirPath).into_error());
    listed(found)
}

/// Returns the diagnostics for a kubeconfig whose path is a directory, and for an edited kubeconfig.
pub(super) async fn files() -> Vec<String> {
    let (client, context) = (
        client_with_unreachable(&[]),
        Context::new(CancellationToken::new(), Duration::from_mins(1)),
    );
    let home = tempfile::tempdir().unwrap();
    let edited = home.path().join("config");
    std::fs::write(&edited, "mine").unwrap();
    let object = |path: &std::path::Path| Object::<KubeconfigFile> {
        state: KubeconfigFileModel {
            path: Value::Known(path.display().to_string()),
            ..Default::default()
        },
        private: kubeconfig_file::PrivateState::default(),
        identity: None,
    };
    let mut found = Diagnostics::new();
    if let Read::Failed(diags) = KubeconfigFile.read(&client, object(home.path()), &context).await {
        found.extend(diags);
    }
    let key = ImportKey::Id(edited.display().to_string());
    found.extend(KubeconfigFile.import(&client, key, &context).await.err().unwrap());
    for path in [home.path(), edited.as_path()] {
        found.extend(match KubeconfigFile.delete(&client, object(path), &context).await {
            Deleted::Gone(diags) => diags,
            Deleted::Remains(retained) => retained.diags,
        });
    }
    let home = home.path().display().to_string();
    listed(found).into_iter().map(|it| it.replace(&home, "/home/ada/.kube")).collect()
}
