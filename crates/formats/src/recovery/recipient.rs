//! Public keys to which a bundle or a snapshot is encrypted.

use std::fmt;
use std::str::FromStr;

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};

const BEGIN: Hrp = Hrp::parse_unchecked("age");

/// An age public key for X25519: `age1…`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recipient([u8; 32]);

/// Error from parsing a recipient.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// The text is not an age public key, or has a typing error.
    #[error("{0:?} is not an age public key (`age1…`, as `age-keygen` prints it)")]
    Malformed(String),
    /// The text is a private key.
    #[error("this is a private key: generate a new key pair, and use its public key (`age1…`)")]
    Secret,
}

impl Recipient {
    /// Returns the key in the encoding of RFC 7748.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    #[cfg(feature = "aws-lc-rs")]
    pub(super) fn of(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

/// Decodes a 32-byte key from Bech32 with the prefix `begin`, and verifies its checksum.
pub(super) fn decode(text: &str, begin: Hrp) -> Option<[u8; 32]> {
    let checked = CheckedHrpstring::new::<Bech32>(text).ok()?;
    let bytes: Vec<u8> = checked.byte_iter().collect();
    (checked.hrp() == begin).then(|| bytes.try_into().ok()).flatten()
}

impl FromStr for Recipient {
    type Err = RecipientError;

    fn from_str(text: &str) -> Result<Self, RecipientError> {
        if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
            return Err(RecipientError::Secret);
        }
        let malformed = || RecipientError::Malformed(text.to_owned());
        decode(text, BEGIN).map(Self).ok_or_else(malformed)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = bech32::encode::<Bech32>(BEGIN, &self.0).map_err(|_| fmt::Error)?;
        f.write_str(&text)
    }
}
