//! The `host` object that all resources share, and its conversion into connection settings.

use host::{Target, Transport, ssh};
use planner::host::MachineId;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::configured;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::{Client, Unknown, Unresolved};
use crate::drivers::records::HostObject;
use crate::validation::checks::{self, parse_host_key};

model! {
    /// A host and the settings for connecting to it.
    pub struct HostModel {
        /// DNS name or IP address that SSH connects to. An apply tests a changed address; if the host is unreachable, the address is
        /// saved with a warning. With `transport = "local"`: an address in 127.0.0.0/8.
        address: Value<String> = required().check(checks::address()).changes(
            "only updates the state, unless the new address leads to a different machine or data has to be moved"
        ),
        /// SSH port. Default: the port of the connection.
        port: Value<u16> = optional().check(checks::port()).records_change(),
        /// SSH user. Default: the user of the connection.
        user: Value<String> = optional().check(checks::user()).records_change(),
        /// Name of an entry in `connections` of the provider block. Default: the `ssh` settings of the provider block.
        connection: Value<String> = optional().check(not_empty()).records_change(),
        /// SSH public key of the host, such as `ssh-ed25519 AAAA…`. It takes precedence over `known_hosts` files and over a previously
        /// pinned key. Set it to accept the new key of a reinstalled machine.
        host_key: Value<String> = optional().check(checks::host_key()).records_change(),
        /// ID of the machine, such as `aws_instance.a.id`. If the ID changes or the entry is removed, the machine and its disks are
        /// assumed to be gone before the provider runs, and a plan is refused unless the cluster survives that. Setting or removing only
        /// the ID replaces nothing.
        instance_id: Value<String> = optional().check(not_empty()).changes(
            "the apply waits for the new machine, forgets the pinned host key, and sets up whatever is missing on the host"
        ),
        /// Failure domain of the machine, such as a rack, a hypervisor or an availability zone. A plan warns if the loss of one zone
        /// would be fatal, and a node gets the label `topology.kubernetes.io/zone`. A change restarts and drains nothing.
        zone: Value<String> = optional().check(checks::zone()).records_change(),
        /// `ssh`, or `local` to use a directory on the machine that runs Terraform as the host. A local host requires Linux, needs no
        /// root privileges, runs its services under the agent's own supervisor, and cannot hold a virtual IP.
        transport: Value<String> = optional().default("ssh").check(one_of(&["ssh", "local"])).refuses_change(),
        /// Absolute path of the directory that holds all files of a local host. Each local host needs its own directory. Required with
        /// `transport = "local"`.
        root: Value<String> = optional().check(checks::root()).refuses_change(),
    }
}

impl HostModel {
    /// Validates a stored `host` object as if it were in a configuration.
    pub(crate) fn from_stored(host: &HostObject) -> Result<Self, Diagnostics> {
        configured(&serde_json::json!(host))
    }

    /// Converts the model into its stored form. Unknown values become null.
    pub(crate) fn to_stored(&self) -> HostObject {
        HostObject {
            address: self.address.known().cloned(),
            port: self.port.known().copied(),
            user: self.user.known().cloned(),
            connection: self.connection.known().cloned(),
            host_key: self.host_key.known().cloned(),
            instance_id: self.instance_id.known().cloned(),
            zone: self.zone.known().cloned(),
            transport: self.transport.known().cloned(),
            root: self.root.known().cloned(),
        }
    }

    /// Returns true if the host is a directory on this machine, or `None` if `transport` is not known yet.
    pub fn is_local(&self) -> Option<bool> {
        match &self.transport {
            Value::Unknown => None,
            transport => Some(transport.known().is_some_and(|it| it == "local")),
        }
    }

    /// Returns a placeholder machine ID for plans, which cannot read the real one. It is derived from the address, port and root.
    pub(crate) fn machine(&self) -> MachineId {
        fn part(value: &Value<impl ToString>) -> String {
            match value {
                Value::Known(known) => known.to_string(),
                Value::Null => String::new(),
                Value::Unknown => "(unknown)".to_owned(),
            }
        }
        MachineId([part(&self.address), part(&self.port), part(&self.root)].join(" "))
    }
}

/// Resolves the connection settings of a host. `key` is the host's key in the configuration, and `at` is the path of its `host` object.
/// `pin` is the previously pinned host key, which applies unless `host_key` is set.
///
/// # Errors
/// Fails if a setting of the host or of its connection is invalid or not known yet.
pub fn target(
    model: &HostModel,
    key: &str,
    at: &Path,
    client: &Client,
    pin: Option<&str>,
) -> Result<Target, Unresolved> {
    let name = key.parse().map_err(|err| {
        Unresolved::Invalid(Diagnostic::error("Invalid host name", &err).at(at.clone()))
    })?;
    let Some(is_local) = model.is_local() else {
        return Err(Unresolved::Unknown(Unknown::Attribute(at.attribute("transport"))));
    };
    let transport =
        if is_local { local(model, at)? } else { Transport::Ssh(ssh(model, at, client, pin)?) };
    Ok(Target { name, transport })
}

fn local(model: &HostModel, at: &Path) -> Result<Transport, Unresolved> {
    if !cfg!(target_os = "linux") {
        let detail = "With `transport = \"local\"` the machine that runs Terraform is the host.";
        let error = Diagnostic::error("A local host needs Linux", detail);
        return Err(Unresolved::Invalid(error.at(at.attribute("transport"))));
    }
    match known(&model.root, at, "root")? {
        Some(root) => Ok(Transport::Local { root: root.into() }),
        None => Err(Unresolved::Invalid(no_root(at))),
    }
}

