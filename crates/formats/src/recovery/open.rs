//! Identities: the private keys that open a recovery bundle, or reveal the file key of an encrypted snapshot.

use std::fmt;
use std::io::Read as _;
use std::str::FromStr;

use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use bech32::Hrp;

use super::header::{
    Header, KIND, Stanza, WRAPPING_NONCE, read_header, unarmor, unbase64, wrapping,
};
use super::recipient::decode;
use super::{Bundle, Decryptor, FileKey, Recipient};
use crate::text;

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

/// Error from deriving the file key of an age file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileKeyError {
    /// The identity is not an age private key, or has a typing error.
    #[error(
        "the identity is not an age private key (`AGE-SECRET-KEY-1…`, as `age-keygen` prints it)"
    )]
    Identity,
    /// No stanza opens with the identity. Damage inside the identity's own stanza has the same effect.
    #[error("the file is not encrypted to this identity")]
    OtherRecipients,
    /// All recipients are of other kinds than X25519.
    #[error(
        "the file is encrypted to a passphrase or to a key that is not of the form `age1…`: decrypt it with `age --decrypt` first"
    )]
    Unsupported,
    /// The header is malformed, or was modified.
    #[error("the age header of the file is damaged")]
    Damaged,
}

/// Returns the lines of an identity file that are neither empty nor comments.
fn key_lines(file: &str) -> Vec<String> {
    let file = text::decode(file);
    let lines = file.lines().map(str::trim);
    lines.filter(|it| !it.is_empty() && !it.starts_with('#')).map(str::to_owned).collect()
}

impl FromStr for Identity {
    type Err = OpenError;

    /// Parses a private key. Also accepts a whole `age-keygen` file, whose other lines are comments.
    fn from_str(text: &str) -> Result<Self, OpenError> {
        let line = key_lines(text).into_iter().next().ok_or(OpenError::Identity)?;
        decode(&line, BEGIN).and_then(Self::of).ok_or(OpenError::Identity)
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
        cipher.open(WRAPPING_NONCE, &stanza.body).ok()?.try_into().ok()
    }

    /// Decrypts the file key from the stanza that is addressed to this identity, if there is one.
    fn find_key(&self, header: &Header<'_>) -> Option<FileKey> {
        header.stanzas.iter().find_map(|it| self.unwrap(it))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity(…)")
    }
}

/// Returns the key of the age file with this header. The key decrypts only that file. `identities` is a private key, or the text of an
/// identity file with one or more keys.
///
/// # Errors
/// The text has no private key, no key is a recipient of the file, or the header is damaged.
pub fn file_key(header: &[u8], identities: &str) -> Result<FileKey, FileKeyError> {
    let identities: Vec<Identity> =
        key_lines(identities).into_iter().filter_map(|it| it.parse().ok()).collect();
    if identities.is_empty() {
        return Err(FileKeyError::Identity);
    }
    let header = Header::parse(header).ok_or(FileKeyError::Damaged)?;
    if !header.stanzas.iter().any(|it| it.words.first() == Some(&KIND)) {
        return Err(FileKeyError::Unsupported);
    }
    let key = identities.iter().find_map(|it| it.find_key(&header));
    let key = key.ok_or(FileKeyError::OtherRecipients)?;
    header.verify(&key).map_err(|_| FileKeyError::Damaged)?;
    Ok(key)
}

/// Returns true if one of the private keys in `identities` belongs to one of the `recipients`.
pub fn opens_for_any(identities: &str, recipients: &[String]) -> bool {
    let mut identities =
        key_lines(identities).into_iter().filter_map(|it| it.parse::<Identity>().ok());
    identities.any(|it| recipients.contains(&it.recipient().to_string()))
}

/// Decrypts and parses a bundle.
///
/// # Errors
/// The bundle is malformed, is encrypted to other recipients, was modified, or has unexpected content.
pub fn open(text: &str, identity: &Identity) -> Result<Bundle, OpenError> {
    let bytes = unarmor(text).ok_or(OpenError::Malformed)?;
    let mut rest = bytes.as_slice();
    let header = read_header(&mut rest).map_err(|_| OpenError::Malformed)?;
    let key = identity.find_key(&Header::parse(&header).ok_or(OpenError::Malformed)?);
    let key = key.ok_or(OpenError::OtherRecipients)?;
    let mut plain = Vec::new();
    let read = Decryptor::new(rest, &header, &key).and_then(|mut it| it.read_to_end(&mut plain));
    read.map_err(|_| OpenError::Damaged)?;
    Bundle::parse(&plain).ok_or(OpenError::OtherContent)
}
