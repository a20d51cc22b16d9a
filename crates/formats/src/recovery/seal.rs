//! Encryption of a file key to its recipients, and of a recovery bundle.

use std::io::Write as _;

use super::crypto::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use super::crypto::hmac;
use super::crypto::rand::{SecureRandom as _, SystemRandom};
use super::header::{
    Broken, COLUMNS, END, KIND, STANZA, VERSION, WRAPPING_NONCE, armor, base64, header_mac_key,
    wrapping,
};
use super::{Encryptor, FileKey, Recipient};

/// Maximum plaintext size of a bundle, which older versions read as a single chunk. A bundle has about 5 KiB.
const MAX_PLAINTEXT_BYTES: usize = super::header::CHUNK_BYTES;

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

    /// Performs an X25519 key agreement with a recipient, using an ephemeral key that is then discarded.
    fn generate(to: &Recipient) -> Result<Self, Broken> {
        let own =
            EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(|_| Broken)?;
        let public = own.compute_public_key().map_err(|_| Broken)?;
        let public: [u8; 32] = public.as_ref().try_into().map_err(|_| Broken)?;
        let theirs = UnparsedPublicKey::new(&X25519, to.bytes());
        let share = |secret: &[u8]| Self::new(to.clone(), public, secret);
        #[cfg(feature = "aws-lc-rs")]
        {
            agree_ephemeral(own, theirs, Broken, |it| Ok(share(it)))
        }
        #[cfg(not(feature = "aws-lc-rs"))]
        {
            agree_ephemeral(own, &theirs, share).map_err(|_| Broken)
        }
    }
}

/// Returns the random values of a new age file: its key, its nonce, and a share for each recipient.
pub(super) fn generate(to: &[Recipient]) -> Result<(FileKey, [u8; 16], Vec<Share>), Broken> {
    let random = || {
        let mut bytes = [0_u8; 16];
        SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(|_| Broken)
    };
    let shares = to.iter().map(Share::generate).collect::<Result<Vec<_>, _>>()?;
    Ok((random()?, random()?, shares))
}

/// Encrypts `plain` as an armoured age file, with new random keys.
///
/// # Errors
/// There is no recipient, the plaintext is too large, or the cipher fails.
pub fn seal_to(plain: &[u8], recipients: &[Recipient]) -> Result<String, SealError> {
    let (key, nonce, shares) = generate(recipients).map_err(|Broken| SealError::Cipher)?;
    seal(plain, &key, &nonce, &shares)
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
    let sealed = Encryptor::with_keys(Vec::new(), key, nonce, shares).and_then(|mut it| {
        it.write_all(plain)?;
        it.finish()
    });
    sealed.map(|it| armor(&it)).map_err(|_| SealError::Cipher)
}

/// Returns the header that gives `key` to the recipients of `shares`.
pub(super) fn print_header(key: &FileKey, shares: &[Share]) -> Result<String, Broken> {
    let mut header = format!("{VERSION}\n");
    for Share { to, public, secret } in shares {
        let mut body = key.to_vec();
        wrapping(secret, public, to.bytes())?.seal(WRAPPING_NONCE, &mut body)?;
        let body = base64(&body);
        // The 32-byte body fits on one line.
        debug_assert!(body.len() < COLUMNS);
        header = header + STANZA + KIND + " " + &base64(public) + "\n" + &body + "\n";
    }
    header.push_str(END);
    let code = hmac::sign(&header_mac_key(key)?, header.as_bytes());
    Ok(header + " " + &base64(code.as_ref()) + "\n")
}
