//! The Terraform configuration: an etcd cluster, its backup, and a control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use serde_json::{Value as Json, json};

/// The age identity that opens recovery bundles.
pub const IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The directory of snapshots on the hosts.
pub(super) const SNAPSHOTS: &str = "/srv/etcd";

/// The number of machines. They are numbered from 1.
pub const MACHINES: u8 = 12;

/// A machine, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine(pub u8);

/// The hosts of a resource, by their keys in `members` or `nodes`.
pub(super) type Hosts = BTreeMap<char, Machine>;

/// A resource of the configuration, in the order of an apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// `ha_etcd_cluster`
    Etcd,
    /// `ha_etcd_backup`
    Backup,
    /// `ha_control_plane`
    ControlPlane,
}

impl Resource {
    /// All resources.
    pub const ALL: [Self; 3] = [Self::Etcd, Self::Backup, Self::ControlPlane];

    /// Returns the name of its type.
    pub fn type_name(self) -> &'static str {
        match self {
            Self::Etcd => "ha_etcd_cluster",
            Self::Backup => "ha_etcd_backup",
            Self::ControlPlane => "ha_control_plane",
        }
    }

    /// Returns its import id for the location of a host.
    pub fn import_id(self, location: &str) -> String {
        format!("{}@{location}", if self == Self::Backup { "prod/manual" } else { "prod" })
    }

    /// Returns the attribute that takes `access` of the etcd cluster.
    pub fn etcd_attribute(self) -> Option<&'static str> {
        match self {
            Self::Etcd => None,
            Self::Backup => Some("cluster"),
            Self::ControlPlane => Some("etcd"),
        }
    }

    /// Returns whether an apply with this target includes the resource. A target includes what it depends on.
    pub fn is_included_in(self, target: Option<Self>) -> bool {
        self == Self::Etcd || target.is_none_or(|it| it == self)
    }
}

/// A key or CA that can be rotated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The CA of etcd.
    EtcdCa,
    /// The CA of the API.
    Ca,
    /// The front-proxy CA.
    FrontProxyCa,
    /// The key that signs service account tokens.
    ServiceAccount,
    /// The key that encrypts Secrets.
    Encryption,
}

impl Key {
    pub(super) const ALL: [Self; 5] =
        [Self::EtcdCa, Self::Ca, Self::FrontProxyCa, Self::ServiceAccount, Self::Encryption];

    pub(super) fn resource(self) -> Resource {
        if self == Self::EtcdCa { Resource::Etcd } else { Resource::ControlPlane }
    }

    /// Returns its attribute in `rotations`.
    pub(super) fn attribute(self) -> &'static str {
        match self {
            Self::EtcdCa | Self::Ca => "ca",
            Self::FrontProxyCa => "front_proxy_ca",
            Self::ServiceAccount => "service_account_key",
            Self::Encryption => "encryption_key",
        }
    }

    /// Returns the key whose `trust_previous_*` attribute ends this key's rotation.
    pub(super) fn ended_with(self) -> Option<Self> {
        match self {
            Self::FrontProxyCa => Some(Self::Ca),
            Self::Encryption => None,
            _ => Some(self),
        }
    }
}

/// The data that a restore begins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The copy of a snapshot.
    File(PathBuf),
    /// The newest snapshot on the hosts.
    Latest,
    /// The data of a surviving member, whose key may be given.
    Survivor(Option<char>),
}

/// The attribute `restore`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Restore {
    pub(super) generation: u32,
    pub(super) origin: Origin,
    pub(super) discard_current_data: bool,
    pub(super) clients_stopped: bool,
}

impl Restore {
    fn arguments(&self) -> Json {
        let mut all = match &self.origin {
            Origin::File(file) => json!({"from": "snapshot", "file": file}),
            Origin::Latest => json!({"from": "snapshot", "directory": SNAPSHOTS}),
            Origin::Survivor(member) => json!({"from": "survivor", "member": member}),
        };
        all["generation"] = self.generation.into();
        all["discard_current_data"] = self.discard_current_data.into();
        all["clients_stopped"] = self.clients_stopped.into();
        all
    }
}

/// The versions of etcd and Kubernetes that the cluster under test runs. No step of a sequence changes them.
#[derive(Clone, Copy, Debug)]
pub struct Versions {
    pub etcd: &'static str,
    pub kubernetes: &'static str,
}

