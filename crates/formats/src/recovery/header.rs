//! Header and armour of an age file, and the keys derived from its file key.

use std::io::{self, Read};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};

use super::crypto::{aead, hkdf, hmac};
use super::{DecryptError, FileKey};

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

/// Plaintext size of every chunk of the payload, except the last one.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Size of the authentication tag that follows each chunk.
pub(super) const TAG_BYTES: usize = 16;
/// Maximum size of a header. A recipient takes about 100 bytes.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// A ChaCha20-Poly1305 nonce.
type Nonce = [u8; aead::NONCE_LEN];
/// Nonce for wrapping a file key. A zero nonce is safe, because each wrapping key is used once.
pub(super) const WRAPPING_NONCE: Nonce = [0; aead::NONCE_LEN];

/// Returns the nonce of the chunk with this index.
pub(super) fn chunk_nonce(index: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; aead::NONCE_LEN];
    nonce[3..11].copy_from_slice(&index.to_be_bytes());
    nonce[11] = u8::from(is_last);
    nonce
}

/// Returns true if a file that begins with these bytes is a binary age file.
pub fn is_encrypted(start: &[u8]) -> bool {
    start.starts_with(b"age-encryption.org/")
}

/// Returns true if a file that begins with these bytes is an age file in ASCII armour.
pub fn is_armored(start: &[u8]) -> bool {
    start.trim_ascii_start().starts_with(BEGIN_ARMOR.as_bytes())
}

/// Reads the header of a binary age file, and no byte after it. The header is not secret.
///
/// # Errors
/// The reader fails, or the header is incomplete, malformed or too large, which is reported as a [`DecryptError`].
pub fn read_header(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut header, mut line) = (Vec::new(), 0);
    while header.len() < MAX_HEADER_BYTES {
        if from.by_ref().take(1).read_to_end(&mut header)? == 0 {
            return Err(DecryptError::Truncated.into());
        }
        if header.ends_with(b"\n") {
            if header[line..].starts_with(END.as_bytes()) {
                break;
            }
            line = header.len();
        }
    }
    if Header::parse(&header).is_none() {
        return Err(DecryptError::Header.into());
    }
    Ok(header)
}

/// The header entry for one recipient, of any key type.
#[cfg_attr(not(feature = "aws-lc-rs"), allow(dead_code, reason = "only an identity reads it"))]
pub(super) struct Stanza<'a> {
    pub(super) words: Vec<&'a str>,
    pub(super) body: Vec<u8>,
}

/// A parsed header.
pub(super) struct Header<'a> {
    #[cfg(feature = "aws-lc-rs")]
    pub(super) stanzas: Vec<Stanza<'a>>,
    /// The part of the header that the MAC covers.
    covered: &'a str,
    mac: Vec<u8>,
}

impl<'a> Header<'a> {
    /// Parses a whole header. Returns `None` if it is malformed.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
        let (covered, mac) = text.rsplit_once(' ')?;
        let mut lines = covered.strip_suffix(END)?.strip_suffix('\n')?.split('\n');
        if lines.next()? != VERSION {
            return None;
        }
        let mut stanzas = Vec::new();
        while let Some(line) = lines.next() {
            let words = line.strip_prefix(STANZA)?.split(' ').collect();
            let mut body = Vec::new();
            loop {
                let line = lines.next()?;
                body.extend(unbase64(line)?);
                // The body ends with the first short line, which may be empty.
                if line.len() < COLUMNS {
                    break;
                }
            }
            stanzas.push(Stanza { words, body });
        }
        if stanzas.is_empty() {
            return None;
        }
        Some(Self {
            #[cfg(feature = "aws-lc-rs")]
            stanzas,
            covered,
            mac: unbase64(mac)?,
        })
    }

    /// Verifies that the header is unchanged and belongs to this file key.
    pub(super) fn verify(&self, key: &FileKey) -> Result<(), Broken> {
        hmac::verify(&header_mac_key(key)?, self.covered.as_bytes(), &self.mac).map_err(|_| Broken)
    }
}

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
    Cipher::new(&derive(secret, &salt, b"age-encryption.org/v1/X25519")?)
}

/// Returns the cipher for the payload that follows `nonce`.
pub(super) fn content(key: &FileKey, nonce: &[u8; 16]) -> Result<Cipher, Broken> {
    Cipher::new(&derive(key, nonce, b"payload")?)
}

/// Returns the HMAC key that authenticates the header.
pub(super) fn header_mac_key(key: &FileKey) -> Result<hmac::Key, Broken> {
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &derive(key, &[], b"header")?))
}

/// A ChaCha20-Poly1305 key.
pub(super) struct Cipher(aead::LessSafeKey);

impl Cipher {
    fn new(key: &[u8; 32]) -> Result<Self, Broken> {
        let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key).map_err(|_| Broken)?;
        Ok(Self(aead::LessSafeKey::new(key)))
    }

    /// Encrypts `content` in place, and appends the tag. The caller never repeats a nonce.
    pub(super) fn seal(&self, nonce: Nonce, content: &mut Vec<u8>) -> Result<(), Broken> {
        let nonce = aead::Nonce::assume_unique_for_key(nonce);
        self.0.seal_in_place_append_tag(nonce, aead::Aad::empty(), content).map_err(|_| Broken)
    }

    /// Decrypts and authenticates `sealed`.
    pub(super) fn open(&self, nonce: Nonce, sealed: &[u8]) -> Result<Vec<u8>, Broken> {
        let (nonce, mut content) = (aead::Nonce::assume_unique_for_key(nonce), sealed.to_vec());
        let opened = self.0.open_in_place(nonce, aead::Aad::empty(), &mut content);
        let length = opened.map_err(|_| Broken)?.len();
        content.truncate(length);
        Ok(content)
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
    let text = crate::text::decode(text);
    let inner = text.trim().strip_prefix(BEGIN_ARMOR)?.strip_suffix(END_ARMOR)?;
    let signs: String = inner.split_whitespace().collect();
    BASE64_STANDARD.decode(signs).ok()
}

/// Decodes unpadded Base64, as age writes it. Returns `None` for any other text.
pub(super) fn unbase64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}
