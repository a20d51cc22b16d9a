//! Validation of a resource's hosts as a set, and the address that each host uses in the cluster. Nothing here contacts a host.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use host::HostName;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::provider::host_model::{HostModel, known, no_root};
use crate::provider::{Client, Unresolved};
use crate::validation::checks::ip;

/// One entry of a resource's map of hosts.
#[derive(Clone, Copy, Debug)]
pub struct HostConfig<'a> {
    /// The key of the entry.
    pub key: &'a str,
    /// The entry's attribute `host`.
    pub host: &'a Value<HostModel>,
    /// The entry's attribute `address`, which is its address in the cluster.
    pub address: &'a Value<String>,
}

/// Returns the configured cluster address without parsing it: `address` if that is set, otherwise `host.address`.
pub(crate) fn written_address(host: &Value<HostModel>, address: &Value<String>) -> Value<String> {
    match address {
        Value::Null => host.known().map_or(Value::Unknown, |it| it.address.clone()),
        given => given.clone(),
    }
}

/// Returns true if two entries have the same cluster address, `transport` and `root`, whatever their SSH settings.
pub(crate) fn is_one_machine(
    one: (&Value<HostModel>, &Value<String>),
    other: (&Value<HostModel>, &Value<String>),
) -> bool {
    let machine = |host: &HostModel| (host.transport.clone(), host.root.clone());
    written_address(one.0, one.1) == written_address(other.0, other.1)
        && one.0.known().map(machine) == other.0.known().map(machine)
}

/// Returns true if the values that a plan uses to tell machines apart are known. Otherwise [`HostModel::machine`] would make different
/// machines look the same, and an existing machine look new, so no steps may be predicted.
pub(crate) fn is_machine_known(host: &Value<HostModel>) -> bool {
    host.known().is_some_and(|it| {
        !(it.address.is_unknown() || it.port.is_unknown() || it.root.is_unknown())
    })
}

/// Validates the hosts of the map attribute at `map`, including that no two are the same. Skips unknown values.
pub fn check(map: &Path, configs: &[HostConfig<'_>]) -> Diagnostics {
    let mut errors = Diagnostics::new();
    for it in configs {
        if let Err(err) = it.key.parse::<HostName>() {
            let summary = format!("{:?} is not a valid host name", it.key);
            errors.push(Diagnostic::error(summary, &err).at(map.key(it.key)));
        }
    }
    let hosts: Vec<_> = configs
        .iter()
        .filter_map(|it| {
            Some(Host {
                key: it.key,
                at: map.key(it.key),
                model: it.host.known()?,
                address: it.address,
            })
        })
        .collect();
    errors.extend(hosts.iter().flat_map(|it| check_one(it.model, &it.at.attribute("host"))));
    let is_loopback_legal = configs.iter().all(|it| match it.host {
        Value::Known(host) => host.is_local() != Some(false),
        _ => true,
    });
    errors.extend(hosts.iter().filter_map(|it| it.invalid_error(is_loopback_legal)));
    errors.extend(duplicates(
        &hosts,
        "Two hosts have the same address in the cluster",
        Host::own_address,
    ));
    errors.extend(duplicates(&hosts, "Two hosts are the same machine", Host::machine));
    errors
}

/// Validates a single `host` object. Skips unknown values.
pub fn check_one(host: &HostModel, at: &Path) -> Diagnostics {
    let mut errors = Diagnostics::new();
    match host.is_local() {
        Some(true) => {
            if host.root.is_null() {
                errors.push(no_root(at));
            }
            let address = host.address.known();
            if let Some(address) = address.filter(|it| !ip(it).is_some_and(is_local_address)) {
                let detail = format!(
                    "With `transport = \"local\"`, `address` must be in 127.0.0.0/8, but it is {address:?}."
                );
                let error = Diagnostic::error("A local host needs a loopback address", detail);
                errors.push(
                    error
                        .at(at.attribute("address"))
                        .hint("Give each local host its own loopback address, such as 127.0.0.2."),
                );
            }
        }
        Some(false) if host.root.is_known() => {
            let detail = "`root` applies only to hosts with `transport = \"local\"`.";
            errors.push(
                Diagnostic::error("`root` is not allowed for an SSH host", detail)
                    .at(at.attribute("root"))
                    .hint("Remove `root`, or set `transport = \"local\"`."),
            );
        }
        _ => (),
    }
    errors
}

/// Verifies that the provider block defines a usable connection for each SSH host. Skips connections that are not known yet.
pub fn check_connections<'a>(
    map: &Path,
    configs: impl Iterator<Item = HostConfig<'a>>,
    client: &Client,
) -> Diagnostics {
    let error = |config: HostConfig<'_>| {
        let host = config.host.known().filter(|it| it.is_local() == Some(false))?;
        let at = map.key(config.key).attribute("host");
        let name = known(&host.connection, &at, "connection").ok()?;
        match client.connection(name.map(String::as_str), &at.attribute("connection")) {
            Err(Unresolved::Invalid(error)) => Some(error),
            Err(Unresolved::Unknown(_)) | Ok(_) => None,
        }
    };
    configs.filter_map(error).collect()
}

