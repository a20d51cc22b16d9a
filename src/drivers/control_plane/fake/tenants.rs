//! The effects of a cluster's users on a simulated control plane: their Secrets, their webhooks and their load.

use std::collections::BTreeSet;
use std::time::Duration;

use clients::etcd::StatusResponse;
use clients::kubernetes::fake::{Received, THROTTLED};
use serde_json::json;
use tokio::time::Instant;

/// The time after which a compaction has removed the previous version of a Secret.
const COMPACTED_AFTER: Duration = Duration::from_mins(10);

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
    /// True if a webhook refuses writes to the leader leases.
    pub(crate) refuses_leases: bool,
    /// True if a policy refuses new ConfigMaps.
    pub(crate) refuses_config_maps: bool,
    /// True if etcd has a Secret whose key is lost, and that the running API servers have met.
    pub(crate) has_undecryptable_secret: bool,
    /// The time until which the API servers throttle all requests but those for their health.
    pub(crate) flooded_until: Option<Instant>,
    /// The size of all other data in etcd.
    pub(crate) other_bytes: i64,
    /// The size of etcd's file, which never shrinks.
    pub(crate) file_bytes: i64,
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
        if self.refuses_leases && path.contains("/leases/") && request.method == "PATCH" {
            return refusal();
        }
        if self.refuses_config_maps && path.ends_with("/configmaps") {
            let message = "ValidatingAdmissionPolicy 'owners' denied request: a label is missing";
            return Some((422, json!({ "message": message }).to_string()));
        }
        if self.has_undecryptable_secret && path == "/api/v1/secrets" {
            return failure(
                r#"unable to transform key "/registry/secrets/shop/lost": no matching prefix found"#,
            );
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

    /// Returns the list of all Secrets. The Secret `a/b` stands for those of the simulation itself.
    pub(super) fn secret_list(&self) -> String {
        let item = |namespace: &str, name: &str| json!({"metadata": {"namespace": namespace, "name": name}});
        let mut items = vec![item("a", "b")];
        items.extend(self.secrets.iter().map(|name| item("shop", name)));
        json!({"metadata": {}, "items": items}).to_string()
    }
}
