//! Identity of a record set.

use std::fmt;
use std::str::FromStr;

use super::data::UnsupportedType;
use super::{Name, NameError, Type};

/// The zone, name and type that identify a record set. Its text form, `zone/name/type` in lower case, is the ID of the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The zone that contains the record set.
    pub zone: Name,
    /// Fully qualified name, including the zone.
    pub name: Name,
    /// The type of its records.
    pub ty: Type,
}

/// Error from building or parsing a [`Key`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The zone is invalid.
    #[error("the zone is not a valid DNS name")]
    Zone(#[source] NameError),
    /// The name is invalid, or too long together with the zone.
    #[error("the record name is not a valid DNS name")]
    Name(#[source] NameError),
    /// The record type is not supported.
    #[error("the record type is not supported")]
    Type(#[source] UnsupportedType),
    /// A CNAME at the zone apex. A CNAME cannot coexist with other records, and the apex always has some (RFC 1034, section 3.6.2).
    #[error(
        "the zone apex cannot be a CNAME: it has SOA and NS records, and a CNAME cannot coexist with other records"
    )]
    AliasOfZone,
    /// The ID does not have three parts.
    #[error("{0:?} is not of the form `<zone>/<name>/<type>`")]
    Form(String),
}

impl Key {
    /// Creates the key of the record set `name` in `zone`.
    ///
    /// # Errors
    /// The zone, name or type is invalid, or the key would be a CNAME at the zone apex.
    pub fn new(zone: &str, name: &str, ty: &str) -> Result<Self, KeyError> {
        let zone: Name = zone.parse().map_err(KeyError::Zone)?;
        let name = Name::within(name, &zone).map_err(KeyError::Name)?;
        let ty = ty.parse().map_err(KeyError::Type)?;
        if ty == Type::Cname && name == zone {
            return Err(KeyError::AliasOfZone);
        }
        Ok(Self { zone, name, ty })
    }

    /// Returns the name relative to the zone, or `@` for the zone apex.
    pub fn relative(&self) -> &str {
        self.name.relative_to(&self.zone).unwrap_or("@")
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ty = self.ty.to_string().to_ascii_lowercase();
        write!(f, "{}/{}/{ty}", self.zone, self.relative())
    }
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(id: &str) -> Result<Self, KeyError> {
        let parts: Vec<_> = id.split('/').collect();
        let [zone, name, ty] = parts[..] else { return Err(KeyError::Form(id.to_owned())) };
        Self::new(zone, name, ty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_record_id() {
        let check = |id: &str, wanted: &str, whole: &str| {
            let key: Key = id.parse().unwrap();
            assert_eq!((key.to_string().as_str(), key.name.to_string().as_str()), (wanted, whole));
            assert_eq!(wanted.parse(), Ok(key));
        };
        check("example.test/api/A", "example.test/api/a", "api.example.test");
        check("Example.Test./API./aaaa", "example.test/api/aaaa", "api.example.test");
        check("example.test/@/txt", "example.test/@/txt", "example.test");
        check("example.test/a.b/CNAME", "example.test/a.b/cname", "a.b.example.test");
    }

    #[test]
    fn explains_invalid_id() {
        let check = |id: &str, wanted: &str| {
            let error = id.parse::<Key>().unwrap_err().to_string();
            assert!(error.contains(wanted), "{id:?}: {error}");
        };
        check("api.example.test", "`<zone>/<name>/<type>`");
        check("example.test/api/A/x", "`<zone>/<name>/<type>`");
        check("/api/A", "the zone is not a valid DNS name");
        check("example.test//A", "the record name is not a valid DNS name");
        check("example.test/api/MX", "the record type is not supported");
        check("example.test/@/cname", "cannot be a CNAME");
    }
}
