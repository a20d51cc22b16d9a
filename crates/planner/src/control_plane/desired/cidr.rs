//! IP address ranges in CIDR notation.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::text::network;

/// A range of addresses: `10.96.0.0/12`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

/// The reason why a string is not a valid range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    #[error("{0:?} is not an address range such as 10.96.0.0/12")]
    Malformed(String),
    /// The address has host bits set. It is refused so that each range has only one spelling.
    #[error("{text:?} does not begin at the first address of its range: write {instead}")]
    Inside {
        /// The user's text.
        text: String,
        /// The range that contains the address.
        instead: Cidr,
    },
}

impl Cidr {
    /// Returns the prefix length.
    pub fn length(self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns true for an IPv6 range.
    pub fn is_v6(self) -> bool {
        self.0.addr().is_ipv6()
    }

    /// Returns the number of bits after the prefix.
    pub fn host_bits(self) -> u8 {
        self.0.max_prefix_len() - self.0.prefix_len()
    }

    /// Returns true if the range contains the address.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Returns true if the ranges have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// Returns the second address of the range. In a service range, it is the address of the Service `kubernetes`.
    pub fn second(self) -> IpAddr {
        self.at(1)
    }

    /// Returns the address that the DNS Service has by convention in a range of Services: the tenth.
    pub fn dns_address(self) -> IpAddr {
        self.at(10)
    }

    /// Returns the address at this offset from the start of the range.
    pub fn at(self, offset: u8) -> IpAddr {
        match self.0.addr() {
            IpAddr::V4(it) => IpAddr::V4((u32::from(it) | u32::from(offset)).into()),
            IpAddr::V6(it) => IpAddr::V6((u128::from(it) | u128::from(offset)).into()),
        }
    }
}

impl FromStr for Cidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        let written = network(text).ok_or_else(|| CidrError::Malformed(text.to_owned()))?;
        let instead = Self(written.trunc());
        if instead.0 != written {
            return Err(CidrError::Inside { text: text.to_owned(), instead });
        }
        Ok(instead)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    #[test]
    fn parses_cidr() {
        for text in ["10.96.0.0/12", "192.0.2.1/32", "fd00:10:96::/112", "::/1"] {
            assert_eq!(cidr(text).to_string(), text);
        }
        for text in [
            "",
            "10.96.0.0",
            "10.96.0.0/33",
            "10.96.0.0/0",
            "10.96.0.0/012",
            "010.0.0.0/8",
            "a/8",
            "::/129",
        ] {
            let error = text.parse::<Cidr>().unwrap_err();
            assert_eq!(error, CidrError::Malformed(text.to_owned()));
        }
        let error = "10.96.1.0/12".parse::<Cidr>().unwrap_err().to_string();
        let expected =
            "\"10.96.1.0/12\" does not begin at the first address of its range: write 10.96.0.0/12";
        assert_eq!(error, expected);
    }

    #[test]
    fn detects_overlap() {
        let check = |a: &str, b: &str, expected: bool| {
            assert_eq!(cidr(a).overlaps(cidr(b)), expected, "{a} {b}");
            assert_eq!(cidr(b).overlaps(cidr(a)), expected, "{b} {a}");
        };
        check("10.96.0.0/12", "10.96.0.0/16", true);
        check("10.96.0.0/12", "10.111.255.0/24", true);
        check("10.96.0.0/12", "10.112.0.0/12", false);
        check("10.96.0.0/12", "10.244.0.0/16", false);
        check("fd00::/108", "fd00::/64", true);
        check("fd00::/108", "10.96.0.0/12", false);
        check("::/1", "10.96.0.0/12", false);
    }

    #[test]
    fn finds_service_address() {
        assert_eq!(cidr("10.96.0.0/12").second().to_string(), "10.96.0.1");
        assert_eq!(cidr("fd00:10:96::/112").second().to_string(), "fd00:10:96::1");
        assert!(cidr("10.96.0.0/12").contains([10, 111, 255, 255].into()));
        assert!(!cidr("10.96.0.0/12").contains([10, 112, 0, 0].into()));
    }
}
