//! HTTP and HTTPS clients for third-party servers. The TLS back end is always passed explicitly, never taken from the process default.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, NoProxy, Url};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

/// Maximum number of redirects. A release download from GitHub needs one.
const MAX_REDIRECTS: usize = 5;
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Link-local range (RFC 3927), which bypasses the proxy. Clouds serve instance role credentials there, and a proxy cannot reach it.
const LINK_LOCAL: &str = "169.254.0.0/16";

/// Proxy and trusted CAs for HTTP requests.
#[derive(Clone, PartialEq, Eq)]
pub struct Route {
    /// The proxy to use.
    pub proxy: Proxy,
    /// The only CA certificates to trust, in PEM. With `None`, the CAs of the system are trusted.
    pub ca_bundle: Option<String>,
}

/// Proxy setting of an HTTP client.
#[derive(Clone, PartialEq, Eq)]
pub enum Proxy {
    /// No proxy.
    Direct,
    /// The proxy that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` specify.
    Environment,
    /// The proxy at this URL, which may contain a password.
    At(String),
}

/// Error from setting up an HTTP client.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    /// The proxy URL is invalid. The message omits it, because it may contain a password.
    #[error("the proxy is not an http or https URL")]
    Proxy,
    /// The CA bundle is empty or is not valid PEM certificates.
    #[error("the CA certificates are not valid PEM")]
    CaBundle,
    /// The cryptography library does not support the required TLS versions.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// Building the client failed for another reason.
    #[error("cannot set up an HTTP client")]
    Client(#[source] reqwest::Error),
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route").field("proxy", &self.proxy).finish_non_exhaustive()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Direct => "Direct",
            Self::Environment => "Environment",
            Self::At(_) => "At(…)",
        })
    }
}

/// Builds a client for `route` that times out when it receives no data for the duration `stall`.
///
/// # Errors
/// The proxy URL or the CA bundle is invalid. No server is contacted yet.
pub fn client(tls: CryptoProvider, route: &Route, stall: Duration) -> Result<Client, RouteError> {
    let roots = match &route.ca_bundle {
        Some(only) => given(RootCertStore::empty(), only)?,
        None => of_system(),
    };
    build(tls, roots, &route.proxy, stall)
}

/// Builds a client like [`client`], but trusts `ca_bundle` in addition to the CAs of the system.
///
/// # Errors
/// The proxy URL or the CA bundle is invalid.
pub fn service(
    tls: CryptoProvider,
    ca_bundle: Option<&str>,
    proxy: &Proxy,
    stall: Duration,
) -> Result<Client, RouteError> {
    let roots = ca_bundle.map_or_else(|| Ok(of_system()), |it| given(of_system(), it))?;
    build(tls, roots, proxy, stall)
}

fn build(
    tls: CryptoProvider,
    roots: RootCertStore,
    proxy: &Proxy,
    stall: Duration,
) -> Result<Client, RouteError> {
    let config = ClientConfig::builder_with_provider(Arc::new(tls))
        .with_safe_default_protocol_versions()
        .map_err(RouteError::Tls)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    with_tls(config, proxy, stall)
}

/// Builds a client that uses the given TLS configuration.
pub(crate) fn with_tls(
    config: ClientConfig,
    proxy: &Proxy,
    stall: Duration,
) -> Result<Client, RouteError> {
    let client = Client::builder()
        .tls_backend_preconfigured(config)
        .redirect(Policy::limited(MAX_REDIRECTS))
        .referer(false)
        .connect_timeout(CONNECT_LIMIT)
        .read_timeout(stall);
    let client = match proxy {
        Proxy::Environment => client,
        Proxy::Direct => client.no_proxy(),
        Proxy::At(url) => {
            let url = parse(url).ok_or(RouteError::Proxy)?;
            let proxy = reqwest::Proxy::all(url).map_err(|_| RouteError::Proxy)?;
            client.proxy(proxy.no_proxy(NoProxy::from_string(LINK_LOCAL)))
        }
    };
    client.build().map_err(RouteError::Client)
}

/// Parses an HTTP or HTTPS URL. Returns `None` for anything else.
pub fn parse(url: &str) -> Option<Url> {
    let url = Url::parse(url).ok()?;
    (["http", "https"].contains(&url.scheme()) && url.has_host()).then_some(url)
}

