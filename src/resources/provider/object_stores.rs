//! Where backups go and restores come from.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::backup::{Bucket, Keys, ObjectStore};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::schema::{Check, text};
use tfplugin::value::{Secret, Value};

use super::reading::{Environment, Reading, check_name};
use super::settings::Settings;
use super::unresolved::{Named, Unknown, Unresolved};
use crate::resources::{checks, pem};

model! {
    /// A store for objects, exactly one kind.
    pub struct ObjectStoreSettings {
        /// A bucket of S3, or of a service that speaks its protocol.
        s3: Value<S3Settings> = optional(),
    }
}

model! {
    /// A bucket. `access_key` with `secret_key`, or `instance_role`.
    pub struct S3Settings {
        /// Name of the bucket.
        bucket: Value<String> = required().check(word()),
        /// Region of the bucket. Default: the environment variable `AWS_REGION`, unless both `endpoint` and `access_key` are
        /// set; then `us-east-1`.
        region: Value<String> = optional().check(word()),
        /// URL of the service. Default: that of AWS for the region.
        endpoint: Value<String> = optional().check(checks::url()),
        /// Whether the bucket is named in the path, and not in the name of the server. Default: `false`. Where `endpoint` is an
        /// IP address it always is.
        path_style: Value<bool> = optional(),
        /// What the names of all objects begin with.
        prefix: Value<String> = optional().check(text("visible ASCII letters and signs, without `%`, an empty part, `.` and `..`", is_prefix)),
        /// Certificates in PEM that are trusted in addition to those of the system.
        ca_certificate: Value<String> = optional().check(checks::ca_bundle()).check(checks::document_size()),
        /// URL of the proxy between the hosts and the service. `proxy` of `artifacts` is for downloads alone.
        proxy: Value<String> = optional().check(checks::url()),
        /// Whether uploads go without a SHA-256 in their header, which some services refuse; a bucket with Object Lock wants it.
        /// Default: `false`.
        skip_checksum: Value<bool> = optional(),
        /// Access key. Default: the environment variable `AWS_ACCESS_KEY_ID`.
        access_key: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Secret key. Default: the environment variable `AWS_SECRET_ACCESS_KEY`. Hosts keep both in a file that only root
        /// reads.
        secret_key: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Session token of keys that expire. The environment variable `AWS_SESSION_TOKEN` when both keys come from the environment.
        session_token: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Whether hosts use the role of their machine instead of keys. Default: `false`.
        instance_role: Value<bool> = optional(),
    }
}

const OBJECT_STORES: &str = "object_stores";

pub(super) fn read(
    settings: &Settings,
    environment: Environment<'_>,
    reported: &mut Diagnostics,
) -> Named<ObjectStore> {
    let none = BTreeMap::new();
    let stores = settings.object_stores.known().unwrap_or(&none);
    let mut entries = BTreeMap::new();
    for (name, store) in stores {
        let at = Path::root(OBJECT_STORES).key(name);
        check_name("An object store", name, &at, reported);
        let read = match store {
            // As one that is left out.
            Value::Null => continue,
            Value::Unknown => Err(Unresolved::Unknown(Unknown::Provider(at))),
            Value::Known(store) => s3(name, &store.s3, at, environment, reported),
        };
        entries.insert(name.clone(), read.map(Arc::new));
    }
    let is_open = settings.object_stores.is_unknown();
    Named { attribute: OBJECT_STORES, entries, is_open }
}

fn s3(
    name: &str,
    settings: &Value<S3Settings>,
    at: Path,
    environment: Environment<'_>,
    reported: &mut Diagnostics,
) -> Result<ObjectStore, Unresolved> {
    let inside = at.attribute("s3");
    let settings = match settings {
        Value::Known(settings) => settings,
        Value::Unknown => return Err(Unresolved::Unknown(Unknown::Provider(inside))),
        Value::Null => {
            let summary = format!("`{at}` has no kind");
            let error =
                Diagnostic::error(summary, "Exactly one is needed.").hint("Set `s3`.").at(at);
            reported.push(error.clone());
            return Err(Unresolved::Invalid(error));
        }
    };
    let mut reading = Reading::new(inside, environment);
    let keys = keys(settings, &mut reading);
    // Another service with keys of its own is not what the environment is about.
    let is_other = !settings.endpoint.is_null() && !settings.access_key.is_null();
    let region = match &settings.region {
        Value::Null if !is_other => reading.variable("AWS_REGION"),
        region => reading.known("region", region),
    };
    let bucket = Bucket {
        name: reading.known("bucket", &settings.bucket).unwrap_or_default(),
        region,
        endpoint: reading.known("endpoint", &settings.endpoint),
        path_style: reading.known("path_style", &settings.path_style).unwrap_or(false),
        prefix: reading.known("prefix", &settings.prefix).unwrap_or_default(),
        ca_certificate: reading
            .known("ca_certificate", &settings.ca_certificate)
            .as_deref()
            .map(pem::readable),
        proxy: reading.known("proxy", &settings.proxy),
        skip_checksum: reading.known("skip_checksum", &settings.skip_checksum).unwrap_or(false),
    };
    reading.end(reported)?;
    Ok(ObjectStore { name: name.to_owned(), bucket, keys: keys? })
}

