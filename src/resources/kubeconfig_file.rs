//! The resource `ha_kubeconfig_file`: credentials for a control plane, in a file on the machine that runs Terraform.
#![expect(clippy::disallowed_methods, reason = "compares the certificate's expiry with the clock")]

use std::collections::BTreeSet;
use std::io;
use std::path::Path as FilePath;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sha256::Sha256;
use tfplugin::api::{
    Applied, Context, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource,
    Wanted,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::{Nothing, Timeouts, same_duration};
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};
use time::OffsetDateTime;

use crate::attributes::control_plane_access::ControlPlaneAccessModel;
use crate::attributes::kubeconfig::{
    self, ClientSubject, Credentials, Server, credentials, credentials_in, endpoint_in_use, file,
};
use crate::attributes::timestamp::timestamp;
use crate::drivers::control_plane::ADMINISTRATORS;
use crate::drivers::local_file::{create_file, read_file, remove_file, replace_file};
use crate::engine::poll;
use crate::provider::{Client, Ha};
use crate::validation::client_certificate;

/// The time for which the file waits for a new endpoint, whose load balancer or DNS record the same apply may be setting up.
const NEW_ENDPOINT_PATIENCE: Duration = Duration::from_secs(30);

model! {
    /// A kubeconfig file on the machine that runs Terraform, with its own client key and certificate.
    ///
    /// Only the file's owner can read it (mode 0600). The key is stored only in this file, never in the state or on a host. Any
    /// reachable control plane node signs the certificate, which Kubernetes cannot revoke before it expires. The first apply after two
    /// thirds of the certificate's lifetime renews it. If only a Terraform run needs credentials, use the ephemeral resource
    /// `ha_kubeconfig` instead.
    pub(crate) struct KubeconfigFileModel {
        /// Same as `path`.
        id: Value<String> = computed(),
        /// The control plane to connect to: the attribute `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource().changes("a change of the endpoints, the CA or the ID rewrites the file; any other change only updates the state"),
        /// Path of the file. Missing directories are created. An existing file is overwritten only if this resource wrote it for the
        /// same user and control plane.
        path: Value<String> = required().replaces().check(not_empty()),
        /// User name in Kubernetes.
        user: Value<String> = optional().default("admin").changes_online().check(client_certificate::user()),
        /// Kubernetes groups of the user. Members of `ha:cluster-admins` have full access; `system:masters` is not allowed.
        groups: Value<BTreeSet<String>> = optional().default(kubeconfig::administrators()).changes_online().check(kubeconfig::groups()),
        /// Lifetime of the certificate, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("24h").same_when(same_duration).changes_online().check(client_certificate::ttl()),
        /// Expiry time of the certificate, such as `2027-02-03T04:05:06Z`.
        expires_at: Value<String> = computed(),
        /// Problems that the next apply would repair, one sentence each. Empty if there are none.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Timeouts of the operations.
        timeouts: Value<Timeouts> = timeouts(300, 300, 30, 30),
    }
}

/// The resource `ha_kubeconfig_file`.
pub(crate) struct KubeconfigFile;

/// The private state, with which a refresh detects an edited file or a certificate that is due for renewal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PrivateState {
    /// SHA-256 of the whole file, in base64. The file contains a random key, so the digest does not reveal its contents.
    digest: String,
    /// The start of the certificate's validity, in Unix seconds. `until` is the end.
    since: i64,
    until: i64,
    /// The previous endpoint that the file names, because the new one did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous_endpoint: Option<String>,
}

impl PrivateState {
    fn of(content: &[u8], credentials: &Credentials) -> Self {
        Self {
            digest: digest(content),
            since: credentials.begins.unix_timestamp(),
            until: credentials.expires.unix_timestamp(),
            previous_endpoint: None,
        }
    }
}

impl Resource for KubeconfigFile {
    const NAME: &'static str = "ha_kubeconfig_file";
    type Provider = Ha;
    type Model = KubeconfigFileModel;
    type Identity = Nothing;
    type Private = PrivateState;

