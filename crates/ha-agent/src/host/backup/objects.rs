//! Access to the objects of an S3 bucket, by names relative to the configured prefix.

use std::io::{self, ErrorKind};
use std::time::Duration;

use clients::http::{self, Proxy};
use formats::backup::{Bucket, Keys};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    ClientOptions, Error, GetOptions, GetResult, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};
use rustls::crypto::ring;

use super::s3_error::{describe, is_rejected};
use crate::error::AgentError;

/// The timeout for transferring one part.
pub(super) const STALL: Duration = Duration::from_mins(1);
const RETRIES: usize = 3;
const MAX_RETRYING: Duration = Duration::from_mins(1);

/// An S3 client for one bucket.
pub(super) struct Objects {
    pub(super) bucket: Bucket,
    pub(super) current: AmazonS3,
    /// The settings of `current`.
    builder: AmazonS3Builder,
    /// A client for the same bucket at [`Bucket::former_url`].
    former: Option<AmazonS3>,
}

/// A connector that sends all requests through the agent's own HTTP client, with its TLS settings and timeouts.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl Connector {
    fn new(bucket: &Bucket, stall: Duration) -> Result<Self, AgentError> {
        let proxy = bucket.proxy.clone().map_or(Proxy::Direct, Proxy::At);
        let ca_bundle = bucket.ca_certificate.as_deref();
        let client = http::service(ring::default_provider(), ca_bundle, &proxy, stall);
        client.map(Self).map_err(|error| {
            AgentError::Invalid(format!("cannot set up a client for the bucket: {error}"))
        })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

impl Objects {
    /// Creates the client without contacting the server. Without `keys`, it uses the credentials of the machine's role.
    pub(super) fn open(
        bucket: Bucket,
        keys: Option<Keys>,
        begin: AmazonS3Builder,
    ) -> Result<Self, AgentError> {
        let retry = RetryConfig {
            max_retries: RETRIES,
            retry_timeout: MAX_RETRYING,
            ..RetryConfig::default()
        };
        let mut builder = begin
            .with_bucket_name(&bucket.name)
            // Not every S3 implementation supports bulk deletes.
            .with_disable_bulk_delete(true)
            .with_http_connector(Connector::new(&bucket, STALL)?)
            .with_retry(retry);
        if !bucket.skip_checksum {
            // A bucket with Object Lock rejects uploads without a checksum.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(region) = &bucket.region {
            builder = builder.with_region(region);
        }
        if let Some(keys) = keys {
            builder =
                builder.with_access_key_id(keys.access_key).with_secret_access_key(keys.secret_key);
            if let Some(token) = keys.session_token {
                builder = builder.with_token(token);
            }
        }
        let at = |url: Option<String>| match url {
            // In virtual-hosted style, the client treats the endpoint as the bucket's full URL.
            Some(url) => builder.clone().with_endpoint(url).with_virtual_hosted_style_request(true),
            None => builder.clone().with_virtual_hosted_style_request(!bucket.is_in_path()),
        };
        let former = bucket.former_url().map(|it| build(at(Some(it)))).transpose()?;
        let builder = at(bucket.url());
        Ok(Self { bucket, current: build(builder.clone())?, builder, former })
    }

    /// Returns a client that waits for an answer for `extra` longer than `current` does.
    pub(super) fn patient(&self, extra: Duration) -> Result<AmazonS3, AgentError> {
        build(
            self.builder.clone().with_http_connector(Connector::new(&self.bucket, STALL + extra)?),
        )
    }

    /// Lists the object names that start with `begin`, each with its size in bytes.
    pub(super) async fn names(&self, begin: &str) -> Result<Vec<(String, u64)>, AgentError> {
        let mut found = Vec::new();
        let prefix = &self.bucket.prefix;
        self.add_names(prefix, begin, &mut found).await?;
        if self.former.is_some() {
            self.add_names(&format!("/{prefix}"), begin, &mut found).await?;
        }
        Ok(found)
    }

    async fn add_names(
        &self,
        prefix: &str,
        begin: &str,
        found: &mut Vec<(String, u64)>,
    ) -> Result<(), AgentError> {
        let whole = format!("{prefix}{begin}");
        let mut page_token = None;
        loop {
            let options = PaginatedListOptions {
                // An unrelated key that is not a valid path, such as `x//y`, makes its whole page fail. The delimiter and the offset
                // skip such keys: snapshot names contain no `/` and do not begin with punctuation, which sorts before `0`.
                delimiter: Some("/".into()),
                offset: begin.is_empty().then(|| format!("{prefix}0")),
                page_token,
                ..PaginatedListOptions::default()
            };
            let some = (!whole.is_empty()).then_some(whole.as_str());
            let page = self.current.list_paginated(some, options).await;
            let page = page.map_err(failed(format!("list the bucket {}", self.bucket.name)))?;
            found.extend(page.result.objects.into_iter().filter_map(|it| {
                let name = it.location.as_ref().strip_prefix(&self.bucket.prefix)?;
                Some((name.to_owned(), it.size))
            }));
            page_token = page.page_token.filter(|it| !it.is_empty());
            if page_token.is_none() {
                return Ok(());
            }
        }
    }

    /// Gets an object, or only its metadata if `head` is set. Falls back to the bucket's former URL.
    pub(super) async fn get(&self, at: &Path, head: bool) -> object_store::Result<GetResult> {
        let options = || GetOptions::new().with_head(head);
        match (self.current.get_opts(at, options()).await, &self.former) {
            (Err(Error::NotFound { .. }), Some(former)) => former.get_opts(at, options()).await,
            (found, _) => found,
        }
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), AgentError> {
        let at = self.at(name)?;
        for objects in [Some(&self.current), self.former.as_ref()].into_iter().flatten() {
            match objects.delete(&at).await {
                Ok(()) | Err(Error::NotFound { .. }) => {}
                Err(error) => {
                    let doing = format!("remove {name} from the bucket {}", self.bucket.name);
                    return Err(failed(doing)(error));
                }
            }
        }
        Ok(())
    }

    /// Returns the full path of the object `name`, including the prefix.
    pub(super) fn at(&self, name: &str) -> Result<Path, AgentError> {
        let text = format!("{}{name}", self.bucket.prefix);
        Path::parse(&text)
            .map_err(|_| AgentError::Invalid(format!("{text:?} is not a valid object name")))
    }
}

fn build(builder: AmazonS3Builder) -> Result<AmazonS3, AgentError> {
    let invalid = |it| AgentError::Invalid(format!("invalid bucket settings: {}", describe(&it)));
    builder.build().map_err(invalid)
}

/// Returns a closure for `map_err`. A request whose form the server has rejected gets the kind `Unsupported`.
pub(super) fn failed(doing: String) -> impl FnOnce(Error) -> AgentError {
    move |error| {
        let kind = if is_rejected(&error) { ErrorKind::Unsupported } else { ErrorKind::Other };
        AgentError::failed(doing)(io::Error::new(kind, describe(&error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::backup::fake_bucket::{bucket, keys, serve_bucket};

    fn open(bucket: Bucket) -> Objects {
        Objects::open(bucket, Some(keys()), AmazonS3Builder::new()).unwrap()
    }

    #[tokio::test]
    async fn skips_keys_that_are_no_paths() {
        let (at, objects, _) = serve_bucket().await;
        let all = ["x//y", "x/p.n.1.db", "x/p.n.1.json", "x/p/../q", "x/q.n.1.json", "y//z"];
        objects.lock().unwrap().extend(all.map(|it| (it.to_owned(), b"data".to_vec())));
        let names = async |prefix: &str, begin: &str| {
            let it = open(Bucket { prefix: prefix.to_owned(), ..bucket(&at) });
            it.names(begin).await.unwrap().into_iter().map(|it| it.0).collect::<Vec<_>>()
        };
        assert_eq!(names("x/", "p.n.").await, ["p.n.1.db", "p.n.1.json"]);
        assert_eq!(names("x/", "").await, ["p.n.1.db", "p.n.1.json", "q.n.1.json"]);
        assert_eq!(names("", "").await, [""; 0]);
    }

    #[tokio::test]
    async fn finds_keys_behind_slash() {
        let (at, objects, _) = serve_bucket().await;
        // This client's URL ends in `/`, as the former URL of a bucket addressed by name did.
        let former = open(Bucket { name: String::new(), ..bucket(&format!("{at}/b")) }).current;
        let it = Objects { former: Some(former), ..open(bucket(&at)) };
        let name = "p.n.1.json";
        it.former.as_ref().unwrap().put(&it.at(name).unwrap(), "old".into()).await.unwrap();
        assert_eq!(objects.lock().unwrap().keys().collect::<Vec<_>>(), ["/x/p.n.1.json"]);
        assert_eq!(it.names("p.").await.unwrap(), [(name.to_owned(), 3)]);
        let found = it.get(&it.at(name).unwrap(), false).await.unwrap();
        assert_eq!(&found.bytes().await.unwrap()[..], b"old");
        it.remove(name).await.unwrap();
        assert!(objects.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn sends_checksum_and_token_as_asked() {
        let (at, _, heads) = serve_bucket().await;
        for (skip_checksum, token) in [(false, None), (true, Some("hunter4".to_owned()))] {
            let keys = Keys { session_token: token.clone(), ..keys() };
            let bucket = Bucket { skip_checksum, ..bucket(&at) };
            let it = Objects::open(bucket, Some(keys), AmazonS3Builder::new()).unwrap();
            it.current.put(&it.at("p").unwrap(), "data".into()).await.unwrap();
            let head = heads.lock().unwrap().pop().unwrap();
            assert_eq!(head.contains("x-amz-checksum-sha256: "), !skip_checksum, "{head}");
            assert_eq!(head.contains("x-amz-security-token: hunter4"), token.is_some(), "{head}");
        }
    }

    #[tokio::test]
    async fn asks_through_proxy() {
        let (proxy, _, heads) = serve_bucket().await;
        let (at, _, direct) = serve_bucket().await;
        let bucket = Bucket { proxy: Some(proxy), ..bucket(&at) };
        // A proxy receives the full URL, which this fake answers with an empty listing.
        assert!(open(bucket).names("p.").await.unwrap().is_empty());
        let head = heads.lock().unwrap().pop().unwrap();
        assert!(head.starts_with(&format!("GET {at}/b?")), "{head}");
        assert!(direct.lock().unwrap().is_empty());
    }
}