/// Returns the cluster address of the entry at `at`: its `address` if that is set, otherwise `host.address`.
///
/// # Errors
/// Fails if the value is not an IP address or is not known yet.
pub fn cluster_address(
    host: &HostModel,
    address: &Value<String>,
    at: &Path,
) -> Result<IpAddr, Unresolved> {
    if let Some(text) = known(address, at, "address")? {
        return ip(text).ok_or_else(|| {
            let detail =
                format!("`address` is {text:?}, but services need an IP address to bind to.");
            let error =
                Diagnostic::error("The host's cluster address is not an IP address", detail);
            Unresolved::Invalid(error.at(at.attribute("address")))
        });
    }
    let text = known(&host.address, &at.attribute("host"), "address")?;
    text.and_then(|it| ip(it)).ok_or_else(|| {
        let detail = "`host.address` is a DNS name, but services need an IP address to bind to.";
        let error = Diagnostic::error("The host's cluster address is missing", detail);
        Unresolved::Invalid(
            error
                .at(at.attribute("address"))
                .hint("Set `address`, next to `host`, to the host's IP address."),
        )
    })
}

/// An entry whose `host` object is known.
struct Host<'a> {
    key: &'a str,
    at: Path,
    model: &'a HostModel,
    address: &'a Value<String>,
}

impl Host<'_> {
    /// Returns the path of the attribute that supplies the cluster address.
    fn address_at(&self) -> Path {
        match self.address {
            Value::Null => self.at.attribute("host").attribute("address"),
            _ => self.at.attribute("address"),
        }
    }

    /// Returns an error if services cannot bind to the cluster address, or if other hosts could not connect to it.
    fn invalid_error(&self, is_loopback_legal: bool) -> Option<Diagnostic> {
        let address = match cluster_address(self.model, self.address, &self.at) {
            Ok(address) => address,
            Err(Unresolved::Invalid(error)) => return Some(error),
            Err(Unresolved::Unknown(_)) => return None,
        };
        if address.is_unspecified() || address.is_multicast() {
            let detail = format!(
                "{address} is a wildcard or multicast address, so it does not identify one host."
            );
            let error =
                Diagnostic::error("The host's cluster address is not a unicast address", detail);
            return Some(error.at(self.address_at()).hint(
                "Set `address` to the IP address at which the other hosts reach this host.",
            ));
        }
        if address.is_loopback() && !is_loopback_legal {
            let detail = format!(
                "{address} is a loopback address. That is allowed only if every host has `transport = \"local\"`."
            );
            let error = Diagnostic::error("Other hosts cannot reach this address", detail);
            return Some(error.at(self.address_at()).hint(
                "Set `address` to the IP address at which the other hosts reach this host.",
            ));
        }
        None
    }

    fn own_address(&self) -> Option<(String, Path)> {
        let address = cluster_address(self.model, self.address, &self.at).ok()?;
        Some((address.to_canonical().to_string(), self.address_at()))
    }

    /// Returns a text that identifies the machine, and the attribute to report a duplicate at. The text includes the connection, because
    /// the same address can mean different machines behind different bastions.
    fn machine(&self) -> Option<(String, Path)> {
        let HostModel { address, port, connection, root, .. } = self.model;
        let at = self.at.attribute("host");
        if self.model.is_local()? {
            return Some((plain_root(root.known()?), at.attribute("root")));
        }
        if port.is_unknown() || connection.is_unknown() {
            return None;
        }
        let address = plain_address(address.known()?);
        let port = port.known().map(|it| format!(", port {it}")).unwrap_or_default();
        let by = connection.known().map(|it| format!(", connection {it:?}")).unwrap_or_default();
        Some((format!("{address}{port}{by}"), at.attribute("address")))
    }
}

