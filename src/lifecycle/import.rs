//! Import of a resource from any one of its hosts. Each host's record holds the whole configuration, or names hosts whose
//! records do.

mod identity;
mod notation;

use host::{HostName, WaitPolicy};
use tfplugin::api::ImportKey;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::schema::Check;
use tfplugin::value::{Datum, Value};

pub use self::identity::HostResourceIdentity;
pub use self::notation::import_command;
use self::notation::{format_host, parse_host};
use crate::drivers::records::{NodePoolRecord, RecordType as _, is_short};
use crate::drivers::{Unrecorded, backup, recorded};
use crate::engine::record::Record;
use crate::provider::host_model::{HostModel, target};
use crate::provider::{Client, Unresolved};
use crate::validation::checks;

/// The hint that describes the syntax of an import ID.
const ID_SYNTAX: &str = "Use `<name>@[user@]<address>[:port]` with any host of the resource, such as `prod@root@192.0.2.1:22`. \
                     Put an IPv6 address in brackets if a port follows. For a local host, use `<name>@local:<root>`.";

/// The reason why an import ID or identity is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum KeyError {
    #[error("the host is missing")]
    NoHost,
    #[error(
        "{0:?} is not a valid name: use 1 to 40 lower-case letters, digits and `-`, with no `-` at either end"
    )]
    Name(String),
    #[error("{0:?} must be {1}")]
    Part(String, String),
    #[error("{0:?} is not a port from 1 to 65535")]
    Port(String),
    #[error("{0:?} is not a valid transport: use `ssh` or `local`")]
    Transport(String),
    #[error("`root` is required for a local host and not allowed for an SSH host")]
    Root,
}

/// The resource to import, and the host to read its record from.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportTarget {
    /// The name of the parent cluster, for resources that belong to one, such as backups.
    cluster: Option<String>,
    name: String,
    host: HostModel,
}

impl ImportTarget {
    /// Parses the ID or identity of an import. `type_name` is the Terraform type, for the error.
    ///
    /// # Errors
    /// Fails if the ID or identity is malformed.
    pub fn new(type_name: &str, key: ImportKey<HostResourceIdentity>) -> Result<Self, Diagnostic> {
        match key {
            ImportKey::Id(id) => Self::parse(&id).map_err(|err| {
                let detail = format!("{id:?}: {err}.");
                Diagnostic::error(format!("Invalid import ID for {type_name}"), detail)
                    .hint(ID_SYNTAX)
            }),
            ImportKey::Identity(identity) => Self::from_identity(identity).map_err(|err| {
                let detail = format!("{err}.");
                Diagnostic::error(format!("Invalid import identity for {type_name}"), detail)
            }),
        }
    }

    /// Parses the ID or identity of a resource that belongs to a cluster, whose name has the form `<cluster>/<name>`.
    ///
    /// # Errors
    /// Fails if the cluster is missing, or if the rest is malformed.
    pub fn within(
        type_name: &str,
        mut key: ImportKey<HostResourceIdentity>,
    ) -> Result<Self, Diagnostic> {
        let whole = match &mut key {
            ImportKey::Id(id) => Some(id),
            ImportKey::Identity(HostResourceIdentity { name: Value::Known(name), .. }) => {
                Some(name)
            }
            ImportKey::Identity(_) => None,
        };
        let cluster = whole.and_then(|it| {
            let name = it.split('@').next().unwrap_or_default();
            let cluster = name.split_once('/')?.0.to_owned();
            it.drain(..=cluster.len());
            Some(cluster)
        });
        let Some(cluster) = cluster.filter(|it| is_name(it)) else {
            let detail = "The import ID or the identity's `name` must begin with the name of the cluster and a `/`.";
            let hint = "Use `<cluster>/<name>` as the identity's `name`, or `<cluster>/<name>@[user@]<address>[:port]` with any host of the resource as the import ID.";
            return Err(Diagnostic::error(
                format!("The import of {type_name} lacks a valid cluster name"),
                detail,
            )
            .hint(hint));
        };
        Ok(Self { cluster: Some(cluster), ..Self::new(type_name, key)? })
    }

