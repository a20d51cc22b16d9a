//! The etcd cluster planner: a pure function from the desired and observed state to the next step.
//!
//! [`next`] converges a cluster on its spec, and [`leave`] destroys it. `next` tries the `phases` in this order: `bootstrap` (only if no
//! quorum was ever seen), `finish`, `promote_learner`, `rescue`, `space`, `add_members`, `remove_members`, `rolling_update`, `renew`,
//! `purge`. `api_servers` may put the restart of an API server before the step that a phase has chosen, and `consistency` judges the
//! hashes of the members' data. [`predict`] applies the expected effect of a step, so that a plan can list the steps that follow.
//!
//! # Requirements for observations
//! - The member list comes from a linearizable read, or is absent. A member is healthy if it answers a linearizable read itself (for a
//!   learner, a status request). It is queried through its own host, or through another if that host is unreachable.
//! - A host that answered only in part counts as unobserved. An unreadable file must not be reported as absent.
//! - `former` contains every member that the state or a record names but the spec does not, and the previous host of every key whose
//!   `host.address` was edited. It is empty only if there are no such members or hosts.
//! - The journal's contents are reported too: the token, whether a quorum was seen, the voters, and the peer address that was announced
//!   to the other members. The journal is written before a change to any of these is requested, so that a lost response cannot hide a
//!   promotion.
//! - `hashes` is required only if [`needs_hashes`] is true without it. It covers every voter that serves.
//! - `control_planes` is required only if [`needs_api_servers`] is true for the step that would follow without it.
//!
//! # Requirements for performing steps
//! A name refers to the desired host of that key. In [`Step::Decommission`] and [`Step::Purge`] it refers to the former host, and in
//! [`Step::Destroy`] to both. A step with several hosts runs on all of them concurrently. If it completes only in part, the planner
//! returns it again for the remaining hosts. If the response to a membership change is lost, the next member list shows whether the
//! change happened. No step works around a request that etcd rejects.
//!
//! | step | required guarantee |
//! |---|---|
//! | `TakeOwnership` | Persists the record before anything else. The record is marked unfinished and has the id and one token for all hosts: an existing token if a host has one, otherwise a new one. |
//! | `CleanUp` | Requires an unfinished record and no quorum in the journal. Stops the unit, moves the data aside, and removes the certificates, the CA, the seeds and, last, the record. |
//! | `IssueCertificates` | Runs the certificate planner until it is done with these hosts. Restarts nothing. |
//! | `InstallRelease` | Installs the binary next to the other versions and verifies its digest. Does not run it. |
//! | `Prepare` | Creates the user, directories, unit and settings. Before the first quorum, writes the seeds with state `new`. Afterwards, writes state `existing` with the full member list, and records in the journal that a quorum was seen. |
//! | `Bootstrap` | Checks that each host reaches the others on the peer port, then starts all members at once. Waits for none, because no member is ready before there is a quorum. |
//! | `RecordFormed` | Records in the journal that a quorum was seen, and the cluster id. Replaces state `new` by `existing` with the full member list. |
//! | `Start` | Starts the units. Refuses if the data directory does not belong to a listed member, because etcd would panic or form a second cluster. |
//! | `CorrectOwner` | Makes the member's user the owner of the data and WAL directories, recursively. Restarts nothing. |
//! | `Restart` | Stops a hung process, with SIGKILL if necessary, and starts it again. |
//! | `Reconfigure` | Writes the settings and the binary, restarts only that unit, and waits until the member has joined. Stopping takes up to 15 s, because etcd waits for watchers. |
//! | `AddLearner` | Checks that the new host and the members' hosts reach each other on the peer port. Writes the address to the new host's journal, then calls `MemberAdd` for a learner with this peer URL. |
//! | `StartLearner` | Requires an empty data directory. Moves any leftover WAL aside and uses the current member list. May restart the learner once it has caught up. |
//! | `Promote` | Calls `MemberPromote`. etcd rejects a learner that has not caught up. |
//! | `DropLearner` | Calls `MemberRemove` for this id, if the member is still a learner. |
//! | `RestartApiServer` | Restarts the API server gracefully with the unit on its host, under the lock of its control plane, and waits until it serves. |
//! | `MoveLeader` | Calls `MoveLeader` on the leader. etcd responds when the transfer is complete. |
//! | `RemoveMember` | Calls `MemberRemove` for this id. The process then exits by itself with status 0. |
//! | `ResetLearner` | Calls `MemberRemove` for this id, if the member is still a learner, then continues like `MoveAside`. |
//! | `MoveAside` | Requires our record, and data whose member id is absent from a freshly read member list. Stops the unit and renames the data and WAL directories. |
//! | `Decommission` | Acts like `MoveAside`. Also removes the unit, wipes the CA key and the leaf certificates, and removes the record last. |
//! | `Purge` | Acts like `Decommission`, but deletes the data and the [`state_directory`]. Leaves everything that was renamed to `*.aside-*`. |
//! | `UpdatePeerUrl` | Writes the address to the host's journal, then calls `MemberUpdate` for this id with only this URL. Never updates a learner, because early patch releases would promote it. |
//! | `Snapshot` | On one host after another, the agent streams its member's data into a file with mode 0600 in [`snapshots`], named after the version and revision. Once the size and the trailing digest are verified, this file and the previous snapshot are kept. Does not start if the disk lacks space. |
//! | `EnableDowngrade` | etcd has accepted the downgrade. The members convert their data within seconds. |
//! | `CancelDowngrade` | No downgrade is in progress. Members that have gone back keep the cluster at their version. |
//! | `Rewrite` | Writes the files and the unit as rendered. Restarts nothing. |
//! | `Disarm` | Clears the CORRUPT alarm of this id. |
//! | `RemoveCopies` | Deletes only the copies that were seen before their member answered a read, so none is still being written. |
//! | `Compact` | Calls `Compact` with this revision and waits until every voter has finished and reports its free pages. An already compacted revision is not an error. |
//! | `Defragment` | Calls `Defragment` on this member only, and waits until it has finished. Is not repeated after etcd has reported a failure or has exited. |
//! | `AcceptWrites` | Clears every active NOSPACE alarm. |
//! | `Schedule` | Installs, updates or removes the defragmentation service. Does not restart etcd. |
//! | `Record` | Marks the record complete and stores the spec in it. Preserves the consumers. |
//! | `Destroy` | Acts like `Decommission` on all hosts at once. Deletes the data if a purge was requested. |