/// Normalises a DNS name or an IP address for comparison.
pub(crate) fn plain_address(text: &str) -> String {
    ip(text).map_or_else(
        || text.trim_end_matches('.').to_ascii_lowercase(),
        |it| it.to_canonical().to_string(),
    )
}

/// Normalises a `root` path for comparison, for example by dropping a trailing slash.
pub(crate) fn plain_root(text: &str) -> String {
    let root = PathBuf::from(text);
    let root: PathBuf = root.components().collect();
    root.display().to_string()
}

fn is_local_address(address: IpAddr) -> bool {
    address.is_ipv4() && address.is_loopback()
}

/// Returns an error for each host for which `value_of` gives the same value as for an earlier host.
fn duplicates<'a>(
    hosts: &[Host<'a>],
    summary: &str,
    value_of: impl Fn(&Host<'a>) -> Option<(String, Path)>,
) -> Diagnostics {
    let mut seen = BTreeMap::new();
    let mut errors = Diagnostics::new();
    for host in hosts {
        let Some((what, at)) = value_of(host) else { continue };
        match seen.get(&what) {
            Some(first) => {
                let detail = format!("{first:?} and {:?} both have {what}.", host.key);
                errors.push(
                    Diagnostic::error(summary, detail)
                        .at(at)
                        .hint("Use a different value for each host."),
                );
            }
            None => drop(seen.insert(what, host.key)),
        }
    }
    errors
}

#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model;
    use tfplugin::model::{Model, decode};
    use tfplugin::plan;
    use tfplugin::wire::notation::datum;

    use super::*;
    use crate::provider::tests;

    model! {
        /// A minimal resource with hosts.
        struct Cluster {
            /// Hosts by name.
            members: Value<BTreeMap<String, Member>> = required(),
        }
    }

    model! {
        /// A member.
        struct Member {
            /// Its host.
            host: Value<HostModel> = required(),
            /// Its address in the cluster.
            address: Value<String> = optional(),
        }
    }

    fn with<T>(members: &Json, work: impl FnOnce(&Path, &[HostConfig<'_>]) -> T) -> T {
        let cluster = datum(&json!({ "members": members }), Cluster::schema(0).ty());
        let cluster: Cluster = decode(&cluster).unwrap();
        let members = cluster.members.into_known().unwrap();
        let configs = |(key, it): (&'_ String, &'_ Member)| (key.clone(), it.clone());
        let members: Vec<_> = members.iter().map(configs).collect();
        let configs = members.iter().map(|(key, it)| HostConfig {
            key,
            host: &it.host,
            address: &it.address,
        });
        work(&Path::root("members"), &configs.collect::<Vec<_>>())
    }

    fn reported(errors: &Diagnostics) -> Vec<String> {
        let reported = errors.iter().map(|it| {
            let path = it.path().to_string();
            format!("{}: {}", path.trim_start_matches("members"), it.summary())
        });
        reported.collect()
    }

    #[track_caller]
    fn check_map(members: Json, expected: &[&str]) {
        assert_eq!(reported(&with(&members, check)), expected, "{members}");
    }

    fn by_ssh(address: &str) -> Json {
        json!({ "host": { "address": address } })
    }

    fn local(address: &str, root: &str) -> Json {
        json!({"host": {"address": address, "transport": "local", "root": root}})
    }

    #[test]
    fn accepts_distinct_hosts() {
        check_map(json!({"a": by_ssh("10.0.0.1"), "b": by_ssh("10.0.0.2")}), &[]);
        check_map(json!({"a": local("127.0.0.2", "/a"), "b": local("127.0.0.3", "/b")}), &[]);
        let named =
            |name: &str, address: &str| json!({"host": {"address": name}, "address": address});
        check_map(json!({"a": named("h", "10.0.0.1"), "b": named("i", "2001:db8::1")}), &[]);
        // Distinct hosts may share an SSH address: through forwarded ports, or in separate networks.
        let at = |host: Json, address: &str| json!({"host": host, "address": address});
        check_map(
            json!({
                "a": at(json!({"address": "127.0.0.1", "port": 2201}), "10.0.0.1"),
                "b": at(json!({"address": "127.0.0.1", "port": 2202}), "10.0.0.2"),
                "c": at(json!({"address": "127.0.0.1", "connection": "x"}), "10.0.0.3"),
            }),
            &[],
        );
    }

    #[test]
    fn restricts_local_hosts() {
        let local = |host: Json| json!({"a": {"host": host}});
        check_map(
            local(json!({"address": "127.0.0.2", "transport": "local"})),
            &["[\"a\"].host.root: A local host needs `root`"],
        );
        for address in ["10.0.0.1", "localhost", "::1"] {
            let host = json!({"address": address, "transport": "local", "root": "/a"});
            let member = json!({"a": {"host": host, "address": "127.0.0.2"}});
            check_map(member, &["[\"a\"].host.address: A local host needs a loopback address"]);
        }
        check_map(
            local(json!({"address": "10.0.0.1", "root": "/a"})),
            &["[\"a\"].host.root: `root` is not allowed for an SSH host"],
        );
    }

    #[test]
    fn requires_reachable_address() {
        check_map(
            json!({"a": by_ssh("a.example.test")}),
            &["[\"a\"].address: The host's cluster address is missing"],
        );
        check_map(
            json!({"a": {"host": {"address": "h"}, "address": "h"}}),
            &["[\"a\"].address: The host's cluster address is not an IP address"],
        );
        for address in ["0.0.0.0", "::", "224.0.0.1"] {
            check_map(
                json!({"a": {"host": {"address": "h"}, "address": address}}),
                &["[\"a\"].address: The host's cluster address is not a unicast address"],
            );
        }
        let unreachable = "Other hosts cannot reach this address";
        check_map(
            json!({"a": by_ssh("127.0.0.1")}),
            &[&format!("[\"a\"].host.address: {unreachable}")],
        );
        check_map(
            json!({"a": local("127.0.0.2", "/a"), "b": by_ssh("10.0.0.1")}),
            &[&format!("[\"a\"].host.address: {unreachable}")],
        );
        check_map(
            json!({"a": {"host": {"address": "h"}, "address": "::1"}}),
            &[&format!("[\"a\"].address: {unreachable}")],
        );
    }

    #[test]
    fn refuses_same_host_twice() {
        let (addresses, machines) =
            ("Two hosts have the same address in the cluster", "Two hosts are the same machine");
        let at = |host: &str, address: &str| json!({"host": {"address": host}, "address": address});
        check_map(
            json!({"a": at("h", "10.0.0.1"), "b": at("i", "10.0.0.1"), "c": by_ssh("10.0.0.1")}),
            &[
                &format!("[\"b\"].address: {addresses}"),
                &format!("[\"c\"].host.address: {addresses}"),
            ],
        );
        check_map(
            json!({"a": at("2001:db8::1", "10.0.0.1"), "b": at("[2001:DB8:0::1]", "10.0.0.2")}),
            &[&format!("[\"b\"].host.address: {machines}")],
        );
        check_map(
            json!({"a": at("h.test", "10.0.0.1"), "b": at("H.test.", "10.0.0.2")}),
            &[&format!("[\"b\"].host.address: {machines}")],
        );
        check_map(
            json!({"a": local("127.0.0.2", "/r"), "b": local("127.0.0.3", "/r/")}),
            &[&format!("[\"b\"].host.root: {machines}")],
        );
        let errors = with(&json!({"a": by_ssh("10.0.0.1"), "b": by_ssh("10.0.0.1")}), check);
        let detail = "\"a\" and \"b\" both have 10.0.0.1.";
        assert!(errors.iter().all(|it| it.detail().starts_with(detail)), "{errors:?}");
    }

    #[test]
    fn prints_safe_key() {
        check_map(
            json!({"a b": by_ssh("10.0.0.1")}),
            &["[\"a b\"]: \"a b\" is not a valid host name"],
        );
    }

    #[test]
    fn checks_unknown_values_later() {
        check_map(json!({"a": {"host": "?"}, "b": by_ssh("10.0.0.1")}), &[]);
        check_map(json!({"a": by_ssh("?"), "b": by_ssh("?")}), &[]);
        check_map(json!({"a": {"host": {"address": "h"}, "address": "?"}}), &[]);
        let open =
            |root: &str| json!({"host": {"address": "127.0.0.2", "transport": "?", "root": root}});
        check_map(json!({"a": open("/a")}), &[]);
        check_map(json!({"a": local("127.0.0.2", "?"), "b": local("127.0.0.3", "?")}), &[]);
        // Whichever transport a turns out to have, b is remote and cannot reach a loopback address.
        let members =
            json!({"a": open("/a"), "b": {"host": {"address": "h"}, "address": "10.0.0.1"}});
        check_map(members, &["[\"a\"].host.address: Other hosts cannot reach this address"]);
    }

    #[test]
    fn requires_connection_of_provider() {
        let by = |name: &str| json!({"a": {"host": {"address": "10.0.0.1", "connection": name}}});
        let check = |provider: Json, members: Json, expected: &[&str]| {
            let client = tests::client(provider, &[]);
            let errors = with(&members, |map, configs| {
                check_connections(map, configs.iter().copied(), &client)
            });
            assert_eq!(reported(&errors), expected, "{members}");
        };
        let at = "[\"a\"].host.connection";
        let missing =
            format!("{at}: `members{at}` refers to a name that the provider block does not define");
        check(json!({}), by("x"), &[&missing]);
        check(json!({"connections": "?"}), by("x"), &[]);
        check(json!({"connections": {"x": "?"}}), by("x"), &[]);
        check(json!({}), by("?"), &[]);
        let keyless = format!("{at}: `ssh` of the provider block has no SSH key");
        check(json!({}), json!({"a": by_ssh("10.0.0.1")}), &[&keyless]);
        check(json!({}), json!({"a": local("127.0.0.2", "/a")}), &[]);
    }

    #[test]
    fn checks_single_values_by_schema() {
        let check = |host: Json, attribute: Option<&str>| {
            let schema = Cluster::schema(0);
            let cluster = datum(&json!({"members": {"a": {"host": host}}}), schema.ty());
            let errors = plan::check(&schema.attributes, &cluster);
            let paths: Vec<_> = errors.iter().map(|it| it.path().to_string()).collect();
            let expected = attribute.map(|it| format!("members[\"a\"].host.{it}"));
            assert_eq!(paths, Vec::from_iter(expected));
        };
        check(json!({"address": "10.0.0.1", "transport": "local", "root": "/a"}), None);
        check(json!({"address": "-oProxyCommand=x"}), Some("address"));
        check(json!({"address": "h", "port": 0}), Some("port"));
        check(json!({"address": "h", "user": "a b"}), Some("user"));
        check(json!({"address": "h", "connection": ""}), Some("connection"));
        check(json!({"address": "h", "host_key": "ssh-ed25519 AAAA"}), Some("host_key"));
        check(json!({"address": "h", "transport": "telnet"}), Some("transport"));
        check(json!({"address": "h", "root": "srv"}), Some("root"));
    }
}
