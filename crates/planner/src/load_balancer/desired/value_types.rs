//! Validated values for configuration files. Each text type allows only characters that have no special meaning in those files.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU8;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use sha256::{Sha256, hex};

use crate::name::Name;
use crate::pki::{Certificate, CertificateError};
use crate::text::{network, texts};

/// The reason why a value cannot be written into a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The server name is not a valid DNS name.
    #[error(
        "the server name must be a DNS name of letters, digits, `-` and `.`, not an IP address"
    )]
    ServerName,
    /// The health check path is invalid.
    #[error(
        "the path must begin with `/`, contain only letters, digits and `-._~/?=&`, and have at most 200 characters"
    )]
    UriPath,
    /// The interface name is invalid.
    #[error("an interface name must consist of 1 to 15 letters, digits, `-`, `_` and `.`")]
    Interface,
    /// The text is not an IP address.
    #[error("the address must be an IP address, such as 10.0.0.100 or 10.0.0.100/24")]
    Network,
    /// The backend is not an IP address with a port.
    #[error(
        "the backend must be an IP address and a port, such as 10.0.0.1:6443 or [2001:db8::1]:6443"
    )]
    Endpoint,
    /// The duration is out of range or not a whole number of milliseconds.
    #[error("the duration must be a whole number of milliseconds between 1ms and 24 days")]
    Time,
    /// The command cannot be written into a unit file.
    #[error(
        "the command must begin with the absolute path of a program, and must not contain line breaks or other control characters"
    )]
    Command,
    /// The interval cannot be encoded in a VRRP advertisement.
    #[error("the VRRP advertisement interval must be a multiple of 10ms between 10ms and 40s")]
    Advertisement,
}

impl TextError {
    /// Returns a title that names the problem.
    pub fn title(self) -> &'static str {
        match self {
            Self::ServerName => "Invalid server name",
            Self::UriPath => "Invalid path",
            Self::Interface => "Invalid interface name",
            Self::Network => "Invalid network address",
            Self::Endpoint => "Invalid backend address",
            Self::Time => "Invalid duration",
            Self::Command => "Invalid `on_change` command",
            Self::Advertisement => "Invalid VRRP advertisement interval",
        }
    }
}

texts! { TextError:
    /// The DNS name that every backend's certificate must contain.
    ServerName else ServerName if |it| {
        let is_label = |it: &str| is_made_of(it, 63, b"-") && !it.starts_with('-') && !it.ends_with('-');
        it.len() <= 253 && it.split('.').all(is_label) && it.parse::<IpAddr>().is_err()
    };
    /// The path that a health check requests.
    UriPath else UriPath if |it| it.starts_with('/') && is_made_of(it, 200, b"-._~/?=&");
    /// The name of a network interface.
    Interface else Interface if |it| is_made_of(it, 15, b"-_.") && it != "." && it != "..";
}

fn is_made_of(text: &str, max: usize, punctuation: &[u8]) -> bool {
    (1..=max).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(&it))
}

/// An IP address with a prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network(IpNet);

impl Network {
    /// Returns `None` if the prefix length is 0 or too long for the address family.
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        if prefix == 0 {
            return None;
        }
        IpNet::new(address, prefix).ok().map(Self)
    }

    /// Returns the network that has only this address.
    pub fn single(address: IpAddr) -> Self {
        Self(address.into())
    }

    /// Returns the address without its prefix length.
    pub fn address(self) -> IpAddr {
        self.0.addr()
    }

    /// Returns true if `other` is inside this network.
    pub fn has(self, other: IpAddr) -> bool {
        self.0.contains(&other)
    }

    /// Returns true for the network address or, in IPv4, the broadcast address, of a network with more than two addresses.
    pub(crate) fn is_network_or_broadcast(self) -> bool {
        match self.0 {
            IpNet::V4(it) => {
                it.prefix_len() < 31 && [it.network(), it.broadcast()].contains(&it.addr())
            }
            IpNet::V6(it) => it.prefix_len() < 127 && it.network() == it.addr(),
        }
    }
}

