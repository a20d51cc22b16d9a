//! Download of an artifact over HTTP or HTTPS.

use std::io;
use std::time::Duration;

use agent_api::{FetchChecksumsReply, FetchChecksumsRequest};
use bytes::Bytes;
use clients::fetch;
use clients::http::{self, Proxy, Route};
use reqwest::{Client, StatusCode, Url};
use rustls::crypto::ring;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Size;
use crate::error::{AgentError, chain};

/// The next action after a failure that may affect only this host.
const FETCH_ELSEWHERE: &str = "If only the machine that runs Terraform can download it, set `artifacts.fetch_from = \"provider\"` in the provider block";

/// The URL of an artifact and the HTTP client that fetches it.
#[derive(Debug)]
pub(super) struct Source {
    url: Url,
    client: Client,
    /// The pause before each retry.
    pauses: &'static [Duration],
}

/// The state of a download across its attempts.
struct Transfer {
    chunks: mpsc::Sender<Bytes>,
    /// `None` once the size has been announced.
    size: Option<Size>,
    /// The number of bytes sent to `chunks`.
    done: usize,
}

/// The error of one attempt.
struct Failure {
    error: AgentError,
    is_transient: bool,
}

impl Source {
    pub(super) fn parse(
        url: &str,
        proxy: String,
        ca_bundle: &str,
        stall: Duration,
    ) -> Result<Self, AgentError> {
        let url = http::parse(url).ok_or_else(|| {
            AgentError::Invalid("the artifact has no http or https URL".to_owned())
        })?;
        let client = http::client(ring::default_provider(), &route(proxy, ca_bundle), stall)
            .map_err(|error| AgentError::Invalid(error.to_string()))?;
        Ok(Self { url, client, pauses: &fetch::PAUSES })
    }

    /// Streams the response body into `chunks` until the body ends or the receiver is dropped. Connection failures, server
    /// errors and rate limits are retried.
    pub(super) async fn download(
        &self,
        chunks: mpsc::Sender<Bytes>,
        size: Size,
    ) -> Result<(), AgentError> {
        let mut transfer = Transfer { chunks, size: Some(size), done: 0 };
        let mut pauses = self.pauses.iter();
        loop {
            match (self.attempt(&mut transfer).await, pauses.next()) {
                (Ok(()), _) => return Ok(()),
                (Err(failure), Some(pause)) if failure.is_transient => sleep(*pause).await,
                (Err(failure), _) => return Err(failure.error),
            }
        }
    }