    /// Returns the name under which the hosts store the record of the resource.
    pub fn record_name(&self) -> String {
        match &self.cluster {
            Some(cluster) => backup::RunConfig::called(cluster, &self.name),
            None => self.name.clone(),
        }
    }

    fn parse(id: &str) -> Result<Self, KeyError> {
        let (name, host) = id.split_once('@').ok_or(KeyError::NoHost)?;
        Self { cluster: None, name: name.to_owned(), host: parse_host(host)? }.checked()
    }

    fn from_identity(identity: HostResourceIdentity) -> Result<Self, KeyError> {
        let HostResourceIdentity { name, address, port, user, connection, transport, root } =
            identity;
        let transport = if transport.is_null() { "ssh".into() } else { transport };
        let host =
            HostModel { address, port, user, connection, transport, root, ..HostModel::default() };
        Self { cluster: None, name: name.into_known().unwrap_or_default(), host }.checked()
    }

    fn checked(self) -> Result<Self, KeyError> {
        if !is_name(&self.name) {
            return Err(KeyError::Name(self.name));
        }
        let HostModel { address, user, root, transport, .. } = &self.host;
        let part = |value: &Value<String>, check: &Check| match value.known() {
            Some(it) if !check.accepts(&Datum::from(it.as_str())) => {
                Err(KeyError::Part(it.clone(), check.wanted().to_owned()))
            }
            _ => Ok(()),
        };
        part(user, &checks::user())?;
        part(root, &checks::root())?;
        let is_local = match transport.known().map(String::as_str) {
            Some("local") => true,
            Some("ssh") => false,
            other => return Err(KeyError::Transport(other.unwrap_or_default().to_owned())),
        };
        if is_local != root.is_known() {
            return Err(KeyError::Root);
        }
        if self.host.port == Value::Known(0) {
            return Err(KeyError::Port("0".to_owned()));
        }
        if !is_local {
            part(address, &checks::address())?;
        }
        Ok(self)
    }

    /// Returns the Terraform identity of the resource. It stays valid while this host belongs to the resource.
    pub fn identity(&self) -> HostResourceIdentity {
        let name = match &self.cluster {
            Some(cluster) => format!("{cluster}/{}", self.name),
            None => self.name.clone(),
        };
        HostResourceIdentity::at(&name.into(), &self.host)
    }

    /// Connects to the host and reads the record of the resource with this `kind` and `name`. If that is a short record, returns the
    /// full one from a host that it names.
    ///
    /// # Errors
    /// Fails if the host is unreachable, if the record is missing or unreadable, or if the resource was never fully created.
    pub async fn record(
        &self,
        kind: &str,
        name: &str,
        client: &Client,
    ) -> Result<Record, Diagnostic> {
        let record = self.stored_record(kind, name, client).await?;
        let holders = NodePoolRecord::of(&record).and_then(|pool| pool.nodes_listed_on);
        let Some(holders) = holders else { return Ok(record) };
        let mut reasons = Vec::new();
        for (key, node) in holders {
            let host = HostModel::from_stored(&node.host).unwrap_or_default();
            let holder = Self { host, ..self.clone() };
            match holder.stored_record(kind, name, client).await {
                Ok(it) if it.id == record.id && !is_short(&it) => return Ok(it),
                Ok(_) => reasons
                    .push(format!("{key}: {}: the host does not have the list.", holder.shown())),
                Err(error) => reasons
                    .push(format!("{key}: {}", error.detail().lines().next().unwrap_or_default())),
            }
        }
        Err(no_list_of_nodes(name, &reasons))
    }

