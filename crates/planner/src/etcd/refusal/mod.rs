//! The reasons why the planner refuses to continue.

mod phrases;
pub(super) mod subject;
mod title;
pub(super) mod warnings;

use std::net::IpAddr;

use formats::defragmentation::{Shortage, with_headroom};
use formats::size::Size;

use self::phrases::{at_addresses, quota_remedy, space_remedy};
use self::subject::Subject;
use super::desired::{DirPath, MAX_MEMBERS, MAX_QUOTA, MIN_QUOTA, Name, Port};
use super::observed::damage::Obstacle;
use super::observed::{ClusterId, Disk};
use super::phases::api_servers::obstacle;
use super::{ArgumentError, TimingError, VersionError};
use crate::name::List;
use crate::unit_hint;

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `members` is empty.
    #[error(
        "`members` is empty: add at least one member, or destroy the resource to remove the cluster"
    )]
    NoMembers,
    /// `members` has too many entries.
    #[error(
        "`members` has {0} entries, but the maximum is {MAX_MEMBERS}, because larger clusters are slower and no safer: remove some from `members`"
    )]
    TooManyMembers(usize),
    /// A new cluster would have an even number of members.
    #[error(
        "every new or restored cluster needs 1, 3, 5 or 7 members, but `members` has {0}: add or remove one, because an even \
         number tolerates no more failures than one member fewer"
    )]
    EvenStart(usize),
    /// A member's address cannot be reached by other members.
    #[error(
        "other members cannot reach {name} at {address}: set its `address` to an IP address that they can reach"
    )]
    Address {
        /// The member.
        name: Name,
        /// The configured address.
        address: IpAddr,
    },
    /// Two members have the same address.
    #[error(
        "{other} and {name} have the same address {address}: give each member its own `address`"
    )]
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
        "the new address of {name} is still used by {other}: move one of them to a temporary address first, and apply. If the hosts have already exchanged their addresses and the cluster has no quorum, set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    AddressTaken {
        /// The member that should get the address.
        name: Name,
        /// The member that still has the address.
        other: String,
    },
    /// A member's address would change in a cluster of two.
    #[error(
        "the address of {0} cannot change while the cluster has exactly two members: first add a third member or remove one"
    )]
    OneOfTwoMoves(Name),
    /// A member's address would change while there is no quorum to announce it.
    #[error(
        "the cluster has no quorum, and the other members expect {name} at {reported}: set that address again, apply, and change it afterwards. Alternatively, set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    OtherAddressFirst {
        /// The member.
        name: Name,
        /// The address at which the other members expect this member.
        reported: IpAddr,
    },
    /// So many hosts have lost their members' addresses that no quorum can form.
    #[error(
        "the hosts no longer have the addresses of their members ({}), so there is no quorum: give the hosts these addresses again, or set the new addresses in `members` and set `restore` with a higher `generation` and `from = \"survivor\"`, which keeps the data",
        at_addresses(.0)
    )]
    AddressesGone(Vec<(Name, IpAddr)>),
    /// A member cannot start because its host lacks the configured address.
    #[error(
        "the host of {name} does not have the address {address}, so etcd cannot start there: set its `address`, or its entry in `addresses` of the module, to an address of that host, or give the host {address} again"
    )]
    AddressGone {
        /// The member.
        name: Name,
        /// The configured address.
        address: IpAddr,
    },
    /// A port is 0 or equal to another port.
    #[error(
        "`client_port`, `peer_port` and `metrics_port` must be three different ports, and none may be 0"
    )]
    Ports(Port),
    /// `wal_dir` is the same as `data_dir`.
    #[error(
        "`wal_dir` must differ from `data_dir`: omit `wal_dir` to keep the write-ahead log inside `data_dir`"
    )]
    WalDir,
    /// The quota is out of range.
    #[error(
        "`quota_backend_bytes` is {0}, but must be between {MIN_QUOTA} and {MAX_QUOTA} bytes{meant}", meant = unit_hint::bytes(*.0)
    )]
    Quota(u64),
    /// A host's memory does not exceed the quota. etcd maps its whole database into memory.
    #[error(
        "{name} has {memory} bytes of memory, which must be more than the quota of {quota} bytes: lower `quota_backend_bytes`, or add memory to that machine"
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
        "`auto_compaction_retention` is {0:?}: set a whole number of seconds, or `0s` to let clients compact"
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
        "{other} and {name} are the same machine, but each member needs its own. If {name} is a clone, run `{}` on it and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The second member in key order.
        name: Name,
        /// The first member in key order.
        other: Name,
    },
    /// These hosts are unreachable, and must be checked for data before anything is changed.
    #[error("{} cannot be checked for data of this cluster, so no change is safe: restore the connection, or change `members`", List(.0))]
    StateUnknown(Vec<Name>),
    /// All hosts are unreachable.
    #[error(
        "none of the hosts ({}) can be reached: start the machines, or correct `host` in `members`",
        List(.0)
    )]
    AllUnreachable(Vec<Name>),
    /// No reachable host holds data, and the former hosts of these keys are unreachable.
    #[error(
        "no reachable host has data of the cluster, and the previous host of {} cannot be reached: start that machine, or revert the change of `host`",
        List(.0)
    )]
    FormerUnreachable(Vec<Name>),
    /// All hosts are reachable, and none holds the cluster's data.
    #[error(
        "all hosts are reachable, but none has data of the cluster: reattach the data disk of a member, or restore a snapshot"
    )]
    NothingLeft,
    /// These hosts have the data of members, but no reachable host has the cluster's records and keys.
    #[error(
        "the data of the cluster is on {}, but no reachable host has the cluster's CA and the provider's records of the \
         cluster: set `restore` with a higher `generation` and `from = \"survivor\"`, which keeps the data",
        List(.0)
    )]
    OnlyData(Vec<Name>),
    /// A host is reachable, but the disk with its member's data is not mounted.
    #[error(
        "the data of {name} is on {device}, which is not mounted at {mount}: mount that disk, or an empty one if it is lost, and apply again. Until then, nothing is changed on that host", device = .disk.device, mount = .disk.mount
    )]
    DiskMissing {
        /// The host.
        name: Name,
        /// The missing disk.
        disk: Disk,
    },
    /// These hosts need a change but are unreachable.
    #[error("the apply must change {}, but cannot connect: restore the connection, or remove each unreachable host from `members`", List(.0))]
    Unreachable(Vec<Name>),
    /// A host belongs to another cluster.
    #[error("{name} belongs to {owner}: import that cluster, or remove it from the host")]
    Foreign {
        /// The host.
        name: Name,
        /// The owner named in the host's record.
        owner: String,
    },
    /// A host's record was written by a newer provider.
    #[error(
        "the cluster's record on {name} has format {format}, which a newer provider version wrote: upgrade the provider"
    )]
    Newer {
        /// The host.
        name: Name,
        /// The format version of the record.
        format: u32,
    },
    /// A host holds the data of another cluster.
    #[error(
        "{name} has data of a different etcd cluster: import that cluster, or remove its data from the host"
    )]
    ForeignData {
        /// The host.
        name: Name,
    },
    /// The members report a different cluster id than the state has.
    #[error(
        "the members belong to cluster {found}, but the state has cluster {known}: correct `host` in `members`, or import cluster {found}"
    )]
    OtherCluster {
        /// The id that the members report.
        found: ClusterId,
        /// The id in the state.
        known: ClusterId,
    },
    /// A voter was added outside this resource.
    #[error(
        "etcd has a voting member {0} that the state does not know. If an interrupted apply added it, apply that configuration again before you change `members`. Otherwise add it to `members` with its address, or remove it with `etcdctl member remove`"
    )]
    UnmanagedVoter(String),
    /// None of the current members would remain.
    #[error(
        "`members` contains none of the cluster's current members: keep one of them, apply, and remove it in a second apply. If these are the same machines with new addresses, set `restore` with `from = \"survivor\"`, which keeps the data"
    )]
    NothingInCommon,
    /// Too few voters can serve to form a quorum.
    #[error(
        "{healthy} of {voters} voting members are available, but a quorum needs {needed}: bring the missing hosts back, or set `restore`"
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
        "without {without}, only {healthy} of {voters} voting members would be healthy, which is less than a quorum: repair the unhealthy members first"
    )]
    WouldLoseQuorum {
        /// The member that would be stopped or removed.
        without: String,
        /// The number of voters that would still serve.
        healthy: usize,
        /// The total number of voters after the step.
        voters: usize,
    },
    /// A removal would leave an API server without any member, and the API server cannot be restarted first.
    #[error(
        "{label} is the last etcd member that the API server of {control_plane} on {node} uses, and that API server cannot be restarted now, because {why}: keep the member {label} in `members`, apply until the control plane is healthy and its plan is empty, and remove the member in another apply. Alternatively, run `systemctl stop kube-apiserver-{control_plane}` on {node}, and apply again", why = obstacle(*.has_current_unit)
    )]
    StrandsApiServer {
        /// The member.
        label: String,
        /// The name of the control plane.
        control_plane: String,
        /// The node of the API server.
        node: String,
        /// True if a restart would give the API server a member that stays.
        has_current_unit: bool,
    },
    /// A removal would leave the proxy of an API server without a member that it can use.
    #[error(
        "the etcd proxy of {control_plane} on {node} can use {label}, but none of the members that stay: `journalctl -u kube-etcd-proxy-{control_plane}` on {node} shows why. Allow connections from {node} to the client port of the other members, and apply again"
    )]
    StrandsProxy {
        /// The member.
        label: String,
        /// The name of the control plane.
        control_plane: String,
        /// The node of the proxy.
        node: String,
    },
    /// A member is serving, but from a different machine than its key refers to.
    #[error(
        "the member {0} is healthy, but its `host` leads to a machine without its data: check which machine answers at that address. If an interrupted apply moved the member to another machine, apply that configuration again first"
    )]
    WrongMachine(Name),
    /// A restore of this generation is unfinished: some hosts have the restored data, and others the old data.
    #[error(
        "the restore of generation {0} was interrupted and must be finished: set `restore` with that generation again, and apply"
    )]
    HalfRestored(u64),
    /// These members are unhealthy, which blocks the change.
    #[error("this change requires all members to be healthy (unhealthy: {}): repair each unhealthy member, or remove it from `members`", List(.0))]
    Unhealthy(Vec<Name>),
    /// A member's database still fills the quota after compaction and defragmentation.
    #[error(
        "the database of {name} still has {size} bytes after compaction and defragmentation, and `quota_backend_bytes` is {quota}, so etcd still refuses writes (NOSPACE): {remedy}, and apply again", remedy = space_remedy(*.quota)
    )]
    Full {
        /// The member.
        name: String,
        /// The size of the database in bytes.
        size: u64,
        /// The configured quota in bytes.
        quota: u64,
    },
    /// A member that starts with the new quota would raise the alarm NOSPACE, at once or soon.
    #[error(
        "the database of {name} has {}, so with a quota of {} the whole cluster would refuse writes, at once or soon. Set `quota_backend_bytes` to at least {}, or shrink the database first with `terraform-provider-ha defragment`",
        Size(*.size), Size(*.quota), with_headroom(*.size)
    )]
    QuotaTooSmall {
        /// The member.
        name: String,
        /// The size of the database in bytes.
        size: u64,
        /// The configured quota in bytes.
        quota: u64,
    },
    /// A member's disk has no room for the copy that its defragmentation would write.
    #[error(
        "{name} must be defragmented to clear the NOSPACE alarm, but {directory} has no room for a copy of its live data: {shortage}. Free that space or enlarge the disk{}, and apply again", quota_remedy(*.enough_quota)
    )]
    NoRoom {
        /// The host.
        name: Name,
        /// The data directory.
        directory: DirPath,
        /// The needed and the available space.
        shortage: Shortage,
        /// The lowest quota with which no member needs a defragmentation.
        enough_quota: u64,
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
    /// The members have different data, and no majority agrees. The members of each group have the same data.
    #[error(
        "the members have different data ({}), and no majority shows which is correct: set `restore` with `from = \"survivor\"` and the `member` whose data to keep, or restore a snapshot with `discard_current_data = true`",
        .0.iter().map(|it| it.join(" and ")).collect::<Vec<_>>().join(" against ")
    )]
    Inconsistent(Vec<Vec<String>>),
    /// A member exits at every start, for another reason than recognised damage.
    #[error(
        "etcd on {name} exits at every start ({line}): fix the cause, and apply again. If its data is the cause, stop etcd there and move the `member` directory out of the data directory. The next apply then rebuilds it from the other members"
    )]
    KeepsExiting {
        /// The member.
        name: Name,
        /// The decisive line of its log.
        line: String,
    },
    /// These hosts are unreachable, so a destroy cannot clean them.
    #[error("the destroy must clean up {}, but cannot connect: restore the connection, or add each host that is permanently gone to `lost_hosts`", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// `deletion_protection` forbids the destroy.
    #[error(
        "`deletion_protection` is enabled: set it to `false` and apply before destroying the cluster"
    )]
    Protected,
    /// These control planes still use the cluster that is to be destroyed.
    #[error("it has the data of the control plane {}: destroy that first. If it is gone for good, add its name to `lost_control_planes`, and apply before you destroy", List(.0))]
    InUse(Vec<String>),
}
