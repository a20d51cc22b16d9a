//! Downloads of checksum files, which are parsed elsewhere, and of release files, which are verified by their digest.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use reqwest::{Client, StatusCode};
use sha256::{Sha256, hex};

use super::http::{self, Route, RouteError};
use super::tls::backend;

/// Maximum size of a checksum file. Even that of a large release has only a few kilobytes.
const MAX_TEXT: usize = 1 << 20;
/// Maximum size of a release file, equal to the agent's limit for an artifact.
const MAX_FILE: usize = 2 << 30;
/// Pauses before the retries after a transient error.
pub const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
const STALL: Duration = Duration::from_secs(15);

/// Error from a download.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The address is not an HTTP or HTTPS URL.
    #[error("the download address is not an http or https URL")]
    Url,
    /// The proxy or the CA settings are invalid.
    #[error("cannot set up the download of {url}")]
    Route {
        /// The URL, without its query.
        url: String,
        /// The problem with the settings.
        source: RouteError,
    },
    /// The server did not respond, or the transfer broke off, on every attempt.
    #[error("cannot fetch {url}")]
    Unreachable {
        /// The URL, without its query.
        url: String,
        /// Error of the last attempt.
        source: std::io::Error,
    },
    /// The server responded with a status other than 200.
    #[error("{url} answered with status {status}")]
    Status {
        /// The URL, without its query.
        url: String,
        /// The HTTP status.
        status: StatusCode,
    },
    /// A text file was expected, but the response is too large, such as an archive or a web page.
    #[error("{url} is not a text file of at most 1 MiB")]
    NoText {
        /// The URL, without its query.
        url: String,
    },
    /// The file exceeds the maximum size.
    #[error("{url} exceeds the size limit of {MAX_FILE} bytes")]
    TooLarge {
        /// The URL, without its query.
        url: String,
    },
    /// The file does not have the published digest.
    #[error("checksum mismatch for {url}: its SHA-256 is {found}, not {wanted}")]
    Digest {
        /// The URL, without its query.
        url: String,
        /// Actual SHA-256, in hexadecimal.
        found: String,
        /// Expected SHA-256, in hexadecimal.
        wanted: String,
    },
}

impl FetchError {
    /// Returns true if a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Status { status, .. } => is_transient_status(*status),
            Self::Url
            | Self::Route { .. }
            | Self::NoText { .. }
            | Self::TooLarge { .. }
            | Self::Digest { .. } => false,
        }
    }
}

/// Returns true if a server may answer a repeated request with another status.
pub fn is_transient_status(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}

/// Downloads a text file.
///
/// # Errors
/// The download fails or exceeds 1 MiB. Connection failures, server errors and rate limits get three attempts; other errors get one.
#[boxed]
pub async fn text(url: &str, route: &Route) -> Result<String, FetchError> {
    text_with(url, route, &PAUSES).await
}

/// Downloads a file into memory and verifies its SHA-256 against `digest`.
///
/// # Errors
/// The download fails, with the same retries as [`text`], or the file is too large or has another digest.
#[boxed]
pub async fn file(url: &str, route: &Route, digest: &[u8; 32]) -> Result<Bytes, FetchError> {
    file_with(url, route, digest, &PAUSES).await
}

async fn text_with(url: &str, route: &Route, pauses: &[Duration]) -> Result<String, FetchError> {
    let (url, content) = get(url, route, pauses, MAX_TEXT).await?;
    let content = content.ok_or(FetchError::NoText { url })?;
    Ok(formats::text::decode(&content).into_owned())
}

async fn file_with(
    url: &str,
    route: &Route,
    digest: &[u8; 32],
    pauses: &[Duration],
) -> Result<Bytes, FetchError> {
    let (url, content) = get(url, route, pauses, MAX_FILE).await?;
    let content = content.ok_or_else(|| FetchError::TooLarge { url: url.clone() })?;
    let found = Sha256::digest(&content);
    if found[..] == digest[..] {
        return Ok(content.into());
    }
    Err(FetchError::Digest { url, found: hex(&found), wanted: hex(digest) })
}

/// Downloads with retries. Returns the URL for messages, and the content, which is `None` if it exceeds `most` bytes.
async fn get(
    url: &str,
    route: &Route,
    pauses: &[Duration],
    most: usize,
) -> Result<(String, Option<Vec<u8>>), FetchError> {
    let url = http::parse(url).ok_or(FetchError::Url)?;
    let shown = http::shown(&url);
    let client = http::client(backend(), route, STALL)
        .map_err(|source| FetchError::Route { url: shown.clone(), source })?;
    for pause in pauses {
        match get_once(&client, url.clone(), most).await {
            Err(error) if error.is_transient() => tokio::time::sleep(*pause).await,
            done => return Ok((shown, done?)),
        }
    }
    Ok((shown, get_once(&client, url, most).await?))
}

