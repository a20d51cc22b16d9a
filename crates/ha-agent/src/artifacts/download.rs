//! Download of an artifact over HTTP or HTTPS.

use std::time::Duration;

use agent_api::{FetchArtifactReply, Progress};
use bytes::Bytes;
use clients::http::{self, Proxy, Route};
use reqwest::{Client, StatusCode, Url};
use rustls::crypto::ring;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::{Answer, Answers, Size};
use crate::error::AgentError;

/// The interval between progress reports to the client.
const PROGRESS: Duration = Duration::from_millis(300);

/// The URL of an artifact and the HTTP client that fetches it.
#[derive(Debug)]
pub(super) struct Source {
    url: Url,
    client: Client,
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
        let proxy = if proxy.is_empty() { Proxy::Direct } else { Proxy::At(proxy) };
        let ca_bundle = (!ca_bundle.is_empty()).then(|| ca_bundle.to_owned());
        let client = http::client(ring::default_provider(), &Route { proxy, ca_bundle }, stall)
            .map_err(|error| AgentError::Invalid(error.to_string()))?;
        Ok(Self { url, client })
    }

    /// Streams the response body into `chunks` until the body ends or the receiver is dropped. Reports progress to `answers`.
    pub(super) async fn download(
        &self,
        chunks: mpsc::Sender<Bytes>,
        size: Size,
        answers: &Answers,
    ) -> Result<(), AgentError> {
        let shown = http::shown(&self.url);
        let failed = |error| AgentError::failed(format!("fetch {shown}"))(http::failure(error));
        let mut response = self.client.get(self.url.clone()).send().await.map_err(failed)?;
        if response.status() != StatusCode::OK {
            let status = response.status();
            return Err(AgentError::Refused(format!("{shown} answered with status {status}")));
        }
        let total = response.content_length().unwrap_or_default();
        size.announce(total)?;
        let mut ticks = interval(PROGRESS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut done = 0;
        loop {
            tokio::select! {
                chunk = response.chunk() => {
                    let Some(chunk) = chunk.map_err(failed)? else { return Ok(()) };
                    done += chunk.len() as u64;
                    if chunks.send(chunk).await.is_err() {
                        return Ok(());
                    }
                }
                _ = ticks.tick() => {
                    let progress = Progress { done, total };
                    let reply = FetchArtifactReply { message: Some(Answer::Progress(progress)) };
                    // A slow client misses some progress reports.
                    let _ = answers.try_send(Ok(reply));
                }
            }
        }
    }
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
            let (size, _approved) = Size::channel();
            let (chunks, mut received) = mpsc::channel(8);
            let (answers, _reported) = mpsc::channel(8);
            let error = source.download(chunks, size, &answers).await.unwrap_err();
            let text = tonic::Status::from(error).message().to_owned();
            assert!(text.starts_with(&format!("cannot fetch http://{address}/x: ")), "{text}");
            assert!(text.contains("timed out") && !text.contains("secret"), "{text}");
            assert_eq!(received.recv().await.is_some(), !head.is_empty());
            drop(source);
            server.await.unwrap();
        }
    }

    #[test]
    fn hides_secrets_of_invalid_source() {
        for (url, proxy, ca_bundle) in [
            ("file:///etc/secret", "", ""),
            ("http://a/x", "secret", ""),
            ("http://a/x", "", "secret"),
        ] {
            let error = Source::parse(url, proxy.to_owned(), ca_bundle, PROGRESS).unwrap_err();
            assert!(
                matches!(&error, AgentError::Invalid(text) if !text.contains("secret")),
                "{error}"
            );
        }
    }
}
