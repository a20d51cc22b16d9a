//! The planner of an etcd cluster: the spec, what was seen, the one next step. Pure.
//!
//! [`next`] brings a cluster where it is specified to be and keeps it there, [`leave`] ends it. The phases are files, in
//! the order in which they are asked: `bootstrap` (no quorum was ever seen), `finish`, `rescue`, `space`, `grow`,
//! `shrink`, `change`, `renew`. `view` finds out which member belongs to which key. [`predict`] shows what a step is expected to
//! do, for the steps of a plan.
//!
//! # To those who observe
//! - The list of members is linearizable, or there is none. A member is healthy if it answers a linearizable read of
//!   its own (a learner: a status), asked through its own host or, when that is unreachable, through another.
//! - A host that did not answer completely is unobserved. A file that cannot be read is no absent file.
//! - `former` has every member that the state or a record names and the spec does not, and the former host of a key
//!   whose `host.address` was edited. It is empty only if there is none.
//! - What is in the journal is reported as well: the token, whether a quorum was seen, the voters, and the address by
//!   which the others were asked to find the member. It is written before each change of these is asked for, for a lost
//!   answer must not hide a vote that was given.
//!
//! # To those who perform
//! A name means the wanted host of that key; in [`Step::Decommission`] the former one, in [`Step::Destroy`] both. Steps
//! with many hosts do them all at once, and one that ended partway is asked for again for what is left. A change of
//! membership whose answer is lost is neither done nor failed: the next list decides. No step works around a refusal of
//! etcd.
//!
//! | step | what it must guarantee |
//! |---|---|
//! | `TakeOwnership` | the record (unfinished, with the id and one token for all: that of the hosts that have one, otherwise a new one) is on disk before anything else is |
//! | `CleanUp` | only with an unfinished record and no quorum in the journal: stops the unit, puts data aside, removes certificates, CA, seeds, and the record last |
//! | `IssueCertificates` | asks the planner of certificates until it is content with these hosts; nothing restarts |
//! | `InstallRelease` | the binary is next to the others, its digest verified; nothing runs it |
//! | `Prepare` | user, directories, unit, settings. Before a quorum: the seeds, with state `new`. After: state `existing` with the full list, and the journal states that a quorum was seen |
//! | `Bootstrap` | each host has reached the others on their port for members; then starts them at the same time, and waits for none: none is ready before there is a quorum |
//! | `RecordFormed` | the journal states that a quorum was seen and which cluster it is; state `existing` with the full list takes the place of `new` |
//! | `Start` | starts the units. Refuses where the data directory is not that of a listed member, for etcd then panics or makes a second cluster |
//! | `CorrectOwner` | gives the data and log directories, with everything in them, to the user of the member; nothing restarts |
//! | `Restart` | ends a process that hangs, if need be with SIGKILL, and starts it |
//! | `Reconfigure` | writes settings and binary, then restarts that unit alone, and waits until it has joined. A stop takes up to 15 s: etcd waits for watchers |
//! | `AddLearner` | its host and those of the members have reached each other on that port; the journal of that host has the address first; then `MemberAdd` as a learner with this peer URL |
//! | `StartLearner` | only with an empty data directory, what is left of a log put aside, and with the list of that moment |
//! | `Promote` | `MemberPromote`; etcd refuses a learner that is behind |
//! | `DropLearner` | `MemberRemove` of this id, if it is a learner still |
//! | `MoveLeader` | `MoveLeader`, asked of the leader; etcd waits until it is done |
//! | `RemoveMember` | `MemberRemove` of this id; the process ends on its own, with status 0 |
//! | `ResetLearner` | `MemberRemove` of this id, if it is a learner still; then as `MoveAside` |
//! | `MoveAside` | only data whose id is not in the list that was just read, under our record: stops the unit, renames data and log directory |
//! | `Decommission` | as `MoveAside`; removes the unit, wipes the key of the CA and the leaves, and removes the record last |
//! | `UpdatePeerUrl` | the journal of that host has the address first; then `MemberUpdate` of this id with this URL alone. Never of a learner: early patches promote it |
//! | `Snapshot` | the agent of that host streams all data of its member into a file of mode 0600 in [`snapshots`], named after version and revision. It is kept, with the one before it, once its size and the digest at its end are proven; where the disk has no room nothing is begun |
//! | `Rewrite` | files and unit as rendered; nothing restarts |
//! | `Disarm` | clears the CORRUPT alarm of this id |
//! | `Compact` | `Compact` to this revision, and waits until that member has done it; one that was compacted already is no failure |
//! | `Defragment` | `Defragment`, asked of this member alone; waits until it is done |
//! | `AcceptWrites` | disarms each NOSPACE alarm of that moment |
//! | `Record` | the record is complete and holds the spec, with consumers kept |
//! | `Destroy` | as `Decommission`, on all hosts at once; deletes the data if it is to be purged |

mod arguments;
mod bootstrap;
mod change;
mod damage;
mod desired;
mod finish;
mod grow;
mod health_issues;
mod leave;
mod next;
#[cfg(test)]
pub(crate) mod notation;
mod observed;
mod predict;
mod refusal;
mod render;
mod renew;
mod rescue;
pub mod restore;
mod shrink;
#[cfg(test)]
mod simulate;
mod space;
mod steps;
mod subject;
#[cfg(test)]
mod tests;
mod timing;
mod version;
mod view;
mod warnings;

pub use self::arguments::{ArgumentError, Arguments, Environment};
pub use self::damage::{DATA_SPACE, Exit, Obstacle, is_damaged, refuse_rebuild};
pub use self::desired::{
    ClusterName, Desired, DirPath, LEAST_QUOTA, LEAST_STORED_QUOTA, MOST_MEMBERS, MOST_QUOTA, Name,
    OnDestroy, PeerUrl, Placement, Port, Ports, Spec, TextError,
};
pub use self::health_issues::{
    HealthIssue, MemberHealth, addresses_gone, are_replaceable, health_issues,
};
pub use self::leave::leave;
pub use self::next::next;
pub use self::observed::{
    Alarm, Certificates, Cluster, ClusterId, Data, Disk, Done, Facts, Former, Hashes, Host,
    MachineId, Member, MemberId, Observed, Owner, Settings, Status, Token, Unit, quorum,
};
pub use self::predict::predict;
pub use self::refusal::Refusal;
pub use self::render::{Files, Rendered, initial_cluster, render};
pub use self::steps::{Step, snapshots, state_directory};
pub use self::subject::Subject;
pub use self::timing::{Timing, TimingError};
pub use self::version::{Version, VersionError};
pub use self::warnings::{Warning, warnings};
