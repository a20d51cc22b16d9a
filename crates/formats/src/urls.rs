//! URLs that users write and that etcd reports.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};

use url::SyntaxViolation::{Backslash, C0SpaceIgnored, ExpectedDoubleSlash, TabOrNewlineIgnored};
use url::{Host, Url};

/// Parses a URL that begins with `http://` or `https://`. Refuses the mistakes that a browser would correct, such as `https:/host`,
/// because other programs get the text as it was written.
pub fn parse_http(text: &str) -> Option<Url> {
    let is_corrected = Cell::new(false);
    let note = |violation| {
        if matches!(
            violation,
            Backslash | C0SpaceIgnored | ExpectedDoubleSlash | TabOrNewlineIgnored
        ) {
            is_corrected.set(true);
        }
    };
    let url = Url::options().syntax_violation_callback(Some(&note)).parse(text).ok()?;
    let is_http = matches!(url.scheme(), "http" | "https") && text.starts_with(url.scheme());
    (is_http && !is_corrected.get()).then_some(url)
}

/// Parses a URL that begins with `https://`, by the rules of [`parse_http`].
pub fn parse_https(text: &str) -> Option<Url> {
    parse_http(text).filter(|it| it.scheme() == "https")
}

/// Returns the host of a URL if it is an IP address.
pub fn ip_address(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
        Host::Domain(_) => None,
    }
}

/// Returns the IP address and the port of an HTTPS URL, such as a client URL or a peer URL of etcd.
pub fn https_socket(text: &str) -> Option<SocketAddr> {
    let url = parse_https(text)?;
    Some(SocketAddr::new(ip_address(&url)?, url.port_or_known_default()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_url_that_needs_correction() {
        for text in ["http://a", "https://me:secret@A.test:8443/b?c", "https://[fd00::1]/"] {
            assert!(parse_http(text).is_some(), "{text}");
        }
        for text in [
            "a:80",
            "ftp://a",
            "HTTP://a",
            "http:a",
            "http:/a",
            "http:///a",
            "http://a\\b",
            " http://a",
            "http://a\n",
            "http://a\tb",
            "http://a:70000",
        ] {
            assert_eq!(parse_http(text), None, "{text:?}");
        }
    }

    #[test]
    fn finds_socket_of_member() {
        for socket in ["192.0.2.1:2379", "192.0.2.1:443", "[2001:db8::1]:2380"] {
            assert_eq!(https_socket(&format!("https://{socket}")), socket.parse().ok());
        }
        for text in ["http://192.0.2.1:2379", "https://a.test:2379", "192.0.2.1:2379"] {
            assert_eq!(https_socket(text), None, "{text}");
        }
    }
}
