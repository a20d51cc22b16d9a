//! The attributes `access` and `cluster` of a control plane, through which other resources connect to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use host::HostName;
use planner::control_plane::Endpoint;
use planner::name::ClusterName;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::hosts::cluster_address;
use crate::drivers::control_plane::{Access, KIND, Session};
use crate::engine::Fleet;
use crate::provider::host_model::{HostModel, known, target};
use crate::provider::{Client, Unresolved};

model! {
    /// The connection details that other resources need to use a control plane. They contain no secrets.
    pub(crate) struct ControlPlaneAccessModel {
        /// ID of the `ha_control_plane` resource.
        id: Value<String> = required(),
        /// Name of the control plane.
        name: Value<String> = required().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at either end", |it| it.parse::<ClusterName>().is_ok())),
        /// Address at which clients reach the Kubernetes API, as `host:port`.
        endpoint: Value<String> = required().check(text("`host:port`, such as `api.example.test:6443`", |it| it.parse::<Endpoint>().is_ok())),
        /// Former values of `endpoint` that are still open. Null unless the endpoint is being moved.
        previous_endpoints: Value<Vec<String>> = optional(),
        /// CA certificate of the control plane, in PEM format.
        ca_certificate: Value<String> = required().check(crate::validation::checks::certificates()),
        /// Hosts of the control plane nodes, by node name.
        hosts: Value<BTreeMap<String, ControlPlaneAccessHostModel>> = required().check(not_empty()),
        /// Port of the API servers.
        port: Value<u16> = optional(),
        /// The `generation` of the last etcd restore, which lets node pools react to a restore. Null before the first restore.
        etcd_generation: Value<i64> = optional(),
    }
}

model! {
    /// The host of a control plane node, and the address of its API server.
    pub(crate) struct ControlPlaneAccessHostModel {
        /// The host and the settings for connecting to it.
        host: Value<HostModel> = required(),
        /// IP address that the node's API server listens on.
        address: Value<String> = required(),
    }
}

model! {
    /// The identity of a control plane, and hosts from which its other connection details can be read. It contains no secrets.
    pub(crate) struct ControlPlaneClusterModel {
        /// ID of the `ha_control_plane` resource.
        id: Value<String> = required(),
        /// Name of the control plane.
        name: Value<String> = required().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at either end", |it| it.parse::<ClusterName>().is_ok())),
        /// Hosts of current or former nodes. One reachable current node is enough. This is not a complete list of the nodes.
        hosts: Value<BTreeMap<String, HostModel>> = required().check(not_empty()),
    }
}

/// Converts the `cluster` object at `at` into the control plane's name and a fleet of its hosts. Contacts no host.
///
/// # Errors
/// Fails if the name is invalid, or if no host has valid connection settings.
pub(crate) fn open_cluster(
    model: &ControlPlaneClusterModel,
    at: &Path,
    client: &Client,
) -> Result<(ClusterName, Fleet), Unresolved> {
    let name = model.name.or_default().parse::<ClusterName>().map_err(|err| {
        let error = Diagnostic::error("Invalid `cluster` object of a control plane", &err);
        Unresolved::Invalid(error.at(at.attribute("name")))
    })?;
    let (mut targets, mut failure) = (BTreeMap::new(), None);
    for (key, host) in known(&model.hosts, at, "hosts")?.into_iter().flatten() {
        // The host of a former node may name a connection that the provider block no longer has.
        match target(host, key, &at.attribute("hosts").key(key), client, None) {
            Ok(target) => drop(targets.insert(key.into(), target)),
            Err(unresolved) => failure = Some(unresolved),
        }
    }
    if let Some(unresolved) = failure.filter(|_| targets.is_empty()) {
        return Err(unresolved);
    }
    let fleet = Fleet::new(Arc::clone(&client.hosts), targets, &format!("{KIND}-{name}"));
    Ok((name, fleet))
}

