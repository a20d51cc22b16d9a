//! The settings with which this machine logs in to a host.
//!
//! A record only contributes the address of a host. The user, the transport and the trust in a host key stay local, so that no record
//! can make this machine run a command or accept a key.

use serde_json::Value as Json;

use crate::drivers::records::HostObject;
use crate::provider::host_model::HostModel;

/// A host, with the local settings for logging in to it.
#[derive(Clone, Debug)]
pub(super) struct Login {
    /// The settings from the provider block, as in an entry of the inventory.
    pub(super) provider: Json,
    pub(super) host: HostObject,
}

/// A host with its name in a resource, and its login.
#[derive(Clone, Debug)]
pub(super) struct NamedHost {
    pub(super) name: String,
    pub(super) login: Login,
}

/// The machine that a login leads to, and the route to it. An address alone does not identify a machine, because private addresses
/// repeat behind different bastions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Destination {
    Directory(Option<String>),
    Ssh { address: Option<String>, port: Option<u16>, connection: Option<String>, provider: String },
}

impl NamedHost {
    pub(super) fn destination(&self) -> Destination {
        self.login.destination()
    }
}

impl Login {
    pub(super) fn new(provider: &Json, host: HostObject) -> Self {
        Self { provider: provider.clone(), host }
    }

    pub(super) fn destination(&self) -> Destination {
        if self.host.is_local() {
            return Destination::Directory(self.host.root.clone());
        }
        Destination::Ssh {
            address: self.host.address.clone(),
            port: self.host.port,
            connection: self.host.connection.clone(),
            provider: self.provider.to_string(),
        }
    }

    pub(super) fn address(&self) -> &str {
        self.host.address.as_deref().unwrap_or_default()
    }

    /// Derives the login for a host that a record on this host lists. `trusted` has the logins from the inventory or the command line.
    /// Returns `None` if the recorded host is invalid.
    pub(super) fn derive(&self, recorded: &HostObject, trusted: &[Self]) -> Option<Self> {
        let mut host = HostObject {
            address: recorded.address.clone(),
            port: recorded.port,
            instance_id: recorded.instance_id.clone(),
            zone: recorded.zone.clone(),
            transport: Some("ssh".to_owned()),
            ..HostObject::default()
        };
        let same_address = self.with_same_address(recorded, trusted);
        if let Some(trusted_host) = same_address.first() {
            host.user.clone_from(&trusted_host.user);
            host.connection.clone_from(&trusted_host.connection);
            host.transport.clone_from(&trusted_host.transport);
            host.root.clone_from(&trusted_host.root);
        } else {
            host.user.clone_from(&self.host.user);
            host.connection = self.connection_to(recorded);
        }

        // The key in the record is never used. A pinned key is valid until the machine is replaced.
        let mut same_machine = same_address.iter().filter(|it| !it.is_other_instance(recorded));
        host.host_key = same_machine.find_map(|it| it.host_key.clone());

        // A record in a directory of this machine is as trustworthy as the inventory.
        if self.host.is_local() && recorded.is_local() {
            host.transport.clone_from(&recorded.transport);
            host.root.clone_from(&recorded.root);
        }
        HostModel::from_stored(&host).ok()?;
        Some(Self::new(&self.provider, host))
    }

    /// Lists the trusted hosts that have the address and port of a recorded host. Those with the recorded connection come first.
    fn with_same_address<'a>(
        &self,
        recorded: &HostObject,
        trusted: &'a [Self],
    ) -> Vec<&'a HostObject> {
        let mut hosts: Vec<&HostObject> = trusted
            .iter()
            .filter(|login| login.provider == self.provider)
            .map(|login| &login.host)
            .filter(|host| host.address == recorded.address && host.port == recorded.port)
            .collect();
        hosts.sort_by_key(|host| host.connection != recorded.connection);
        hosts
    }

    /// Returns the name of the recorded connection, unless the local settings lack it. The connection to this host is used then.
    fn connection_to(&self, recorded: &HostObject) -> Option<String> {
        let name = recorded.connection.as_ref()?;
        let is_defined = self.provider["connections"].get(name).is_some();
        if is_defined { Some(name.clone()) } else { self.host.connection.clone() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    #[test]
    fn takes_only_address_from_record() {
        let provider = json!({"connections": {"edge": {}}});
        let own = json!({"address": "a", "user": "me", "transport": "ssh", "host_key": KEY, "instance_id": "1"});
        let trusted = [Login::new(&provider, HostObject::of(&own).unwrap())];
        let derive = |recorded: Json| {
            let login = trusted[0].derive(&HostObject::of(&recorded).unwrap(), &trusted)?;
            Some(json!(login.host))
        };

        let hostile = json!({
            "address": "b", "port": 2222, "user": "root", "transport": "local", "root": "/srv/b", "host_key": KEY, "connection": "other",
            "later": true,
        });
        let expected = json!({
            "address": "b", "port": 2222, "user": "me", "transport": "ssh", "root": null, "host_key": null, "connection": null,
            "instance_id": null, "zone": null,
        });
        assert_eq!(derive(hostile), Some(expected));
        assert_eq!(derive(json!({"address": "-oProxyCommand=x"})), None);
        assert_eq!(
            derive(json!({"address": "b", "connection": "edge"})).unwrap()["connection"],
            "edge"
        );
        assert_eq!(derive(json!({"address": "a", "instance_id": "1"})).unwrap()["host_key"], KEY);
        assert_eq!(
            derive(json!({"address": "a", "instance_id": "2"})).unwrap()["host_key"],
            Json::Null
        );
    }
}
