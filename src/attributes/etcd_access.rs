//! The `access` attribute of an etcd cluster, and its conversion into member addresses and host connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use planner::etcd::ClusterName;
use sha256::Sha256;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::same_duration;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::hosts::cluster_address;
use crate::drivers::etcd::{Access, KIND};
use crate::engine::Fleet;
use crate::provider::host_model::{HostModel, known, target};
use crate::provider::{Client, Unresolved};

model! {
    /// Connection details that other resources need to use an etcd cluster. They contain no secrets.
    pub(crate) struct EtcdAccessModel {
        /// Id of the `ha_etcd_cluster` resource.
        id: Value<String> = required(),
        /// Name of the cluster.
        name: Value<String> = required().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at either end", |it| it.parse::<ClusterName>().is_ok())),
        /// Client URLs of the members, sorted by member name.
        endpoints: Value<Vec<Value<String>>> = required(),
        /// Certificate of the cluster's CA, in PEM format.
        ca_certificate: Value<String> = required().check(crate::validation::checks::certificates()),
        /// Hosts of the members, by name.
        hosts: Value<BTreeMap<String, EtcdAccessHostModel>> = required().check(not_empty()),
        /// Generation of the last restore, or 0 if the cluster was never restored.
        generation: Value<i64> = optional(),
        /// `restore.clone_of` of the last restore. Null unless that restore made the cluster a clone.
        clone_of: Value<String> = optional(),
        /// Election timeout of the members. Null unless it exceeds the 2 s for which an API server waits for etcd by default.
        election_timeout: Value<Duration> = optional().same_when(same_duration),
    }
}

impl EtcdAccessModel {
    /// Returns a number that identifies the last restore among those of all clusters, if that restore made a clone. Keyrings store it.
    pub(crate) fn clone_number(&self) -> Option<u64> {
        self.clone_of.known()?;
        let restore = format!("{}/{}", self.id.or_default(), self.generation.or_default());
        Sha256::digest(restore).first_chunk().copied().map(u64::from_be_bytes)
    }
}

model! {
    /// A member's host and its address in the cluster.
    pub(crate) struct EtcdAccessHostModel {
        /// Machine that runs the member.
        host: Value<HostModel> = required(),
        /// IP address at which other members and clients reach this member.
        address: Value<String> = required(),
    }
}

/// Converts the `access` object at the path `at` into the members' addresses and a fleet of their hosts. Contacts no host.
///
/// # Errors
/// Fails if a value in the object or in the provider configuration is invalid or not known yet.
pub(crate) fn open(
    model: &Value<EtcdAccessModel>,
    at: &Path,
    client: &Client,
) -> Result<(Access, Fleet), Unresolved> {
    let invalid = |name: &str, detail: &str| {
        let error = Diagnostic::error("Invalid etcd `access` object", detail);
        let error = error.at(at.attribute(name));
        Unresolved::Invalid(
            error.hint("Pass the `access` attribute of an `ha_etcd_cluster` unchanged."),
        )
    };
    let model = model.known().ok_or_else(|| invalid("name", "The object is missing."))?;
    let name = known(&model.name, at, "name")?.and_then(|it| it.parse().ok());
    let name: ClusterName =
        name.ok_or_else(|| invalid("name", "`name` is missing or is not a valid cluster name."))?;
    let ca = known(&model.ca_certificate, at, "ca_certificate")?;
    let ca = ca.cloned().unwrap_or_default();
    let endpoints =
        known(&model.endpoints, at, "endpoints")?.map(Vec::as_slice).unwrap_or_default();
    let hosts = known(&model.hosts, at, "hosts")?;
    let hosts: Vec<_> = hosts.into_iter().flatten().collect();
    if hosts.len() != endpoints.len() {
        return Err(invalid(
            "endpoints",
            "`endpoints` must have one URL for each entry of `hosts`.",
        ));
    }
    let (mut members, mut targets) = (BTreeMap::new(), BTreeMap::new());
    for ((key, host), endpoint) in hosts.into_iter().zip(endpoints) {
        let at = at.attribute("hosts").key(key);
        let transport = host
            .host
            .known()
            .ok_or_else(|| invalid("hosts", "An entry of `hosts` has no `host`."))?;
        targets.insert(key.into(), target(transport, key, &at.attribute("host"), client, None)?);
        let address = cluster_address(transport, &host.address, &at)?;
        let port = endpoint.known().and_then(|it| port(it));
        let port = port.ok_or_else(|| {
            invalid("endpoints", "An entry of `endpoints` is not an HTTPS URL with a port.")
        })?;
        members.insert(key.into(), SocketAddr::new(address, port));
    }
    let lock = format!("{KIND}-{name}");
    let fleet = Fleet::new(Arc::clone(&client.hosts), targets, &lock);
    Ok((Access { name, ca, members }, fleet))
}

