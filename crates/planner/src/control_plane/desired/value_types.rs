//! Validated strings for flags and files. Only their syntax is checked here; the Kubernetes binaries check their meaning.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use formats::urls::{https_socket, parse_https};

use crate::pki::{Profile, Usage};
use crate::text::texts;

/// A syntax error in one of the string types of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WordError {
    #[error(
        "the endpoint must have the form host:port, such as api.example.test:6443 or [2001:db8::1]:6443"
    )]
    Endpoint,
    #[error(
        "the etcd prefix must be an absolute path of letters, digits, `-`, `_`, `.` and `/`, such as /registry"
    )]
    Prefix,
    #[error(
        "a domain must consist of labels of lower-case letters, digits and `-`, such as cluster.local"
    )]
    Domain,
    #[error("an issuer must be an https URL without spaces or quotes")]
    Issuer,
    #[error(
        "an API server path must begin with `/` and may contain letters, digits, `-`, `_` and `.`"
    )]
    UrlPath,
    #[error(
        "the name of a feature gate or admission plugin must begin with a letter and contain only letters and digits"
    )]
    Word,
    #[error(
        "a cipher suite must be given by its Go name, such as TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    )]
    Suite,
    #[error(
        "an etcd endpoint must be an https URL with an IP address and a port, such as https://192.0.2.1:2379"
    )]
    EtcdEndpoint,
    #[error("an audit policy must be YAML with `apiVersion: audit.k8s.io/v1` and `kind: Policy`")]
    AuditPolicy,
}

/// The host and port at which clients reach the API. The host becomes a subject alternative name of the API server certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    host: String,
    port: u16,
}

impl Endpoint {
    /// Returns the DNS name or IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the host as an IP address, or `None` if it is a DNS name.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl FromStr for Endpoint {
    type Err = WordError;

    fn from_str(text: &str) -> Result<Self, WordError> {
        if let Ok(at) = text.parse::<SocketAddr>() {
            let host = at.ip().to_string();
            return if at.port() == 0 {
                Err(WordError::Endpoint)
            } else {
                Ok(Self { host, port: at.port() })
            };
        }
        let (host, digits) = text.rsplit_once(':').ok_or(WordError::Endpoint)?;
        let port: u16 = digits.parse().map_err(|_| WordError::Endpoint)?;
        let is_plain = port != 0 && port.to_string() == digits;
        // The host must be valid as a name in a certificate.
        let is_name = !host.starts_with('*')
            && Profile::new(("x", None), [host], [Usage::Server], time::Duration::DAY).is_ok();
        if is_plain && is_name {
            return Ok(Self { host: host.to_owned(), port });
        }
        Err(WordError::Endpoint)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address() {
            Some(address) => SocketAddr::new(address, self.port).fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

texts! { WordError:
    /// The key prefix of all objects in etcd, such as `/registry`.
    Prefix else Prefix if |it| is_path(it);
    /// The DNS domain of services, such as `cluster.local`.
    Domain else Domain if |it| it.len() <= 200 && it.split('.').all(is_label);
    /// The URL of an issuer of service account tokens or OIDC tokens.
    Issuer else Issuer if |it| it.len() <= 500 && is_url(it);
    /// A URL path of the API server, such as `/readyz`.
    UrlPath else UrlPath if |it| it == UrlPath::ANY || is_path(it);
    /// The name of a feature gate or an admission plugin.
    Word else Word if |it| is_word(it);
    /// The Go name of a cipher suite.
    Suite else Suite if |it| it.starts_with("TLS_") && it.len() <= 100 && it.bytes().all(is_upper);
    /// The client URL of an etcd member, such as `https://192.0.2.1:2379`.
    EtcdEndpoint else EtcdEndpoint if |it| is_socket_url(it);
    /// An audit policy in YAML.
    AuditPolicy else AuditPolicy if |it| it.contains("audit.k8s.io/v1") && it.contains("Policy");
}

impl UrlPath {
    /// The entry of `anonymous_paths` that stands for all paths.
    pub const ANY: &str = "*";
}

impl EtcdEndpoint {
    /// Returns the member's IP address.
    pub fn address(&self) -> Option<IpAddr> {
        Some(self.socket()?.ip())
    }

    /// Returns the member's IP address and port.
    pub fn socket(&self) -> Option<SocketAddr> {
        https_socket(&self.0)
    }
}

/// Returns true for an absolute path of at most 200 bytes without empty, `.` or `..` segments.
fn is_path(text: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
    let is_part = |it: &str| !it.is_empty() && it != "." && it != ".." && it.bytes().all(is_fine);
    text.len() <= 200 && text.strip_prefix('/').is_some_and(|it| it.split('/').all(is_part))
}

fn is_label(text: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    (1..=63).contains(&text.len())
        && text.bytes().all(is_fine)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

fn is_url(text: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b"-_.~:/[]%".contains(&it);
    parse_https(text).is_some() && text.bytes().all(is_fine)
}

fn is_word(text: &str) -> bool {
    (1..=100).contains(&text.len())
        && text.starts_with(|it: char| it.is_ascii_alphabetic())
        && text.bytes().all(|it| it.is_ascii_alphanumeric())
}

fn is_upper(it: u8) -> bool {
    it.is_ascii_uppercase() || it.is_ascii_digit() || it == b'_'
}

fn is_socket_url(text: &str) -> bool {
    https_socket(text).is_some_and(|it| it.port() != 0 && format!("https://{it}") == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_texts() {
        fn check<T: FromStr + fmt::Display>(good: &[&str], bad: &[&str]) {
            for text in good {
                assert_eq!(text.parse::<T>().ok().map(|it| it.to_string()).as_deref(), Some(*text));
            }
            for text in bad {
                assert!(text.parse::<T>().is_err(), "{text:?}");
            }
        }
        check::<Endpoint>(
            &["api.example.test:6443", "192.0.2.1:6443", "[2001:db8::1]:443"],
            &[
                "",
                "api",
                "api:",
                "api:0",
                "api:06443",
                "a b:1",
                "*.a:1",
                "https://a:1",
                "2001:db8::1",
            ],
        );
        check::<Prefix>(
            &["/registry", "/a/b.c"],
            &["", "/", "registry", "/a/", "/a//b", "/a/../b"],
        );
        check::<Domain>(&["cluster.local", "a"], &["", ".a", "A", "a_b", "-a", "a..b"]);
        let issuers = ["https://kubernetes.default.svc.cluster.local", "https://a.test:8443/x"];
        check::<Issuer>(&issuers, &["", "http://a", "https://", "https:///a", "https://a b"]);
        check::<UrlPath>(&["/readyz", "/readyz/ping"], &["", "readyz", "/a*", "/a?b", "/a\"b"]);
        check::<Word>(&["NodeRestriction", "A1"], &["", "1A", "A,B", "A=true", "A B"]);
        check::<Suite>(&["TLS_AES_128_GCM_SHA256"], &["", "AES", "TLS_a", "TLS_A,TLS_B"]);
        check::<EtcdEndpoint>(
            &["https://192.0.2.1:2379", "https://[2001:db8::1]:2379"],
            &[
                "",
                "http://192.0.2.1:2379",
                "https://a:2379",
                "https://192.0.2.1",
                "https://1.2.3.4:0",
            ],
        );
    }

    #[test]
    fn requires_ip_address_of_etcd() {
        let endpoint: EtcdEndpoint = "https://[2001:db8::1]:2379".parse().unwrap();
        assert_eq!(endpoint.address(), "2001:db8::1".parse().ok());
    }
}
