//! The TLS configuration of a fake member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

use crate::tls::backend;

/// Builds a member's TLS configuration from PEM: the trusted CAs, its certificate and its key. Returns `None` if they cannot be parsed
/// or the key does not match.
///
/// Results are cached, because each observation of a fleet opens a connection to every process.
pub fn identity(ca: &[u8], chain: &[u8], key: &[u8]) -> Option<Arc<ServerConfig>> {
    static KNOWN: Mutex<BTreeMap<[Vec<u8>; 3], Arc<ServerConfig>>> = Mutex::new(BTreeMap::new());
    let texts = [ca, chain, key].map(<[u8]>::to_vec);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(config) = known.get(&texts) {
        return Some(Arc::clone(config));
    }
    let config = read_identity(ca, chain, key)?;
    known.insert(texts, Arc::clone(&config));
    Some(config)
}

fn read_identity(ca: &[u8], chain: &[u8], key: &[u8]) -> Option<Arc<ServerConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca).flatten());
    let provider = Arc::new(backend());
    let clients =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()
            .ok()?;
    let chain = vec![CertificateDer::from_pem_slice(chain).ok()?];
    let key = PrivateKeyDer::from_pem_slice(key).ok()?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)
        .ok()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Some(Arc::new(config))
}