pub(crate) async fn get_once(
    client: &Client,
    url: reqwest::Url,
    most: usize,
) -> Result<Option<Vec<u8>>, FetchError> {
    let shown = http::shown(&url);
    let unreachable =
        |error| FetchError::Unreachable { url: shown.clone(), source: http::failure(error) };
    let mut response = client.get(url).send().await.map_err(unreachable)?;
    let status = response.status();
    if status != StatusCode::OK {
        return Err(FetchError::Status { url: shown, status });
    }
    let mut content = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
        if most - content.len() < chunk.len() {
            return Ok(None);
        }
        content.extend_from_slice(&chunk);
    }
    Ok(Some(content))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::Proxy;

    /// Serves these responses, one per connection, repeating the last. Returns the result of the download and the number of requests.
    async fn answers(texts: &[&str]) -> (Result<String, FetchError>, usize) {
        let route = Route { proxy: Proxy::Direct, ca_bundle: None };
        asked(texts, async |url| text_with(&url, &route, &[Duration::from_millis(1); 2]).await)
            .await
    }

    async fn asked<T>(
        texts: &[&str],
        ask: impl AsyncFnOnce(String) -> Result<T, FetchError>,
    ) -> (Result<T, FetchError>, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/SHA256SUMS?token=secret", listener.local_addr().unwrap());
        let texts: Vec<_> = texts.iter().map(|it| (*it).to_owned()).collect();
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        let server = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let at = count.fetch_add(1, Ordering::SeqCst).min(texts.len() - 1);
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
                // The client may disconnect once it has read enough.
                let _ = stream.write_all(texts[at].as_bytes()).await;
            }
        });
        let done = ask(url).await;
        server.abort();
        (done, asked.load(Ordering::SeqCst))
    }

    const FINE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 3\r\nconnection: close\r\n\r\nabc";
    const BUSY: &str = "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    const CUT: &str = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\nconnection: close\r\n\r\nabc";
    const NONE: &str = "HTTP/1.1 404 None\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

    #[tokio::test]
    async fn retries_temporary_failures() {
        for (texts, tries) in [(&[FINE][..], 1), (&[BUSY, FINE], 2), (&[CUT, BUSY, FINE], 3)] {
            let (done, asked) = answers(texts).await;
            assert_eq!((done.unwrap().as_str(), asked), ("abc", tries));
        }
        let (done, asked) = answers(&[CUT]).await;
        assert!(matches!(done, Err(FetchError::Unreachable { .. })));
        assert_eq!(asked, 3);
    }

    #[tokio::test]
    async fn removes_byte_order_mark() {
        let marked = FINE.replace("3\r\n", "6\r\n").replace("abc", "\u{feff}abc");
        assert_eq!(answers(&[&marked]).await.0.unwrap(), "abc");
    }

    #[tokio::test]
    async fn hides_secret_in_refusal() {
        let (done, asked) = answers(&[NONE]).await;
        let text = done.unwrap_err().to_string();
        assert!(text.ends_with("/SHA256SUMS answered with status 404 Not Found"), "{text}");
        assert_eq!(asked, 1);
    }

    #[tokio::test]
    async fn refuses_long_or_binary_answer() {
        let long =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{}", "x".repeat(MAX_TEXT + 1));
        let (done, asked) = answers(&[&long]).await;
        assert!(matches!(done, Err(FetchError::NoText { .. })), "{done:?}");
        assert_eq!(asked, 1);
        let route = Route { proxy: Proxy::Direct, ca_bundle: None };
        let done = text("file:///etc/passwd", &route).await;
        assert!(matches!(done, Err(FetchError::Url)));
    }

    #[tokio::test]
    async fn verifies_downloaded_file() {
        let route = Route { proxy: Proxy::Direct, ca_bundle: None };
        let check = async |texts: &[&str], content: &str| {
            let digest: [u8; 32] = Sha256::digest(content);
            let pauses = [Duration::from_millis(1); 2];
            asked(texts, async |url| file_with(&url, &route, &digest, &pauses).await).await
        };
        assert_eq!(check(&[CUT, FINE], "abc").await.0.unwrap(), "abc");
        let (done, asked) = check(&[FINE], "abd").await;
        let text = done.unwrap_err().to_string();
        assert!(text.contains("/SHA256SUMS: its SHA-256 is ba7816bf"), "{text}");
        assert_eq!(asked, 1);
        assert!(matches!(check(&[NONE], "abc").await.0, Err(FetchError::Status { .. })));
        assert!(matches!(check(&[CUT], "abc").await.0, Err(FetchError::Unreachable { .. })));
    }
}
