//! Validators for single attribute values that several types share.

use std::net::{IpAddr, Ipv6Addr};
use std::path::{Component, Path};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use tfplugin::schema::{Check, between, text};
use tfplugin::value::{Datum, Number};

/// Maximum length of a DNS name in text form. User names have the same limit.
const MAX_NAME_BYTES: usize = 253;
/// The supported host key algorithms. RSA is excluded because its crate has an open advisory, RUSTSEC-2023-0071.
const HOST_KEY_ALGORITHMS: [&str; 4] =
    ["ssh-ed25519", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521"];

/// Rejects port 0. Values that do not fit a `u16` are rejected when the model is decoded.
pub(crate) fn port() -> Check {
    Check::new("a port from 1 to 65535", |it| *it != Datum::Number(Number::from(0_i64)))
}

/// Accepts a number from `low` to `high` inclusive. `unit` appears in the error.
pub(crate) fn between_of(low: i64, high: i64, unit: &str) -> Check {
    let number = between(low, high);
    Check::new(format!("{} {unit}", number.wanted()), move |it| number.accepts(it))
}

/// Accepts a DNS name or an IP address. A leading `-` is rejected, so that no program mistakes the value for an option.
pub(crate) fn address() -> Check {
    text("a name or an IP address, without a port", |it| {
        ip(it).is_some() || is_dns_name(it) || has_zone(it)
    })
}

/// Parses an IP address. An IPv6 address may be in brackets.
pub(crate) fn ip(text: &str) -> Option<IpAddr> {
    let inside = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    match inside {
        Some(inside) => inside.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => text.parse().ok(),
    }
}

fn is_dns_name(text: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.bytes().all(is_fine)
        && !text.starts_with('-')
}

/// Returns true for an IPv6 address with a zone, such as `fe80::1%eth0`.
fn has_zone(text: &str) -> bool {
    let Some((ip, zone)) = text.split_once('%') else { return false };
    ip.parse::<Ipv6Addr>().is_ok() && is_dns_name(zone)
}

/// Accepts an SSH user name.
pub(crate) fn user() -> Check {
    text("one word that does not begin with `-`", |name| {
        let is_fine = |it: char| !it.is_whitespace() && !it.is_control();
        (1..=MAX_NAME_BYTES).contains(&name.len())
            && name.chars().all(is_fine)
            && !name.starts_with('-')
    })
}

/// Accepts a public host key in OpenSSH format.
pub(crate) fn host_key() -> Check {
    text("an Ed25519 or ECDSA public key, such as `ssh-ed25519 AAAA…`", |it| {
        parse_host_key(it).is_some()
    })
}

/// Validates a public key and returns its algorithm and base64 data, without the trailing comment. The decoded data must begin with the
/// same algorithm name (RFC 4253, section 6.6).
pub(crate) fn parse_host_key(text: &str) -> Option<String> {
    let mut words = text.split_ascii_whitespace();
    let (kind, encoded) = (words.next()?, words.next()?);
    let blob = BASE64_STANDARD.decode(encoded).ok()?;
    let length = usize::try_from(u32::from_be_bytes(*blob.first_chunk()?)).ok()?;
    let rest = &blob[4..];
    let (inner, key) = (rest.get(..length)?, rest.get(length..)?);
    let is_fine =
        HOST_KEY_ALGORITHMS.contains(&kind) && inner == kind.as_bytes() && !key.is_empty();
    is_fine.then(|| format!("{kind} {encoded}"))
}

/// Accepts the root directory of a local host.
pub(crate) fn root() -> Check {
    text("an absolute path below `/`, without `..`", |root| {
        let path = Path::new(root);
        let mut parts = path.components().skip(1).peekable();
        path.is_absolute()
            && parts.peek().is_some()
            && parts.all(|it| matches!(it, Component::Normal(_)))
            && !root.contains(char::is_control)
    })
}

/// Accepts the certificates that a resource reports in its `access`.
pub(crate) fn certificates() -> Check {
    text("certificates in PEM, as the resource reports them", |it| {
        it.trim_start().starts_with("-----BEGIN CERTIFICATE-----") && super::pem::readable(it) == it
    })
}

/// Accepts a bundle of CA certificates, which may have comments.
pub(crate) fn ca_bundle() -> Check {
    text("PEM in which every block is a whole `CERTIFICATE`", |it| {
        planner::pki::Certificate::parse_all(it.as_bytes()).is_ok()
    })
}

/// Limits the size of a document. YAML documents are checked by their parser instead, which also limits their nesting.
pub(crate) fn document_size() -> Check {
    text("at most 1 MiB", |it| it.len() <= planner::yaml::MAX_BYTES)
}

/// Accepts an HTTP or HTTPS URL.
pub(crate) fn url() -> Check {
    text("a URL that begins with `https://` or `http://`", |url| {
        formats::urls::parse_http(url).is_some() && url.bytes().all(|it| it.is_ascii_graphic())
    })
}

/// Returns true if `text` is a valid key for a map in the provider block. Such keys are safe in messages and as file names.
pub(crate) fn is_label(text: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
    (1..=40).contains(&text.len())
        && text.bytes().all(is_fine)
        && text.starts_with(|it: char| it.is_ascii_alphanumeric())
}

/// Accepts a zone that is valid as the value of a Kubernetes label.
pub(crate) fn zone() -> Check {
    text(
        "up to 63 letters, digits, `-`, `_` and `.`, with a letter or digit at both ends",
        |zone| {
            let is_end = |character: char| character.is_ascii_alphanumeric();
            zone.len() <= 63
                && zone.starts_with(is_end)
                && zone.ends_with(is_end)
                && zone.chars().all(|character| is_end(character) || "-_.".contains(character))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED25519: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    fn check(check: &Check, good: &[&str], bad: &[&str]) {
        for text in good {
            assert!(check.accepts(&Datum::from(*text)), "{check:?}: {text:?} is refused");
        }
        for text in bad {
            assert!(!check.accepts(&Datum::from(*text)), "{check:?}: {text:?} is accepted");
        }
    }

    #[test]
    fn parses_address() {
        check(
            &address(),
            &["10.0.0.1", "h", "node_1.example.com", "2001:db8::1", "[2001:db8::1]", "fe80::1%e0"],
            &["", "-h", "-oProxyCommand=x", "a b", "a\n", "ops@h", "h:22", "[h]", "[10.0.0.1]"],
        );
        let more = ["[::1", "1::2::3", "::1%-x", "10.0.0.1%eth0", "bücher", "$(id)"];
        check(&address(), &[], &more);
        check(&address(), &[], &[&"a".repeat(254)]);
    }

    #[test]
    fn refuses_invalid_user() {
        check(&user(), &["root", "EXAMPLE\\ops", "jürgen"], &["", "-l", "a b", "a\0", "a\u{2028}"]);
    }

    #[test]
    fn refuses_mismatched_host_key() {
        let commented = format!("{ED25519} root@a");
        let mislabeled = ED25519.replace("ssh-ed25519 ", "ecdsa-sha2-nistp256 ");
        let cut = &ED25519[..ED25519.len() - 48];
        check(
            &host_key(),
            &[ED25519, &commented],
            &[
                "",
                "ssh-ed25519",
                "ssh-ed25519 !",
                "ssh-ed25519 AAAA",
                "ssh-rsa AAAA",
                &mislabeled,
                cut,
            ],
        );
        let length_beyond_the_end = "ssh-ed25519 /////3NzaC1lZDI1NTE5";
        check(&host_key(), &[], &[length_beyond_the_end]);
        assert_eq!(parse_host_key(&commented).as_deref(), Some(ED25519));
    }

    #[test]
    fn refuses_unsafe_root() {
        let bad = ["", "/", "//", "/.", "a", "~/a", "/a/..", "/a/../b", "/a\n"];
        check(&root(), &["/a", "/srv/ha/a/", "/a b"], &bad);
    }

    #[test]
    fn validates_other_texts() {
        check(&certificates(), &["\n-----BEGIN CERTIFICATE-----\nMII"], &["", "/etc/ca.pem"]);
        check(&ca_bundle(), &[], &["/etc/ca.pem", "-----BEGIN CERTIFICATE-----\nMII"]);
        check(&document_size(), &[&"a".repeat(1 << 20)], &[&"a".repeat((1 << 20) + 1)]);
        check(
            &url(),
            &["https://a", "http://a:1/b"],
            &["", "a", "https://", "ftp://a", "http://a b"],
        );
        let labels = ["a", "A.b_c-1", "-a", ".a", "..", "", "a/b", "ä", &"a".repeat(41)];
        assert_eq!(
            labels.map(is_label),
            [true, true, false, false, false, false, false, false, false]
        );
    }

    #[test]
    fn names_unit_of_number() {
        let days = between_of(1, 100, "days");
        assert_eq!(days.wanted(), "from 1 to 100 days");
        assert_eq!([0_i64, 1, 101].map(|it| days.accepts(&Datum::from(it))), [false, true, false]);
    }

    #[test]
    fn refuses_port_zero() {
        let ports = [0_i64, 1, 65535].map(|it| port().accepts(&Datum::from(it)));
        assert_eq!(ports, [false, true, true]);
    }
}