/// Converts the `access` object at `at` into the control plane's connection details and a fleet of its hosts. Contacts no host.
///
/// # Errors
/// Fails if a value of the object or of the provider block is invalid or not known yet.
pub(crate) fn open(
    model: &Value<ControlPlaneAccessModel>,
    at: &Path,
    client: &Client,
) -> Result<(Access, Fleet), Unresolved> {
    let wrong = |name: &str, detail: &str| {
        let error = Diagnostic::error("Invalid `access` object of a control plane", detail);
        let error = error.at(at.attribute(name));
        Unresolved::Invalid(
            error.hint("Pass the attribute `access` of an `ha_control_plane` unchanged."),
        )
    };
    let model =
        model.known().ok_or_else(|| wrong("name", "The object is null or not known yet."))?;
    let name = known(&model.name, at, "name")?.and_then(|it| it.parse().ok());
    let name: ClusterName = name.ok_or_else(|| wrong("name", "`name` is missing or invalid."))?;
    let ca = known(&model.ca_certificate, at, "ca_certificate")?;
    let ca = ca.cloned().unwrap_or_default();
    let port =
        *known(&model.port, at, "port")?.ok_or_else(|| wrong("port", "`port` is missing."))?;
    let (mut nodes, mut targets) = (BTreeMap::new(), BTreeMap::new());
    for (key, host) in known(&model.hosts, at, "hosts")?.into_iter().flatten() {
        let at = at.attribute("hosts").key(key);
        let transport = host
            .host
            .known()
            .ok_or_else(|| wrong("hosts", "An entry of `hosts` has no `host`."))?;
        targets.insert(key.into(), target(transport, key, &at.attribute("host"), client, None)?);
        nodes.insert(
            key.into(),
            SocketAddr::new(cluster_address(transport, &host.address, &at)?, port),
        );
    }
    let fleet = Fleet::new(Arc::clone(&client.hosts), targets, &format!("{KIND}-{name}"));
    Ok((Access { name, ca, nodes }, fleet))
}

/// Creates a Kubernetes API session from the attribute `control_plane`. Contacts no host.
pub(crate) fn session(
    model: &Value<ControlPlaneAccessModel>,
    client: &Client,
) -> Result<Session, Unresolved> {
    let at = Path::root("control_plane");
    let (access, fleet) = open(model, &at, client)?;
    let called = format!("kubernetes-{}", access.name).parse::<HostName>();
    let called = called.map_err(|it| {
        Unresolved::Invalid(
            Diagnostic::error("Invalid `access` object of a control plane", &it).at(at),
        )
    })?;
    Ok(Session::new(called, access, fleet, model.or_default().endpoint.or_default()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model::{Model, decode};
    use tfplugin::wire::notation::datum;

    use super::*;
    use crate::engine::FleetKey;
    use crate::provider::tests::client;

    fn opened(edit: &Json) -> Result<(Access, Fleet), Unresolved> {
        let host = |at: &str| {
            let transport = json!({"address": at, "transport": "local", "root": format!("/{at}")});
            json!({"host": transport, "address": at})
        };
        let mut access = json!({
            "id": "1", "name": "prod", "endpoint": "api.example.test:443", "ca_certificate": "x",
            "hosts": {"a": host("127.0.0.2"), "b": host("127.0.0.3")}, "port": 7443,
        });
        for (key, value) in edit.as_object().unwrap() {
            access[key] = value.clone();
        }
        let ty = ControlPlaneAccessModel::schema(0);
        let model: ControlPlaneAccessModel = decode(&datum(&access, ty.ty())).unwrap();
        open(&Value::Known(model), &Path::root("control_plane"), &client(json!({}), &[]))
    }

    #[tokio::test]
    async fn finds_nodes_by_address() {
        let (access, fleet) = opened(&json!({})).unwrap();
        let nodes: Vec<_> = access.nodes.iter().map(|(k, it)| format!("{k} {it}")).collect();
        assert_eq!(nodes, ["a 127.0.0.2:7443", "b 127.0.0.3:7443"]);
        assert!(fleet.keys().map(FleetKey::as_str).eq(["a", "b"]));
    }

    #[tokio::test]
    async fn names_missing_value() {
        let check = |edit: Json, expected: &str| {
            let unresolved = match opened(&edit).unwrap_err() {
                Unresolved::Unknown(unknown) => format!("unknown {unknown}"),
                Unresolved::Invalid(error) => format!("{}: {}", error.path(), error.detail()),
            };
            assert!(unresolved.starts_with(expected), "{unresolved}");
        };
        check(json!({"name": "Prod!"}), "control_plane.name: `name` is missing or invalid.");
        check(json!({"ca_certificate": "?"}), "unknown `control_plane.ca_certificate`");
        check(json!({"port": null}), "control_plane.port: `port` is missing.");
        check(json!({"hosts": "?"}), "unknown `control_plane.hosts`");
    }
}