pub(crate) fn no_root(at: &Path) -> Diagnostic {
    let detail = "With `transport = \"local\"`, `root` must name the directory that holds all files of the host.";
    Diagnostic::error("A local host needs `root`", detail)
        .at(at.attribute("root"))
        .hint("Set `root` to an absolute path that no other host uses.")
}

fn ssh(
    model: &HostModel,
    at: &Path,
    client: &Client,
    pin: Option<&str>,
) -> Result<ssh::Target, Unresolved> {
    let address = known(&model.address, at, "address")?.cloned().unwrap_or_default();
    let port = known(&model.port, at, "port")?;
    let user = known(&model.user, at, "user")?;
    let host_key = known(&model.host_key, at, "host_key")?;
    let name = known(&model.connection, at, "connection")?;
    let asked = at.attribute("connection");
    let connection = client.connection(name.map(String::as_str), &asked)?;
    let settled = [port.map(|_| ssh::Keyword::Port), user.map(|_| ssh::Keyword::User)];
    let target = ssh::Target {
        address,
        port: port.copied().unwrap_or(connection.port),
        user: user.unwrap_or(&connection.user).clone(),
        host_key: host_key.map_or(pin.map(str::to_owned), |it| parse_host_key(it)),
        previous_host_key: None,
        connection,
        install_directory: client.install_directory()?,
    };
    let settled: Vec<_> = settled.into_iter().flatten().collect();
    client.locate(target, &settled, &asked)
}

/// Returns the value of the attribute `name` below `at`, or `None` if it is null. Fails if the value is not known yet.
pub(crate) fn known<'a, T>(
    value: &'a Value<T>,
    at: &Path,
    name: &str,
) -> Result<Option<&'a T>, Unresolved> {
    if value.is_unknown() {
        return Err(Unresolved::Unknown(Unknown::Attribute(at.attribute(name))));
    }
    Ok(value.known())
}

#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model::{Model, decode};
    use tfplugin::wire::notation::datum;

    use super::*;
    use crate::provider::tests::client;

    const PIN: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    fn found(host: &Json, key: &str) -> Result<Target, Unresolved> {
        let client = client(
            json!({
                "ssh": {"agent": true},
                "connections": {
                    "edge": {"user": "ops", "port": 2200, "agent": true, "boot_wait": "1m"},
                    "late": {"private_key": "?"},
                },
            }),
            &[("HOME", "/root"), ("SSH_AUTH_SOCK", "/run/agent")],
        );
        let host: HostModel = decode(&datum(host, HostModel::schema(0).ty())).unwrap();
        target(&host, key, &Path::root("host"), &client, None)
    }

    #[test]
    fn checks_host_before_connection() {
        let check = |host: Json, expected: &str, wait: u64| {
            let target = found(&host, "a").unwrap();
            let transport = match &target.transport {
                Transport::Local { root } => format!("local {}", root.display()),
                Transport::Ssh(it) => format!("{}@{}:{}", it.user, it.address, it.port),
                Transport::Custom(_) => panic!("it is not there to be chosen"),
            };
            assert_eq!(
                (transport.as_str(), target.boot_wait().as_secs()),
                (expected, wait),
                "{host}"
            );
        };
        check(json!({"address": "h"}), "root@h:22", 300);
        check(json!({"address": "h", "connection": "edge"}), "ops@h:2200", 60);
        check(json!({"address": "h", "connection": "edge", "user": "x", "port": 1}), "x@h:1", 60);
        let local = json!({"address": "127.0.0.2", "transport": "local", "root": "/srv/a"});
        check(local, "local /srv/a", 0);
    }

    #[test]
    fn strips_comment_of_host_key() {
        let host = json!({"address": "h", "host_key": format!("{PIN} root@h")});
        let Ok(Target { transport: Transport::Ssh(target), .. }) = found(&host, "a") else {
            panic!()
        };
        assert_eq!(target.host_key.as_deref(), Some(PIN));
    }

    #[test]
    fn names_missing_value() {
        let check = |host: Json, key: &str, expected: &str| {
            let unresolved = match found(&host, key).unwrap_err() {
                Unresolved::Unknown(unknown) => format!("unknown {unknown}"),
                Unresolved::Invalid(error) => format!("{}: {}", error.path(), error.summary()),
            };
            assert_eq!(unresolved, expected, "{host}");
        };
        check(json!({"address": "?"}), "a", "unknown `host.address`");
        check(json!({"address": "h", "user": "?"}), "a", "unknown `host.user`");
        check(json!({"address": "h", "transport": "?"}), "a", "unknown `host.transport`");
        check(
            json!({"address": "h", "connection": "late"}),
            "a",
            "unknown `connections[\"late\"].private_key` of the provider block",
        );
        check(
            json!({"address": "h", "connection": "gone"}),
            "a",
            "host.connection: `host.connection` refers to a name that the provider block does not define",
        );
        check(json!({"address": "h"}), "a b", "host: Invalid host name");
        let rootless = json!({"address": "127.0.0.2", "transport": "local"});
        check(rootless, "a", "host.root: A local host needs `root`");
    }

    #[test]
    fn documents_host() {
        assert_eq!(
            HostModel::schema(0).attribute("transport").unwrap().rules.default,
            Some("ssh".into())
        );
    }
}
