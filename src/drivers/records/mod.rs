//! The types of the hosts' records, how they are read, and the choice of a resource's current record (ADR 0037).
//!
//! Each resource has one type, with the attributes that are read without a Terraform state. An attribute that a release did not
//! write is `None` or empty. The types only read: a [`Record`] keeps its stored JSON, so attributes of other releases are never lost.

mod access;
mod backup;
mod control_plane;
mod current;
mod etcd;
mod fleet;
mod load_balancer;
mod node_pool;
mod references;
#[cfg(test)]
pub(crate) mod testing;

use host::{Host, HostError, messages};
use planner::operation::Role;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

pub use self::access::{AccessObject, HostEntries, HostEntry, HostObject};
pub use self::backup::BackupRecord;
pub use self::control_plane::ControlPlaneRecord;
pub(super) use self::current::is_same;
pub use self::current::{HostRecord, ResourceRecords, differs, is_short, newest};
pub use self::etcd::EtcdRecord;
pub use self::fleet::{
    ask_with_grace, is_any_left, read_all, read_complete, read_current, read_stored,
};
pub use self::load_balancer::LoadBalancerRecord;
pub use self::node_pool::NodePoolRecord;
pub use self::references::References;
use crate::engine::record::Record;

/// The type of the configuration in the records of one kind of resource.
pub trait RecordType: DeserializeOwned {
    /// The value of [`Record::kind`].
    const KIND: &'static str;

    /// Reads the configuration in a record. Returns `None` for another kind of resource, or if an attribute has the wrong type.
    fn of(record: &Record) -> Option<Self> {
        if record.kind != Self::KIND {
            return None;
        }
        Self::deserialize(&record.applied).ok()
    }
}

/// The configuration in a record of any kind.
#[derive(Debug)]
pub enum AnyRecord {
    Etcd(EtcdRecord),
    ControlPlane(Box<ControlPlaneRecord>),
    LoadBalancer(LoadBalancerRecord),
    Backup(BackupRecord),
    NodePool(NodePoolRecord),
}

impl AnyRecord {
    /// Reads the configuration in a record. Returns `None` for an unknown kind, or if an attribute has the wrong type.
    pub fn of(record: &Record) -> Option<Self> {
        Some(match record.kind.as_str() {
            EtcdRecord::KIND => Self::Etcd(EtcdRecord::of(record)?),
            ControlPlaneRecord::KIND => Self::ControlPlane(ControlPlaneRecord::of(record)?.into()),
            LoadBalancerRecord::KIND => Self::LoadBalancer(LoadBalancerRecord::of(record)?),
            BackupRecord::KIND => Self::Backup(BackupRecord::of(record)?),
            NodePoolRecord::KIND => Self::NodePool(NodePoolRecord::of(record)?),
            _ => return None,
        })
    }

    /// Returns the hosts that the record lists. A short record lists only the hosts that store the full list.
    pub fn hosts(&self) -> &HostEntries {
        match self {
            Self::Etcd(etcd) => &etcd.members,
            Self::ControlPlane(control_plane) => &control_plane.nodes,
            Self::LoadBalancer(balancer) => &balancer.nodes,
            Self::Backup(backup) => &backup.cluster.hosts,
            Self::NodePool(pool) => pool.nodes_listed_on.as_ref().unwrap_or(&pool.nodes),
        }
    }

    /// Returns the port at which the hosts serve clients.
    pub fn client_port(&self) -> Option<u16> {
        match self {
            Self::Etcd(etcd) => etcd.client_port,
            Self::ControlPlane(control_plane) => control_plane.port,
            Self::LoadBalancer(balancer) => balancer.port,
            Self::Backup(_) | Self::NodePool(_) => None,
        }
    }
}

/// Returns the kind of layer that a record of this kind describes.
pub fn role_of(kind: &str) -> Option<Role> {
    match kind {
        EtcdRecord::KIND => Some(Role::Etcd),
        ControlPlaneRecord::KIND => Some(Role::ControlPlane),
        LoadBalancerRecord::KIND => Some(Role::LoadBalancer),
        _ => None,
    }
}

/// Parses the records of resources among all records of a host. Journals and unreadable records are left out.
pub fn resource_records(stored: &[messages::Record]) -> Vec<Record> {
    // The names of journals have a dot.
    let of_resources = stored.iter().filter(|it| !it.name.contains('.'));
    of_resources.filter_map(|it| Record::parse(it.format, &it.content).ok()).collect()
}

/// Reads the record with this name from a host. Returns `None` if the record is missing or unreadable.
pub async fn read_record(host: &Host, name: &str) -> Result<Option<Record>, HostError> {
    let stored = host.records(&[name]).await?;
    Ok(stored.first().and_then(|it| Record::parse(it.format, &it.content).ok()))
}

/// Deserialises null as the default value. Terraform writes null for each attribute that is not set.
fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
