use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 11));

fn read(object: &Value) -> Node {
    serde_json::from_value(object.clone()).unwrap()
}

/// Returns the Node object of `w1`, as a real cluster has listed it after a released provider had registered the node.
fn released() -> Value {
    let list = include_str!("../../../../../../tests/fixtures/released/4156378d/nodes.json");
    list.parse::<Value>().unwrap()["items"][1].take()
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect()
}

/// Returns the configuration with which [`released`] was registered, with `own` as the settings of `w1`.
fn spec(own: NodeRegistration) -> Registration {
    Registration {
        pool: "workers".to_owned(),
        labels: labels(&[("tier", "web")]),
        taints: vec![Taint::new("spare", "yes", "PreferNoSchedule")],
        nodes: [("w1".to_owned(), own)].into(),
        ..Registration::default()
    }
}

/// Applies the patch of [`Node::register`], and checks that no further patch is needed.
fn register(object: &mut Value, spec: &Registration) {
    let patch = read(object).register(spec, ADDRESS).unwrap();
    testkit::merge_patch(object, &patch);
    assert_eq!(read(object).register(spec, ADDRESS), None);
}

#[test]
fn reads_real_node() {
    let node = read(&released());
    assert_eq!((node.name(), node.pool()), ("w1", Some("workers")));
    assert_eq!(node.machine(), Some(MachineId("ceca5014619141ba8ad54bc56f97c18f".to_owned())));
    assert!(node.has_reported("f8d5f794-e414-4882-a3d5-fccaf33350f2"));
    assert!(node.exists() && node.is_ready() && node.is_alive() && node.has_taint("spare"));
    assert_eq!(node.message(), "kubelet is posting ready status");
    assert_eq!(node.metadata.resource_version.as_deref(), Some("1397"));
    assert_eq!(node.metadata.last_change().unwrap().0.to_string(), "2026-12-26T14:39:40Z");
    assert_eq!(node.cordon(Drainer::Pool), Cordon::None);
}

#[test]
fn reads_absent_node() {
    let node = read(&json!({ "spec": { "taints": null }, "status": { "nodeInfo": null } }));
    assert!(!node.exists() && !node.is_alive() && !node.has_reported(""));
    assert_eq!(node.machine(), None);
}

#[test]
fn keeps_cordon_of_others() {
    for was_cordoned in [false, true] {
        let mut node = read(&json!({ "spec": { "unschedulable": was_cordoned } }));
        for cordon in [Cordon::Draining, Cordon::Drained, Cordon::None] {
            let mut object = json!({});
            testkit::merge_patch(&mut object, &node.set_cordon(Drainer::Pool, cordon));
            node = read(&object);
            assert_eq!(
                (node.cordon(Drainer::Pool), node.cordon(Drainer::Maintenance)),
                (cordon, Cordon::None)
            );
        }
        assert_eq!(node.spec.unschedulable, was_cordoned);
    }
}

#[test]
fn ignores_note_of_cordon_that_was_lifted() {
    let marked = json!({ "f:annotations": { "f:terraform-ha.io/maintenance": {} } });
    let cordon = json!({ "f:unschedulable": {} });
    let own = json!([{ "fieldsV1": { "f:metadata": marked, "f:spec": cordon } }]);
    let renewed =
        json!([{ "fieldsV1": { "f:metadata": marked } }, { "fieldsV1": { "f:spec": cordon } }]);
    for (fields, expected, stays) in [(own, Cordon::Drained, false), (renewed, Cordon::None, true)]
    {
        let annotations = json!({ "terraform-ha.io/maintenance": "drained" });
        let node = read(&json!({
            "metadata": { "annotations": annotations, "managedFields": fields },
            "spec": { "unschedulable": true },
        }));
        assert_eq!(node.cordon(Drainer::Maintenance), expected);
        let finished = node.set_cordon(Drainer::Maintenance, Cordon::None);
        assert_eq!(finished["spec"]["unschedulable"], stays);
    }
}

#[test]
fn finds_no_drift_in_released_node() {
    assert_eq!(read(&released()).register(&spec(NodeRegistration::default()), ADDRESS), None);
}