    async fn plan(&self, _: &Client, change: &mut Planning<Self>, _: &Context) -> Diagnostics {
        change.planned.id = change.planned.path.clone();
        if let Some(prior) = &change.prior {
            let is_new = is_rewritten(&prior.state, &change.planned);
            let same = prior.state.expires_at.clone();
            change.planned.expires_at = if is_new { Value::Unknown } else { same };
        }
        Diagnostics::new()
    }

    async fn create(
        &self,
        client: &Client,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Created<Self> {
        match write(client, wanted.planned, Duration::ZERO, context, write_new).await {
            Ok((state, private)) => {
                Created::Made(Applied { state, private, diags: Diagnostics::new() })
            }
            Err(diags) => Created::Nothing(diags),
        }
    }

    async fn read(&self, client: &Client, object: Object<Self>, _: &Context) -> Read<Self> {
        let Object { mut state, private, .. } = object;
        let path = state.path.or_default();
        match read_file(FilePath::new(&path)) {
            Ok(None) => Read::Gone,
            Ok(Some(file)) => {
                let is_edited = file.is_open || digest(&file.content) != private.digest;
                let now = OffsetDateTime::from(SystemTime::now()).unix_timestamp();
                let mut drift = drift(&path, &private, is_edited, now);
                if let Some(previous) = &private.previous_endpoint {
                    let endpoint = endpoint_in_use(client, &state.control_plane).await;
                    if endpoint != *previous {
                        drift.push(format!("{path} names {previous}, and can move to {endpoint}"));
                    }
                }
                state.drift = Value::Known(drift);
                Read::Present(Applied { state, private, diags: Diagnostics::new() })
            }
            Err(err) => {
                Read::Failed(file_error("The kubeconfig cannot be read", &path, &err).into())
            }
        }
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        let Object { state: before, private, .. } = prior;
        if !is_rewritten(&before, &wanted.planned) {
            return Applied { state: wanted.planned, private, diags: Diagnostics::new() };
        }
        let endpoint = |model: &KubeconfigFileModel| model.control_plane.or_default().endpoint;
        let moves = endpoint(&before) != endpoint(&wanted.planned);
        let patience = if moves { NEW_ENDPOINT_PATIENCE } else { Duration::ZERO };
        match write(client, wanted.planned, patience, context, |path, text, _| {
            replace_file(path, text)
        })
        .await
        {
            Ok((state, private)) => Applied { state, private, diags: Diagnostics::new() },
            Err(diags) => Applied { state: before, private, diags },
        }
    }

    async fn delete(&self, _: &Client, object: Object<Self>, _: &Context) -> Deleted<Self> {
        let Object { state, private, .. } = object;
        let text = state.path.or_default();
        let path = FilePath::new(&text);
        let removed = read_file(path).and_then(|found| {
            let owner = found.map_or(Writer::This, |it| writer_of(&state, &private, &it.content));
            if owner == Writer::This { remove_file(path).map(|()| owner) } else { Ok(owner) }
        });
        match removed {
            Ok(Writer::This | Writer::Successor) => Deleted::Gone(Diagnostics::new()),
            Ok(Writer::User) => {
                let detail = format!(
                    "{text} was edited outside Terraform, so it may contain settings that you still need."
                );
                let warning = Diagnostic::warning("The edited kubeconfig was not deleted", detail);
                Deleted::Gone(
                    warning.hint("Delete the file yourself when you no longer need it.").into(),
                )
            }
            Err(err) => {
                let diags = file_error("The kubeconfig was not removed", &text, &err).into();
                Deleted::Remains(Applied { state, private, diags })
            }
        }
    }

    /// Imports the file at a path. The file names neither the hosts nor the ID of its control plane, so the next apply rewrites it.
    async fn import(
        &self,
        _: &Client,
        key: ImportKey<Nothing>,
        _: &Context,
    ) -> Result<Imported<Self>, Diagnostics> {
        let summary = "The kubeconfig cannot be imported";
        let ImportKey::Id(path) = key else {
            return Err(
                Diagnostic::error(summary, "Use the path of the file as the import ID.").into()
            );
        };
        let found =
            read_file(FilePath::new(&path)).map_err(|err| file_error(summary, &path, &err))?;
        let found = found.and_then(|it| {
            let credentials = credentials_in(std::str::from_utf8(&it.content).ok()?)?;
            Some((PrivateState::of(&it.content, &credentials), credentials.expires))
        });
        let Some((private, expires)) = found else {
            let detail =
                format!("{path} is not a kubeconfig with an embedded client certificate and key.");
            return Err(Diagnostic::error(summary, detail).into());
        };
        let state = KubeconfigFileModel {
            id: path.clone().into(),
            path: path.into(),
            expires_at: timestamp(expires).into(),
            ..KubeconfigFileModel::default()
        };
        let object = Object { state, private, identity: None };
        Ok(Imported { object, diags: Diagnostics::new() })
    }
}

/// The last writer of the file at the resource's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// This resource wrote the file, and it is unchanged.
    This,
    /// The replacement of this resource wrote the file. With `create_before_destroy`, that happens before the destroy.
    Successor,
    /// The user edited the file.
    User,
}

