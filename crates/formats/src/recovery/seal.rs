//! Encryption of a recovery bundle, so that only its recipients can read it.

use super::crypto::hmac;
use super::header::{
    Broken, COLUMNS, END, KIND, MAX_PLAINTEXT_BYTES, STANZA, VERSION, armor, base64, content,
    header_mac_key, wrapping,
};
use super::{FileKey, Recipient};

/// The shared secret of a recipient and an ephemeral key, whose private part is discarded.
pub struct Share {
    to: Recipient,
    public: [u8; 32],
    secret: Vec<u8>,
}

/// Error from sealing a bundle.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// No recipient was given, so nobody could open the bundle.
    #[error("the bundle has no recipient")]
    NoRecipient,
    /// The plaintext does not fit into one age chunk.
    #[error("the content has {0} bytes, which exceeds the size limit of a bundle")]
    Large(usize),
    /// The cryptography library failed. It gives no reason.
    #[error("the encryption failed")]
    Cipher,
}

impl Share {
    /// Creates a share. `public` is the ephemeral public key, and `secret` is the X25519 shared secret of that key and the recipient.
    pub fn new(to: Recipient, public: [u8; 32], secret: &[u8]) -> Self {
        Self { to, public, secret: secret.to_vec() }
    }
}

/// Encrypts `plain` as an armoured age file for the recipients of `shares`. `key` and `nonce` must be random and never reused.
///
/// # Errors
/// There is no recipient, the plaintext is too large, or the cipher fails.
pub fn seal(
    plain: &[u8],
    key: &FileKey,
    nonce: &[u8; 16],
    shares: &[Share],
) -> Result<String, SealError> {
    if shares.is_empty() {
        return Err(SealError::NoRecipient);
    }
    if MAX_PLAINTEXT_BYTES < plain.len() {
        return Err(SealError::Large(plain.len()));
    }
    sealed(plain, key, nonce, shares).map_err(|Broken| SealError::Cipher)
}

fn sealed(
    plain: &[u8],
    key: &FileKey,
    nonce: &[u8; 16],
    shares: &[Share],
) -> Result<String, Broken> {
    let mut header = format!("{VERSION}\n");
    for Share { to, public, secret } in shares {
        let body = base64(&wrapping(secret, public, to.bytes())?.seal(key)?);
        // The 32-byte body fits on one line.
        debug_assert!(body.len() < COLUMNS);
        header = header + STANZA + KIND + " " + &base64(public) + "\n" + &body + "\n";
    }
    header.push_str(END);
    let code = hmac::sign(&header_mac_key(key)?, header.as_bytes());
    header = header + " " + &base64(code.as_ref()) + "\n";
    let content = content(key, nonce)?.seal(plain)?;
    Ok(armor(&[header.as_bytes(), nonce, &content].concat()))
}
