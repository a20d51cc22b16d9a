//! Selection of the cryptography library for TLS. It is always passed explicitly, because rustls has no default when a build contains
//! both libraries.

use rustls::crypto::CryptoProvider;

/// Returns the cryptography library that the crate features select.
pub(crate) fn backend() -> CryptoProvider {
    #[cfg(feature = "aws-lc-rs")]
    return rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(not(feature = "aws-lc-rs"))]
    return rustls::crypto::ring::default_provider();
}