/// Determines who last wrote `content`. A resource that is destroyed before its replacement is created has no private state, so the
/// expiry time in its state is compared instead of the digest.
fn writer_of(state: &KubeconfigFileModel, private: &PrivateState, content: &[u8]) -> Writer {
    let found = written_for(state, content);
    let is_same = if private.digest.is_empty() {
        let expires = found.as_ref().map(|it| timestamp(it.expires));
        expires.is_some() && expires.as_ref() == state.expires_at.known()
    } else {
        digest(content) == private.digest
    };
    match found {
        _ if is_same => Writer::This,
        Some(_) => Writer::Successor,
        None => Writer::User,
    }
}

/// Returns the credentials in `content` if it is exactly the file that this resource renders for the same user and control plane.
fn written_for(model: &KubeconfigFileModel, content: &[u8]) -> Option<Credentials> {
    let found = credentials_in(std::str::from_utf8(content).ok()?)?;
    let access = model.control_plane.or_default();
    let mut endpoints = access.previous_endpoints.or_default();
    endpoints.push(access.endpoint.or_default());
    endpoints.iter().any(|it| content == text(model, it, &found).as_bytes()).then_some(found)
}

/// Writes the file of a new resource. With `create_before_destroy`, it overwrites the file of the resource that it replaces.
fn write_new(path: &FilePath, text: &[u8], planned: &KubeconfigFileModel) -> io::Result<()> {
    match read_file(path) {
        Ok(Some(it)) if written_for(planned, &it.content).is_some() => replace_file(path, text),
        // Fails if any other file exists at the path.
        _ => create_file(path, text),
    }
}

fn text(model: &KubeconfigFileModel, endpoint: &str, credentials: &Credentials) -> String {
    let access = model.control_plane.or_default();
    let [name, ca] = [&access.name, &access.ca_certificate].map(Value::or_default);
    file(&name, Server { endpoint, ca: &ca, name: None }, &model.user.or_default(), credentials)
}

/// Returns true if the update must rewrite the file with a new certificate.
fn is_rewritten(before: &KubeconfigFileModel, planned: &KubeconfigFileModel) -> bool {
    let cluster = |model: &KubeconfigFileModel| {
        let access = model.control_plane.known();
        access.map(|it| {
            (
                it.endpoint.clone(),
                it.previous_endpoints.clone(),
                it.ca_certificate.clone(),
                it.id.clone(),
            )
        })
    };
    before.drift.known().is_some_and(|it| !it.is_empty())
        || before.user != planned.user
        || before.groups != planned.groups
        || before.ttl != planned.ttl
        || cluster(before) != cluster(planned)
}