impl FromStr for Network {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        let single = text.parse().ok().map(Self::single);
        single.or_else(|| network(text).map(Self)).ok_or(TextError::Network)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A duration for the proxy configuration. HAProxy's timers hold up to 2^31 milliseconds (`doc/configuration.txt`, section 2.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(u64);

impl Time {
    /// Validates a duration.
    ///
    /// # Errors
    /// Fails unless it is a whole number of milliseconds between 1 ms and 24 days.
    pub fn new(time: Duration) -> Result<Self, TextError> {
        let whole = u64::try_from(time.as_millis()).map_err(|_| TextError::Time)?;
        let is_whole = Duration::from_millis(whole) == time;
        let max = Duration::from_hours(24 * 24);
        if is_whole && whole != 0 && time <= max { Ok(Self(whole)) } else { Err(TextError::Time) }
    }

    /// Returns the duration in milliseconds.
    pub fn milliseconds(self) -> u64 {
        self.0
    }
}

impl Default for Time {
    /// Returns a placeholder for a value that failed validation.
    fn default() -> Self {
        Self(1000)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// The interval between VRRP advertisements. A packet encodes it in 12 bits, as hundredths of a second (RFC 5798).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Advertisement(u16);

impl Advertisement {
    /// Validates an interval.
    ///
    /// # Errors
    /// Fails unless it is a multiple of 10 ms between 10 ms and 40 s.
    pub fn new(interval: Duration) -> Result<Self, TextError> {
        let hundredths = interval.as_millis() / 10;
        let whole = u16::try_from(hundredths).map_err(|_| TextError::Advertisement)?;
        let is_whole = Duration::from_millis(10 * u64::from(whole)) == interval;
        let is_fine = is_whole && (1..=4000).contains(&whole);
        if is_fine { Ok(Self(whole)) } else { Err(TextError::Advertisement) }
    }
}

impl Default for Advertisement {
    /// Returns a placeholder for a value that failed validation.
    fn default() -> Self {
        Self(100)
    }
}

impl fmt::Display for Advertisement {
    /// Formats the interval in seconds, as keepalived expects.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02}", self.0 / 100, self.0 % 100)
    }
}

/// The id of a virtual router, unique on its network.
pub type RouterId = NonZeroU8;

/// A command that a node runs after taking over the virtual IP: the path of a binary, and its arguments. `{address}` and `{host}` are
/// replaced by the virtual IP and the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(Vec<String>);

impl Command {
    /// Validates a command.
    ///
    /// # Errors
    /// Fails if the first word is not an absolute path, or if any word contains a control character.
    pub fn new(words: &[String]) -> Result<Self, TextError> {
        let is_path = words.first().is_some_and(|it| it.len() > 1 && it.starts_with('/'));
        let is_line = !words.iter().any(|it| it.contains(char::is_control));
        if is_path && is_line { Ok(Self(words.to_vec())) } else { Err(TextError::Command) }
    }

    /// Returns the command with its placeholders filled in for this node.
    pub(crate) fn on(&self, address: IpAddr, node: &Name) -> Vec<String> {
        let (address, node) = (address.to_string(), node.as_str());
        let word = |it: &String| it.replace("{address}", &address).replace("{host}", node);
        self.0.iter().map(word).collect()
    }
}

/// The CA certificates that health checks trust, as PEM with no surrounding text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaBundle(String);

impl CaBundle {
    /// Parses a PEM bundle.
    ///
    /// # Errors
    /// Fails if the text contains no certificate, or anything other than certificates.
    pub fn new(pem: &str) -> Result<Self, CertificateError> {
        let all = Certificate::parse_all(pem.as_bytes())?;
        Ok(Self(all.iter().map(Certificate::pem).collect()))
    }

    /// Returns the certificates as PEM.
    pub fn pem(&self) -> &str {
        &self.0
    }

