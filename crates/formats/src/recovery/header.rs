//! Header and armour of an age file, and the keys derived from its file key.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};

use super::FileKey;
use super::crypto::{aead, hkdf, hmac};

/// First line of the header.
pub(super) const VERSION: &str = "age-encryption.org/v1";
/// Prefix of each stanza.
pub(super) const STANZA: &str = "-> ";
/// Prefix of the line with the header's MAC.
pub(super) const END: &str = "---";
/// Stanza type for a [`super::Recipient`].
pub(super) const KIND: &str = "X25519";
const BEGIN_ARMOR: &str = "-----BEGIN AGE ENCRYPTED FILE-----";
const END_ARMOR: &str = "-----END AGE ENCRYPTED FILE-----";
/// Line length of a stanza body and of the armour.
pub(super) const COLUMNS: usize = 64;

/// Maximum plaintext size, which is one age chunk. A bundle has about 5 KiB.
pub(super) const MAX_PLAINTEXT_BYTES: usize = 64 << 10;
/// Nonce of a chunk that is both the first and the last.
const ONLY_CHUNK: [u8; aead::NONCE_LEN] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

/// Failure of a cryptographic operation. The library gives no reason.
#[derive(Debug)]
pub(super) struct Broken;

/// Derives 32 bytes from a secret with HKDF-SHA-256.
pub(super) fn derive(secret: &[u8], salt: &[u8], info: &[u8]) -> Result<[u8; 32], Broken> {
    let (mut derived, info) = ([0; 32], [info]);
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
    let expanded = secret.expand(&info, hkdf::HKDF_SHA256).map_err(|_| Broken)?;
    expanded.fill(&mut derived).map_err(|_| Broken)?;
    Ok(derived)
}

/// Returns the cipher that wraps a file key, derived from the X25519 shared secret and both public keys.
pub(super) fn wrapping(
    secret: &[u8],
    ours: &[u8; 32],
    theirs: &[u8; 32],
) -> Result<Cipher, Broken> {
    let salt = [&ours[..], theirs].concat();
    derive(secret, &salt, b"age-encryption.org/v1/X25519").and_then(|it| {
        // A zero nonce is safe, because each wrapping key is used once.
        Cipher::new(&it, [0; aead::NONCE_LEN])
    })
}

/// Returns the cipher for the payload that follows `nonce`.
pub(super) fn content(key: &FileKey, nonce: &[u8; 16]) -> Result<Cipher, Broken> {
    Cipher::new(&derive(key, nonce, b"payload")?, ONLY_CHUNK)
}

/// Returns the HMAC key that authenticates the header.
pub(super) fn header_mac_key(key: &FileKey) -> Result<hmac::Key, Broken> {
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &derive(key, &[], b"header")?))
}

/// A ChaCha20-Poly1305 key with the only nonce that it is used with.
pub(super) struct Cipher(aead::LessSafeKey, [u8; aead::NONCE_LEN]);

impl Cipher {
    fn new(key: &[u8; 32], nonce: [u8; aead::NONCE_LEN]) -> Result<Self, Broken> {
        let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key).map_err(|_| Broken)?;
        Ok(Self(aead::LessSafeKey::new(key), nonce))
    }

    pub(super) fn seal(self, content: &[u8]) -> Result<Vec<u8>, Broken> {
        let (nonce, mut sealed) = (aead::Nonce::assume_unique_for_key(self.1), content.to_vec());
        let done = self.0.seal_in_place_append_tag(nonce, aead::Aad::empty(), &mut sealed);
        done.map(|()| sealed).map_err(|_| Broken)
    }

    #[cfg(feature = "aws-lc-rs")]
    pub(super) fn open(self, sealed: &[u8]) -> Result<Vec<u8>, Broken> {
        let (nonce, mut content) = (aead::Nonce::assume_unique_for_key(self.1), sealed.to_vec());
        let opened = self.0.open_in_place(nonce, aead::Aad::empty(), &mut content);
        opened.map(|it| it.to_vec()).map_err(|_| Broken)
    }
}

pub(super) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD_NO_PAD.encode(bytes)
}

/// Encodes bytes in ASCII armour, whose short lines are safe to copy and to send by mail.
pub(super) fn armor(bytes: &[u8]) -> String {
    let mut text = format!("{BEGIN_ARMOR}\n");
    for (at, sign) in BASE64_STANDARD.encode(bytes).chars().enumerate() {
        if at != 0 && at.is_multiple_of(COLUMNS) {
            text.push('\n');
        }
        text.push(sign);
    }
    text + "\n" + END_ARMOR + "\n"
}

/// Decodes ASCII armour. Returns `None` if the text is not valid armour.
#[cfg(feature = "aws-lc-rs")]
pub(super) fn unarmor(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_start_matches('\u{feff}');
    let inner = text.trim().strip_prefix(BEGIN_ARMOR)?.strip_suffix(END_ARMOR)?;
    let signs: String = inner.split_whitespace().collect();
    BASE64_STANDARD.decode(signs).ok()
}

/// Decodes unpadded Base64, as age writes it. Returns `None` for any other text.
#[cfg(feature = "aws-lc-rs")]
pub(super) fn unbase64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}
