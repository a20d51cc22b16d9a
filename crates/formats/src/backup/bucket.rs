//! Settings and credentials of an S3 bucket, for snapshots that are stored away from the hosts.

use std::fmt;

use serde::{Deserialize, Serialize};
use url::Url;

use crate::urls::ip_address;

/// A bucket of S3 or of an S3-compatible service.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    /// Name of the bucket.
    pub name: String,
    /// Region of the bucket. `None` uses the default region.
    pub region: Option<String>,
    /// URL of the service. `None` uses the AWS endpoint of the region.
    pub endpoint: Option<String>,
    /// True for path-style URLs, which have the bucket name in the path instead of the host name.
    pub path_style: bool,
    /// Prefix of all object names.
    pub prefix: String,
    /// CA certificates in PEM, trusted in addition to those of the system.
    pub ca_certificate: Option<String>,
    /// URL of the proxy through which the service is reached. It may contain a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// True if uploads omit the SHA-256 checksum header.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_checksum: bool,
}

/// S3 credentials. The `Debug` output hides them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    /// Access key ID.
    pub access_key: String,
    /// Secret key that signs requests.
    pub secret_key: String,
    /// Session token of temporary credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
}

/// A bucket and its credentials, under a name that the user chose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectStore {
    /// Name by which the configuration refers to this store.
    pub name: String,
    /// Location of the bucket.
    pub bucket: Bucket,
    /// Credentials for the bucket. `None` uses the instance role of the machine.
    pub keys: Option<Keys>,
    /// True if a key comes from the environment of Terraform. Such keys are usually meant for other work, so no host may store them.
    pub has_ambient_keys: bool,
}

/// Error from parsing bucket settings or credentials. It omits the input, which may contain a secret key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The input is not valid bucket settings.
    #[error("the bucket settings are not in a format that this version can read")]
    Bucket,
    /// The input is not a valid credentials file.
    #[error("the access keys are not in a format that this version can read")]
    Keys,
}

impl Bucket {
    /// Returns true if URLs must be path-style. Besides `path_style`, two cases require it: an IP address has no subdomains, and the
    /// certificate of AWS does not cover a bucket name that contains a dot.
    pub fn is_in_path(&self) -> bool {
        let is_address = |url: &String| Url::parse(url).is_ok_and(|it| ip_address(&it).is_some());
        self.path_style || self.endpoint.as_ref().map_or(self.name.contains('.'), is_address)
    }

    /// Returns the URL of the bucket, or `None` if the AWS endpoint of the region is used.
    pub fn url(&self) -> Option<String> {
        let endpoint = self.endpoint.as_ref()?.trim_end_matches('/');
        Some(match endpoint.split_once("://") {
            Some((scheme, rest)) if !self.is_in_path() => {
                format!("{scheme}://{}.{rest}", self.name)
            }
            _ => format!("{endpoint}/{}", self.name),
        })
    }

    /// Returns the name and port of the server that a host connects to: the proxy if there is one, and otherwise the service.
    pub fn first_hop(&self) -> Option<(String, u16)> {
        let region = self.region.as_deref().unwrap_or("us-east-1");
        let url = self.proxy.clone().or_else(|| self.url());
        let url = url.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let url = Url::parse(&url).ok()?;
        Some((url.host_str()?.to_owned(), url.port_or_known_default()?))
    }

    /// Returns the URL that earlier versions used, which kept a trailing `/` of the endpoint, or `None` if the URL is unchanged. The
    /// keys of all objects that were stored through that URL begin with `/`.
    pub fn former_url(&self) -> Option<String> {
        let had_one = self.endpoint.as_ref().is_some_and(|it| it.ends_with('/'));
        self.url().filter(|_| had_one && !self.is_in_path()).map(|it| it + "/")
    }

    /// Serialises the settings as JSON for an agent.
    ///
    /// # Errors
    /// Never fails in practice: every field can be serialised.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string(self)
    }

    /// Parses the output of [`Self::print`].
    ///
    /// # Errors
    /// The text is not valid bucket settings.
    pub fn parse(text: &[u8]) -> Result<Self, BucketError> {
        serde_json::from_slice(text).map_err(|_| BucketError::Bucket)
    }
}

impl Keys {
    /// Serialises the credentials as a JSON file.
    ///
    /// # Errors
    /// Never fails in practice: every field can be serialised.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self).map(|it| it + "\n")
    }

    /// Parses the output of [`Self::print`].
    ///
    /// # Errors
    /// The text is not a valid credentials file.
    pub fn parse(text: &[u8]) -> Result<Self, BucketError> {
        serde_json::from_slice(text).map_err(|_| BucketError::Keys)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, endpoint, prefix, .. } = self;
        let mut it = f.debug_struct("Bucket");
        it.field("name", name).field("endpoint", endpoint).field("prefix", prefix);
        it.finish_non_exhaustive()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_without_printing_key() {
        let bucket = Bucket {
            name: "b".to_owned(),
            endpoint: Some("https://s3.example".to_owned()),
            prefix: "etcd/".to_owned(),
            ..Bucket::default()
        };
        assert_eq!(Bucket::parse(bucket.print().unwrap().as_bytes()).unwrap(), bucket);
        // Hosts already have this text from earlier versions. A different text would restart the service that reads it.
        let text = r#"{"name":"b","region":null,"endpoint":"https://s3.example","path_style":false,"prefix":"etcd/","ca_certificate":null}"#;
        assert_eq!(bucket.print().unwrap(), text);
        let proxy = Some("http://me:hunter2@proxy.example".to_owned());
        assert!(!format!("{:?}", Bucket { proxy, ..bucket }).contains("hunter"));
        let keys = Keys {
            access_key: "hunter2".to_owned(),
            secret_key: "hunter3".to_owned(),
            session_token: None,
        };
        let text = keys.print().unwrap();
        assert_eq!(Keys::parse(text.as_bytes()).unwrap(), keys);
        assert_eq!(format!("{keys:?}"), "Keys(…)");
        let printed = Keys::parse(text.replace("secret_key", "hunter4").as_bytes()).unwrap_err();
        assert!(!format!("{printed} {printed:?}").contains("hunter"), "{printed}");
        Bucket::parse(text.as_bytes()).unwrap_err();
    }

    #[test]
    fn addresses_bucket_by_host_or_path() {
        let check = |name: &str,
                     endpoint: Option<&str>,
                     path_style: bool,
                     url: Option<&str>,
                     former: Option<&str>| {
            let (name, endpoint) = (name.to_owned(), endpoint.map(str::to_owned));
            let it = Bucket { name, endpoint, path_style, ..Bucket::default() };
            assert_eq!((it.url().as_deref(), it.former_url().as_deref()), (url, former), "{it:?}");
        };
        let (host, path) = (Some("https://b.s3.example"), Some("https://s3.example/b"));
        check("b", Some("https://s3.example"), false, host, None);
        check("b", Some("https://s3.example/"), false, host, Some("https://b.s3.example/"));
        check("b", Some("https://s3.example"), true, path, None);
        check("b", Some("https://s3.example/"), true, path, None);
        for address in ["http://10.0.0.9:9000", "http://[fd00::9]:9000"] {
            let url = format!("{address}/b");
            check("b", Some(address), false, Some(&url), None);
            check("b", Some(&format!("{address}/")), false, Some(&url), None);
        }
        check("b", None, false, None, None);
        let is_in_path =
            |name: &str| Bucket { name: name.to_owned(), ..Bucket::default() }.is_in_path();
        assert!(is_in_path("b.example") && !is_in_path("b"));
    }
}
