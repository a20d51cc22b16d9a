//! A test of adding and removing nodes, and of importing a control plane after its state was lost.

use std::fs;

use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, NODES};

mod soak {
    use super::*;

    #[test]
    fn adds_and_removes_nodes_and_recovers_state() {
        let Some(on) = ControlPlaneEnv::new(Engine::Tofu) else { return };
        on.spec(&["a"], "", "");
        on.apply_until_clean();
        on.kubectl("a", &["create", "configmap", "fruit", "--from-literal=name=apple"]);
        let first = on.components("a");

        on.spec(&NODES, "", "");
        on.plan().prints("start the API servers of the new nodes b, c");
        on.apply_until_clean();
        assert_eq!(on.components("a"), first, "the first was touched");
        let read = ["get", "configmap", "fruit", "-o", "jsonpath={.data.name}"];
        for node in NODES {
            assert_eq!(on.kubectl(node, &read), "apple", "{node}");
        }
        // All nodes share the service account key, so each accepts the tokens that the others sign.
        let keys =
            NODES.map(|it| fs::read(on.root(it).join("etc/kubernetes-prod/pki/sa.pub")).unwrap());
        assert!(keys.iter().all(|it| *it == keys[0]));

        let id = on.attributes()["id"].clone();
        on.forget("ha_control_plane.this");
        on.apply_fails()
            .prints("belongs to the control_plane \"prod\" with the id")
            .prints("import ha_control_plane.NAME prod@local:");
        let from = format!("prod@local:{}", on.root("c").display());
        on.run(&["import", "ha_control_plane.this", &from]).succeeds();
        assert_eq!(on.attributes()["id"], id);
        on.plan_is_empty();

        // The first node can be removed like any other.
        on.spec(&NODES[2..], "", "");
        on.plan().prints("stop the control plane on a permanently and wipe its keys");
        on.apply_until_clean();
        for node in &NODES[..2] {
            assert_eq!(on.processes(node, "kube-"), [], "{node}");
            assert!(!on.root(node).join("etc/kubernetes-prod").exists(), "{node}");
        }
        assert_eq!(on.kubectl("c", &read), "apple");
        on.destroy_all();
    }
}