#[test]
fn removes_only_own_labels_and_taints() {
    let mut node = released();
    let foreign = json!({ "key": "down", "value": "", "effect": "NoExecute", "timeAdded": "2026-12-26T14:40:00Z" });
    node["spec"]["taints"].as_array_mut().unwrap().push(foreign.clone());
    register(&mut node, &Registration::default());
    assert_eq!(node["spec"]["taints"], json!([foreign]));
    assert_eq!(read(&node).metadata.label("tier"), None);
    assert_eq!(read(&node).metadata.label("kubernetes.io/os"), Some("linux"));
}

#[test]
fn merges_node_settings_over_pool() {
    let taints =
        vec![Taint::new("spare", "no", "PreferNoSchedule"), Taint::new("gpu", "", "NoSchedule")];
    let own = spec(NodeRegistration {
        labels: labels(&[("tier", "db"), ("disk", "ssd")]),
        taints: taints.clone(),
        ..NodeRegistration::default()
    });
    let mut node = released();
    register(&mut node, &own);
    let Node { metadata, spec: found, .. } = read(&node);
    assert_eq!((metadata.label("tier"), metadata.label("disk")), (Some("db"), Some("ssd")));
    assert_eq!(found.taints, taints);
    assert_eq!(read(&own.new_node("w2", ADDRESS)).spec.taints, own.taints);

    register(&mut node, &spec(NodeRegistration::default()));
    assert_eq!(read(&node), read(&released()));
}

#[test]
fn sets_provider_id_once() {
    let with = |id: &str| {
        spec(NodeRegistration { provider_id: Some(id.to_owned()), ..NodeRegistration::default() })
    };
    let (first, second) = (with("hcloud://1"), with("hcloud://2"));
    assert_eq!(first.new_node("w1", ADDRESS)["spec"]["providerID"], "hcloud://1");
    let mut object = released();
    assert_eq!(read(&object).other_provider_id(&first), None);
    register(&mut object, &first);

    let node = read(&object);
    let unset = spec(NodeRegistration::default());
    for (spec, other) in [(first, None), (unset, None), (second, Some("hcloud://1"))] {
        assert_eq!((node.register(&spec, ADDRESS), node.other_provider_id(&spec)), (None, other));
    }
}

#[test]
fn sets_startup_taints_only_on_new_node() {
    let mut spec = Registration {
        startup_taints: vec![Taint::new("agent-not-ready", "", "NoExecute")],
        has_cloud_controller: true,
        ..spec(NodeRegistration::default())
    };
    let mut object = spec.new_node("w1", ADDRESS);
    assert!(read(&object).has_taint("agent-not-ready") && read(&object).has_taint("spare"));
    assert!(read(&object).awaits_addresses());
    assert_eq!(read(&object).register(&spec, ADDRESS), None);

    // A change of the labels keeps the start-up taints.
    spec.labels.clear();
    register(&mut object, &spec);
    object["status"]["addresses"] = released()["status"]["addresses"].take();
    assert!(read(&object).awaits_cloud_controller() && !read(&object).awaits_addresses());

    // The controllers remove their taints.
    object["spec"]["taints"] = json!(spec.taints);
    assert_eq!(read(&object).register(&spec, ADDRESS), None);

    let mut running = released();
    register(&mut running, &spec);
    assert_eq!(read(&running).spec.taints, spec.taints);
}

#[test]
fn labels_zone_unless_someone_else_does() {
    let in_zone = |zone: &str| NodeRegistration {
        zone: Some(zone.to_owned()),
        ..NodeRegistration::default()
    };
    let label = |object: &Value| read(object).metadata.label(ZONE_LABEL).map(str::to_owned);
    let mut object = released();
    for zone in ["rack-1", "rack-2"] {
        register(&mut object, &spec(in_zone(zone)));
        assert_eq!(label(&object).as_deref(), Some(zone));
    }
    let own = NodeRegistration { labels: labels(&[(ZONE_LABEL, "mine")]), ..in_zone("rack-1") };
    assert_eq!(label(&spec(own).new_node("w1", ADDRESS)).as_deref(), Some("mine"));
    let in_cloud = Registration { has_cloud_controller: true, ..spec(in_zone("rack-1")) };
    assert_eq!(label(&in_cloud.new_node("w1", ADDRESS)), None);

    let mut by_hand = released();
    by_hand["metadata"]["labels"][ZONE_LABEL] = "mine".into();
    assert_eq!(read(&by_hand).register(&spec(in_zone("rack-1")), ADDRESS), None);
}