    /// Requests the whole file, and skips the bytes that earlier attempts have delivered. If the file has changed in between, its digest
    /// will not match.
    async fn attempt(&self, transfer: &mut Transfer) -> Result<(), Failure> {
        let shown = http::shown(&self.url);
        let failed = |error: reqwest::Error| Failure {
            is_transient: !error.is_redirect(),
            error: AgentError::failed(format!("fetch {shown}"))(io::Error::other(format!(
                "{}. {FETCH_ELSEWHERE}",
                chain(&http::failure(error))
            ))),
        };
        let mut response = self.client.get(self.url.clone()).send().await.map_err(failed)?;
        let status = response.status();
        if status != StatusCode::OK {
            let mut text = format!("{shown} answered with status {status}");
            // A proxy or a firewall may answer in place of the server.
            if matches!(status, StatusCode::FORBIDDEN | StatusCode::PROXY_AUTHENTICATION_REQUIRED) {
                text = format!("{text}. {FETCH_ELSEWHERE}");
            }
            let error = AgentError::Refused(text);
            return Err(Failure { error, is_transient: fetch::is_transient_status(status) });
        }
        let total = response.content_length().unwrap_or_default();
        if let Some(size) = transfer.size.take() {
            size.announce(total).map_err(|error| Failure { error, is_transient: false })?;
        }
        let mut to_skip = transfer.done;
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            let skipped = to_skip.min(chunk.len());
            to_skip -= skipped;
            transfer.done += chunk.len() - skipped;
            if transfer.chunks.send(chunk.slice(skipped..)).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// Downloads a checksum file, with the same retries as an artifact.
pub(crate) async fn fetch_checksums(
    request: FetchChecksumsRequest,
) -> Result<FetchChecksumsReply, AgentError> {
    let route = route(request.proxy, &request.ca_bundle);
    let text = fetch::text(&request.url, &route).await;
    Ok(FetchChecksumsReply { text: text.map_err(|it| AgentError::Refused(chain(&it)))? })
}

/// Converts the fields of a request, in which an empty text selects the default.
fn route(proxy: String, ca_bundle: &str) -> Route {
    let proxy = if proxy.is_empty() { Proxy::Direct } else { Proxy::At(proxy) };
    Route { proxy, ca_bundle: (!ca_bundle.is_empty()).then(|| ca_bundle.to_owned()) }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn gives_up_stalled_server() {
        for head in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nabc"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let server = tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 4096];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(head.as_bytes()).await.unwrap();
                let mut rest = Vec::new();
                // Stall until the client closes the connection.
                let _ = stream.read_to_end(&mut rest).await;
            });
            let url = format!("http://me:secret@{address}/x?token=secret");
            let source =
                Source::parse(&url, String::new(), "", Duration::from_millis(200)).unwrap();
            let source = Source { pauses: &[], ..source };
            let (size, _approved) = Size::channel();
            let (chunks, mut received) = mpsc::channel(8);
            let error = source.download(chunks, size).await.unwrap_err();
            let text = tonic::Status::from(error).message().to_owned();
            assert!(text.starts_with(&format!("cannot fetch http://{address}/x: ")), "{text}");
            assert!(text.contains("timed out") && !text.contains("secret"), "{text}");
            assert!(text.contains("`artifacts.fetch_from = \"provider\"`"), "{text}");
            assert_eq!(received.recv().await.is_some(), !head.is_empty());
            drop(source);
            server.await.unwrap();
        }
    }

    const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 6\r\nconnection: close\r\n\r\nabcdef";
    const CUT: &str = "HTTP/1.1 200 OK\r\ncontent-length: 6\r\nconnection: close\r\n\r\nabcd";
    const BUSY: &str = "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    const NONE: &str = "HTTP/1.1 404 None\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

    /// Serves one response on each connection. Returns the URL.
    async fn serve(responses: Vec<&'static str>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/x", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn retries_temporary_failures() {
        for (responses, succeeds) in [
            (vec![BUSY, WHOLE], true),
            (vec![CUT, BUSY, WHOLE], true),
            (vec![BUSY, CUT, BUSY, WHOLE], false),
            (vec![NONE, WHOLE], false),
        ] {
            let url = serve(responses.clone()).await;
            let source = Source::parse(&url, String::new(), "", Duration::from_secs(30)).unwrap();
            let source = Source { pauses: &[Duration::ZERO; 2], ..source };
            let (size, _approved) = Size::channel();
            let (chunks, mut received) = mpsc::channel(16);
            let done = source.download(chunks, size).await;
            let mut content = Vec::new();
            while let Some(chunk) = received.recv().await {
                content.extend_from_slice(&chunk);
            }
            assert_eq!((done.is_ok(), content == b"abcdef"), (succeeds, succeeds), "{responses:?}");
        }
    }

    #[tokio::test]
    async fn fetches_checksum_file() {
        let url = serve(vec![WHOLE, NONE]).await;
        let request = FetchChecksumsRequest { url, ..FetchChecksumsRequest::default() };
        assert_eq!(fetch_checksums(request.clone()).await.unwrap().text, "abcdef");
        let error = fetch_checksums(request).await.unwrap_err().to_string();
        assert!(error.ends_with("/x answered with status 404 Not Found"), "{error}");
    }

    #[test]
    fn hides_secrets_of_invalid_source() {
        for (url, proxy, ca_bundle) in [
            ("file:///etc/secret", "", ""),
            ("http://a/x", "secret", ""),
            ("http://a/x", "", "secret"),
        ] {
            let error =
                Source::parse(url, proxy.to_owned(), ca_bundle, Duration::ZERO).unwrap_err();
            assert!(
                matches!(&error, AgentError::Invalid(text) if !text.contains("secret")),
                "{error}"
            );
        }
    }
}