/// None: the role of the machine.
fn keys(settings: &S3Settings, reading: &mut Reading<'_>) -> Result<Option<Keys>, Unresolved> {
    let role = reading.known("instance_role", &settings.instance_role);
    let written = [
        ("access_key", &settings.access_key),
        ("secret_key", &settings.secret_key),
        ("session_token", &settings.session_token),
    ];
    if role == Some(true) {
        let Some((name, _)) = written.iter().find(|(_, it)| it.is_known()) else {
            return Ok(None);
        };
        let detail = format!("`instance_role` and `{name}` are both set.");
        let error = Diagnostic::error("An object store has two kinds of credentials", detail);
        return Err(reading.error(name, error.hint("Remove one of them.")));
    }
    let access_key = reading.secret("access_key", &settings.access_key, "AWS_ACCESS_KEY_ID");
    let secret_key = reading.secret("secret_key", &settings.secret_key, "AWS_SECRET_ACCESS_KEY");
    // The token there belongs to the keys there, and to no others.
    let session_token = match &settings.session_token {
        Value::Null if settings.access_key.is_null() && settings.secret_key.is_null() => {
            reading.variable("AWS_SESSION_TOKEN").map(Secret::new)
        }
        token => reading.known("session_token", token),
    };
    if let Some(unresolved) = reading.unresolved() {
        return Err(unresolved);
    }
    let missing = match (access_key, secret_key) {
        (Some(access_key), Some(secret_key)) => {
            let text = |it: Secret<String>| it.expose().clone();
            return Ok(Some(Keys {
                access_key: text(access_key),
                secret_key: text(secret_key),
                session_token: session_token.map(text),
            }));
        }
        (None, _) => ("access_key", "AWS_ACCESS_KEY_ID"),
        (Some(_), None) => ("secret_key", "AWS_SECRET_ACCESS_KEY"),
    };
    let (name, variable) = missing;
    let detail = format!("Neither `{name}` nor {variable} is set.");
    let error = Diagnostic::error("An object store has no credentials", detail).hint(
        "Set one of them, or `instance_role = true` where the machines of the hosts have a role.",
    );
    Err(reading.error(name, error))
}

/// A `/` at the end is no part of its own.
fn is_prefix(it: &str) -> bool {
    let is_part = |it: &str| !it.is_empty() && it != "." && it != "..";
    let is_visible = it.bytes().all(|it| it.is_ascii_graphic() && it != b'%');
    is_visible && it.strip_suffix('/').unwrap_or(it).split('/').all(is_part)
}

fn word() -> Check {
    text("one word", |it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic()))
}

#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
mod tests {
    use serde_json::{Value as Json, json};

    use super::super::tests::{check, client};
    use super::*;

    #[test]
    fn requires_one_kind_of_credentials() {
        let store = |s3: Json| json!({"object_stores": {"a": {"s3": s3}}});
        let at = |name: &str, summary: &str| {
            format!("object_stores[\"a\"].s3.{name}: An object store has {summary}")
        };
        let aws = [("AWS_ACCESS_KEY_ID", "hunter4"), ("AWS_SECRET_ACCESS_KEY", "hunter5")];
        let bucket = json!({"bucket": "b"});
        check(store(bucket.clone()), &[], &[&at("access_key", "no credentials")]);
        check(store(bucket.clone()), &aws[..1], &[&at("secret_key", "no credentials")]);
        check(
            store(json!({"bucket": "b", "instance_role": true, "secret_key": "x"})),
            &[],
            &[&at("secret_key", "two kinds of credentials")],
        );
        let found = |s3: Json| {
            client(store(s3), &aws).object_store("a", &Path::default()).unwrap().keys.clone()
        };
        let keys = |access: &str, secret: &str| {
            let [access_key, secret_key] = [access, secret].map(str::to_owned);
            Some(Keys { access_key, secret_key, session_token: None })
        };
        assert_eq!(found(bucket), keys("hunter4", "hunter5"));
        let written = json!({"bucket": "b", "access_key": "x", "secret_key": "y"});
        assert_eq!(found(written), keys("x", "y"));
        assert_eq!(found(json!({"bucket": "b", "instance_role": true})), None);
    }

    #[test]
    fn reads_region_and_token_of_environment() {
        let aws = [
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            ("AWS_SESSION_TOKEN", "hunter6"),
            ("AWS_REGION", "eu-central-1"),
        ];
        let check = |s3: Json, region: Option<&str>, token: Option<&str>| {
            let store = client(json!({"object_stores": {"a": {"s3": s3}}}), &aws);
            let store = store.object_store("a", &Path::default()).unwrap();
            let found = store.keys.as_ref().and_then(|it| it.session_token.as_deref());
            assert_eq!((store.bucket.region.as_deref(), found), (region, token), "{s3}");
        };
        let (region, token) = (Some("eu-central-1"), Some("hunter6"));
        let endpoint = "https://s3.example";
        check(json!({"bucket": "b"}), region, token);
        check(json!({"bucket": "b", "region": "x", "session_token": "y"}), Some("x"), Some("y"));
        check(json!({"bucket": "b", "endpoint": endpoint}), region, token);
        check(json!({"bucket": "b", "access_key": "x", "secret_key": "y"}), region, None);
        let other =
            json!({"bucket": "b", "endpoint": endpoint, "access_key": "x", "secret_key": "y"});
        check(other, None, None);
    }

    #[test]
    fn normalizes_prefix() {
        for (text, is_fine) in [
            ("etcd/prod/", true),
            ("etcd-", true),
            ("a.b/c", true),
            ("", false),
            ("/", false),
            ("/etcd", false),
            ("etcd//", false),
            ("a/../b", false),
            ("a%20b", false),
            ("a b", false),
        ] {
            assert_eq!(is_prefix(text), is_fine, "{text}");
        }
    }
}
