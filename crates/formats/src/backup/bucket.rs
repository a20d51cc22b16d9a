//! Where snapshots go that do not stay on hosts: a bucket of S3, and what proves who asks there.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A bucket of S3, or of a service that speaks its protocol.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    /// Its name.
    pub name: String,
    /// Where it is. None: as the service takes it.
    pub region: Option<String>,
    /// URL of the service. None: that of AWS for the region.
    pub endpoint: Option<String>,
    /// Whether the bucket is named in the path, and not in the name of the server.
    pub path_style: bool,
    /// What the names of all objects begin with.
    pub prefix: String,
    /// PEM of the CAs that are trusted in addition to those of the system.
    pub ca_certificate: Option<String>,
    /// URL of the proxy in front of the service, which may hold a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// Whether uploads go without the header that has their SHA-256.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_checksum: bool,
}

/// What proves who asks. It prints as dots.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    /// Which pair.
    pub access_key: String,
    /// What signs.
    pub secret_key: String,
    /// Of keys that expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
}

/// A bucket, what proves who asks there, and what users call both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectStore {
    /// By what name it is chosen.
    pub name: String,
    /// Where it is.
    pub bucket: Bucket,
    /// None: what the machine may do by its role.
    pub keys: Option<Keys>,
}

/// Why a text contains nothing of a bucket. What it holds is not reported: it may be a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// Not in this form.
    #[error("it names no bucket in a form that this version knows")]
    Bucket,
    /// Not in this form.
    #[error("it has no keys in a form that this version knows")]
    Keys,
}

impl Bucket {
    /// Whether URLs name it in their path: no name is below an IP address, and the certificate of AWS has none for a bucket with
    /// a dot.
    pub fn is_in_path(&self) -> bool {
        let is_address = |url: &String| {
            let url = url.parse::<http::Uri>().ok();
            let host = url.as_ref().and_then(http::Uri::host).unwrap_or_default();
            host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        };
        self.path_style || self.endpoint.as_ref().map_or(self.name.contains('.'), is_address)
    }

    /// Its own URL. None: that of AWS for the region.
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
        let url: http::Uri = url.parse().ok()?;
        let usual = match url.scheme_str()? {
            "http" => Some(80),
            "https" => Some(443),
            _ => None,
        };
        Some((url.host()?.to_owned(), url.port_u16().or(usual)?))
    }

    /// The URL that it had before a `/` at the end of the endpoint was left out. The keys of all objects that were stored by it
    /// begin with `/`.
    pub fn former_url(&self) -> Option<String> {
        let had_one = self.endpoint.as_ref().is_some_and(|it| it.ends_with('/'));
        self.url().filter(|_| had_one && !self.is_in_path()).map(|it| it + "/")
    }

    /// As a text for an agent.
    ///
    /// # Errors
    /// None that a bucket can cause.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string(self)
    }

    /// Reads such a text.
    ///
    /// # Errors
    /// It is none.
    pub fn parse(text: &[u8]) -> Result<Self, BucketError> {
        serde_json::from_slice(text).map_err(|_| BucketError::Bucket)
    }
}

impl Keys {
    /// As a file.
    ///
    /// # Errors
    /// None that keys can cause.
    pub fn print(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self).map(|it| it + "\n")
    }

    /// Reads such a file.
    ///
    /// # Errors
    /// It is none.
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
        // As hosts have it from earlier versions: another text would restart what reads it.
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
