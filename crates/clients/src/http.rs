//! HTTP and HTTPS to servers of others, with a TLS back end that is given and never the default of the process.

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

/// A release on GitHub takes one.
const MOST_REDIRECTS: usize = 5;
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Clouds give each machine its role at such an address (RFC 3927), which no proxy reaches.
const LINK_LOCAL: &str = "169.254.0.0/16";

/// The way to servers, and the CAs to trust there.
#[derive(Clone, PartialEq, Eq)]
pub struct Route {
    /// Who stands between.
    pub proxy: Proxy,
    /// PEM of the only CAs that are trusted. Absent: those of the system.
    pub ca_bundle: Option<String>,
}

/// Who stands between.
#[derive(Clone, PartialEq, Eq)]
pub enum Proxy {
    /// None.
    Direct,
    /// As HTTPS_PROXY, HTTP_PROXY and NO_PROXY specify.
    Environment,
    /// One at a URL, which may hold a password.
    At(String),
}

/// Why there is no way.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    /// Its text is not reported: it may hold a password.
    #[error("the proxy is not an http or https URL")]
    Proxy,
    /// Text that holds something else, or nothing.
    #[error("the CA certificates are not PEM")]
    CaBundle,
    /// The back end lacks what TLS needs.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// Whatever else a client needs.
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

/// A client that gives up when nothing comes for as long as `stall`.
///
/// # Errors
/// The route makes no sense. No server is asked yet.
pub fn client(tls: CryptoProvider, route: &Route, stall: Duration) -> Result<Client, RouteError> {
    let roots = match &route.ca_bundle {
        Some(only) => given(RootCertStore::empty(), only)?,
        None => of_system(),
    };
    build(tls, roots, &route.proxy, stall)
}

/// The same for a service that may have CAs of its own in addition to those of the system.
///
/// # Errors
/// They are no certificates, or the proxy is not a URL.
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
        .redirect(Policy::limited(MOST_REDIRECTS))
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

/// A URL of HTTP.
pub fn parse(url: &str) -> Option<Url> {
    let url = Url::parse(url).ok()?;
    (["http", "https"].contains(&url.scheme()) && url.has_host()).then_some(url)
}

/// For people: without what may be a password or a token.
pub fn shown(url: &Url) -> String {
    let port = url.port().map(|it| format!(":{it}")).unwrap_or_default();
    format!("{}://{}{port}{}", url.scheme(), url.host_str().unwrap_or_default(), url.path())
}

/// An error without its URL, as the source of another.
pub fn failure(error: reqwest::Error) -> io::Error {
    io::Error::other(error.without_url())
}

/// None of the system at all is no error here: the server may need none.
pub(crate) fn of_system() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // One that cannot be read or used is one that no server is trusted by.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// With these, one at least.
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
                // A client that does not trust goes away.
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
