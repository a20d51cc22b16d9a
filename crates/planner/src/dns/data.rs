//! Types and contents of DNS record sets.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{AddrParseError, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use super::{Name, NameError};

/// The types of records that can be managed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// An alias for another name.
    Cname,
    /// Text records.
    Txt,
}

/// Error for a record type that is unknown or unsupported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the supported types are A, AAAA, CNAME and TXT")]
pub struct UnsupportedType;

/// The data of one record, without its name. Different spellings of the same value compare equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// The target of an alias.
    Cname(Name),
    /// A text. Its division into strings of at most 255 bytes is not significant (RFC 7208, section 3.3).
    Txt(Vec<u8>),
}

/// Error from parsing the data of a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataError {
    /// The text is not an IPv4 address.
    #[error("{0:?} is not an IPv4 address")]
    A(String, #[source] AddrParseError),
    /// The text is not an IPv6 address.
    #[error("{0:?} is not an IPv6 address")]
    Aaaa(String, #[source] AddrParseError),
    /// The text is not a DNS name.
    #[error("{0:?} is not a valid DNS name")]
    Cname(String, #[source] NameError),
}

/// All records of one name and type, with their TTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// Time for which clients may cache the records, in seconds.
    pub ttl: u32,
    /// The records. Their order in a DNS message is not significant.
    pub data: BTreeSet<Data>,
}

impl Data {
    /// Parses record data as the user writes it in the configuration.
    ///
    /// # Errors
    /// The text is not valid for this record type.
    pub fn parse(ty: Type, text: &str) -> Result<Self, DataError> {
        let owned = || text.to_owned();
        Ok(match ty {
            Type::A => Self::A(text.parse().map_err(|err| DataError::A(owned(), err))?),
            Type::Aaaa => Self::Aaaa(text.parse().map_err(|err| DataError::Aaaa(owned(), err))?),
            Type::Cname => Self::Cname(text.parse().map_err(|err| DataError::Cname(owned(), err))?),
            Type::Txt => Self::Txt(text.as_bytes().to_vec()),
        })
    }
}

/// Formats the data as the Terraform state stores it. Invalid UTF-8 in a text becomes replacement characters.
impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::A(address) => address.fmt(f),
            Self::Aaaa(address) => address.fmt(f),
            Self::Cname(name) => name.fmt(f),
            Self::Txt(text) => f.write_str(&String::from_utf8_lossy(text)),
        }
    }
}

/// Formats the set as `10.0.0.1, 10.0.0.2 (TTL 30 s)`.
impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let data: Vec<_> = self.data.iter().map(ToString::to_string).collect();
        write!(f, "{} (TTL {} s)", data.join(", "), self.ttl)
    }
}

impl FromStr for Type {
    type Err = UnsupportedType;

    fn from_str(text: &str) -> Result<Self, UnsupportedType> {
        match text.to_ascii_uppercase().as_str() {
            "A" => Ok(Self::A),
            "AAAA" => Ok(Self::Aaaa),
            "CNAME" => Ok(Self::Cname),
            "TXT" => Ok(Self::Txt),
            _ => Err(UnsupportedType),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Cname => "CNAME",
            Self::Txt => "TXT",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_records_as_dns_does() {
        let check = |ty, one: &str, other: &str, equal: bool| {
            let [one, other] = [one, other].map(|it| Data::parse(ty, it).unwrap());
            assert_eq!(one == other, equal, "{one} and {other}");
        };
        check(Type::Aaaa, "2001:DB8::1", "2001:db8:0:0:0:0:0:1", true);
        check(Type::Aaaa, "::ffff:1.2.3.4", "::ffff:102:304", true);
        check(Type::Aaaa, "::1", "::2", false);
        check(Type::Cname, "Web.Example.test.", "web.example.test", true);
        check(Type::Txt, "Text", "text", false);
        check(Type::Txt, "a.", "a", false);
    }

    #[test]
    fn refuses_invalid_record() {
        let check = |ty, text: &str, wanted: &str| {
            assert_eq!(Data::parse(ty, text).unwrap_err().to_string(), wanted);
        };
        check(Type::A, "::1", "\"::1\" is not an IPv4 address");
        check(Type::A, "010.0.0.1", "\"010.0.0.1\" is not an IPv4 address");
        check(Type::A, "10.0.0.1 ", "\"10.0.0.1 \" is not an IPv4 address");
        check(Type::Aaaa, "10.0.0.1", "\"10.0.0.1\" is not an IPv6 address");
        check(Type::Aaaa, "fe80::1%eth0", "\"fe80::1%eth0\" is not an IPv6 address");
        check(Type::Cname, "a b", "\"a b\" is not a valid DNS name");
        check(Type::Cname, ".", "\".\" is not a valid DNS name");
        assert!(Data::parse(Type::Txt, "").is_ok());
    }

    #[test]
    fn reads_type_in_any_case() {
        for text in ["A", "AAAA", "CNAME", "TXT"] {
            assert_eq!(text.parse::<Type>().unwrap().to_string(), text);
            assert_eq!(text.to_lowercase().parse::<Type>().unwrap().to_string(), text);
        }
        assert_eq!("MX".parse::<Type>(), Err(UnsupportedType));
    }
}
