//! Warnings that are shown before and after an apply, and that do not block it.

use std::fmt;

use super::Refusal;
use crate::etcd::desired::version::Version;
use crate::etcd::desired::{Desired, Name};
use crate::etcd::observed::view::View;
use crate::etcd::observed::{Alarm, Disk, MemberId, Observed};

/// A condition that the user should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A host's data disk is missing, and its member is down until the disk is mounted.
    DiskMissing(Name, Disk),
    /// The number of members is even, which tolerates no more failures than one member fewer.
    EvenSize(usize),
    /// The cluster shrinks to a single member, which tolerates no failure.
    Shrinks {
        /// The current number of voters.
        from: usize,
    },
    /// The cluster has only one or two members, so changing their settings briefly stops writes.
    Pauses(usize),
    /// A member runs a version that the provider would no longer install.
    OldVersion(Version),
    /// Data of one member differs from that of the others.
    Corrupt(MemberId),
}

impl Warning {
    /// Returns true if the warning follows from the configuration, so that a plan can report it.
    pub fn is_planned(&self) -> bool {
        matches!(self, Self::EvenSize(_) | Self::Shrinks { .. } | Self::Pauses(_))
    }
}

/// Returns all warnings for this desired and observed state.
pub fn warnings(desired: &Desired, observed: &Observed) -> Vec<Warning> {
    let missing =
        observed.missing_disks.iter().filter(|(name, _)| observed.hosts.contains_key(*name));
    let mut found: Vec<_> =
        missing.map(|(name, disk)| Warning::DiskMissing(name.clone(), disk.clone())).collect();
    let size = desired.members.len();
    if size.is_multiple_of(2) {
        found.push(Warning::EvenSize(size));
    }
    let Some(cluster) = &observed.cluster else { return found };
    let voters = cluster.voters();
    if size == 1 && 1 < voters {
        found.push(Warning::Shrinks { from: voters });
    }
    let view = View::new(desired, observed, cluster);
    let mut running = view.member_views.iter().filter_map(|it| it.facts?.running);
    if size <= 2 && running.any(|it| !it.is_spec(desired.version)) {
        found.push(Warning::Pauses(size));
    }
    let statuses = cluster.members.iter().filter_map(|it| it.status);
    let old = statuses.map(|it| it.version).filter(|it| it.check_new().is_err()).min();
    found.extend(old.map(Warning::OldVersion));
    let corrupt = cluster.alarms.iter().filter(|(_, it)| *it == Alarm::Corrupt);
    found.extend(corrupt.map(|(id, _)| Warning::Corrupt(*id)));
    found
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskMissing(name, disk) => {
                let (name, disk) = (name.clone(), disk.clone());
                write!(f, "{}", Refusal::DiskMissing { name, disk })
            }
            Self::EvenSize(size) => {
                write!(f, "{size} members are no safer than a cluster of {}", size - 1)
            }
            Self::Shrinks { from } => {
                write!(
                    f,
                    "Scaling from {from} members to 1: if that member fails, the cluster is lost"
                )
            }
            Self::Pauses(size) => {
                write!(
                    f,
                    "A {size}-member cluster has no quorum while a member restarts, so writes will pause briefly"
                )
            }
            Self::OldVersion(version) if version.may_corrupt() => {
                write!(f, "etcd {version} can corrupt its data: raise `version` soon")
            }
            Self::OldVersion(version) => {
                write!(
                    f,
                    "etcd {version} is older than the minimum version that this provider installs: raise `version` soon"
                )
            }
            Self::Corrupt(id) => {
                write!(
                    f,
                    "The data of member {id} differs from the other members' data: apply again to replace that member"
                )
            }
        }
    }
}
