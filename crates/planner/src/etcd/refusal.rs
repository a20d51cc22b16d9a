//! Why the planner does not continue, and which attribute can change that.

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

/// Why the planner does not continue. Each text ends with the way out where there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The map is empty.
    #[error("a cluster has at least one member: to end it, destroy it")]
    NoMembers,
    /// The map is too long.
    #[error(
        "{0} members are more than {MOST_MEMBERS}, and more make a cluster slower and no safer: remove some from `members`"
    )]
    TooManyMembers(usize),
    /// A first cluster of an even size.
    #[error(
        "a new cluster has 1, 3, 5 or 7 members, not {0}: an even number tolerates no more failures than one member fewer"
    )]
    EvenStart(usize),
    /// No member could reach a member there.
    #[error("{address} is not an address at which members can reach {name}")]
    Address {
        /// The member.
        name: Name,
        /// The spec.
        address: IpAddr,
    },
    /// Two members on one address.
    #[error("{other} and {name} have the same address {address}")]
    SameAddress {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
        /// Of both.
        address: IpAddr,
    },
    /// Members that swap their addresses.
    #[error(
        "the address of {name} is still that of {other}: give one of them another address in between"
    )]
    AddressTaken {
        /// The member that is to get it.
        name: Name,
        /// The member that has it.
        other: String,
    },
    /// An address that changes in a cluster of two.
    #[error(
        "{0} cannot get another address while there are two members: add a third one before, or remove one"
    )]
    OneOfTwoMoves(Name),
    /// An address that members cannot learn of without a quorum.
    #[error(
        "there is no quorum, and the members expect {name} at {reported}: give it that address again, apply, and change it then, or set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    OtherAddressFirst {
        /// The member.
        name: Name,
        /// Where they look.
        reported: IpAddr,
    },
    /// Members can neither start nor be found where they were.
    #[error(
        "the hosts have other addresses than those at which the members look for each other ({}), so there is no quorum: set the new ones in `members`, and `restore` with a higher `generation` and `from = \"survivor\"`, which keeps the data; or give the hosts these addresses again",
        at_addresses(.0)
    )]
    AddressesGone(Vec<(Name, IpAddr)>),
    /// A member cannot start.
    #[error(
        "the host of {name} does not have the address {address}, so its member cannot start: set the one that it has, or give it this one again"
    )]
    AddressGone {
        /// The member.
        name: Name,
        /// The spec.
        address: IpAddr,
    },
    /// Two ports alike.
    #[error("the three ports differ, and none is 0")]
    Ports(Port),
    /// The log in the place of the data.
    #[error("wal_dir and data_dir differ: leave wal_dir out to have the log inside data_dir")]
    WalDir,
    /// Out of range.
    #[error(
        "a quota of {0} bytes is not between {LEAST_QUOTA} and {MOST_QUOTA}{meant}", meant = likely::bytes(*.0)
    )]
    Quota(u64),
    /// etcd keeps its data mapped into memory.
    #[error(
        "{name} has {memory} bytes of memory, and a quota of {quota} is not below that: lower it, or give that machine more"
    )]
    Memory {
        /// The host.
        name: Name,
        /// Its own, in bytes.
        memory: u64,
        /// The spec.
        quota: u64,
    },
    /// etcd would be given none at all.
    #[error(
        "a retention of {0:?} is not a whole number of seconds: choose one, or `0s` to let clients compact"
    )]
    Compaction(std::time::Duration),
    /// Intervals that do not fit.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// A version that does not fit.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// An argument or a variable that does not fit.
    #[error("{error}")]
    Argument {
        /// Which one.
        subject: Subject,
        /// Why.
        error: ArgumentError,
    },
    /// One machine behind two keys.
    #[error(
        "{other} and {name} are the same machine: each member needs one of its own. If {name} was cloned, run `{}` there, and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
    },
    /// It has to be checked before anything is done.
    #[error("{} cannot be checked, and may hold data of this cluster: make it reachable, or change `members`", List(.0))]
    StateUnknown(Vec<Name>),
    /// None of the hosts can be checked.
    #[error(
        "none of {} answers: start their machines, or correct their `host`",
        List(.0)
    )]
    AllUnreachable(Vec<Name>),
    /// The host of these keys was another before, and none that answers holds data.
    #[error(
        "no host that answers holds data of the cluster, and the former one of {} does not answer: start it, or set `host` back",
        List(.0)
    )]
    FormerUnreachable(Vec<Name>),
    /// All hosts were checked.
    #[error(
        "every host answers, and none holds data of the cluster any more: attach the disk of one again, or restore a snapshot"
    )]
    NothingLeft,
    /// It answers, and what its member needs is not there.
    #[error(
        "the data of {name} is on {device}, which is not mounted at {mount}: mount it there, or an empty one if it is lost, and apply again; until then nothing is changed on that host", device = .disk.device, mount = .disk.mount
    )]
    DiskMissing {
        /// The host.
        name: Name,
        /// What is missing.
        disk: Disk,
    },
    /// It does not answer and must change.
    #[error("{} cannot be reached to be changed: make it reachable, or remove it from `members`", List(.0))]
    Unreachable(Vec<Name>),
    /// Another cluster's host.
    #[error("{name} belongs to {owner}: import that cluster, or clean the host")]
    Foreign {
        /// The host.
        name: Name,
        /// What its record contains.
        owner: String,
    },
    /// A later provider has been there.
    #[error("the record on {name} has format {format}: use a later provider")]
    Newer {
        /// The host.
        name: Name,
        /// Of its record.
        format: u32,
    },
    /// Data that is not this cluster's.
    #[error(
        "{name} holds data of an etcd cluster that is not this one: import that cluster, or clean the host"
    )]
    ForeignData {
        /// The host.
        name: Name,
    },
    /// The members speak for another cluster than the state does.
    #[error(
        "the members belong to cluster {found}, and the state knows {known}: correct `host` of the members, or import cluster {found}"
    )]
    OtherCluster {
        /// What the members report.
        found: ClusterId,
        /// What the state contains.
        known: ClusterId,
    },
    /// An administrator added a member by other means.
    #[error(
        "{0} is a voter that this resource has not made: add it to `members` by its address, or remove it with etcdctl"
    )]
    UnmanagedVoter(String),
    /// None of the present members stays.
    #[error(
        "no member of the present cluster is in `members`: keep one, apply, and remove it then; if these are its machines with new addresses, set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    NothingInCommon,
    /// Only a restore helps.
    #[error(
        "{healthy} of {voters} voters can serve, and {needed} are needed: make hosts reachable, or restore"
    )]
    QuorumLost {
        /// Voters that serve, or could.
        healthy: usize,
        /// All voters.
        voters: usize,
        /// For a quorum.
        needed: usize,
    },
    /// The step would end the quorum.
    #[error(
        "without {without}, {healthy} of {voters} voters would serve, less than a quorum: repair the others first"
    )]
    WouldLoseQuorum {
        /// The member that would be away.
        without: String,
        /// Voters that would serve.
        healthy: usize,
        /// All that would have a vote.
        voters: usize,
    },
    /// A member serves from a machine that is not behind its key.
    #[error(
        "{0} serves, but the machine behind that key holds no data of it: check which machine answers there"
    )]
    WrongMachine(Name),
    /// Some hosts have the data of a restore in place, and others what was there before.
    #[error(
        "a restore of generation {0} was begun and is not at its end: set `restore` back to it, and apply"
    )]
    HalfRestored(u64),
    /// Members are not well enough for the change.
    #[error("{} does not serve, and members are not changed meanwhile: repair it, or remove it from `members`", List(.0))]
    Unhealthy(Vec<Name>),
    /// What the member holds is no history.
    #[error(
        "{name} holds {size} bytes after it was compacted and defragmented, and `quota_backend_bytes` is {quota}, so writes are still refused (NOSPACE): {remedy}, and apply again", remedy = space_remedy(*.quota)
    )]
    Full {
        /// The member.
        name: String,
        /// Of its data, in bytes.
        size: u64,
        /// The spec.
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
    /// A destroy cannot clean it.
    #[error("{} cannot be reached to be cleaned: make it reachable, or add it to `lost_hosts`", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// To destroy was not meant.
    #[error("deletion_protection is on: set it to false and apply before destroying")]
    Protected,
}

fn at_addresses(all: &[(Name, IpAddr)]) -> String {
    let one = |(name, address): &(Name, IpAddr)| format!("{name} at {address}");
    all.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// What makes room where nothing is left to compact.
fn space_remedy(quota: u64) -> &'static str {
    if quota < MOST_QUOTA { "raise it, or delete keys" } else { "delete keys" }
}

impl Refusal {
    /// What it is about.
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
