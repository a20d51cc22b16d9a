//! The attribute that a refusal is about.

use std::fmt;

use super::Refusal;
use crate::etcd::desired::timing::TimingError;
use crate::etcd::desired::{Name, Port};

/// The subject of a refusal: an attribute of the resource, or the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// No attribute is at fault.
    Cluster,
    /// `version`.
    Version,
    /// `members`.
    Members,
    /// One element of `members`.
    Member(Name),
    /// The address of one element of `members`.
    Address(Name),
    /// One of the three ports.
    Port(Port),
    /// `wal_dir`.
    WalDir,
    /// `heartbeat_interval`.
    Heartbeat,
    /// `election_timeout`.
    Election,
    /// `quota_backend_bytes`.
    Quota,
    /// `auto_compaction_retention`.
    Compaction,
    /// One element of `extra_args`.
    ExtraArgs(usize),
    /// One element of `environment`.
    Environment(String),
    /// `lost_hosts`.
    LostHosts,
    /// `deletion_protection`.
    DeletionProtection,
}

impl fmt::Display for Subject {
    /// Formats the attribute path as it is written in the configuration.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::Version => f.write_str("version"),
            Self::Members => f.write_str("members"),
            Self::Member(name) => write!(f, "members[\"{name}\"]"),
            Self::Address(name) => write!(f, "members[\"{name}\"].address"),
            Self::Port(port) => f.write_str(port.attribute()),
            Self::WalDir => f.write_str("wal_dir"),
            Self::Heartbeat => f.write_str("heartbeat_interval"),
            Self::Election => f.write_str("election_timeout"),
            Self::Quota => f.write_str("quota_backend_bytes"),
            Self::Compaction => f.write_str("auto_compaction_retention"),
            Self::ExtraArgs(at) => write!(f, "extra_args[{at}]"),
            Self::Environment(name) => write!(f, "environment[\"{name}\"]"),
            Self::LostHosts => f.write_str("lost_hosts"),
            Self::DeletionProtection => f.write_str("deletion_protection"),
        }
    }
}

impl Refusal {
    /// Returns the attribute that the refusal concerns.
    pub fn subject(&self) -> Subject {
        match self {
            Self::NoMembers
            | Self::TooManyMembers(_)
            | Self::EvenStart(_)
            | Self::NothingInCommon
            | Self::AllUnreachable(_)
            | Self::AddressesGone(_)
            | Self::StrandsApiServer { .. }
            | Self::StrandsProxy { .. }
            | Self::UnmanagedVoter(_) => Subject::Members,
            Self::OneOfTwoMoves(name)
            | Self::OtherAddressFirst { name, .. }
            | Self::Address { name, .. }
            | Self::AddressGone { name, .. }
            | Self::SameAddress { name, .. }
            | Self::AddressTaken { name, .. } => Subject::Address(name.clone()),
            Self::Ports(port) => Subject::Port(*port),
            Self::WalDir => Subject::WalDir,
            Self::Quota(_)
            | Self::Memory { .. }
            | Self::Full { .. }
            | Self::QuotaTooSmall { .. } => Subject::Quota,
            Self::Compaction(_) => Subject::Compaction,
            Self::Timing(TimingError::Heartbeat | TimingError::TooSlow(_)) => Subject::Heartbeat,
            Self::Timing(_) => Subject::Election,
            Self::Version(_) => Subject::Version,
            Self::Argument { subject, .. } => subject.clone(),
            Self::SameMachine { name, .. }
            | Self::Foreign { name, .. }
            | Self::Newer { name, .. }
            | Self::ForeignData { name }
            | Self::DiskMissing { name, .. }
            | Self::NoRoom { name, .. }
            | Self::Damaged { name, .. }
            | Self::KeepsExiting { name, .. }
            | Self::WrongMachine(name) => Subject::Member(name.clone()),
            Self::StateUnknown(names)
            | Self::Unreachable(names)
            | Self::FormerUnreachable(names)
            | Self::Unhealthy(names) => match names.as_slice() {
                [name] => Subject::Member(name.clone()),
                _ => Subject::Members,
            },
            Self::OtherCluster { .. }
            | Self::NothingLeft
            | Self::OnlyData(_)
            | Self::Inconsistent(_)
            | Self::HalfRestored(_)
            | Self::QuorumLost { .. }
            | Self::InUse(_)
            | Self::WouldLoseQuorum { .. } => Subject::Cluster,
            Self::UnreachableAtDestroy(_) => Subject::LostHosts,
            Self::Protected => Subject::DeletionProtection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::{ArgumentError, Name, Port, Version, VersionError};

    #[test]
    fn names_attribute_to_change() {
        let check = |refusal: Refusal, path: &str| assert_eq!(refusal.subject().to_string(), path);
        let name = || -> Name { "a".parse().unwrap() };
        let (to, at) = (Version::new(4, 1), [192, 0, 2, 1].into());
        check(Refusal::EvenStart(2), "members");
        check(Refusal::NothingInCommon, "members");
        check(Refusal::StateUnknown(vec![name()]), "members[\"a\"]");
        check(Refusal::Unhealthy(vec![name(), name()]), "members");
        check(Refusal::ForeignData { name: name() }, "members[\"a\"]");
        check(Refusal::OneOfTwoMoves(name()), "members[\"a\"].address");
        check(Refusal::OtherAddressFirst { name: name(), reported: at }, "members[\"a\"].address");
        check(Refusal::Version(VersionError::Unknown(to)), "version");
        check(Refusal::Timing(TimingError::Heartbeat), "heartbeat_interval");
        check(Refusal::Timing(TimingError::Election), "election_timeout");
        check(Refusal::Ports(Port::Metrics), "metrics_port");
        let error = ArgumentError::Unsafe("unsafe-no-fsync".to_owned());
        check(Refusal::Argument { subject: Subject::ExtraArgs(3), error }, "extra_args[3]");
        let error = ArgumentError::Variable("ETCD_NAME".to_owned());
        let subject = Subject::Environment("ETCD_NAME".to_owned());
        check(Refusal::Argument { subject, error }, "environment[\"ETCD_NAME\"]");
        check(Refusal::UnreachableAtDestroy(vec![name()]), "lost_hosts");
        check(Refusal::Protected, "deletion_protection");
        check(Refusal::Full { name: "a".to_owned(), size: 2, quota: 1 }, "quota_backend_bytes");
    }
}
