//! Record of the control planes that use an etcd cluster, stored on the cluster's hosts. It is used to stop their API servers before a
//! restore, and to know which encryption keys a snapshot needs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

/// The control planes that use a cluster, by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Consumers(pub BTreeMap<String, Consumer>);

/// A control plane that uses the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consumer {
    /// Name of the control plane, which is part of its unit names.
    pub name: String,
    /// Connection settings of its nodes, by node name, as in the control plane's own record. They contain no secrets.
    pub hosts: Map<String, Json>,
    /// The fingerprints of its encryption keys, separated by commas and with the active key first. None: Secrets are not encrypted,
    /// or no host has reported the keys yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_key: Option<String>,
}

impl Consumers {
    /// Returns the name of the host record that lists the consumers of `cluster`.
    pub fn record(cluster: &str) -> String {
        format!("etcd_cluster-{cluster}.consumers")
    }

    /// Returns the fingerprints of the keys that encrypt Secrets, by control plane name.
    pub fn encryption_keys(&self) -> BTreeMap<String, String> {
        let key = |it: &Consumer| Some((it.name.clone(), it.encryption_key.clone()?));
        self.0.values().filter_map(key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_record_without_fingerprint() {
        let text = r#"{"1":{"name":"prod","hosts":{}}}"#;
        let mut found: Consumers = serde_json::from_str(text).unwrap();
        assert!(found.encryption_keys().is_empty());
        assert_eq!(serde_json::to_string(&found).unwrap(), text);
        found.0.get_mut("1").unwrap().encryption_key = Some("f".to_owned());
        let keys = BTreeMap::from([("prod".to_owned(), "f".to_owned())]);
        assert_eq!(found.encryption_keys(), keys);
    }
}
