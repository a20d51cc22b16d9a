//! A single health check of a backend: a TCP connection, followed by an HTTPS request if a page is configured.
#![expect(clippy::disallowed_methods, reason = "connects to backends")]

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use formats::nginx::{Checks, Page};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The maximum number of bytes to read, which is enough for a status line.
const MAX_RESPONSE_BYTES: u64 = 64;

/// The timeout and the optional HTTPS request with which all backends are checked.
#[derive(Clone)]
pub(super) struct Checker {
    limit: Duration,
    page: Option<(TlsConnector, ServerName<'static>, String)>,
}

impl Checker {
    /// Creates a checker from the configured health checks.
    ///
    /// # Errors
    /// Fails if the CA file cannot be read or the server name is invalid.
    pub(super) fn new(checks: &Checks) -> io::Result<Self> {
        let page = checks
            .page
            .as_ref()
            .map(|it| Ok::<_, io::Error>((connector(it)?, name(it)?, question(it))));
        Ok(Self { limit: Duration::from_millis(checks.timeout), page: page.transpose()? })
    }

    /// Checks the backend at `at` once.
    ///
    /// # Errors
    /// Fails if the connection or the request fails or times out, or if the status is not 200.
    pub(super) async fn check(&self, at: SocketAddr) -> io::Result<()> {
        let late = || io::Error::from(io::ErrorKind::TimedOut);
        let stream = timeout(self.limit, TcpStream::connect(at)).await.map_err(|_| late())??;
        let Some((connector, name, question)) = &self.page else { return Ok(()) };
        let asked = async {
            let mut stream = connector.connect(name.clone(), stream).await?;
            stream.write_all(question.as_bytes()).await?;
            let mut line = Vec::new();
            BufReader::new(stream).take(MAX_RESPONSE_BYTES).read_until(b'\n', &mut line).await?;
            Ok::<_, io::Error>(line)
        };
        judge(&timeout(self.limit, asked).await.map_err(|_| late())??)
    }
}

fn connector(page: &Page) -> io::Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(&page.ca).map_err(io::Error::other)? {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn name(page: &Page) -> io::Result<ServerName<'static>> {
    ServerName::try_from(page.server_name.clone()).map_err(io::Error::other)
}

fn question(page: &Page) -> String {
    let Page { path, server_name, .. } = page;
    format!("GET {path} HTTP/1.1\r\nHost: {server_name}\r\nConnection: close\r\n\r\n")
}

fn judge(answer: &[u8]) -> io::Result<()> {
    let line = String::from_utf8_lossy(answer.split(|it| *it == b'\r').next().unwrap_or_default());
    if line.split(' ').nth(1) == Some("200") {
        return Ok(());
    }
    Err(io::Error::other(format!("the backend responded with {line:?}")))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn accepts_status_200_only() {
        judge(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain").unwrap();
        for other in ["", "HTTP/1.1 500 Internal Server Error\r\n", "HTTP/1.1 2000 x", "200"] {
            judge(other.as_bytes()).unwrap_err();
        }
    }

    #[tokio::test]
    async fn limits_silence_of_backend() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let (interval, fast_interval, timeout, fall, rise) = (1, 1, 200, 1, 1);
        let checks = Checks { page: None, interval, fast_interval, timeout, fall, rise };
        Checker::new(&checks).unwrap().check(at).await.unwrap();

        let made = rcgen::generate_simple_self_signed(["kubernetes".to_owned()]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let ca = directory.path().join("ca.crt");
        std::fs::write(&ca, made.cert.pem()).unwrap();
        let page = Page {
            ca: ca.display().to_string(),
            server_name: "kubernetes".to_owned(),
            path: "/readyz".to_owned(),
        };
        // The listener accepts the connection but never responds.
        let checker = Checker::new(&Checks { page: Some(page), ..checks }).unwrap();
        let error = checker.check(at).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(listener);
        let error = checker.check(at).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