/// Returns the drift lines: the file was edited, or its certificate is in the last third of its lifetime. `now` is in Unix seconds.
fn drift(path: &str, private: &PrivateState, is_edited: bool, now: i64) -> Vec<String> {
    let mut found = Vec::new();
    if is_edited {
        found.push(format!("{path} was edited"));
    }
    if private.until - now <= (private.until - private.since) / 3 {
        let until = OffsetDateTime::from_unix_timestamp(private.until).map(timestamp);
        found.push(format!("the certificate in {path} expires at {}", until.unwrap_or_default()));
    }
    found
}

/// Writes the file. During a move, it waits up to `patience` for the new endpoint to answer.
async fn write(
    client: &Client,
    planned: KubeconfigFileModel,
    patience: Duration,
    context: &Context,
    put: fn(&FilePath, &[u8], &KubeconfigFileModel) -> io::Result<()>,
) -> Result<(KubeconfigFileModel, PrivateState), Diagnostics> {
    let summary = "The kubeconfig was not written";
    let path = planned.path.or_default();
    let groups = planned.groups.or_default();
    let (user, ttl) = (planned.user.or_default(), planned.ttl.or_default());
    let group = groups.first().map_or(ADMINISTRATORS, |it| it);
    let subject = ClientSubject { user: &user, group, ttl };
    let credentials = credentials(client, &planned.control_plane, subject, context).await?;
    let new_endpoint = planned.control_plane.or_default().endpoint.or_default();
    let choose = || endpoint_in_use(client, &planned.control_plane);
    let endpoint = poll(patience, Duration::from_secs(1), choose, |it| *it == new_endpoint).await;
    let text = text(&planned, &endpoint, &credentials);
    put(FilePath::new(&path), text.as_bytes(), &planned).map_err(|err| {
        let diag = file_error(summary, &path, &err);
        if err.kind() == io::ErrorKind::AlreadyExists {
            return diag.hint("Choose another `path`, or move away what is there.");
        }
        diag
    })?;
    let previous_endpoint = (endpoint != new_endpoint).then_some(endpoint);
    let private =
        PrivateState { previous_endpoint, ..PrivateState::of(text.as_bytes(), &credentials) };
    let expires_at = Value::Known(timestamp(credentials.expires));
    Ok((KubeconfigFileModel { id: planned.path.clone(), expires_at, ..planned }, private))
}

fn file_error(summary: &str, path: &str, err: &io::Error) -> Diagnostic {
    Diagnostic::error(summary, format!("{path}: {err}.")).at(Path::root("path"))
}

fn digest(content: &[u8]) -> String {
    BASE64_STANDARD.encode(Sha256::digest(content))
}

#[cfg(test)]
mod tests {
    use planner::pki::Certificate;
    use serde_json::{Value as Json, json};
    use tfplugin::model::configured;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::provider::tests::client;

    fn model(edit: &Json, access: &Json) -> KubeconfigFileModel {
        let host = json!({"host": {"address": "192.0.2.1"}, "address": "192.0.2.1"});
        let mut control_plane = json!({
            "id": "1", "name": "prod", "endpoint": "a:1", "hosts": {"a": host}, "port": 6443,
            "ca_certificate": "-----BEGIN CERTIFICATE-----\n",
        });
        for (key, value) in access.as_object().unwrap() {
            control_plane[key] = value.clone();
        }
        let mut all = json!({"control_plane": control_plane, "path": "config"});
        for (key, value) in edit.as_object().unwrap() {
            all[key] = value.clone();
        }
        configured(&all).unwrap()
    }

    #[test]
    fn replaces_only_for_changed_content() {
        let before = model(&json!({}), &json!({}));
        let check = |edit: Json, access: Json, expected: bool| {
            assert_eq!(is_rewritten(&before, &model(&edit, &access)), expected, "{edit} {access}");
        };
        check(json!({}), json!({}), false);
        check(json!({"ttl": "12h"}), json!({}), true);
        check(json!({"user": "b"}), json!({}), true);
        check(json!({"groups": ["b"]}), json!({}), true);
        check(json!({}), json!({"endpoint": "b:1"}), true);
        check(json!({}), json!({"id": "2"}), true);
        check(json!({}), json!({"ca_certificate": "-----BEGIN CERTIFICATE-----\nB"}), true);
        let other = json!({"host": {"address": "192.0.2.2"}, "address": "192.0.2.2"});
        check(json!({}), json!({"hosts": {"b": other}}), false);
        check(json!({"timeouts": {"create": "1m"}}), json!({}), false);
        let mut drifted = before.clone();
        drifted.drift = Value::Known(vec!["config was edited".to_owned()]);
        assert!(is_rewritten(&drifted, &before));
    }

