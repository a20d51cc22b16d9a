//! DNS names, normalised for comparison: in lower case and without a trailing dot.

use std::fmt;
use std::str::FromStr;

/// A name with at least one label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

/// Error from parsing a DNS name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty, or has an empty label.
    #[error("a label is empty")]
    Empty,
    /// A label is not ASCII. Internationalised names must be written in Punycode.
    #[error("{0:?} contains non-ASCII characters: write it in Punycode, which begins with `xn--`")]
    NonAscii(String),
    /// A label has a character that is not allowed in host and service names.
    #[error("{0:?} contains characters other than letters, digits, `-` and `_`")]
    InvalidCharacter(String),
    /// A label exceeds 63 characters (RFC 1035, section 2.3.4).
    #[error("{0:?} is longer than 63 characters")]
    LongLabel(String),
    /// The name exceeds 253 characters, which take 255 bytes on the wire (RFC 1035, section 2.3.4).
    #[error("the name has {0} characters, but the maximum is 253")]
    Long(usize),
}

/// Maximum length of a name, in characters.
const MAX_NAME_LENGTH: usize = 253;
/// Maximum length of a label, in characters.
const MAX_LABEL_LENGTH: usize = 63;

impl Name {
    /// Returns the fully qualified name for `relative` in `zone`. `@` means the zone apex.
    ///
    /// # Errors
    /// `relative` is not a valid name, or is too long together with the zone.
    pub fn within(relative: &str, zone: &Self) -> Result<Self, NameError> {
        if relative == "@" {
            return Ok(zone.clone());
        }
        let relative: Self = relative.parse()?;
        format!("{relative}.{zone}").parse()
    }

    /// Normalises a name that a server sent, without validating it. Such a name is never sent back as desired state.
    pub fn received(text: &str) -> Self {
        Self(text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase())
    }

    /// Returns the labels from left to right.
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        self.0.split('.')
    }

    /// Returns the part of the name before the zone, `@` for the zone apex, or `None` if the name is not in the zone.
    pub fn relative_to(&self, zone: &Self) -> Option<&str> {
        match self.0.strip_suffix(zone.0.as_str())? {
            "" => Some("@"),
            before => before.strip_suffix('.'),
        }
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let text = text.strip_suffix('.').unwrap_or(text);
        text.split('.').enumerate().try_for_each(|(at, label)| check(label, at == 0))?;
        if MAX_NAME_LENGTH < text.len() {
            return Err(NameError::Long(text.len()));
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

fn check(label: &str, is_first: bool) -> Result<(), NameError> {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || it == b'-' || it == b'_';
    match label {
        "" => Err(NameError::Empty),
        // A wildcard is a whole label, the leftmost one (RFC 4592, section 2.1.1).
        "*" if is_first => Ok(()),
        it if !it.is_ascii() => Err(NameError::NonAscii(it.to_owned())),
        it if !it.bytes().all(is_fine) => Err(NameError::InvalidCharacter(it.to_owned())),
        it if MAX_LABEL_LENGTH < it.len() => Err(NameError::LongLabel(it.to_owned())),
        _ => Ok(()),
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn compares_names_without_case() {
        let check = |text: &str, wanted: &str| {
            assert_eq!(text.parse::<Name>().unwrap().to_string(), wanted);
        };
        check("Example.TEST.", "example.test");
        check("a", "a");
        check("*.apps.example.test", "*.apps.example.test");
        check("_acme-challenge.x", "_acme-challenge.x");
        check("-a-.1.2", "-a-.1.2");
    }

    #[test]
    fn explains_invalid_name() {
        let check = |text: &str, wanted: &str| {
            let error = text.parse::<Name>().unwrap_err().to_string();
            assert!(error.contains(wanted), "{text:?}: {error}");
        };
        for text in ["", ".", "..", "a..b", ".a", "a.."] {
            check(text, "a label is empty");
        }
        for text in ["a b", "a/b", "a.*", "**", "@", "a.@", "a\\.b", "a\n", "\"", "10.0.0.1:53"] {
            check(text, "contains characters other than");
        }
        check("bücher.example", "`xn--`");
        check(&"a".repeat(64), "longer than 63");
        check(&format!("{}.", vec!["a"; 128].join(".")), "has 255 characters");
        assert!("a".repeat(63).parse::<Name>().is_ok());
        assert!(vec!["a"; 127].join(".").parse::<Name>().is_ok());
    }

    #[test]
    fn finds_name_in_zone() {
        let zone: Name = "example.test".parse().unwrap();
        let check = |relative: &str, whole: &str, again: &str| {
            let name = Name::within(relative, &zone).unwrap();
            assert_eq!(name.to_string(), whole);
            assert_eq!(name.relative_to(&zone), Some(again));
        };
        check("@", "example.test", "@");
        check("API.", "api.example.test", "api");
        check("a.b", "a.b.example.test", "a.b");
        let is_outside = |text: &str| text.parse::<Name>().unwrap().relative_to(&zone).is_none();
        assert!(
            is_outside("bexample.test") && is_outside("test") && is_outside("example.test.com")
        );
        let long = vec!["a"; 127].join(".");
        assert!(matches!(Name::within(&long, &zone), Err(NameError::Long(_))));
    }

    proptest! {
        #[test]
        fn equates_spellings(text in "[a-z0-9_-]{1,20}(\\.[a-z0-9_-]{1,20}){0,5}") {
            let name: Name = text.parse().unwrap();
            prop_assert_eq!(&text.to_ascii_uppercase().parse::<Name>().unwrap(), &name);
            prop_assert_eq!(&format!("{text}.").parse::<Name>().unwrap(), &name);
            prop_assert_eq!(&name.to_string().parse::<Name>().unwrap(), &name);
            prop_assert_eq!(&Name::received(&format!("{}.", text.to_ascii_uppercase())), &name);
        }

        #[test]
        fn survives_any_text(text in "\\PC{0,300}") {
            if let Ok(name) = text.parse::<Name>() {
                prop_assert!(name.to_string().len() <= MAX_NAME_LENGTH);
                prop_assert!(name.labels().all(|it| (1..=MAX_LABEL_LENGTH).contains(&it.len())));
            }
        }
    }
}
