//! Samples of the diagnostics about operations, `ha_machines` and zones.

use std::collections::BTreeSet;
use std::io;

use formats::defragmentation::Shortage;
use planner::health::{Fault, Problem};
use planner::node_pool::eviction::DrainPolicy;
use planner::operation::mark::{Mark, Purpose};
use planner::operation::{LayerName, Refusal, Role};
use planner::zones::{Asset, Zones};
use serde_json::json;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model::configured;
use tfplugin::value::Value;

use super::{listed, s};
use crate::drivers::operation::{Departure, Operation, Outcome, SnapshotRequest};
use crate::engine::Stopped;
use crate::ephemeral::kubeconfig;
use crate::lifecycle::operation::{check, failure, key};
use crate::provider::tests::offline_client;
use crate::reports::zones;
use crate::resources::maintenance::layers::Layers;
use crate::resources::{control_plane, machines};

pub(super) fn all() -> Vec<String> {
    let mut found = wrong_requests();
    let restart = Operation::Restart { role: Role::Etcd, hosts: BTreeSet::new() };
    for refusal in refusals() {
        let outcome =
            Outcome { stopped: Some(Stopped::Refused(refusal.into())), ..Outcome::default() };
        found.extend(failure("The restart did not finish", &restart, &outcome));
    }
    found.extend(unfinished(&restart));
    found.push(machines::plan::too_many_nodes("workers", &[&s("w1"), &s("w2")], 1));
    found.push(machines::unsettled("b", "timed out waiting for an API server to answer"));
    found.push(kubeconfig::no_tunnel(&io::Error::other("Too many open files")));
    for (asset, placement) in [
        (Asset::Quorum, ["r1", "r1", "r1"]),
        (Asset::Quorum, ["r1", "r1", "r2"]),
        (Asset::ApiServers, ["r1", "r1", "r1"]),
        (Asset::Snapshots, ["r1", "r1", "r1"]),
    ] {
        let hosts = Zones(
            ["a", "b", "c"].map(s).into_iter().zip(placement.map(|zone| Some(s(zone)))).collect(),
        );
        found.push(zones::warning("etcd cluster \"prod\"", &hosts.risk(asset).unwrap()));
    }
    let mut messages = listed(found);
    for purpose in [Purpose::Suspended, Purpose::Leaving] {
        let fault = Fault::OutOfService { purpose, host: s("b") };
        let unit = "etcd-prod.service";
        messages.push(format!(
            "{}\n{}",
            Problem::new("b", unit, fault.clone()),
            fault.advice(unit)
        ));
        messages.push(Mark::new("b", String::new(), purpose).explanation());
    }
    messages
}

fn refusals() -> Vec<Refusal> {
    let layer = |role| LayerName { role, name: s("prod") };
    let too_few = |failed| Refusal::TooFew {
        layer: layer(Role::Etcd),
        leaving: vec![s("a")],
        failed,
        remaining: 1,
        needed: 2,
    };
    vec![
        too_few(vec![s("c")]),
        too_few(Vec::new()),
        Refusal::LastKeys(layer(Role::ControlPlane)),
        Refusal::Corrupt(layer(Role::Etcd)),
        Refusal::Undecryptable(super::health::undecryptable()),
        Refusal::Unreachable(s("c")),
        Refusal::NoHostAnswers,
        Refusal::ServesUnseen(s("c")),
        Refusal::Suspended(s("c")),
        Refusal::StillFull(vec![s("b"), s("c")]),
        Refusal::NotServing { layer: layer(Role::LoadBalancer), host: s("c") },
        Refusal::NoRoom {
            host: s("c"),
            shortage: Shortage { needed: 3_000_000_000, free: 1_000_000_000 },
        },
        Refusal::NoApi(s("w1")),
        Refusal::NodeNotReady(s("w1")),
        Refusal::WhichBackup { layer: layer(Role::Etcd), found: Vec::new() },
        Refusal::WhichBackup { layer: layer(Role::Etcd), found: vec![s("hourly"), s("offsite")] },
    ]
}

fn wrong_requests() -> Vec<Diagnostic> {
    let etcd = Value::Known(configured(&control_plane::tests::etcd(json!({}))).unwrap());
    let nodes = json!({ "host": { "address": "10.0.0.31" } });
    let nodes = Value::Known([(s("w1"), configured(&nodes).unwrap())].into());
    let cluster =
        Layers { etcd, nodes, ..Layers::default() }.open(&offline_client(json!({}))).unwrap();
    let operations = [
        Operation::Restart { role: Role::LoadBalancer, hosts: BTreeSet::new() },
        Operation::Defragment([s("w1")].into()),
        Operation::Snapshot(SnapshotRequest { backup: None, output: Some("/".into()) }),
    ];
    let errors = operations.iter().map(|operation| check(&cluster, operation).unwrap_err());
    errors.chain(key(&cluster, "z").err()).collect()
}

fn unfinished(restart: &Operation) -> Vec<Diagnostic> {
    let cancelled = |step: &str| Outcome {
        steps: vec![s(step)],
        stopped: Some(Stopped::Cancelled { after: Some(s(step)) }),
        ..Outcome::default()
    };
    let source = host::HostError::Failed {
        host: "a".parse().unwrap(),
        call: s("start etcd-prod.service"),
        reason: s("the unit is masked"),
    };
    let failed = Outcome {
        stopped: Some(Stopped::Host { step: s("start the services on a"), source }),
        still_stopped: vec![s("a")],
        ..Outcome::default()
    };
    let silence = Stopped::Refused(planner::operation::Refusal::NoHostAnswers.into());
    let silence = Outcome { stopped: Some(silence), ..Outcome::default() };
    let drain = DrainPolicy::default();
    let suspend = Operation::Suspend { host: s("b"), drain };
    let leave = Operation::Leave { machines: vec![Departure::of("b", drain)], spared: Vec::new() };
    let errors = [
        failure(
            "The restart did not finish",
            restart,
            &cancelled("restart the etcd cluster \"prod\" on b"),
        ),
        failure("The maintenance did not finish", restart, &failed),
        failure("The snapshot did not finish", restart, &failed),
        failure("The defragmentation did not finish", restart, &failed),
        failure("The operation did not finish", &suspend, &cancelled("drain b")),
        machines::kept_machines(&leave, &cancelled("drain b")),
        machines::kept_machines(&leave, &silence),
    ];
    errors.into_iter().flatten().collect()
}
