//! Validation of SSH addresses and user names, which rejects values that could be misinterpreted, for example as options. Pure.

use std::net::Ipv6Addr;

/// The reason why an address, a user name or a pinned host key is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AddressError {
    #[error("{0:?} is not a valid address: use a DNS name or an IP address")]
    Address(String),
    #[error(
        "{0:?} is not a valid user name: it must not contain spaces or control characters, or begin with `-`"
    )]
    User(String),
    #[error("the pinned host key is not of the form `ssh-ed25519 AAAA…`")]
    Pin,
}

/// The maximum length of a DNS name in text form. User names have the same limit.
const MAX_BYTES: usize = 253;

/// Validates a DNS name or an IP address, and returns it without the optional brackets around an IPv6 address.
pub(super) fn address(text: &str) -> Result<&str, AddressError> {
    let refused = || AddressError::Address(text.to_owned());
    let bare = match text.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(inside) if inside.contains(':') => inside,
        Some(_) => return Err(refused()),
        None => text,
    };
    let (ip, zone) = bare.split_once('%').unwrap_or((bare, "0"));
    let is_name = |name: &str| {
        name.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
            && !name.starts_with('-')
            && (1..=MAX_BYTES).contains(&name.len())
    };
    let is_ipv6 = ip.parse::<Ipv6Addr>().is_ok() && is_name(zone);
    if is_ipv6 || is_name(bare) { Ok(bare) } else { Err(refused()) }
}

/// Validates the syntax of a user name. The user need not exist on the host.
pub(super) fn user(text: &str) -> Result<&str, AddressError> {
    let is_fine = !text.starts_with('-')
        && !text.contains(|it: char| it.is_whitespace() || it.is_control())
        && (1..=MAX_BYTES).contains(&text.len());
    if is_fine { Ok(text) } else { Err(AddressError::User(text.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_address() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1"),
            ("h", "h"),
            ("node_1.example.com", "node_1.example.com"),
            ("2001:db8::1", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("fe80::1%eth0", "fe80::1%eth0"),
        ] {
            assert_eq!(address(text), Ok(expected));
        }
        for text in [
            "",
            "-h",
            "-oProxyCommand=x",
            "a b",
            "a\0b",
            "a\n",
            "ops@h",
            "h:22",
            "[h]",
            "[10.0.0.1]",
            "[::1",
            "::1]",
            "1::2::3",
            "::1%-x",
            "::1%",
            "10.0.0.1%eth0",
            "bücher",
            "$(id)",
        ] {
            assert_eq!(address(text), Err(AddressError::Address(text.to_owned())));
        }
        assert!(address(&"a".repeat(254)).is_err());
    }

    #[test]
    fn refuses_invalid_user() {
        for text in ["root", "ops-1", "EXAMPLE\\ops", "ops@example.com", "jürgen"] {
            assert_eq!(user(text), Ok(text));
        }
        for text in ["", "-l", "a b", "a\tb", "a\0", "a\n", "a\u{2028}b"] {
            assert_eq!(user(text), Err(AddressError::User(text.to_owned())), "{text:?}");
        }
        assert!(user(&"a".repeat(254)).is_err());
    }
}
