//! Mutual TLS between the client and the plugin, each with a freshly generated certificate.
//!
//! The client's certificate is self-signed, uses P-521 and has `CA:true`. The rustls verifier rejects such a certificate as an end
//! entity, and ring does not support P-521. Other implementations therefore make client certificates optional, which lets every local
//! process call the plugin. This module instead requires the exact bytes of the announced certificate, and uses aws-lc-rs for
//! cryptography.

use std::sync::Arc;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use time::{Duration, OffsetDateTime};
use tokio_rustls::TlsAcceptor;

/// The server name that go-plugin expects.
const NAME: &str = "localhost";
/// The certificate's lifetime, the same as in go-plugin. It is long so that a clock correction cannot break a run.
const LIFETIME: Duration = Duration::days(30 * 365);
/// The margin by which the certificate is backdated, to tolerate a clock that is set back slightly.
const BACKDATED: Duration = Duration::days(1);

/// The server's TLS acceptor and certificate.
pub(super) struct Tls {
    pub(super) acceptor: TlsAcceptor,
    /// The server certificate for the handshake line. The client trusts only this certificate.
    pub(super) certificate: CertificateDer<'static>,
}

/// An error from setting up TLS.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error("cannot create a server certificate")]
    Certificate(#[source] rcgen::Error),
    #[error("cannot set up TLS")]
    Configuration(#[source] rustls::Error),
}

/// Generates a server key and certificate, and configures TLS to accept only the owner of the certificate `client`.
pub(super) fn only_for(client: CertificateDer<'static>) -> Result<Tls, TlsError> {
    let (certificate, key) = identity().map_err(TlsError::Certificate)?;
    // Choose the crypto provider explicitly: if the build contains two, asking for the default panics.
    let crypto = Arc::new(aws_lc_rs::default_provider());
    let config = configure(&crypto, client, certificate.clone(), key);
    let config = config.map_err(TlsError::Configuration)?;
    Ok(Tls { acceptor: TlsAcceptor::from(Arc::new(config)), certificate })
}

fn configure(
    crypto: &Arc<CryptoProvider>,
    client: CertificateDer<'static>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let algorithms = crypto.signature_verification_algorithms;
    let mut config = ServerConfig::builder_with_provider(Arc::clone(crypto))
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .with_client_cert_verifier(Arc::new(Pinned { client, algorithms }))
        .with_single_cert(vec![certificate], key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    // A client connects once, so there is nothing to resume.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn identity() -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::new([NAME.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, NAME);
    params.not_before = now - BACKDATED;
    params.not_after = now + LIFETIME;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let certificate = params.self_signed(&key)?.der().clone();
    Ok((certificate, PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
}

/// A verifier that accepts exactly one certificate, compared byte for byte. The crypto provider's signature checks prove that the peer
/// owns the key.
#[derive(Debug)]
struct Pinned {
    client: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if *end_entity != self.client {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
