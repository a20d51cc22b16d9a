//! The `dns` attribute of the provider block: servers and TSIG key for dynamic DNS updates.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clients::dns::Server;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::reader::{Environment, ObjectReader};
use super::settings::not_zero;
use super::unresolved::{Unknown, Unresolved};
use crate::validation::checks;

model! {
    /// DNS server that accepts record updates. Set exactly one backend.
    pub struct DnsSettings {
        /// Dynamic updates (RFC 2136).
        rfc2136: Value<Rfc2136Settings> = optional(),
    }
}

model! {
    /// Dynamic DNS updates, signed with a shared key (TSIG, RFC 8945).
    pub struct Rfc2136Settings {
        /// DNS servers, each an address with an optional port. Updates go to the first server, and to the next one if it fails.
        servers: Value<Vec<String>> = required().check(not_empty()),
        /// Name of the TSIG key. A trailing dot is added. Without a key name, updates are not signed.
        key_name: Value<String> = optional().check(not_empty()),
        /// Algorithm of the TSIG key. Default: `hmac-sha256`. `hmac-sha1` and `hmac-md5` are weak.
        key_algorithm: Value<String> = optional().check(one_of(
            &["hmac-sha256", "hmac-sha384", "hmac-sha512", "hmac-sha1", "hmac-md5"]
        )),
        /// Secret of the TSIG key, in base64. Default: the environment variable `HA_TSIG_SECRET`.
        key_secret: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Transport protocol: `udp`, which falls back to TCP for long responses, or `tcp`. Default: `udp`.
        transport: Value<String> = optional().check(one_of(&["udp", "tcp"])),
        /// Timeout for each response. Default: `3s`.
        timeout: Value<Duration> = optional().check(not_zero()),
        /// Number of retries when a server does not respond. Default: `3`.
        retries: Value<u8> = optional(),
    }
}

/// Resolved settings for dynamic DNS updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rfc2136 {
    /// Servers in the order in which they are tried. Never empty.
    pub servers: Vec<Server>,
    /// Key that signs updates.
    pub key: Option<Tsig>,
    /// True if UDP is never used.
    pub tcp_only: bool,
    /// Timeout for each response.
    pub timeout: Duration,
    /// Number of attempts after the first.
    pub retries: u8,
}

/// A key that signs updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tsig {
    /// Key name with a trailing dot.
    pub name: String,
    /// Algorithm name as in RFC 8945.
    pub algorithm: String,
    /// Secret, decoded from base64.
    pub secret: Secret<Vec<u8>>,
}

const TIMEOUT: Duration = Duration::from_secs(3);
const RETRIES: u8 = 3;

impl Rfc2136 {
    pub(super) fn read(
        settings: &Value<DnsSettings>,
        environment: Environment<'_>,
        reported: &mut Diagnostics,
    ) -> Result<Option<Self>, Unresolved> {
        let at = Path::root("dns");
        let unknown = |at| Err(Unresolved::Unknown(Unknown::Provider(at)));
        let backend = match settings {
            Value::Null => return Ok(None),
            Value::Unknown => return unknown(at),
            Value::Known(dns) => &dns.rfc2136,
        };
        let inside = at.attribute("rfc2136");
        let settings = match backend {
            Value::Known(settings) => settings,
            Value::Unknown => return unknown(inside),
            Value::Null => {
                let error =
                    Diagnostic::error("`dns` has no backend", "`dns` needs exactly one backend.")
                        .hint("Set `rfc2136`, or remove `dns`.")
                        .at(at);
                reported.push(error.clone());
                return Err(Unresolved::Invalid(error));
            }
        };
        let mut reader = ObjectReader::new(inside, environment);
        let rfc2136 = Self {
            servers: servers(settings, &mut reader),
            key: key(settings, &mut reader),
            tcp_only: reader.known("transport", &settings.transport).as_deref() == Some("tcp"),
            timeout: reader.known("timeout", &settings.timeout).unwrap_or(TIMEOUT),
            retries: reader.known("retries", &settings.retries).unwrap_or(RETRIES),
        };
        reader.finish(reported)?;
        Ok(Some(rfc2136))
    }
}

fn servers(settings: &Rfc2136Settings, reader: &mut ObjectReader<'_>) -> Vec<Server> {
    let texts = reader.known("servers", &settings.servers).unwrap_or_default();
    let one = |(index, text): (usize, &String)| {
        let server = server(text);
        if server.is_none() {
            let at = reader.at().attribute("servers").index(index);
            let detail = format!(
                "{text:?} is not a host name or an IP address with an optional port, such as `10.0.0.53:53` or `[2001:db8::53]:53`."
            );
            reader.error_at(at, Diagnostic::error("Invalid DNS server address", detail));
        }
        server
    };
    texts.iter().enumerate().filter_map(one).collect()
}

