//! The objects of a simulated Kubernetes API server, and its answers to the requests of a pool.

use std::collections::BTreeMap;

use clients::kubernetes::fake::Received;
use serde_json::{Value as Json, json};
use testkit::merge_patch;

pub(super) const NODES: &str = "/api/v1/nodes";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const DAEMON_PODS: &str = "/api/v1/namespaces/storage/pods";
pub(super) const DNS: &str = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
pub(super) const COREFILE: &str = "/api/v1/namespaces/kube-system/configmaps/coredns";
/// The message with which the webhook refuses a write.
pub(super) const WEBHOOK_DOWN: &str =
    "Internal error occurred: failed calling webhook guard.example.test: connection refused";

/// The stored objects, by API path.
#[derive(Clone, Default)]
pub(super) struct Objects {
    pub(super) all: BTreeMap<String, Json>,
    /// Returns true for the writes that an admission webhook refuses.
    pub(super) webhook: Option<fn(&Self, &Received) -> bool>,
    /// The number of Node objects in all lists so far.
    pub(super) listed_nodes: usize,
    /// The latest resource version.
    version: u64,
}

impl Objects {
    /// Returns the objects of a collection.
    pub(super) fn list(&self, collection: &str) -> Vec<Json> {
        let members = self.all.iter().filter(|it| it.0.starts_with(collection));
        members.map(|it| it.1.clone()).collect()
    }

    /// Returns a page of the Node objects. The only label selector that it knows is `KEY in (POOL,…)`.
    fn page_of_nodes(&mut self, query: &str) -> Json {
        let parameter = |name| query.split('&').find_map(|it| it.strip_prefix(name));
        let number = |name| parameter(name).and_then(|it| it.parse::<usize>().ok());
        let mut nodes = self.list(NODES);
        if let Some((_, pools)) = parameter("labelSelector=").and_then(|it| it.split_once("%28")) {
            let pools: Vec<_> = pools.trim_end_matches("%29").split("%2C").collect();
            nodes.retain(|node| {
                let pool = &node["metadata"]["labels"]["node-restriction.kubernetes.io/ha-pool"];
                pool.as_str().is_some_and(|it| pools.contains(&it))
            });
        }
        let start = number("continue=").unwrap_or(0);
        let end = nodes.len().min(start + number("limit=").unwrap_or(nodes.len()));
        self.listed_nodes += end - start;
        let rest = (end < nodes.len()).then(
            || json!({ "continue": end.to_string(), "remainingItemCount": nodes.len() - end }),
        );
        json!({ "metadata": rest.unwrap_or_else(|| json!({})), "items": nodes[start..end] })
    }

    /// Applies a merge patch, and creates the object if it does not exist. A change gives the object a new resource version.
    pub(super) fn patch(&mut self, path: &str, change: &Json) -> Json {
        let object = self.all.entry(path.to_owned()).or_default();
        let before = object.clone();
        merge_patch(object, change);
        if *object != before {
            self.version += 1;
            object["metadata"]["resourceVersion"] = self.version.to_string().into();
        }
        object.clone()
    }

    /// Returns the status and the body of the response. An evicted pod terminates at once.
    pub(super) fn answer(&mut self, request: &Received) -> (u16, Json) {
        let Received { method, path, query, body } = request;
        if method != "GET" && self.webhook.is_some_and(|refuses| refuses(self, request)) {
            return (500, json!({ "kind": "Status", "code": 500, "message": WEBHOOK_DOWN }));
        }
        let path = path.trim_end_matches("/status").trim_end_matches("/eviction");
        let conflict = (409, json!({ "message": "the object exists or has changed" }));
        match (method.as_str(), path, self.all.get(path).cloned()) {
            ("GET", "/readyz", _) => (200, Json::Null),
            ("GET", NODES, _) => (200, self.page_of_nodes(query)),
            ("GET", "/api/v1/pods", _) => {
                // A pod has the name of its node.
                let node = query.split('&').find_map(|it| it.split_once("spec.nodeName%3D"));
                let pods = match node {
                    Some((_, node)) => {
                        let paths = [PODS, DAEMON_PODS].map(|it| format!("{it}/{node}"));
                        paths.iter().filter_map(|it| self.all.get(it).cloned()).collect()
                    }
                    None => self.list(PODS),
                };
                (200, json!({ "items": pods }))
            }
            ("GET", _, Some(object)) => (200, object),
            ("POST", NODES, _) => {
                let path = format!("{NODES}/{}", body["metadata"]["name"].as_str().unwrap());
                if self.all.contains_key(&path) { conflict } else { (201, self.patch(&path, body)) }
            }
            ("DELETE", _, Some(object)) if object["metadata"]["finalizers"].is_array() => {
                let terminating =
                    json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
                (200, self.patch(path, &terminating))
            }
            ("POST" | "DELETE", _, Some(object)) => {
                self.all.remove(path);
                (200, object)
            }
            ("PATCH", ..) if query.contains("fieldManager") => (200, self.patch(path, body)),
            ("PATCH", _, Some(object)) => {
                let version = &body["metadata"]["resourceVersion"];
                let is_stale =
                    version.is_string() && *version != object["metadata"]["resourceVersion"];
                if is_stale { conflict } else { (200, self.patch(path, body)) }
            }
            _ => (404, json!({ "message": "not found" })),
        }
    }
}
