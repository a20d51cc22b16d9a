//! Client for the discovery document of an OpenID Connect issuer.

use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use reqwest::Client;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use serde::Deserialize;
use tokio::time::timeout;

use crate::fetch::{FetchError, get_once};
use crate::http::{self, Proxy, RouteError};
use crate::tls::backend;

/// Every plan waits this long for an issuer that does not answer.
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
struct Document {
    issuer: String,
}

/// Fetches the discovery document at `url`, once and without a proxy, and returns its field `issuer`.
///
/// `ca_bundle` has the only CAs to trust, in PEM. Without it, the CAs of the system are trusted.
///
/// # Errors
/// The server is unreachable or untrusted, or its answer is not a discovery document.
#[boxed]
pub async fn issuer(url: &str, ca_bundle: Option<&str>) -> Result<String, FetchError> {
    let url = http::parse(url).ok_or(FetchError::Url)?;
    let shown = http::shown(&url);
    let client =
        client(ca_bundle).map_err(|source| FetchError::Route { url: shown.clone(), source })?;
    let failed = |source| FetchError::Unreachable { url: shown.clone(), source };
    let content = timeout(TIMEOUT, get_once(&client, url, MAX_BYTES)).await;
    let content = content.map_err(|it| failed(it.into()))??;
    let content = content.ok_or_else(|| FetchError::NoText { url: shown.clone() })?;
    let document: Document = serde_json::from_slice(&content).map_err(|it| failed(it.into()))?;
    Ok(document.issuer)
}

fn client(ca_bundle: Option<&str>) -> Result<Client, RouteError> {
    let tls = backend();
    let pem = ca_bundle.unwrap_or_default().as_bytes();
    let verifier = Verifier {
        roots: match ca_bundle {
            Some(pem) => http::given(RootCertStore::empty(), pem)?,
            None => http::of_system(),
        },
        bundle: CertificateDer::pem_slice_iter(pem).flatten().collect(),
        algorithms: tls.signature_verification_algorithms,
    };
    let config = ClientConfig::builder_with_provider(Arc::new(tls))
        .with_safe_default_protocol_versions()
        .map_err(RouteError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    http::with_tls(config, &Proxy::Direct, TIMEOUT)
}

/// Certificate verifier that also accepts a server certificate that is itself in the CA bundle, as an API server does.
///
/// The default verifier refuses such a certificate if it is marked as a CA, which is what `openssl req -x509` creates.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    bundle: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if !self.bundle.iter().any(|it| it[..] == end_entity[..]) {
            let (roots, all) = (&self.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        }
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::*;

    const DOCUMENT: &str = r#"{"issuer": "https://a.test/", "jwks_uri": "https://a.test/keys"}"#;

    fn ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// Serves `body` to one client that trusts `trusted`, and returns the issuer that the client found.
    async fn ask(
        (certificate, key): (&CertificateDer<'static>, &KeyPair),
        trusted: Option<&str>,
        body: &'static str,
    ) -> Option<String> {
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(backend()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await?;
            let mut stream =
                tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
            let _ = stream.read(&mut [0; 4096]).await?;
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            stream.write_all((head + body).as_bytes()).await?;
            stream.shutdown().await
        });
        issuer(&url, trusted).await.ok()
    }

    #[tokio::test]
    async fn reads_issuer_from_trusted_server_only() {
        let expected = Some("https://a.test/".to_owned());
        let (own, other) = (ca("127.0.0.1"), ca("other.test"));
        let key = KeyPair::generate().unwrap();
        let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &other).unwrap();
        let signed = (leaf.der(), &key);
        assert_eq!(ask(signed, Some(&other.pem()), DOCUMENT).await, expected);
        assert_eq!(ask(signed, Some(&other.pem()), "<html>").await, None);
        assert_eq!(ask(signed, Some(&own.pem()), DOCUMENT).await, None);
        assert_eq!(ask(signed, None, DOCUMENT).await, None);
        // A self-signed CA certificate as the server certificate, with the right name and with another one.
        assert_eq!(ask((own.der(), own.key()), Some(&own.pem()), DOCUMENT).await, expected);
        assert_eq!(ask((other.der(), other.key()), Some(&other.pem()), DOCUMENT).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_on_silent_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, began) = (format!("https://{}/", listener.local_addr().unwrap()), Instant::now());
        issuer(&url, None).await.unwrap_err();
        assert!(began.elapsed() < Duration::from_secs(4));
    }
}
