//! `ha_kubeconfig_file`: credentials for a control plane in a file of the machine that runs Terraform.
#![expect(clippy::disallowed_methods, reason = "judges a certificate by the clock")]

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

use super::control_plane_access::ControlPlaneAccessModel;
use super::kubeconfig::{ClientSubject, Credentials, credentials, credentials_in, file};
use super::provider::{Client, Ha};
use super::timestamp::timestamp;
use crate::actions::kubernetes::ADMINISTRATORS;
use crate::actions::local_file::{create_file, read_file, remove_file, replace_file};

model! {
    /// A kubeconfig on the machine that runs Terraform, with a key and a certificate of its own.
    ///
    /// Only the owner can read the file (0600). The key is in this file and nowhere else: not in the state, and not on a host. Any
    /// node that answers signs the certificate, which Kubernetes cannot revoke before it expires; the next apply after two thirds of
    /// its lifetime renews it. If only a Terraform run needs credentials, use the ephemeral resource `ha_kubeconfig` instead.
    pub(crate) struct KubeconfigFileModel {
        /// The path.
        id: Value<String> = computed(),
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource().changes("another endpoint, CA or id writes the file again; anything else is recorded"),
        /// Path of the file. An existing file is not overwritten, unless this resource wrote it for the same user and control plane;
        /// missing directories are created.
        path: Value<String> = required().replaces().check(not_empty()),
        /// User name in Kubernetes.
        user: Value<String> = optional().default("admin").changes_online().check(crate::resources::client_certificate::user()),
        /// Groups of the user. Those of `ha:cluster-admins` may do everything; `system:masters` is refused.
        groups: Value<BTreeSet<String>> = optional().default(crate::resources::kubeconfig::administrators()).changes_online().check(crate::resources::kubeconfig::groups()),
        /// How long the certificate is valid, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("24h").same_when(same_duration).changes_online().check(crate::resources::client_certificate::ttl()),
        /// When the certificate expires, like `2027-02-03T04:05:06Z`.
        expires_at: Value<String> = computed(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(300, 300, 30, 30),
    }
}

/// The resource.
pub(super) struct KubeconfigFile;

/// What stands next to the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PrivateState {
    /// SHA-256 of the whole file in base64. The file holds too much of chance to be guessed.
    digest: String,
    /// Of the certificate, in seconds since 1970.
    since: i64,
    until: i64,
}

impl PrivateState {
    fn of(content: &[u8], credentials: &Credentials) -> Self {
        Self {
            digest: digest(content),
            since: credentials.begins.unix_timestamp(),
            until: credentials.expires.unix_timestamp(),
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
        match write(client, wanted.planned, context, put_new).await {
            Ok((state, private)) => {
                Created::Made(Applied { state, private, diags: Diagnostics::new() })
            }
            Err(diags) => Created::Nothing(diags),
        }
    }

    async fn read(&self, _: &Client, object: Object<Self>, _: &Context) -> Read<Self> {
        let Object { mut state, private, .. } = object;
        let path = state.path.or_default();
        match read_file(FilePath::new(&path)) {
            Ok(None) => Read::Gone,
            Ok(Some(file)) => {
                let is_edited = file.is_open || digest(&file.content) != private.digest;
                let now = OffsetDateTime::from(SystemTime::now()).unix_timestamp();
                state.drift = Value::Known(drift(&path, &private, is_edited, now));
                Read::Present(Applied { state, private, diags: Diagnostics::new() })
            }
            Err(err) => Read::Failed(unusable("The kubeconfig cannot be read", &path, &err).into()),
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
        match write(client, wanted.planned, context, |path, text, _| replace_file(path, text)).await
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
                let detail = format!("{text} was edited, and may hold what is of use to you.");
                let warning = Diagnostic::warning("The kubeconfig was left where it is", detail);
                Deleted::Gone(warning.hint("Remove it when you do not need it any more.").into())
            }
            Err(err) => {
                let diags = unusable("The kubeconfig was not removed", &text, &err).into();
                Deleted::Remains(Applied { state, private, diags })
            }
        }
    }