mod desired;
mod files;
mod observed;
mod phases;
mod refusal;
pub mod restore;
mod start_settings;
mod steps;
#[cfg(test)]
pub(crate) mod tests;

pub use self::desired::extra_args::OWNED as RESERVED_FLAGS;
pub use self::desired::extra_args::{ArgumentError, Arguments, Environment};
pub use self::desired::timing::{Timing, TimingError};
pub use self::desired::version::{Version, VersionError};
pub use self::desired::{
    ClusterName, Desired, DirPath, MAX_MEMBERS, MAX_QUOTA, MIN_QUOTA, MIN_STORED_QUOTA, Name,
    OnDestroy, PeerUrl, Placement, Port, Ports, Spec, TextError,
};
pub use self::files::{Files, Rendered, initial_cluster, render};
pub use self::observed::comparison::{Comparison, Hashes, Revisions, Voters};
pub use self::observed::damage::{DATA_SPACE, Exit, Obstacle, is_damaged, refuse_rebuild};
pub use self::observed::evidence::{Evidence, Transfer};
pub use self::observed::health_issues::{
    HealthIssue, MemberHealth, addresses_gone, are_replaceable, health_issues,
};
pub use self::observed::{
    Alarm, Certificates, Cluster, ClusterId, Data, Disk, Done, Facts, Former, Host, MachineId,
    Member, MemberId, Observed, Owner, Settings, Status, Token, Unit, quorum,
};
pub use self::phases::api_servers::{ApiServer, ControlPlane, needs_api_servers};
pub use self::phases::consistency::needs_hashes;
pub use self::phases::destroy::leave;
pub use self::phases::downgrade::Storage;
pub use self::phases::next;
pub use self::refusal::Refusal;
pub use self::refusal::subject::Subject;
pub use self::refusal::warnings::{Warning, warnings};
pub use self::start_settings::StartSettings;
pub use self::steps::predict::predict;
pub use self::steps::{RemovalReason, Step, snapshots, state_directory};
pub use formats::defragmentation::with_headroom;
