//! The error title of each refusal.

use super::Refusal;
use super::subject::Subject;
use crate::etcd::desired::timing::TimingError;
use crate::etcd::desired::version::VersionError;

impl Refusal {
    /// Returns the title of the error, which names the problem.
    pub fn title(&self) -> &'static str {
        match self {
            Self::NoMembers => "The etcd cluster has no members",
            Self::TooManyMembers(_) => "Too many etcd members",
            Self::EvenStart(_) => "Even number of etcd members",
            Self::Address { .. } => "Invalid etcd member address",
            Self::SameAddress { .. } => "Duplicate etcd member address",
            Self::AddressTaken { .. } => "The new address of an etcd member is still in use",
            Self::OneOfTwoMoves(_) => "Address change in a two-member etcd cluster",
            Self::OtherAddressFirst { .. } => "Address change without an etcd quorum",
            Self::AddressesGone(_) => "The etcd hosts have lost their members' addresses",
            Self::AddressGone { .. } => "An etcd host has lost its member's address",
            Self::Ports(_) => "Invalid etcd ports",
            Self::WalDir => "The etcd WAL directory is the same as the data directory",
            Self::Quota(_) => "The etcd quota is out of range",
            Self::Memory { .. } => "Too little memory for the etcd quota",
            Self::Compaction(_) => "Invalid etcd compaction retention",
            Self::Timing(TimingError::Heartbeat | TimingError::TooSlow(_)) => {
                "Invalid etcd heartbeat interval"
            }
            Self::Timing(_) => "Invalid etcd election timeout",
            Self::Version(VersionError::Malformed) => "Invalid etcd version",
            Self::Version(VersionError::Unknown(_)) => "Unsupported etcd version",
            Self::Version(VersionError::TooOld { .. }) => "The etcd version is too old",
            Self::Version(VersionError::Lower { .. }) => {
                "The etcd downgrade needs an intermediate version"
            }
            Self::Version(VersionError::SkipsMinor { .. } | VersionError::Gate { .. }) => {
                "The etcd upgrade needs an intermediate version"
            }
            Self::Argument { subject: Subject::Environment(_), .. } => {
                "Invalid etcd environment variable"
            }
            Self::Argument { .. } => "Invalid etcd argument",
            Self::SameMachine { .. } => "Two etcd members are on the same machine",
            Self::StateUnknown(_) => "Unreachable hosts may hold etcd data",
            Self::AllUnreachable(_) => "All etcd hosts are unreachable",
            Self::FormerUnreachable(_) => "The previous host of an etcd member is unreachable",
            Self::NothingLeft => "No host has the data of the etcd cluster",
            Self::OnlyData(_) => "Only the data of the etcd cluster is left",
            Self::DiskMissing { .. } => "An etcd data disk is not mounted",
            Self::Unreachable(_) => "Hosts of the etcd cluster are unreachable",
            Self::Foreign { .. } => "The host belongs to another etcd cluster",
            Self::Newer { .. } => "The etcd cluster requires a newer provider",
            Self::ForeignData { .. } => "The host has data of another etcd cluster",
            Self::OtherCluster { .. } => "The etcd cluster id differs from the state",
            Self::UnmanagedVoter(_) => "The etcd cluster has an unmanaged member",
            Self::NothingInCommon => "All etcd members would be replaced at once",
            Self::QuorumLost { .. } => "Too few etcd members are healthy",
            Self::WouldLoseQuorum { .. } => "The etcd cluster would lose its quorum",
            Self::StrandsApiServer { .. } | Self::StrandsProxy { .. } => {
                "An API server would lose its last etcd member"
            }
            Self::WrongMachine(_) => "An etcd member runs on an unexpected machine",
            Self::HalfRestored(_) => "An etcd restore is unfinished",
            Self::Unhealthy(_) => "Unhealthy etcd members block the change",
            Self::Full { .. } => "The etcd database is full",
            Self::QuotaTooSmall { .. } => "The etcd quota is too small for the database",
            Self::NoRoom { .. } => "Too little disk space to defragment an etcd member",
            Self::Damaged { .. } => "A damaged etcd member cannot be rebuilt",
            Self::Inconsistent(_) => "The etcd members have different data",
            Self::KeepsExiting { .. } => "An etcd member exits at every start",
            Self::UnreachableAtDestroy(_) => "Unreachable etcd hosts block the destroy",
            Self::InUse(_) => "A control plane still uses the etcd cluster",
            Self::Protected => "The etcd cluster is protected from deletion",
        }
    }
}
