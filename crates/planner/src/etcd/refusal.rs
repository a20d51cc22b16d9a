//! The reasons why the planner refuses to continue, and the attribute that each concerns.

use std::net::IpAddr;

use super::arguments::ArgumentError;
use super::damage::Obstacle;
use super::desired::{LEAST_QUOTA, MOST_MEMBERS, MOST_QUOTA, Name, Port};
use super::observed::{ClusterId, Disk};
use super::subject::Subject;
use super::timing::TimingError;
use super::version::VersionError;
use crate::likely;
use crate::name::List;

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `members` is empty.
    #[error("a cluster has at least one member: to end it, destroy it")]
    NoMembers,
    /// `members` has too many entries.
    #[error(
        "{0} members are more than {MOST_MEMBERS}, and more make a cluster slower and no safer: remove some from `members`"
    )]
    TooManyMembers(usize),
    /// A new cluster would have an even number of members.
    #[error(
        "a new cluster has 1, 3, 5 or 7 members, not {0}: an even number tolerates no more failures than one member fewer"
    )]
    EvenStart(usize),
    /// A member's address cannot be reached by other members.
    #[error("{address} is not an address at which members can reach {name}")]
    Address {
        /// The member.
        name: Name,
        /// The configured address.
        address: IpAddr,
    },
    /// Two members have the same address.
    #[error("{other} and {name} have the same address {address}")]
    SameAddress {
        /// The second member in key order.
        name: Name,
        /// The first member in key order.
        other: Name,
        /// The shared address.
        address: IpAddr,
    },
    /// A member's new address is still used by another member, as when two members swap addresses.
    #[error(
        "the address of {name} is still that of {other}: give one of them another address in between"
    )]
    AddressTaken {
        /// The member that should get the address.
        name: Name,
        /// The member that still has the address.
        other: String,
    },
    /// A member's address would change in a cluster of two.
    #[error(
        "{0} cannot get another address while there are two members: add a third one before, or remove one"
    )]
    OneOfTwoMoves(Name),
    /// A member's address would change while there is no quorum to announce it.
    #[error(
        "there is no quorum, and the members expect {name} at {reported}: give it that address again, apply, and change it then, or set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    OtherAddressFirst {
        /// The member.
        name: Name,
        /// The address at which the other members expect this member.
        reported: IpAddr,
    },
    /// So many hosts have lost their members' addresses that no quorum can form.
    #[error(
        "the hosts have other addresses than those at which the members look for each other ({}), so there is no quorum: set the new ones in `members`, and `restore` with a higher `generation` and `from = \"survivor\"`, which keeps the data; or give the hosts these addresses again",
        at_addresses(.0)
    )]
    AddressesGone(Vec<(Name, IpAddr)>),
    /// A member cannot start because its host lacks the configured address.
    #[error(
        "the host of {name} does not have the address {address}, so its member cannot start: set the one that it has, or give it this one again"
    )]
    AddressGone {
        /// The member.
        name: Name,
        /// The configured address.
        address: IpAddr,
    },
    /// A port is 0 or equal to another port.
    #[error("the three ports differ, and none is 0")]
    Ports(Port),
    /// `wal_dir` is the same as `data_dir`.
    #[error("wal_dir and data_dir differ: leave wal_dir out to have the log inside data_dir")]
    WalDir,
    /// The quota is out of range.
    #[error(
        "a quota of {0} bytes is not between {LEAST_QUOTA} and {MOST_QUOTA}{meant}", meant = likely::bytes(*.0)
    )]
    Quota(u64),
    /// A host's memory does not exceed the quota. etcd maps its whole database into memory.
    #[error(
        "{name} has {memory} bytes of memory, and a quota of {quota} is not below that: lower it, or give that machine more"
    )]
    Memory {
        /// The host.
        name: Name,
        /// The host's memory in bytes.
        memory: u64,
        /// The configured quota in bytes.
        quota: u64,
    },
    /// The compaction retention has a fraction of a second. etcd is given whole seconds, so it could end up as zero.
    #[error(
        "a retention of {0:?} is not a whole number of seconds: choose one, or `0s` to let clients compact"
    )]
    Compaction(std::time::Duration),
    /// The heartbeat interval or the election timeout is invalid.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// The version or the upgrade is not supported.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// An extra argument or environment variable is invalid.
    #[error("{error}")]
    Argument {
        /// The invalid element.
        subject: Subject,
        /// The reason why it is invalid.
        error: ArgumentError,
    },
    /// Two keys refer to the same machine.
    #[error(
        "{other} and {name} are the same machine: each member needs one of its own. If {name} was cloned, run `{}` there, and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The second member in key order.
        name: Name,
        /// The first member in key order.
        other: Name,
    },
    /// These hosts are unreachable, and must be checked for data before anything is changed.
    #[error("{} cannot be checked, and may hold data of this cluster: make it reachable, or change `members`", List(.0))]
    StateUnknown(Vec<Name>),
    /// All hosts are unreachable.
    #[error(
        "none of {} answers: start their machines, or correct their `host`",
        List(.0)
    )]
    AllUnreachable(Vec<Name>),
    /// No reachable host holds data, and the former hosts of these keys are unreachable.
    #[error(
        "no host that answers holds data of the cluster, and the former one of {} does not answer: start it, or set `host` back",
        List(.0)
    )]
    FormerUnreachable(Vec<Name>),
    /// All hosts are reachable, and none holds the cluster's data.
    #[error(
        "every host answers, and none holds data of the cluster any more: attach the disk of one again, or restore a snapshot"
    )]
    NothingLeft,
    /// A host is reachable, but the disk with its member's data is not mounted.
    #[error(
        "the data of {name} is on {device}, which is not mounted at {mount}: mount it there, or an empty one if it is lost, and apply again; until then nothing is changed on that host", device = .disk.device, mount = .disk.mount
    )]
    DiskMissing {
        /// The host.
        name: Name,
        /// The missing disk.
        disk: Disk,
    },
    /// These hosts need a change but are unreachable.
    #[error("{} cannot be reached to be changed: make it reachable, or remove it from `members`", List(.0))]
    Unreachable(Vec<Name>),
    /// A host belongs to another cluster.
    #[error("{name} belongs to {owner}: import that cluster, or clean the host")]
    Foreign {
        /// The host.
        name: Name,
        /// The owner named in the host's record.
        owner: String,
    },
    /// A host's record was written by a newer provider.
    #[error("the record on {name} has format {format}: use a later provider")]
    Newer {
        /// The host.
        name: Name,
        /// The format version of the record.
        format: u32,
    },
    /// A host holds the data of another cluster.
    #[error(
        "{name} holds data of an etcd cluster that is not this one: import that cluster, or clean the host"
    )]
    ForeignData {
        /// The host.
        name: Name,
    },
    /// The members report a different cluster id than the state has.
    #[error(
        "the members belong to cluster {found}, and the state knows {known}: correct `host` of the members, or import cluster {found}"
    )]
    OtherCluster {
        /// The id that the members report.
        found: ClusterId,
        /// The id in the state.
        known: ClusterId,
    },
    /// A voter was added outside this resource.
    #[error(
        "{0} is a voter that this resource has not made: add it to `members` by its address, or remove it with etcdctl"
    )]
    UnmanagedVoter(String),
    /// None of the current members would remain.
    #[error(
        "no member of the present cluster is in `members`: keep one, apply, and remove it then; if these are its machines with new addresses, set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    NothingInCommon,
    /// Too few voters can serve to form a quorum.
    #[error(
        "{healthy} of {voters} voters can serve, and {needed} are needed: make hosts reachable, or restore"
    )]
    QuorumLost {
        /// The number of voters that serve or could serve.
        healthy: usize,
        /// The total number of voters.
        voters: usize,
        /// The number of voters needed for a quorum.
        needed: usize,
    },
    /// The next step would cost the cluster its quorum.
    #[error(
        "without {without}, {healthy} of {voters} voters would serve, less than a quorum: repair the others first"
    )]
    WouldLoseQuorum {
        /// The member that would be stopped or removed.
        without: String,
        /// The number of voters that would still serve.
        healthy: usize,
        /// The total number of voters after the step.
        voters: usize,
    },
    /// A member is serving, but from a different machine than its key refers to.
    #[error(
        "{0} serves, but the machine behind that key holds no data of it: check which machine answers there"
    )]
    WrongMachine(Name),
    /// A restore of this generation is unfinished: some hosts have the restored data, and others the old data.
    #[error(
        "a restore of generation {0} was begun and is not at its end: set `restore` back to it, and apply"
    )]
    HalfRestored(u64),
    /// These members are unhealthy, which blocks the change.
    #[error("{} does not serve, and members are not changed meanwhile: repair it, or remove it from `members`", List(.0))]
    Unhealthy(Vec<Name>),
    /// A member's database still fills the quota after compaction and defragmentation.
    #[error(
        "{name} holds {size} bytes after it was compacted and defragmented, and `quota_backend_bytes` is {quota}, so writes are still refused (NOSPACE): {remedy}, and apply again", remedy = space_remedy(*.quota)
    )]
    Full {
        /// The member.
        name: String,
        /// The size of the database in bytes.
        size: u64,
        /// The configured quota in bytes.
        quota: u64,
    },
    /// A member with damaged data cannot be rebuilt safely.
    #[error("the data of {name} is damaged ({line}). It cannot be rebuilt, because {obstacle}")]
    Damaged {
        /// The member.
        name: Name,
        /// The decisive line of its log.
        line: String,
        /// The unmet condition.
        obstacle: Obstacle,
    },
    /// A member exits at every start, for another reason than recognised damage.
    #[error(
        "etcd on {name} exits at every start ({line}): correct the cause, and apply again. If its data is at fault, stop etcd there and move `member` out of its data directory; an apply then rebuilds it from the others"
    )]
    KeepsExiting {
        /// The member.
        name: Name,
        /// The decisive line of its log.
        line: String,
    },
    /// These hosts are unreachable, so a destroy cannot clean them.
    #[error("{} cannot be reached to be cleaned: make it reachable, or add it to `lost_hosts`", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// `deletion_protection` forbids the destroy.
    #[error("deletion_protection is on: set it to false and apply before destroying")]
    Protected,
}

fn at_addresses(all: &[(Name, IpAddr)]) -> String {
    let one = |(name, address): &(Name, IpAddr)| format!("{name} at {address}");
    all.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Returns the advice for a database that is still full after compaction.
fn space_remedy(quota: u64) -> &'static str {
    if quota < MOST_QUOTA { "raise it, or delete keys" } else { "delete keys" }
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
            | Self::UnmanagedVoter(_) => Subject::Members,
            Self::OneOfTwoMoves(name)
            | Self::OtherAddressFirst { name, .. }
            | Self::Address { name, .. }
            | Self::AddressGone { name, .. }
            | Self::SameAddress { name, .. }
            | Self::AddressTaken { name, .. } => Subject::Address(name.clone()),
            Self::Ports(port) => Subject::Port(*port),
            Self::WalDir => Subject::WalDir,
            Self::Quota(_) | Self::Memory { .. } | Self::Full { .. } => Subject::Quota,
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
            | Self::HalfRestored(_)
            | Self::QuorumLost { .. }
            | Self::WouldLoseQuorum { .. } => Subject::Cluster,
            Self::UnreachableAtDestroy(_) => Subject::LostHosts,
            Self::Protected => Subject::DeletionProtection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::version::Version;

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
