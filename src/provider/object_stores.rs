//! The `object_stores` attribute of the provider block: S3 buckets for backups and restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::backup::{Bucket, Keys, ObjectStore};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::schema::{Check, text};
use tfplugin::value::{Secret, Value};

use super::reader::{Environment, ObjectReader, check_name};
use super::settings::Settings;
use super::unresolved::{Named, Unknown, Unresolved};
use crate::validation::checks;
use crate::validation::pem;

model! {
    /// An object store. Set exactly one backend.
    pub struct ObjectStoreSettings {
        /// A bucket of Amazon S3 or of an S3-compatible service.
        s3: Value<S3Settings> = optional(),
    }
}

model! {
    /// An S3 bucket. Authenticate either with `access_key` and `secret_key`, or with `instance_role`.
    pub struct S3Settings {
        /// Name of the bucket.
        bucket: Value<String> = required().check(word()),
        /// Region of the bucket. Default: the environment variable `AWS_REGION`, or `us-east-1` if both `endpoint` and `access_key` are
        /// set.
        region: Value<String> = optional().check(word()),
        /// URL of the S3 service. Default: the AWS endpoint of the region.
        endpoint: Value<String> = optional().check(checks::url()),
        /// Puts the bucket name into the URL path instead of the host name. Default: `false`. Path style is always used if `endpoint` is
        /// an IP address.
        path_style: Value<bool> = optional(),
        /// Prefix of all object names. It is used as written: `prod/` is a folder, and `prod` is only the beginning of each name.
        prefix: Value<String> = optional().check(text("printable ASCII without spaces or `%`, and without path segments that are empty, `.` or `..`", is_prefix)),
        /// CA certificates in PEM format that are trusted in addition to the system's CA certificates.
        ca_certificate: Value<String> = optional().check(checks::ca_bundle()).check(checks::document_size()),
        /// URL of the proxy through which hosts reach the S3 service. `artifacts.proxy` applies only to downloads of binaries.
        proxy: Value<String> = optional().check(checks::url()),
        /// Omits the SHA-256 checksum header from uploads. Some services reject that header; a bucket with Object Lock requires it.
        /// Default: `false`.
        skip_checksum: Value<bool> = optional(),
        /// Access key. Default: the environment variable `AWS_ACCESS_KEY_ID`, which serves only restores and `ha_etcd_snapshots`. A
        /// backup needs both keys here, because its hosts keep them, in a file that only root can read.
        access_key: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Secret key. Default: the environment variable `AWS_SECRET_ACCESS_KEY`.
        secret_key: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Session token of temporary credentials. Default: the environment variable `AWS_SESSION_TOKEN`, if both keys also come from
        /// the environment. A backup refuses a token, because its uploads would stop when the token expires.
        session_token: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Makes hosts authenticate with their IAM instance role instead of keys. Default: `false`.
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
        check_name("object store", name, &at, reported);
        let read = match store {
            // A null entry counts as undefined.
            Value::Null => continue,
            Value::Unknown => Err(Unresolved::Unknown(Unknown::Provider(at))),
            Value::Known(store) => s3(name, &store.s3, at, environment, reported),
        };
        entries.insert(name.clone(), read.map(Arc::new));
    }
    let is_map_unknown = settings.object_stores.is_unknown();
    Named { attribute: OBJECT_STORES, entries, is_map_unknown }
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
            let summary = format!("`{at}` has no backend");
            let error = Diagnostic::error(summary, "An object store needs exactly one backend.")
                .hint("Set `s3`.")
                .at(at);
            reported.push(error.clone());
            return Err(Unresolved::Invalid(error));
        }
    };
    let mut reader = ObjectReader::new(inside, environment);
    let keys = keys(settings, &mut reader);
    // `AWS_REGION` does not apply to a service that has its own endpoint and its own keys.
    let is_other = !settings.endpoint.is_null() && !settings.access_key.is_null();
    let region = match &settings.region {
        Value::Null if !is_other => reader.variable("AWS_REGION"),
        region => reader.known("region", region),
    };
    let bucket = Bucket {
        name: reader.known("bucket", &settings.bucket).unwrap_or_default(),
        region,
        endpoint: reader.known("endpoint", &settings.endpoint),
        path_style: reader.known("path_style", &settings.path_style).unwrap_or(false),
        prefix: reader.known("prefix", &settings.prefix).unwrap_or_default(),
        ca_certificate: reader
            .known("ca_certificate", &settings.ca_certificate)
            .as_deref()
            .map(pem::readable),
        proxy: reader.known("proxy", &settings.proxy),
        skip_checksum: reader.known("skip_checksum", &settings.skip_checksum).unwrap_or(false),
    };
    reader.finish(reported)?;
    let keys = keys?;
    let are_given = settings.access_key.is_known() && settings.secret_key.is_known();
    let has_ambient_keys = keys.is_some() && !are_given;
    Ok(ObjectStore { name: name.to_owned(), bucket, keys, has_ambient_keys })
}

/// Returns the access keys, or `None` if hosts use their instance role.
fn keys(settings: &S3Settings, reader: &mut ObjectReader<'_>) -> Result<Option<Keys>, Unresolved> {
    let role = reader.known("instance_role", &settings.instance_role);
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
        return Err(reader.error(name, error.hint("Remove one of them.")));
    }
    let access_key = reader.secret("access_key", &settings.access_key, "AWS_ACCESS_KEY_ID");
    let secret_key = reader.secret("secret_key", &settings.secret_key, "AWS_SECRET_ACCESS_KEY");
    // `AWS_SESSION_TOKEN` is valid only together with the keys from the environment.
    let session_token = match &settings.session_token {
        Value::Null if settings.access_key.is_null() && settings.secret_key.is_null() => {
            reader.variable("AWS_SESSION_TOKEN").map(Secret::new)
        }
        token => reader.known("session_token", token),
    };
    if let Some(unresolved) = reader.unresolved() {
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
        "Set `access_key` and `secret_key`, or set `instance_role = true` if the hosts have an IAM instance role.",
    );
    Err(reader.error(name, error))
}

/// Returns true for a valid prefix of object names. A trailing `/` does not count as an empty segment.
fn is_prefix(it: &str) -> bool {
    let is_part = |it: &str| !it.is_empty() && it != "." && it != "..";
    let is_visible = it.bytes().all(|it| it.is_ascii_graphic() && it != b'%');
    is_visible && it.strip_suffix('/').unwrap_or(it).split('/').all(is_part)
}

fn word() -> Check {
    text("one word", |word| !word.is_empty() && word.bytes().all(|it| it.is_ascii_graphic()))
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
    fn tells_given_keys_from_those_of_environment() {
        let aws = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
        for (s3, is_ambient) in [
            (json!({"bucket": "b"}), true),
            (json!({"bucket": "b", "access_key": "x"}), true),
            (json!({"bucket": "b", "access_key": "x", "secret_key": "y"}), false),
            (json!({"bucket": "b", "instance_role": true}), false),
        ] {
            let client = client(json!({"object_stores": {"a": {"s3": s3}}}), &aws);
            let store = client.object_store("a", &Path::default()).unwrap();
            assert_eq!(store.has_ambient_keys, is_ambient, "{s3}");
        }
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
