//! Samples of the diagnostics about node pools, join tokens and maintenance.

use host::HostError;
use planner::control_plane::Version;
use planner::maintenance::Unhealthy;
use planner::node_pool::{Obstacle, QuantityError, Refusal};
use serde_json::json;
use tfplugin::path::Path;

use super::{listed, s};
use crate::engine::Stopped;
use crate::resources::node_pool::NodePool;
use crate::resources::{maintenance, node_join};
use crate::shared::explain::{explain, refused};
use crate::shared::host_resource::{HostResource, OnHosts};
use crate::tests::plans::{edited, planned};

pub(super) async fn all() -> Vec<String> {
    let host = json!({ "host": { "address": "10.0.0.31" } });
    let taint = json!({ "key": "dedicated", "effect": "NoSchedule" });
    let mut found = Vec::new();
    for edit in [
        json!({ "nodes": { "Web_1": host } }),
        json!({ "nodes": { "w1": { "host": { "address": "127.0.0.2", "transport": "local", "root": "/tmp/w1" } } } }),
        json!({ "labels": { "tier": "web server" } }),
        json!({ "taints": [taint, taint] }),
        json!({ "registry": "https://images.example.test" }),
        json!({ "image_archives": { "images.tar": "" } }),
        json!({ "kubelet": { "system_reserved": { "cpu": "-1", "memory": "2GiB", "disk": "1Gi" } } }),
    ] {
        let config = edited(
            json!({ "name": "workers", "control_plane": "?", "version": "1.34.4", "nodes": {} }),
            &edit,
        );
        let (errors, _) = planned(
            &OnHosts(NodePool),
            &config,
            None,
            crate::resources::node_pool::PrivateState::default(),
        )
        .await;
        assert!(errors.has_errors(), "{edit}");
        found.extend(errors);
    }
    let wrong_type = QuantityError::Type { found: s("1"), wanted: "a string, in quotes" };
    let at = Path::root("kubelet").attribute("config").attribute("kubeReserved").key("cpu");
    found.push(refused(wrong_type.title(), Some(at), &wrong_type));

    let w1 = || "w1".parse().unwrap();
    let obstacles = [
        Obstacle::NoSystemd,
        Obstacle::OtherKubelet,
        Obstacle::OtherRuntime,
        Obstacle::Swap,
        Obstacle::CgroupV1,
    ];
    let refusals = obstacles.into_iter().map(|it| Refusal::Unsuitable(w1(), it)).chain([
        Refusal::Foreign(w1(), s("the node_pool \"workers\" with the id 6f1c")),
        Refusal::Skew(Version::new(35, 4), Version::new(34, 4)),
        Refusal::NameTaken(w1()),
        Refusal::SameMachine("web".parse().unwrap(), w1()),
        Refusal::NoPodRange(3, 2),
        Refusal::NotReady(w1(), s("kubelet.service is not running")),
        Refusal::Unreachable(vec![w1()]),
        Refusal::UnreachableAtDestroy(vec![w1()]),
    ]);
    found.extend(refusals.map(|it| {
        explain(
            "The update of the node pool did not complete",
            &Stopped::Refused(it.into()),
            NodePool::PARTIAL_STATE_HINT,
        )
    }));
    let unhealthy = Stopped::Refused(Unhealthy(s("no API server answers")).into());
    found.push(maintenance::unfinished(&unhealthy, &[s("a")]));
    found.push(node_join::no_token(&HostError::Unreachable {
        host: "kubernetes-prod".parse().unwrap(),
        source: "its API server is not ready".into(),
    }));
    listed(found)
}