/// Returns the port of a client URL.
pub(crate) fn port(endpoint: &str) -> Option<u16> {
    // `Url` does not distinguish the port 443 from a missing port.
    let default = endpoint.ends_with(":443").then_some(443);
    formats::urls::parse_https(endpoint)?.port().or(default)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model::{Model, decode};
    use tfplugin::wire::notation::datum;

    use super::*;
    use crate::engine::FleetKey;
    use crate::provider::tests::client;

    fn whole() -> Json {
        let host = |address: &str| {
            let transport =
                json!({"address": address, "transport": "local", "root": format!("/{address}")});
            json!({"host": transport, "address": address})
        };
        json!({
            "id": "1", "name": "prod", "ca_certificate": "x",
            "endpoints": ["https://127.0.0.2:2379", "https://127.0.0.3:2390"],
            "hosts": {"a": host("127.0.0.2"), "b": host("127.0.0.3")},
        })
    }

    fn opened(access: &Json) -> Result<(Access, Fleet), Unresolved> {
        let client = client(json!({"ssh": {"private_key": "?"}}), &[("HOME", "/root")]);
        let model: EtcdAccessModel =
            decode(&datum(access, EtcdAccessModel::schema(0).ty())).unwrap();
        open(&Value::Known(model), &Path::root("cluster"), &client)
    }

    #[tokio::test]
    async fn finds_members_by_address() {
        let (access, fleet) = opened(&whole()).unwrap();
        let members: Vec<_> = access.members.iter().map(|(k, it)| format!("{k} {it}")).collect();
        assert_eq!(members, ["a 127.0.0.2:2379", "b 127.0.0.3:2390"]);
        assert!(fleet.keys().map(FleetKey::as_str).eq(["a", "b"]));
    }

    #[tokio::test]
    async fn names_missing_value() {
        let check = |change: &dyn Fn(&mut Json), expected: &str| {
            let mut access = whole();
            change(&mut access);
            let unresolved = match opened(&access).unwrap_err() {
                Unresolved::Unknown(unknown) => format!("unknown {unknown}"),
                Unresolved::Invalid(error) => format!("{}: {}", error.path(), error.detail()),
            };
            assert!(unresolved.starts_with(expected), "{unresolved}");
        };
        check(
            &|it| it["name"] = json!("Prod!"),
            "cluster.name: `name` is missing or is not a valid cluster name.",
        );
        check(&|it| it["name"] = json!("?"), "unknown `cluster.name`");
        check(&|it| it["ca_certificate"] = json!("?"), "unknown `cluster.ca_certificate`");
        check(
            &|it| drop(it["endpoints"].as_array_mut().unwrap().pop()),
            "cluster.endpoints: `endpoints` must have one URL for each entry of `hosts`.",
        );
        check(
            &|it| it["endpoints"][1] = json!("https://h"),
            "cluster.endpoints: An entry of `endpoints` is not an HTTPS URL",
        );
        let transport =
            |change: Json| move |it: &mut Json| it["hosts"]["b"]["host"] = change.clone();
        check(
            &transport(json!({"address": "10.0.0.2"})),
            "unknown `ssh.private_key` of the provider block",
        );
        check(
            &transport(json!({"address": "127.0.0.3", "transport": "local"})),
            "cluster.hosts[\"b\"].host.root: With",
        );
    }
}
