//! The effects of a cluster's users on a simulated control plane: their Secrets, their webhooks and their load.

use std::collections::BTreeSet;
use std::time::Duration;

use clients::etcd::StatusResponse;
use clients::kubernetes::fake::{DELAYED, Received, THROTTLED};
use serde_json::json;
use tokio::time::Instant;

/// The time after which a compaction has removed the previous version of a Secret.
const COMPACTED_AFTER: Duration = Duration::from_mins(10);

/// A cause for which no controller becomes the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseObstacle {
    /// A webhook refuses the writes.
    Refusal,
    /// A webhook on all resources hangs, and its failures are ignored.
    Delay,
    /// The provider's own test write passes.
    Hidden,
}

/// The objects and the load of a cluster's users. The default is an empty cluster.
#[derive(Clone, Default)]
pub(crate) struct Tenants {
    /// The names of the Secrets in the namespace `shop`.
    pub(crate) secrets: BTreeSet<String>,
    /// The size of each of those Secrets.
    pub(crate) secret_bytes: i64,
    /// The Secrets that a webhook refuses to write.
    pub(crate) refused: BTreeSet<String>,
    /// The Secrets that were written again.
    pub(crate) rewritten: BTreeSet<String>,
    /// The reason why the controllers cannot write their leases.
    pub(crate) lease_obstacle: Option<LeaseObstacle>,
    /// True if a policy refuses new ConfigMaps.
    pub(crate) refuses_config_maps: bool,
    /// The error with which the API servers fail to list the Secrets.
    pub(crate) secrets_error: Option<&'static str>,
    /// The number of requests for a page of Secrets after which the next one loses its connection, again and again.
    pub(crate) pages_per_connection: Option<usize>,
    /// The number of those requests since the last lost connection.
    pages: usize,
    /// The time until which the API servers throttle all requests but those for their health.
    pub(crate) flooded_until: Option<Instant>,
    /// The size of all other data in etcd.
    pub(crate) other_bytes: i64,
    /// The size of etcd's file, which never shrinks.
    pub(crate) file_bytes: i64,
    /// The path of each request for all nodes or all pods.
    pub(crate) large_lists: Vec<String>,
    /// The time of each write that has left a previous version in etcd.
    history: Vec<Instant>,
}

impl Tenants {
    fn bytes_in_use(&self) -> i64 {
        let previous = self.history.iter().filter(|it| it.elapsed() < COMPACTED_AFTER).count();
        self.other_bytes + self.secret_bytes * i64::try_from(self.secrets.len() + previous).unwrap()
    }

    pub(super) fn etcd_status(&self) -> StatusResponse {
        let in_use = self.bytes_in_use();
        StatusResponse {
            db_size: self.file_bytes.max(in_use),
            db_size_in_use: in_use,
            ..StatusResponse::default()
        }
    }

    /// Returns the response of an API server to a request that the users affect.
    pub(super) fn answer(&mut self, request: &Received) -> Option<(u16, String)> {
        let failure = |message: &str| Some((500, json!({ "message": message }).to_string()));
        let refusal =
            || failure(r#"failed calling webhook "guard.example.test": connection refused"#);
        let path = request.path.as_str();
        if path != "/livez" && self.flooded_until.is_some_and(|it| Instant::now() < it) {
            return Some((429, THROTTLED.to_owned()));
        }
        if matches!(path, "/api/v1/nodes" | "/api/v1/pods") {
            self.large_lists.push(path.to_owned());
        }
        let writes_lease = path.contains("/leases/") && request.method == "PATCH";
        match self.lease_obstacle {
            Some(LeaseObstacle::Refusal) if writes_lease => return refusal(),
            Some(LeaseObstacle::Delay) if writes_lease => return Some((200, DELAYED.to_owned())),
            Some(LeaseObstacle::Delay) if path.ends_with("/validatingwebhookconfigurations") => {
                let rules = json!([{"apiGroups": ["*"], "resources": ["*"]}]);
                let webhooks = json!([{"name": "guard.example.test", "rules": rules}]);
                return Some((200, json!({"items": [{"webhooks": webhooks}]}).to_string()));
            }
            _ => {}
        }
        if self.refuses_config_maps && path.ends_with("/configmaps") {
            let message = "ValidatingAdmissionPolicy 'owners' denied request: a label is missing";
            return Some((422, json!({ "message": message }).to_string()));
        }
        if let (Some(error), "/api/v1/secrets") = (self.secrets_error, path) {
            return failure(error);
        }
        if path == "/api/v1/namespaces" {
            return Some((200, "{}".to_owned()));
        }
        let name = path.strip_prefix("/api/v1/namespaces/shop/secrets/")?;
        if self.refused.contains(name) {
            return refusal();
        }
        if self.rewritten.insert(name.to_owned()) {
            self.history.push(Instant::now());
            self.file_bytes = self.file_bytes.max(self.bytes_in_use());
        }
        Some((200, "{}".to_owned()))
    }

    /// Returns true if the connection ends instead of answering this request.
    pub(super) fn ends_connection(&mut self, request: &Received) -> bool {
        let is_page = request.path == "/api/v1/secrets" && !request.query.contains("labelSelector");
        let Some(limit) = self.pages_per_connection.filter(|_| is_page) else { return false };
        self.pages = (self.pages + 1) % (limit + 1);
        self.pages == 0
    }

    /// Returns a page of the Secrets. The Secret `a/b` stands for those of the simulation itself.
    pub(super) fn secret_list(&self, query: &str) -> String {
        let number = |key: &str| query.split('&').find_map(|it| it.strip_prefix(key)?.parse().ok());
        let first = number("continue=").unwrap_or(0);
        let limit = number("limit=").unwrap();
        let item = |namespace: &str, name: &str| json!({"metadata": {"namespace": namespace, "name": name}});
        let mut items = vec![item("a", "b")];
        items.extend(self.secrets.iter().map(|name| item("shop", name)));
        let end: usize = items.len().min(first + limit);
        let token = (end < items.len()).then(|| end.to_string());
        json!({"metadata": {"continue": token}, "items": items[first..end]}).to_string()
    }
}
