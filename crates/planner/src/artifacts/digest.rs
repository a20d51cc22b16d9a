//! A SHA-256 digest.

use std::fmt;
use std::str::FromStr;

use hex::FromHex;

/// SHA-256 of a file. Written as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Digest([u8; 32]);

/// Error from parsing a digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    /// The text does not have 64 characters. SHA-1 has 40 digits, and SHA-512 has 128.
    #[error("a SHA-256 has 64 hexadecimal digits, not {0} characters")]
    Length(usize),
    /// A character is not a hexadecimal digit.
    #[error("{0:?} is not a hexadecimal digit")]
    Sign(char),
}

impl Digest {
    /// Creates a digest from its bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw bytes, as messages to the agent carry them.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let length = text.chars().count();
        if length != 64 {
            return Err(DigestError::Length(length));
        }
        // The library would name only the first byte of a character that is not ASCII.
        if let Some(sign) = text.chars().find(|it| !it.is_ascii_hexdigit()) {
            return Err(DigestError::Sign(sign));
        }
        FromHex::from_hex(text).map(Self).map_err(|_| DigestError::Length(length))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn round_trips_digest(bytes: [u8; 32]) {
            let text = Digest(bytes).to_string();
            prop_assert_eq!(text.parse(), Ok(Digest(bytes)));
            prop_assert_eq!(text.to_uppercase().parse(), Ok(Digest(bytes)));
        }

        #[test]
        fn refuses_other_text(text in ".{0,80}") {
            let is_hex = text.chars().all(|it| it.is_ascii_hexdigit());
            prop_assert_eq!(text.parse::<Digest>().is_ok(), text.len() == 64 && is_hex);
        }
    }

    #[test]
    fn explains_invalid_digest() {
        let check = |text: &str, error| assert_eq!(text.parse::<Digest>(), Err(error));
        check("", DigestError::Length(0));
        check(&"a".repeat(40), DigestError::Length(40));
        check(&"ä".repeat(64), DigestError::Sign('ä'));
        check(&format!("{} ", "a".repeat(63)), DigestError::Sign(' '));
    }
}