    fn self_signed() -> Credentials {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let signed = Certificate::parse(certificate.as_bytes()).unwrap();
        Credentials { begins: signed.not_before, expires: signed.not_after, certificate, key }
    }

    /// With `create_before_destroy`, Terraform destroys a resource after its replacement has written the same path.
    #[tokio::test]
    async fn keeps_file_of_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let (old, new) = (self_signed(), self_signed());
        let mut state = model(&json!({"path": path}), &json!({}));
        state.expires_at = timestamp(old.expires).into();
        let (before, after) = (
            text(&state, &state.control_plane.or_default().endpoint.or_default(), &old),
            text(&state, &state.control_plane.or_default().endpoint.or_default(), &new),
        );
        write_new(&path, before.as_bytes(), &state).unwrap();
        write_new(&path, after.as_bytes(), &state).unwrap();
        let of_other_user = model(&json!({"path": path, "user": "b"}), &json!({}));
        let taken = write_new(&path, b"", &of_other_user).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AlreadyExists);
        let private = PrivateState::of(before.as_bytes(), &old);
        let object = Object { state, private, identity: None };
        let client = client(json!({}), &[]);
        let context = Context::new(CancellationToken::default(), Duration::from_secs(9));
        let deleted = KubeconfigFile.delete(&client, object, &context).await;
        assert!(matches!(deleted, Deleted::Gone(diags) if diags.is_empty()));
        assert_eq!(read_file(&path).unwrap().unwrap().content, after.as_bytes());
    }

    /// During a replacement, Terraform destroys the old resource with the private state of the new one, which is still empty.
    #[tokio::test]
    async fn removes_replaced_file_unless_edited() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let credentials = self_signed();
        let mut state = model(&json!({"path": path, "user": "b"}), &json!({}));
        state.expires_at = timestamp(credentials.expires).into();
        let written =
            text(&state, &state.control_plane.or_default().endpoint.or_default(), &credentials);
        let client = client(json!({}), &[]);
        let context = Context::new(CancellationToken::default(), Duration::from_secs(9));
        for (content, is_kept) in [(written.clone(), false), (format!("{written}# mine\n"), true)] {
            create_file(&path, content.as_bytes()).unwrap();
            let (state, private) = (state.clone(), PrivateState::default());
            let object = Object { state, private, identity: None };
            let deleted = KubeconfigFile.delete(&client, object, &context).await;
            let Deleted::Gone(diags) = deleted else { panic!("it remains") };
            assert_eq!(
                (diags.is_empty(), read_file(&path).unwrap().is_some()),
                (!is_kept, is_kept)
            );
        }
        let key = ImportKey::Id(path.to_str().unwrap().to_owned());
        let found = KubeconfigFile.import(&client, key, &context).await.unwrap().object;
        assert_eq!(found.state.expires_at, state.expires_at);
        assert!(is_rewritten(&found.state, &state));
        let printed = read_file(&path).unwrap().unwrap().content;
        assert_eq!(found.private, PrivateState::of(&printed, &credentials));
        let key = ImportKey::Id(directory.path().join("none").to_str().unwrap().to_owned());
        assert!(KubeconfigFile.import(&client, key, &context).await.is_err());
    }

    #[test]
    fn renews_in_last_third() {
        let private = PrivateState { since: 0, until: 900, ..PrivateState::default() };
        assert_eq!(drift("config", &private, false, 599), [""; 0]);
        let expires = "the certificate in config expires at 1970-01-01T00:15:00Z";
        assert_eq!(drift("config", &private, false, 600), [expires]);
        assert_eq!(drift("config", &private, true, 0), ["config was edited"]);
    }
}
