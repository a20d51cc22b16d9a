//! Decryption of a recovery bundle with the private key of one of its recipients.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::hmac;
use bech32::Hrp;

use super::header::{
    COLUMNS, END, KIND, STANZA, VERSION, content, header_mac_key, unarmor, unbase64, wrapping,
};
use super::recipient::decode;
use super::{Bundle, FileKey, Recipient};

const BEGIN: Hrp = Hrp::parse_unchecked("age-secret-key-");

/// An age private key: `AGE-SECRET-KEY-1…`.
pub struct Identity {
    key: PrivateKey,
    public: [u8; 32],
}

/// Error from opening a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The identity is not an age private key, or has a typing error.
    #[error(
        "the identity is not an age private key (`AGE-SECRET-KEY-1…`, as `age-keygen` prints it)"
    )]
    Identity,
    /// The text is not an armoured age file, or is truncated.
    #[error(
        "the text is not a recovery bundle: expected everything from `-----BEGIN AGE ENCRYPTED FILE-----` to the matching END line"
    )]
    Malformed,
    /// The bundle is encrypted to other recipients only.
    #[error("the bundle is not encrypted to this identity")]
    OtherRecipients,
    /// The bundle is encrypted to this identity, but was modified afterwards.
    #[error("the bundle is damaged")]
    Damaged,
    /// The age file does not contain a recovery bundle of this version.
    #[error("the decrypted content is not a recovery bundle that this version can read")]
    OtherContent,
}

impl FromStr for Identity {
    type Err = OpenError;

    /// Parses a private key. Also accepts a whole `age-keygen` file, whose other lines are comments.
    fn from_str(text: &str) -> Result<Self, OpenError> {
        let text = text.trim_start_matches('\u{feff}');
        let mut lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
        let line = lines.find(|it| !it.starts_with('#')).ok_or(OpenError::Identity)?;
        decode(line, BEGIN).and_then(Self::of).ok_or(OpenError::Identity)
    }
}

impl Identity {
    /// Creates an identity from an X25519 private key. Returns `None` if the key is invalid.
    pub fn of(secret: [u8; 32]) -> Option<Self> {
        let key = PrivateKey::from_private_key(&X25519, &secret).ok()?;
        let public = key.compute_public_key().ok()?.as_ref().try_into().ok()?;
        Some(Self { key, public })
    }

    /// Returns the public key of this identity.
    pub fn recipient(&self) -> Recipient {
        Recipient::of(self.public)
    }

    /// Returns the X25519 shared secret with the public key `other`, or `None` if that key is invalid.
    pub fn agree(&self, other: &[u8; 32]) -> Option<Vec<u8>> {
        let other = UnparsedPublicKey::new(&X25519, other);
        agree(&self.key, other, (), |it| Ok(it.to_vec())).ok()
    }

    /// Decrypts the file key, if the stanza is addressed to this identity.
    fn unwrap(&self, stanza: &Stanza<'_>) -> Option<FileKey> {
        let [KIND, public] = stanza.words[..] else { return None };
        let public: [u8; 32] = unbase64(public)?.try_into().ok()?;
        let cipher = wrapping(&self.agree(&public)?, &public, &self.public).ok()?;
        cipher.open(&unbase64(&stanza.body)?).ok()?.try_into().ok()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity(…)")
    }
}

/// The header entry for one recipient, of any key type.
struct Stanza<'a> {
    words: Vec<&'a str>,
    body: String,
}

/// Decrypts and parses a bundle.
///
/// # Errors
/// The bundle is malformed, is encrypted to other recipients, was modified, or has unexpected content.
pub fn open(text: &str, identity: &Identity) -> Result<Bundle, OpenError> {
    let bytes = unarmor(text).ok_or(OpenError::Malformed)?;
    let (stanzas, header, code, rest) = split(&bytes).ok_or(OpenError::Malformed)?;
    let key = stanzas.iter().find_map(|it| identity.unwrap(it));
    let key = key.ok_or(OpenError::OtherRecipients)?;
    let header_mac_key = header_mac_key(&key).map_err(|_| OpenError::Damaged)?;
    hmac::verify(&header_mac_key, header, &code).map_err(|_| OpenError::Damaged)?;
    let (nonce, sealed) = rest.split_first_chunk().ok_or(OpenError::Damaged)?;
    let plain = content(&key, nonce).and_then(|it| it.open(sealed));
    let plain = plain.map_err(|_| OpenError::Damaged)?;
    Bundle::parse(&plain).ok_or(OpenError::OtherContent)
}

/// The parts of an age file: the stanzas, the header bytes that the MAC covers, the MAC, and the payload.
type Split<'a> = (Vec<Stanza<'a>>, &'a [u8], Vec<u8>, &'a [u8]);

fn split(bytes: &[u8]) -> Option<Split<'_>> {
    let mut at = 0;
    let mut line = || {
        let rest = bytes.get(at..)?;
        let end = rest.iter().position(|it| *it == b'\n')?;
        let begin = at;
        at += end + 1;
        Some((begin, at, std::str::from_utf8(&rest[..end]).ok()?))
    };
    if line()?.2 != VERSION {
        return None;
    }
    let mut stanzas = Vec::new();
    loop {
        let (begin, after, text) = line()?;
        if let Some(code) = text.strip_prefix(END) {
            let header = bytes.get(..begin + END.len())?;
            return Some((
                stanzas,
                header,
                unbase64(code.strip_prefix(' ')?)?,
                bytes.get(after..)?,
            ));
        }
        let words = text.strip_prefix(STANZA)?.split(' ').collect();
        let mut body = String::new();
        loop {
            let (_, _, text) = line()?;
            body.push_str(text);
            // The body ends with the first short line, which may be empty.
            if text.len() < COLUMNS {
                break;
            }
        }
        stanzas.push(Stanza { words, body });
    }
}
