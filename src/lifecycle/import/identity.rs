//! The Terraform identity of a resource on hosts.

use tfplugin::model;
use tfplugin::value::Value;

use crate::attributes::hosts::{plain_address, plain_root};
use crate::provider::host_model::HostModel;

model! {
    /// The identity of a resource: its name and any one of its hosts.
    pub struct HostResourceIdentity {
        /// Name of the resource.
        name: Value<String> = required(),
        /// SSH address of the host. With `transport = "local"`: the address of the local host, which is not contacted.
        address: Value<String> = required(),
        /// SSH port of the host. Default: the port of the connection.
        port: Value<u16> = optional(),
        /// SSH user. Default: the user of the connection.
        user: Value<String> = optional(),
        /// Name of an entry in `connections` of the provider block. Default: the `ssh` settings of the provider block.
        connection: Value<String> = optional(),
        /// `ssh`, or `local` for a directory on the machine that runs Terraform. Default: `ssh`.
        transport: Value<String> = optional(),
        /// Absolute path of the directory that holds all files of a local host.
        root: Value<String> = optional(),
    }
}

impl HostResourceIdentity {
    pub(super) fn at(name: &Value<String>, host: &HostModel) -> Self {
        let transport = if host.is_local() == Some(true) { "local".into() } else { Value::Null };
        Self {
            name: name.clone(),
            address: host.address.clone(),
            port: host.port.clone(),
            user: host.user.clone(),
            connection: host.connection.clone(),
            transport,
            root: host.root.clone(),
        }
    }

    /// Returns the identity of the resource with this name and these hosts. Keeps `known` while it points to one of the hosts, and
    /// otherwise uses the first host. Returns `None` if there are no hosts.
    pub fn of<'a>(
        name: &Value<String>,
        hosts: impl IntoIterator<Item = &'a HostModel>,
        known: Option<&Self>,
    ) -> Option<Self> {
        let hosts: Vec<_> = hosts.into_iter().collect();
        let known = known.filter(|it| it.name == *name);
        let same = known.and_then(|it| Some((it, *hosts.iter().find(|host| it.leads_to(host))?)));
        match same {
            Some((known, _)) if known.address.is_known() => Some(known.clone()),
            Some((_, host)) => Some(Self::at(name, host)),
            None => hosts.first().map(|host| Self::at(name, host)),
        }
    }

    /// Returns true if the identity points to `host`, judging by the configured values alone. An unset port matches any port.
    fn leads_to(&self, host: &HostModel) -> bool {
        let is_local = self.transport.known().is_some_and(|it| it == "local");
        if Some(is_local) != host.is_local() {
            return false;
        }
        let same = |one: Option<&String>, other: Option<&String>, plain: fn(&str) -> String| {
            one.zip(other).is_some_and(|(one, other)| plain(one) == plain(other))
        };
        if is_local {
            return same(self.root.known(), host.root.known(), plain_root);
        }
        let ports = self.port.known().zip(host.port.known());
        same(self.address.known(), host.address.known(), plain_address)
            && ports.is_none_or(|(one, other)| one == other)
    }
}
