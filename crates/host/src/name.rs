//! The validated name of a host, for use in messages and logs.

use std::fmt;
use std::str::FromStr;

/// The name of a host as the user wrote it, safe to print and to log. A label, never part of a path or a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(String);

/// The reason why a string is not a valid host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostNameError {
    /// The name is empty.
    #[error("a host name must not be empty")]
    Empty,
    /// The name is longer than a DNS name can be.
    #[error("a host name must have at most {MAX_BYTES} characters")]
    TooLong,
    /// The name contains a forbidden character, such as a space, a quote, a line break or a non-ASCII letter.
    #[error("{0:?} is not allowed in a host name: use letters, digits, `.`, `-`, `_` and `:`")]
    Sign(char),
}

/// The maximum length of a DNS name in text form.
const MAX_BYTES: usize = 253;

impl HostName {
    /// Returns the name as the user wrote it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostName {
    type Err = HostNameError;

    /// Accepts DNS names, IP addresses, and map keys made of the same characters.
    fn from_str(text: &str) -> Result<Self, HostNameError> {
        let is_fine = |it: char| it.is_ascii_alphanumeric() || ".-_:".contains(it);
        match text.chars().find(|it| !is_fine(*it)) {
            _ if text.is_empty() => Err(HostNameError::Empty),
            Some(sign) => Err(HostNameError::Sign(sign)),
            None if MAX_BYTES < text.len() => Err(HostNameError::TooLong),
            None => Ok(Self(text.to_owned())),
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_safe_name() {
        let check = |text: &str, expected: Result<&str, HostNameError>| {
            let name: Result<HostName, _> = text.parse();
            assert_eq!(name.as_ref().map(HostName::as_str).map_err(|it| *it), expected, "{text}");
        };
        check("a", Ok("a"));
        check("node-1.example.com", Ok("node-1.example.com"));
        check("2001:db8::1", Ok("2001:db8::1"));
        check("", Err(HostNameError::Empty));
        check("a b", Err(HostNameError::Sign(' ')));
        check("a\n", Err(HostNameError::Sign('\n')));
        check("a`id`", Err(HostNameError::Sign('`')));
        check("bücher", Err(HostNameError::Sign('ü')));
        check(&"a".repeat(253), Ok(&"a".repeat(253)));
        check(&"a".repeat(254), Err(HostNameError::TooLong));
    }
}
