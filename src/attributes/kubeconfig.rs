//! Client credentials for a control plane, and the kubeconfig format that holds them.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use planner::pki::Certificate;
use serde_json::Value as Json;
use tfplugin::api::Context;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::schema::Check;
use tfplugin::value::{Datum, Set, Value};
use time::OffsetDateTime;
use tokio::time::timeout;

use super::control_plane_access::{
    ControlPlaneAccessModel, ControlPlaneClusterModel, open, open_cluster,
};
use crate::drivers::Issued;
use crate::drivers::control_plane::{Access, Discovered, choose_endpoint, discover, issue};
use crate::engine::Fleet;
use crate::provider::Client;
use crate::validation::client_certificate::{is_common_name, unsigned};

/// The group that bypasses authorization in Kubernetes. It is refused because the rights of such a certificate cannot be revoked.
const MASTERS: &str = "system:masters";

/// The user, group and lifetime of a requested client certificate.
#[derive(Clone, Copy)]
pub(crate) struct ClientSubject<'a> {
    pub(crate) user: &'a str,
    pub(crate) group: &'a str,
    pub(crate) ttl: Duration,
}

/// A signed client certificate and its private key.
pub(crate) struct Credentials {
    /// The client certificate, in PEM format.
    pub(crate) certificate: String,
    /// The private key, in PEM format.
    pub(crate) key: String,
    /// The start of the certificate's validity, which is slightly before the time of signing.
    pub(crate) begins: OffsetDateTime,
    pub(crate) expires: OffsetDateTime,
}

/// Generates a key and has any reachable control plane node sign a certificate for it. Stores neither.
pub(crate) async fn credentials(
    client: &Client,
    control_plane: &Value<ControlPlaneAccessModel>,
    subject: ClientSubject<'_>,
    context: &Context,
) -> Result<Credentials, Diagnostics> {
    let at = Path::root("control_plane");
    let opened = open(control_plane, &at, client);
    let (access, fleet) =
        opened.map_err(|unresolved| Diagnostics::from(unresolved.into_error()))?;
    sign(&fleet, &access, at, subject, context).await
}

/// Returns the endpoint that a kubeconfig should name. During a move, that is a previous endpoint until the new one answers.
pub(crate) async fn endpoint_in_use(
    client: &Client,
    control_plane: &Value<ControlPlaneAccessModel>,
) -> String {
    let model = control_plane.or_default();
    let (endpoint, previous) = (model.endpoint.or_default(), model.previous_endpoints.or_default());
    match open(control_plane, &Path::root("control_plane"), client) {
        Ok((access, fleet)) => {
            Box::pin(choose_endpoint(&fleet, &access, &endpoint, &previous)).await
        }
        Err(_) => endpoint,
    }
}

/// Like [`credentials`], for the attribute `cluster`. Also returns the endpoint and the CA, which it reads from the hosts.
pub(crate) async fn discovered_credentials(
    client: &Client,
    cluster: &ControlPlaneClusterModel,
    subject: ClientSubject<'_>,
    context: &Context,
) -> Result<(Discovered, Credentials), Diagnostics> {
    let (at, id) = (Path::root("cluster"), cluster.id.or_default());
    let opened = open_cluster(cluster, &at, client);
    let (name, fleet) = opened.map_err(|unresolved| Diagnostics::from(unresolved.into_error()))?;
    let found = timeout(context.remaining(), discover(&fleet, &name, &id)).await;
    let mut found = found
        .unwrap_or_else(|_| Err(BTreeMap::new()))
        .map_err(|why| unsigned(("control plane", "node"), &at, &why))?;
    // Signing needs no addresses of API servers.
    let access = Access { name, ca: found.ca.clone(), nodes: BTreeMap::new() };
    let credentials = sign(&fleet, &access, at, subject, context).await?;
    found.endpoint =
        choose_endpoint(&fleet, &access, &found.endpoint, &found.previous_endpoints).await;
    Ok((found, credentials))
}

async fn sign(
    fleet: &Fleet,
    access: &Access,
    at: Path,
    subject: ClientSubject<'_>,
    context: &Context,
) -> Result<Credentials, Diagnostics> {
    let signing = issue(fleet, access, (subject.user, subject.group), subject.ttl);
    let issued = timeout(context.remaining(), signing).await;
    let Issued { certificate, key } = issued
        .unwrap_or_else(|_| Err(BTreeMap::new()))
        .map_err(|why| unsigned(("control plane", "node"), &at, &why))?;
    let signed = Certificate::parse(certificate.as_bytes()).map_err(|err| {
        let summary = "The certificate from a node cannot be read";
        Diagnostics::from(Diagnostic::error(summary, &err).at(at))
    })?;
    Ok(Credentials { begins: signed.not_before, expires: signed.not_after, certificate, key })
}