/// The arguments that an operator edits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    pub(super) members: Hosts,
    pub(super) nodes: Hosts,
    pub(super) lost_hosts: BTreeSet<char>,
    /// Rotation numbers. A key that is missing has 1.
    pub(super) rotations: BTreeMap<Key, u32>,
    /// Keys whose `trust_previous_*` attribute is false.
    pub(super) ended: BTreeSet<Key>,
    pub(super) snapshot_trigger: u32,
    pub(super) restore: Option<Restore>,
    pub(super) recover_from: Option<String>,
    /// The machines that Terraform does not destroy, and that have no `instance_id`. Only for a system with hazards.
    pub kept: BTreeSet<Machine>,
}

impl Config {
    pub(super) fn generation(&self, key: Key) -> u32 {
        self.rotations.get(&key).copied().unwrap_or(1)
    }

    pub(super) fn trusts_previous(&self, key: Key) -> bool {
        key.ended_with().is_none_or(|it| !self.ended.contains(&it))
    }

    pub(super) fn hosts(&self, resource: Resource) -> &Hosts {
        if resource == Resource::ControlPlane { &self.nodes } else { &self.members }
    }

    pub(super) fn hosts_mut(&mut self, resource: Resource) -> &mut Hosts {
        if resource == Resource::ControlPlane { &mut self.nodes } else { &mut self.members }
    }

    /// Returns the members and the nodes. A host that is both has the same key in both.
    pub(super) fn all_hosts(&self) -> Hosts {
        self.members.iter().chain(&self.nodes).map(|(key, it)| (*key, *it)).collect()
    }

    /// Returns the machines of the members and the nodes.
    pub fn machines(&self) -> BTreeSet<Machine> {
        self.members.values().chain(self.nodes.values()).copied().collect()
    }

    /// Returns the arguments of a resource, without [its reference to etcd](Resource::etcd_attribute). `host` returns the
    /// `host` object of a machine.
    pub fn arguments(
        &self,
        resource: Resource,
        versions: Versions,
        host: impl Fn(Machine) -> Json,
    ) -> Json {
        let element = |(key, it): (&char, &Machine)| (key.to_string(), json!({"host": host(*it)}));
        let hosts: serde_json::Map<_, _> = self.hosts(resource).iter().map(element).collect();
        let keys = self.rotations.iter().filter(|(key, _)| key.resource() == resource);
        let rotations: BTreeMap<_, _> = keys.map(|(key, it)| (key.attribute(), it)).collect();
        match resource {
            Resource::Etcd => json!({
                "name": "prod", "version": versions.etcd, "members": hosts, "lost_hosts": self.lost_hosts,
                "rotations": rotations, "trust_previous_ca": self.trusts_previous(Key::EtcdCa),
                "restore": self.restore.as_ref().map(Restore::arguments),
            }),
            Resource::Backup => json!({
                "name": "manual", "schedule": "0 0 1 1 *", "directory": SNAPSHOTS, "retention": {"last": 3},
                "triggers": {"now": self.snapshot_trigger.to_string()},
            }),
            Resource::ControlPlane => json!({
                "name": "prod", "version": versions.kubernetes, "endpoint": "api.example.test:6443", "shutdown_delay": "0s",
                "nodes": hosts, "lost_hosts": self.lost_hosts,
                "rotations": rotations, "trust_previous_ca": self.trusts_previous(Key::Ca),
                "trust_previous_service_account_key": self.trusts_previous(Key::ServiceAccount),
                "recovery_recipients": [RECIPIENT], "recover_from": self.recover_from,
            }),
        }
    }
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, hosts) in [("members", &self.members), (", nodes", &self.nodes)] {
            f.write_str(name)?;
            hosts.iter().try_for_each(|(key, it)| write!(f, " {key}{}", it.0))?;
        }
        write!(f, ", rotations {:?}, ended {:?}", self.rotations, self.ended)?;
        if !self.lost_hosts.is_empty() {
            write!(f, ", lost_hosts {:?}", self.lost_hosts)?;
        }
        if let Some(Restore { generation, origin, .. }) = &self.restore {
            write!(f, ", restore {generation} of {origin:?}")?;
        }
        if !self.kept.is_empty() {
            write!(f, ", without instance_id {:?}", self.kept)?;
        }
        f.write_str(if self.recover_from.is_some() { ", recover_from" } else { "" })
    }
}