    /// A file contains neither the hosts of its control plane nor the id: the next apply writes it again.
    async fn import(
        &self,
        _: &Client,
        key: ImportKey<Nothing>,
        _: &Context,
    ) -> Result<Imported<Self>, Diagnostics> {
        let summary = "The kubeconfig cannot be imported";
        let ImportKey::Id(path) = key else {
            return Err(Diagnostic::error(summary, "Its id is its path.").into());
        };
        let found =
            read_file(FilePath::new(&path)).map_err(|err| unusable(summary, &path, &err))?;
        let found = found.and_then(|it| {
            let credentials = credentials_in(std::str::from_utf8(&it.content).ok()?)?;
            Some((PrivateState::of(&it.content, &credentials), credentials.expires))
        });
        let Some((private, expires)) = found else {
            let detail = format!("{path} is not a kubeconfig with a certificate and a key in it.");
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

/// Whose the file is that is at the path of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// It is as this object has written it.
    This,
    /// The object that takes its place has written it: with `create_before_destroy` it comes first.
    Successor,
    /// It was edited.
    User,
}

/// An object that goes away before its replacement comes has no private data: then its state decides.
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

/// The credentials in a file that this resource has written for the same user and control plane. None: it is another file.
fn written_for(model: &KubeconfigFileModel, content: &[u8]) -> Option<Credentials> {
    let found = credentials_in(std::str::from_utf8(content).ok()?)?;
    (content == text(model, &found).as_bytes()).then_some(found)
}

/// Writes the file of a new object. With `create_before_destroy`, that of the object that it replaces is still there.
fn put_new(path: &FilePath, text: &[u8], planned: &KubeconfigFileModel) -> io::Result<()> {
    match read_file(path) {
        Ok(Some(it)) if written_for(planned, &it.content).is_some() => replace_file(path, text),
        // Refuses whatever else is there.
        _ => create_file(path, text),
    }
}

fn text(model: &KubeconfigFileModel, credentials: &Credentials) -> String {
    let access = model.control_plane.or_default();
    let [name, endpoint, ca] =
        [&access.name, &access.endpoint, &access.ca_certificate].map(Value::or_default);
    file(&name, &endpoint, &ca, (&model.user.or_default(), credentials))
}

/// Whether the file has to be made again.
fn is_rewritten(before: &KubeconfigFileModel, planned: &KubeconfigFileModel) -> bool {
    let reported = |it: &KubeconfigFileModel| {
        let access = it.control_plane.known();
        access.map(|it| (it.endpoint.clone(), it.ca_certificate.clone(), it.id.clone()))
    };
    before.drift.known().is_some_and(|it| !it.is_empty())
        || before.user != planned.user
        || before.groups != planned.groups
        || before.ttl != planned.ttl
        || reported(before) != reported(planned)
}

/// What an apply would repair. All times are seconds since 1970.
fn drift(path: &str, private: &PrivateState, is_edited: bool, now: i64) -> Vec<String> {
    let mut found = Vec::new();
    if is_edited {
        found.push(format!("{path} was edited"));
    }
    if private.until - now <= (private.until - private.since) / 3 {
        let until = OffsetDateTime::from_unix_timestamp(private.until).map(timestamp);
        found.push(format!("{path} expires on {}", until.unwrap_or_default()));
    }
    found
}

async fn write(
    client: &Client,
    planned: KubeconfigFileModel,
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
    let text = text(&planned, &credentials);
    put(FilePath::new(&path), text.as_bytes(), &planned).map_err(|err| {
        let diag = unusable(summary, &path, &err);
        if err.kind() == io::ErrorKind::AlreadyExists {
            return diag.hint("Choose another `path`, or move away what is there.");
        }
        diag
    })?;
    let private = PrivateState::of(text.as_bytes(), &credentials);
    let expires_at = Value::Known(timestamp(credentials.expires));
    Ok((KubeconfigFileModel { id: planned.path.clone(), expires_at, ..planned }, private))
}

fn unusable(summary: &str, path: &str, err: &io::Error) -> Diagnostic {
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
    use crate::resources::provider::tests::client;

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

    /// With `create_before_destroy`, an engine destroys an object when its replacement has written the same path.
    #[tokio::test]
    async fn keeps_file_of_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let (old, new) = (self_signed(), self_signed());
        let mut state = model(&json!({"path": path}), &json!({}));
        state.expires_at = timestamp(old.expires).into();
        let (before, after) = (text(&state, &old), text(&state, &new));
        put_new(&path, before.as_bytes(), &state).unwrap();
        put_new(&path, after.as_bytes(), &state).unwrap();
        let of_other_user = model(&json!({"path": path, "user": "b"}), &json!({}));
        let taken = put_new(&path, b"", &of_other_user).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AlreadyExists);
        let private = PrivateState::of(before.as_bytes(), &old);
        let object = Object { state, private, identity: None };
        let client = client(json!({}), &[]);
        let context = Context::new(CancellationToken::default(), Duration::from_secs(9));
        let deleted = KubeconfigFile.delete(&client, object, &context).await;
        assert!(matches!(deleted, Deleted::Gone(diags) if diags.is_empty()));
        assert_eq!(read_file(&path).unwrap().unwrap().content, after.as_bytes());
    }

    /// As an engine destroys what it replaces: with the private data of the new object, which are none yet.
    #[tokio::test]
    async fn removes_replaced_file_unless_edited() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let credentials = self_signed();
        let mut state = model(&json!({"path": path, "user": "b"}), &json!({}));
        state.expires_at = timestamp(credentials.expires).into();
        let written = text(&state, &credentials);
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
        let private = PrivateState { digest: String::new(), since: 0, until: 900 };
        assert_eq!(drift("config", &private, false, 599), [""; 0]);
        let expires = "config expires on 1970-01-01T00:15:00Z";
        assert_eq!(drift("config", &private, false, 600), [expires]);
        assert_eq!(drift("config", &private, true, 0), ["config was edited"]);
    }
}