    /// Returns a short hash of the bundle for use in a file name.
    pub(crate) fn label(&self) -> String {
        hex(&Sha256::digest(&self.0)[..4])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_special_characters() {
        fn check<T: FromStr + fmt::Display>(good: &[&str]) {
            for text in good {
                assert_eq!(text.parse::<T>().ok().map(|it| it.to_string()).as_deref(), Some(*text));
                for hostile in "\n\r\t\0 \"'#%{}$\\;`|<>()!,@ä\u{85}\u{2028}".chars() {
                    for at in [0, 1, text.len()] {
                        let (before, after) = text.split_at(at);
                        let text = format!("{before}{hostile}{after}");
                        assert!(text.parse::<T>().is_err(), "{text:?}");
                    }
                }
            }
            assert!("".parse::<T>().is_err());
            assert!("a".repeat(300).parse::<T>().is_err());
        }
        check::<ServerName>(&["kubernetes", "api.example.test"]);
        check::<UriPath>(&["/readyz", "/a/b?c=d&e=f"]);
        check::<Interface>(&["eth0", "bond0.17"]);
        check::<Network>(&["10.0.0.100/24", "2001:db8::1/64"]);
        for text in ["10.0.0.1", "a..b", ".a", "a.", "-a.b"] {
            assert!(text.parse::<ServerName>().is_err(), "{text}");
        }
        assert!("readyz".parse::<UriPath>().is_err());
        assert!("..".parse::<Interface>().is_err());
        for text in ["10.0.0", "10.0.0.1/33", "10.0.0.1/0", "10.0.0.1/+8", "10.0.0.1/08", "::/129"]
        {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }

    #[test]
    fn matches_own_network() {
        let check = |network: &str, inside: &str, outside: &str| {
            let network: Network = network.parse().unwrap();
            assert!(network.has(inside.parse().unwrap()), "{network} {inside}");
            assert!(!network.has(outside.parse().unwrap()), "{network} {outside}");
        };
        check("10.0.0.100/24", "10.0.0.1", "10.0.1.1");
        check("10.0.0.100/32", "10.0.0.100", "10.0.0.101");
        check("10.0.0.100/1", "127.0.0.1", "128.0.0.1");
        check("2001:db8::1/64", "2001:db8::2", "2001:db8:1::2");
        check("2001:db8::1/128", "2001:db8::1", "10.0.0.1");
        let is_network_or_broadcast =
            |it: &str| it.parse::<Network>().unwrap().is_network_or_broadcast();
        assert!(
            is_network_or_broadcast("10.0.0.0/24")
                && is_network_or_broadcast("10.0.0.255/24")
                && is_network_or_broadcast("2001:db8::/64")
        );
        assert!(
            !is_network_or_broadcast("10.0.0.0/31")
                && !is_network_or_broadcast("10.0.0.1/32")
                && !is_network_or_broadcast("::ffff/64")
        );
    }

    #[test]
    fn passes_text_to_command() {
        let new = |words: &[&str]| {
            Command::new(&words.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        let command = new(&["/bin/x", "{address};$(id)", "--to={host}"]).unwrap();
        let found = command.on([10, 0, 0, 100].into(), &"lb1".parse().unwrap());
        assert_eq!(found, ["/bin/x", "10.0.0.100;$(id)", "--to=lb1"]);
        for wrong in [&[][..], &["x"], &["/"], &["/bin/x", "a\nb"], &["/bin/x\r"]] {
            assert_eq!(new(wrong), Err(TextError::Command), "{wrong:?}");
        }
    }

    #[test]
    fn limits_times() {
        let time = |duration: Duration| Time::new(duration).ok().map(|it| it.to_string());
        assert_eq!(time(Duration::from_millis(300)).as_deref(), Some("300ms"));
        assert_eq!(time(Duration::from_hours(4)).as_deref(), Some("14400000ms"));
        for bad in [Duration::ZERO, Duration::from_micros(1500), Duration::from_hours(24 * 25)] {
            assert_eq!(time(bad), None);
        }
        let interval = |it: u64| Advertisement::new(Duration::from_millis(it));
        let interval = |millis: u64| interval(millis).ok().map(|it| it.to_string());
        assert_eq!(interval(300).as_deref(), Some("0.30"));
        assert_eq!(interval(1000).as_deref(), Some("1.00"));
        for bad in [0, 5, 305, 40_010, 1 << 40] {
            assert_eq!(interval(bad), None, "{bad}");
        }
    }
}