/// Formats a URL for messages, without the credentials and the query, which may contain a password or a token.
pub fn shown(url: &Url) -> String {
    let port = url.port().map(|it| format!(":{it}")).unwrap_or_default();
    format!("{}://{}{port}{}", url.scheme(), url.host_str().unwrap_or_default(), url.path())
}

/// Removes the URL from an error, so that it can be the source of another error.
pub fn failure(error: reqwest::Error) -> io::Error {
    io::Error::other(error.without_url())
}

/// Loads the CAs of the system. An empty result is not an error, because the server may not need them.
pub(crate) fn of_system() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Certificates that cannot be read or parsed are skipped, and so are not trusted.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Adds the certificates in `pem` to `roots`. Fails unless there is at least one.
pub(crate) fn given(mut roots: RootCertStore, pem: &str) -> Result<RootCertStore, RouteError> {
    let before = roots.len();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|_| RouteError::CaBundle)?;
        roots.add(certificate).map_err(|_| RouteError::CaBundle)?;
    }
    if roots.len() == before { Err(RouteError::CaBundle) } else { Ok(roots) }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]
mod tests {
    use super::*;
    use crate::tls::backend;

    #[tokio::test]
    async fn trusts_only_given_cas() {
        use rustls::pki_types::PrivateKeyDer;
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(backend()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                // A client that does not trust the certificate aborts the handshake.
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let _ = stream.read(&mut [0; 4096]).await;
                let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\nconnection: close\r\n\r\nx";
                let _ = stream.write_all(answer).await;
                let _ = stream.shutdown().await;
            }
        });
        for tls in backends() {
            let get = async |ca_bundle: Option<String>| {
                let route = Route { proxy: Proxy::Direct, ca_bundle };
                let client = client(tls.clone(), &route, CONNECT_LIMIT).unwrap();
                client.get(&url).send().await?.text().await
            };
            assert_eq!(get(Some(made.cert.pem())).await.unwrap(), "x");
            let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
            get(Some(other.cert.pem())).await.unwrap_err();
            get(None).await.unwrap_err();
            let other_ca = made.cert.pem();
            let service = |ca_bundle: &str| {
                service(tls.clone(), Some(ca_bundle), &Proxy::Direct, CONNECT_LIMIT)
            };
            let client = service(&other_ca).unwrap();
            assert_eq!(client.get(&url).send().await.unwrap().text().await.unwrap(), "x");
            assert!(matches!(service(""), Err(RouteError::CaBundle)));
        }
        server.abort();
    }

    fn backends() -> Vec<CryptoProvider> {
        vec![
            backend(),
            #[cfg(feature = "ring")]
            rustls::crypto::ring::default_provider(),
        ]
    }

    #[test]
    fn hides_secrets_in_url() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(parse(text).as_ref().map(shown).as_deref(), expected, "{text}");
        };
        check(
            "https://me:secret@a.example:8443/x/y?token=secret#z",
            Some("https://a.example:8443/x/y"),
        );
        check("http://[2001:db8::1]/x", Some("http://[2001:db8::1]/x"));
        check("file:///etc/shadow", None);
        check("/x", None);
    }

    #[test]
    fn hides_password_of_proxy() {
        let route = |proxy: &str, ca_bundle: Option<&str>| Route {
            proxy: Proxy::At(proxy.to_owned()),
            ca_bundle: ca_bundle.map(str::to_owned),
        };
        assert_eq!(
            format!("{:?}", route("http://me:secret@a", None)),
            "Route { proxy: At(…), .. }"
        );
        for wrong in ["me:secret", "ftp://me:secret@a", "secret"] {
            let failure = client(backend(), &route(wrong, None), CONNECT_LIMIT).unwrap_err();
            assert!(!format!("{failure:?} {failure}").contains("secret"));
        }
        client(backend(), &route("http://me:secret@a", None), CONNECT_LIMIT).unwrap();
        for pem in ["", "secret", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"]
        {
            let failure = client(backend(), &route("http://a", Some(pem)), CONNECT_LIMIT);
            assert!(matches!(failure, Err(RouteError::CaBundle)), "{pem}");
        }
    }
}