/// Parses a host name or an IP address with an optional port.
pub(crate) fn server(text: &str) -> Option<Server> {
    let is_address = |it: &str| checks::address().accepts(&it.into());
    let bare = |it: &str| it.trim_start_matches('[').trim_end_matches(']').to_owned();
    if is_address(text) {
        return Some(Server { address: bare(text), port: Server::PORT });
    }
    let (address, port) = text.rsplit_once(':')?;
    let port = port.parse().ok().filter(|it| *it != 0)?;
    // Without brackets, the last group of an IPv6 address could be mistaken for a port.
    let is_clear = is_address(address) && (address.starts_with('[') || !address.contains(':'));
    is_clear.then(|| Server { address: bare(address), port })
}

fn key(settings: &Rfc2136Settings, reader: &mut ObjectReader<'_>) -> Option<Tsig> {
    let name = reader.known("key_name", &settings.key_name);
    let algorithm = reader.known("key_algorithm", &settings.key_algorithm);
    if settings.key_name.is_null() && settings.key_secret.is_known() {
        let detail =
            "`key_secret` is set, but `key_name` is not. DNS servers look up a key by its name.";
        let error = Diagnostic::error("The TSIG key has no name", detail);
        reader.error("key_secret", error.hint("Set `key_name`, or remove `key_secret`."));
    }
    let name = name?;
    let secret = reader.secret("key_secret", &settings.key_secret, "HA_TSIG_SECRET");
    if secret.is_none() && settings.key_secret.is_null() {
        let detail = "`key_name` is set, but neither `key_secret` nor HA_TSIG_SECRET is set.";
        let error = Diagnostic::error("The TSIG key has no secret", detail);
        reader.error(
            "key_secret",
            error.hint("Set `key_secret` or HA_TSIG_SECRET, or remove `key_name`."),
        );
    }
    let Ok(secret) = BASE64_STANDARD.decode(secret?.expose().trim()) else {
        let detail = "The secret must be in base64, as `tsig-keygen` prints it.";
        reader.error("key_secret", Diagnostic::error("Invalid TSIG secret", detail));
        return None;
    };
    Some(Tsig {
        name: format!("{}.", name.trim_end_matches('.')),
        algorithm: algorithm.unwrap_or_else(|| "hmac-sha256".to_owned()),
        secret: Secret::new(secret),
    })
}

#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
mod tests {
    use serde_json::{Value as Json, json};

    use super::super::tests::{check, client};

    #[test]
    fn requires_name_of_signing_key() {
        let check = |rfc2136: Json, environment: &[(&str, &str)], expected: &[&str]| {
            check(json!({"dns": {"rfc2136": rfc2136}}), environment, expected);
        };
        check(
            json!({"servers": ["a"], "key_secret": "AAAA"}),
            &[],
            &["dns.rfc2136.key_secret: The TSIG key has no name"],
        );
        check(
            json!({"servers": ["a"], "key_name": "ha."}),
            &[],
            &["dns.rfc2136.key_secret: The TSIG key has no secret"],
        );
        check(
            json!({"servers": ["a"], "key_name": "ha.", "key_secret": "no base64"}),
            &[],
            &["dns.rfc2136.key_secret: Invalid TSIG secret"],
        );
        check(json!({"servers": ["a"]}), &[("HA_TSIG_SECRET", "AAAA")], &[]);
        check(
            json!({"servers": []}),
            &[],
            &["dns.rfc2136.servers: Invalid value for `dns.rfc2136.servers`"],
        );
        check(
            json!({"servers": ["a", "b:0", "::1:x"]}),
            &[],
            &[
                "dns.rfc2136.servers[1]: Invalid DNS server address",
                "dns.rfc2136.servers[2]: Invalid DNS server address",
            ],
        );
        let dns = json!({"dns": {"rfc2136": {
            "servers": ["ns.example.test", "10.0.0.53:5353", "2001:db8::53", "[2001:db8::53]:5353"],
            "key_name": "ha", "transport": "tcp",
        }}});
        let client = client(dns, &[("HA_TSIG_SECRET", "AAAA")]);
        let dns = client.dns().unwrap();
        let servers: Vec<_> =
            dns.servers.iter().map(|it| format!("{} {}", it.address, it.port)).collect();
        assert_eq!(
            servers,
            ["ns.example.test 53", "10.0.0.53 5353", "2001:db8::53 53", "2001:db8::53 5353"]
        );
        let key = dns.key.as_ref().unwrap();
        assert_eq!((key.name.as_str(), key.algorithm.as_str()), ("ha.", "hmac-sha256"));
        assert_eq!(key.secret.expose(), &[0, 0, 0]);
        assert!(dns.tcp_only);
    }
}