    async fn stored_record(
        &self,
        kind: &str,
        name: &str,
        client: &Client,
    ) -> Result<Record, Diagnostic> {
        let shown = self.shown();
        // An IPv6 address with a zone is not a valid host name, so fall back to the name of the resource.
        let is_name = |it: &&str| it.parse::<HostName>().is_ok();
        let address = self.host.address.known().map(String::as_str).filter(is_name);
        let called = address.unwrap_or(&self.name);
        let transport = target(&self.host, called, &Path::default(), client, None);
        let transport = transport.map_err(Unresolved::into_error)?;
        let found = match client.hosts.connect(&transport, WaitPolicy::Once).await {
            Ok(host) => recorded(&host, kind, name).await,
            Err(error) => Err(Unrecorded::Unasked(error)),
        };
        found.map_err(|err| unrecorded(&format!("the {kind} {name:?}"), &shown, &err))
    }

    /// Formats the host for messages, as in an import ID.
    fn shown(&self) -> String {
        format_host(&self.host)
    }
}

/// Parses `[user@]<address>[:port]` or `local:<root>`, as an import ID has it after the name.
pub(crate) fn host_of(text: &str) -> Result<HostModel, String> {
    let host = parse_host(text).map_err(|error| error.to_string())?;
    let target = ImportTarget { cluster: None, name: "any".to_owned(), host };
    target.checked().map(|it| it.host).map_err(|error| error.to_string())
}

/// Returns the error for a host that has no usable record. `resource` and `host` are their names in the message.
pub(crate) fn unrecorded(resource: &str, host: &str, err: &Unrecorded) -> Diagnostic {
    let (summary, hint) = match err {
        Unrecorded::Unasked(_) => (
            format!("Cannot query the host to import {resource}"),
            "Fix the problem above, or import from another host of the resource.",
        ),
        Unrecorded::Absent(_) => (
            format!("The host has no record of {resource}"),
            "Check the name and the host. If the resource does not exist yet, create it with an apply instead of importing it.",
        ),
        Unrecorded::Unreadable(_) => (
            format!("The record of {resource} cannot be read"),
            "Use the provider version that wrote the record or a later one, or import from another host of the resource.",
        ),
        Unrecorded::Unfinished(_) => (
            format!("The creation of {resource} did not finish"),
            "Do not import it. Apply a configuration with the same name and hosts to finish the creation.",
        ),
    };
    Diagnostic::error(summary, format!("{host}: {}.", crate::engine::chain(err))).hint(hint)
}

/// Returns the error for a large pool whose list of nodes cannot be read. `reasons` has a line for each host that should store it.
pub(crate) fn no_list_of_nodes(pool: &str, reasons: &[String]) -> Diagnostic {
    let detail = format!(
        "A large pool stores the list of its nodes on a few of its hosts, and none of them has provided it:\n{}",
        reasons.join("\n")
    );
    Diagnostic::error(format!("Cannot read the nodes of the pool {pool:?}"), detail)
        .hint("Make one of these hosts reachable. If they have left the pool, import from another host, whose record may be newer.")
}