/// The way in which a client reaches and verifies the API.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    /// The address, as `host:port`.
    pub(crate) endpoint: &'a str,
    /// The CA certificates, in PEM.
    pub(crate) ca: &'a str,
    /// The name to expect in the server's certificate, if that is not the host of `endpoint`.
    pub(crate) name: Option<&'a str>,
}

/// Renders a kubeconfig for the control plane `name`.
pub(crate) fn file(
    name: &str,
    server: Server<'_>,
    user: &str,
    credentials: &Credentials,
) -> String {
    let [certificate, key] =
        [&credentials.certificate, &credentials.key].map(|it| BASE64_STANDARD.encode(it));
    let login = format!("client-certificate-data: {certificate}\n    client-key-data: {key}");
    file_with_login(name, server, user, &login)
}

/// Renders a kubeconfig in which `login` is the YAML below `user:`.
pub(crate) fn file_with_login(name: &str, server: Server<'_>, user: &str, login: &str) -> String {
    let Server { endpoint, ca, name: server_name } = server;
    // A JSON string is valid YAML and escapes any special characters in a name.
    let quoted = |it: &str| Json::from(it).to_string();
    let server = quoted(&format!("https://{endpoint}"));
    let server_name =
        server_name.map(|it| format!("\n    tls-server-name: {}", quoted(it))).unwrap_or_default();
    let context = quoted(&format!("{user}@{name}"));
    let name = quoted(name);
    let user = quoted(user);
    format!(
        "\
apiVersion: v1
kind: Config
clusters:
- name: {name}
  cluster:
    certificate-authority-data: {}
    server: {server}{server_name}
contexts:
- name: {context}
  context:
    cluster: {name}
    user: {user}
current-context: {context}
users:
- name: {user}
  user:
    {login}
",
        BASE64_STANDARD.encode(ca),
    )
}

/// Extracts the credentials from a kubeconfig that [`file()`] rendered. Returns `None` if the text has no valid certificate and key.
pub(crate) fn credentials_in(text: &str) -> Option<Credentials> {
    let value = |name: &str| {
        let mut lines = text.lines().map(str::trim);
        let value = lines.find_map(|it| it.strip_prefix(name)?.strip_prefix(": "))?;
        String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()
    };
    let (certificate, key) = (value("client-certificate-data")?, value("client-key-data")?);
    let signed = Certificate::parse(certificate.as_bytes()).ok()?;
    Some(Credentials { begins: signed.not_before, expires: signed.not_after, certificate, key })
}

/// Accepts the groups of a client certificate: exactly one, and not `system:masters`.
pub(crate) fn groups() -> Check {
    Check::new("one group other than `system:masters`, of 1 to 64 printable characters", |groups| {
        let [one] = groups.items().unwrap_or_default() else { return false };
        one.is_unknown() || one.as_str().is_some_and(|it| it != MASTERS && is_common_name(it))
    })
}

/// Returns the default of `groups`: the administrators' group, which gets its rights when the control plane is created.
pub(crate) fn administrators() -> Datum {
    Datum::Set(Set(vec![crate::drivers::control_plane::ADMINISTRATORS.into()]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::client_certificate::ttl;

    #[test]
    fn writes_complete_kubeconfig() {
        let credentials = Credentials {
            certificate: "certificate".to_owned(),
            key: "key".to_owned(),
            begins: OffsetDateTime::UNIX_EPOCH,
            expires: OffsetDateTime::UNIX_EPOCH,
        };
        let found = file(
            "prod",
            Server { endpoint: "[2001:db8::1]:6443", ca: "authority", name: None },
            "a: \"b\"",
            &credentials,
        );
        let expected = r#"apiVersion: v1
kind: Config
clusters:
- name: "prod"
  cluster:
    certificate-authority-data: YXV0aG9yaXR5
    server: "https://[2001:db8::1]:6443"
contexts:
- name: "a: \"b\"@prod"
  context:
    cluster: "prod"
    user: "a: \"b\""
current-context: "a: \"b\"@prod"
users:
- name: "a: \"b\""
  user:
    client-certificate-data: Y2VydGlmaWNhdGU=
    client-key-data: a2V5
"#;
        assert_eq!(found, expected);
    }

    #[test]
    fn refuses_masters_group() {
        let check = |groups_: &[&str]| {
            let items = groups_.iter().map(|it| Datum::from(*it)).collect();
            groups().accepts(&Datum::Set(Set(items)))
        };
        assert!(check(&["ha:cluster-admins"]));
        assert!(!check(&[]) && !check(&["system:masters"]) && !check(&[""]) && !check(&["a", "b"]));
        assert!(groups().accepts(&administrators()));
        assert!(ttl().accepts(&"24h".into()) && !ttl().accepts(&"9m".into()));
    }
}
