//! A test of restoring etcd under a control plane: deleted objects return, and API servers and controllers use the restored data.

use std::fs;

use harness::binaries::COMPONENTS;
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, NODES};
use planner::control_plane::EncryptionKey;
use serde_json::{Value, json};

const SHOP: [&str; 4] = ["get", "namespace", "shop", "-o"];

/// Configures two nodes and a backup. `cluster` holds further arguments of the etcd cluster.
fn spec(on: &ControlPlaneEnv, trigger: &str, cluster: &str) {
    let backup = format!(
        "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"0 0 1 1 *\"\n  retention = {{ last = 3 }}\n  directory = \"/srv/etcd\"\n  \
         triggers = {{ it = \"{trigger}\" }}\n  on_destroy = \"purge\"\n}}\n"
    );
    on.spec(&NODES[..2], "", &backup);
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    let version = "  deletion_protection = false\n";
    on.config(&text.replacen(version, &format!("{version}  {cluster}\n"), 1));
}

fn version_of_shop(on: &ControlPlaneEnv, node: &str) -> u64 {
    on.kubectl(node, &[&SHOP[..], &["jsonpath={.metadata.resourceVersion}"]].concat())
        .parse()
        .unwrap()
}

mod soak {
    use super::*;

    #[test]
    fn restores_namespace_for_controllers() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        spec(&on, "0", "");
        on.apply_until_clean();
        let account = ["get", "serviceaccount", "default", "-n", "shop", "-o", "name"];
        on.kubectl("a", &["create", "namespace", "shop"]);
        on.until_kubectl("a", &account, "serviceaccount/default");
        let cave =
            ["create", "secret", "generic", "cave", "-n", "shop", "--from-literal=word=Sesame"];
        on.kubectl("a", &cave);
        spec(&on, "1", "");
        on.apply_until_clean();
        assert_manifest_has_key_fingerprint(&on);
        on.kubectl("b", &["delete", "namespace", "shop"]);
        on.kubectl("b", &["create", "configmap", "later"]);
        let last = on.kubectl(
            "b",
            &["get", "configmap", "later", "-o", "jsonpath={.metadata.resourceVersion}"],
        );
        let before = NODES[..2].iter().map(|it| on.components(it)).collect::<Vec<_>>();

        spec(
            &on,
            "1",
            "restore = { generation = 1, directory = \"/srv/etcd\", discard_current_data = true }",
        );
        on.plan().prints("stop etcd on etcd");
        on.apply();
        on.plan_is_empty();
        for (node, before) in NODES[..2].iter().zip(before) {
            on.until_kubectl(node, &[&SHOP[..], &["name"]].concat(), "namespace/shop");
            let word = ["get", "secret", "cave", "-n", "shop", "-o", "jsonpath={.data.word}"];
            // "Sesame" in base64. The Secret is readable because the nodes still have its encryption key.
            assert_eq!(on.kubectl(node, &word), "U2VzYW1l");
            assert!(!on.ask(node, &["get", "configmap", "later"]).status.success(), "{node}");
            // Every component was restarted, and the API server was stopped for the restore.
            for (now, before) in on.components(node).iter().zip(before) {
                assert_ne!(*now, before, "{node}");
            }
            let journal = journal(&on, node);
            assert!(journal.contains("STOP \"kube-apiserver-prod.service\""), "{journal}");
            let is_restarted = |it: &&str| journal.contains(&format!("RESTART \"{it}"));
            assert!(
                !COMPONENTS.iter().any(is_restarted),
                "a component was started twice: {journal}"
            );
        }
        // Resource versions continue above those from before the restore, so watching clients do not miss changes.
        on.kubectl("a", &["label", "namespace", "shop", "is=back"]);
        assert!(last.parse::<u64>().unwrap() < version_of_shop(&on, "b"));
        // The controllers work with the restored data.
        on.kubectl("a", &["create", "namespace", "fair"]);
        let account = ["get", "serviceaccount", "default", "-n", "fair", "-o", "name"];
        on.until_kubectl("b", &account, "serviceaccount/default");
        on.kubectl("a", &["delete", "namespace", "shop"]);
        on.destroy_all();
    }
}

/// Asserts that the newest snapshot's manifest has the fingerprint of the encryption key, but not the key itself.
fn assert_manifest_has_key_fingerprint(on: &ControlPlaneEnv) {
    let manifests = fs::read_dir(on.root("etcd").join("srv/etcd")).unwrap();
    let manifests = manifests.map(|it| it.unwrap().path());
    let newest = manifests.filter(|path| path.extension().is_some_and(|it| it == "json")).max();
    let text = fs::read_to_string(newest.unwrap()).unwrap();
    let key = on.root("a").join("etc/kubernetes-prod/pki/secretbox.key");
    let key = fs::read_to_string(key).unwrap();
    let fingerprint = EncryptionKey::new(key.trim_end()).unwrap().fingerprint();
    let manifest: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(manifest["encryption_keys"], json!({"prod": fingerprint}), "{text}");
    assert!(!text.contains(key.trim_end()));
}

/// Returns the agent's journal of a node.
fn journal(on: &ControlPlaneEnv, node: &str) -> String {
    let file = on.root(node).join("var/lib/ha-agent/journal/entries");
    String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned()
}