/// Returns true if `name` is a valid resource name.
fn is_name(name: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    let ends = name.starts_with('-') || name.ends_with('-');
    (1..=40).contains(&name.len()) && !ends && name.bytes().all(is_fine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ssh(user: &str, address: &str, port: Option<u16>) -> HostModel {
        let user = if user.is_empty() { Value::Null } else { user.into() };
        let (address, transport) = (address.into(), "ssh".into());
        HostModel { address, port: port.into(), user, transport, ..HostModel::default() }
    }

    fn local(root: &str) -> HostModel {
        let (transport, root) = ("local".into(), root.into());
        HostModel { transport, root, ..HostModel::default() }
    }

    #[test]
    fn finds_host_of_id() {
        let check = |id: &str, name: &str, host: HostModel| {
            let import_target = ImportTarget::parse(id).unwrap_or_else(|err| panic!("{id}: {err}"));
            assert_eq!(
                import_target,
                ImportTarget { cluster: None, name: name.to_owned(), host },
                "{id}"
            );
        };
        check("prod@192.0.2.1", "prod", ssh("", "192.0.2.1", None));
        check(
            "a-1@ops@node-1.example.com:2222",
            "a-1",
            ssh("ops", "node-1.example.com", Some(2222)),
        );
        check("prod@ops@corp.example@h:22", "prod", ssh("ops@corp.example", "h", Some(22)));
        check("prod@CORP\\ops@h", "prod", ssh("CORP\\ops", "h", None));
        check("prod@2001:db8::1", "prod", ssh("", "2001:db8::1", None));
        check("prod@root@[2001:db8::1]:22", "prod", ssh("root", "2001:db8::1", Some(22)));
        check("prod@[2001:db8::1]", "prod", ssh("", "2001:db8::1", None));
        // Without brackets, the last group belongs to the address and is not a port.
        check("prod@2001:db8::1:22", "prod", ssh("", "2001:db8::1:22", None));
        check("prod@fe80::1%eth0", "prod", ssh("", "fe80::1%eth0", None));
        check("prod@[fe80::1%eth0]:2200", "prod", ssh("", "fe80::1%eth0", Some(2200)));
        check("prod@local:/srv/a@b c:1", "prod", local("/srv/a@b c:1"));
        // `local` is also a valid DNS name.
        check("prod@local", "prod", ssh("", "local", None));
        check("prod@local:22", "prod", ssh("", "local", Some(22)));
        check("prod@root@local:22", "prod", ssh("root", "local", Some(22)));
    }

    #[test]
    fn explains_invalid_id() {
        let check = |id: &str, printed: &str| {
            let err = ImportTarget::parse(id).expect_err(id).to_string();
            assert!(err.starts_with(printed), "{id}: {err}");
        };
        check("", "the host is missing");
        check("prod", "the host is missing");
        check("prod@", "the host is missing");
        check("prod@root@", "the host is missing");
        check("prod@:22", "the host is missing");
        check("@192.0.2.1", "\"\" is not a valid name");
        check("Prod@192.0.2.1", "\"Prod\" is not a valid name");
        check("-a@192.0.2.1", "\"-a\" is not a valid name");
        check("prod@@192.0.2.1", "\"\" must be one word");
        check("prod@a b@192.0.2.1", "\"a b\" must be one word");
        check("prod@-oProxyCommand=x", "\"-oProxyCommand=x\" must be a name or an IP address");
        check("prod@h:", "\"\" is not a port");
        check("prod@h:0", "\"0\" is not a port");
        check("prod@h:+1", "\"+1\" is not a port");
        check("prod@h:65536", "\"65536\" is not a port");
        check("prod@h:ssh", "\"ssh\" is not a port");
        check("prod@h:1:2", "\"h:1:2\" must be a name or an IP address");
        check("prod@[::1", "\"[::1\" must be a name or an IP address");
        check("prod@[::1]22", "\"[::1]22\" must be a name or an IP address");
        check("prod@local:", "\"\" must be an absolute path");
        check("prod@local:srv", "\"srv\" must be an absolute path");
        check("prod@local:/", "\"/\" must be an absolute path");
        check("prod@local:/a/../b", "\"/a/../b\" must be an absolute path");
    }

    #[test]
    fn finds_backup_by_both_names() {
        let within = |key| ImportTarget::within("ha_x", key);
        let found = within(ImportKey::Id("prod/nightly@root@192.0.2.1:22".to_owned())).unwrap();
        assert_eq!(found.record_name(), "prod_nightly");
        assert_eq!(found.shown(), "root@192.0.2.1:22");
        let again = within(ImportKey::Identity(found.identity())).unwrap();
        assert_eq!(again, found);
        let local = within(ImportKey::Id("prod/nightly@local:/srv/a".to_owned())).unwrap();
        assert_eq!(local.shown(), "local:/srv/a");
        for id in ["nightly@local:/srv/a", "/nightly@192.0.2.1", "Prod/nightly@192.0.2.1"] {
            let printed = within(ImportKey::Id(id.to_owned())).unwrap_err();
            assert_eq!(printed.summary(), "The import of ha_x lacks a valid cluster name", "{id}");
        }
    }

    #[test]
    fn finds_hosts_of_identity() {
        let check = |identity: HostResourceIdentity, printed: &str| {
            let found = match ImportTarget::from_identity(identity) {
                Ok(found) => found.shown(),
                Err(err) => err.to_string(),
            };
            assert!(found.starts_with(printed), "{found}");
        };
        let one = |address: &str| HostResourceIdentity {
            name: "prod".into(),
            address: address.into(),
            ..HostResourceIdentity::default()
        };
        check(one("192.0.2.1"), "192.0.2.1");
        check(HostResourceIdentity { port: 22.into(), ..one("2001:db8::1") }, "[2001:db8::1]:22");
        let root: Value<String> = "/srv/a".into();
        let local = HostResourceIdentity {
            transport: "local".into(),
            root: root.clone(),
            ..one("127.0.0.2")
        };
        check(local.clone(), "local:/srv/a");
        check(
            HostResourceIdentity { root: Value::Null, ..local },
            "`root` is required for a local host",
        );
        check(
            HostResourceIdentity { root, ..one("192.0.2.1") },
            "`root` is required for a local host",
        );
        check(
            HostResourceIdentity { transport: "x".into(), ..one("192.0.2.1") },
            "\"x\" is not a valid transport",
        );
        check(HostResourceIdentity { port: 0.into(), ..one("192.0.2.1") }, "\"0\" is not a port");
        check(one("a b"), "\"a b\" must be");
    }

    #[test]
    fn keeps_identity_until_host_leaves() {
        let name: Value<String> = "prod".into();
        let check = |known: Option<&HostModel>, hosts: &[HostModel], expected: &str| {
            let known = known.map(|it| HostResourceIdentity::at(&name, it));
            let found = HostResourceIdentity::of(&name, hosts, known.as_ref()).unwrap();
            let shown = ImportTarget::from_identity(found).unwrap().shown();
            assert_eq!(shown, expected);
        };
        let (a, b) = (ssh("root", "192.0.2.1", Some(22)), ssh("", "b.example.com", None));
        check(None, &[a.clone(), b.clone()], "root@192.0.2.1:22");
        check(Some(&b), &[a.clone(), b.clone()], "b.example.com");
        check(Some(&b), std::slice::from_ref(&a), "root@192.0.2.1:22");
        // The known identity keeps its spelling if it points to the same host.
        let other = ssh("ops", "B.example.com.", Some(2222));
        check(Some(&other), &[a.clone(), b], "ops@B.example.com.:2222");
        check(Some(&ssh("", "192.0.2.1", Some(1))), &[other.clone(), a], "ops@B.example.com.:2222");
        // The import ID of a local host has no address, so the address comes from the record.
        let recorded = HostModel { address: "127.0.0.2".into(), ..local("/srv/a") };
        let known = HostResourceIdentity::at(&name, &local("/srv/a/"));
        let found = HostResourceIdentity::of(&name, [&other, &recorded], Some(&known)).unwrap();
        assert_eq!((found.address, found.root), ("127.0.0.2".into(), "/srv/a".into()));
        assert!(HostResourceIdentity::of(&name, [], Some(&known)).is_none());
    }

    #[test]
    fn prints_valid_import_command() {
        let check = |host: HostModel, expected: &str| {
            let command = import_command("ha_etcd_cluster", "prod", &host);
            assert!(command.contains(expected), "{command}");
            if host.connection.is_null() {
                let id = format!("prod@{}", format_host(&host));
                assert_eq!(ImportTarget::parse(&id).unwrap().host, host);
            }
        };
        check(ssh("", "192.0.2.1", None), "`terraform import ha_etcd_cluster.NAME prod@192.0.2.1`");
        check(ssh("root", "::1", Some(22)), " 'prod@root@[::1]:22'`");
        check(local("/srv/it's"), r" 'prod@local:/srv/it'\''s'`");
        let edge = HostModel { connection: "edge".into(), ..ssh("", "h", None) };
        check(edge, "address = \"h\", connection = \"edge\"");
    }
}
