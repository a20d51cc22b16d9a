//! The cryptography library of the binary. It is always named: with both in one build rustls has no default.

use rustls::crypto::CryptoProvider;

/// The one that the features select.
pub(crate) fn backend() -> CryptoProvider {
    #[cfg(feature = "aws-lc-rs")]
    return rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(not(feature = "aws-lc-rs"))]
    return rustls::crypto::ring::default_provider();
}
