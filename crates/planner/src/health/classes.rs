//! The classes of the faults. The match names every fault, so that a new one has to be classified.

use super::Fault;

/// The effect of a fault on clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Impact {
    /// The service is unavailable or unreliable now.
    Outage,
    /// The fault warns of a future outage.
    Risk,
}

/// The party that can repair a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    /// A planner has a step for it.
    Apply,
    User,
}

/// The part that does not work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Service,
    /// The process exits because it cannot write to a disk.
    Disk,
    /// Something else, on which the service depends.
    Dependency,
}

impl Fault {
    /// Returns true if the service is unavailable or unreliable now. The other faults warn of a future outage.
    pub fn is_outage(&self) -> bool {
        self.classes().0 == Impact::Outage
    }

    /// Returns true if an apply repairs the fault, which makes it drift. The user has to repair the others.
    pub fn is_repairable(&self) -> bool {
        self.classes().1 == Repair::Apply
    }

    /// Returns true if the process exits because it cannot write to a disk.
    pub fn is_about_disk(&self) -> bool {
        self.classes().2 == Origin::Disk
    }

    /// Returns true if the fault says that something else, on which the service depends, does not work.
    pub fn is_about_dependency(&self) -> bool {
        self.classes().2 == Origin::Dependency
    }

    fn classes(&self) -> (Impact, Repair, Origin) {
        match self {
            Self::Stopped | Self::RestartLoop | Self::Frozen | Self::NoAnswer => {
                (Impact::Outage, Repair::Apply, Origin::Service)
            }
            Self::NotReady(_) => (Impact::Outage, Repair::Apply, Origin::Dependency),
            Self::Disabled
            | Self::Deviates(_)
            | Self::MissingProgram(_)
            | Self::RefusedWrites(_) => (Impact::Risk, Repair::Apply, Origin::Service),
            Self::OutOfDisk | Self::ReadOnlyDisk => (Impact::Outage, Repair::User, Origin::Disk),
            Self::CutOff { .. }
            | Self::Unreached { .. }
            | Self::FailedWrite(_)
            | Self::NoLeader
            | Self::VrrpFault
            | Self::UnheldAddress(_) => (Impact::Outage, Repair::User, Origin::Dependency),
            Self::Sysctl(setting) if setting.stops_traffic => {
                (Impact::Outage, Repair::User, Origin::Service)
            }
            // The refresh of the resource reports `Lags` and `LockedOut` as drift, with the subject that its plan needs.
            Self::OutOfService { .. }
            | Self::Unstable(_)
            | Self::OutOfMemory
            | Self::NoQuorum
            | Self::Lags
            | Self::NoRunc
            | Self::Undecryptable { is_ready: false, .. }
            | Self::UnusableDirectory(_)
            | Self::FailedSnapshot(_)
            | Self::SharedAddress(_)
            | Self::ForeignHolder(_) => (Impact::Outage, Repair::User, Origin::Service),
            Self::LockedOut
            | Self::Undecryptable { is_ready: true, .. }
            | Self::QuotaNearlyFull(_)
            | Self::DiskNearlyFull { .. }
            | Self::LoopbackExpires(_)
            | Self::Overridden(_)
            | Self::DoubtfulSettings
            | Self::RestartPending(_)
            | Self::LacksProxy { .. }
            | Self::SilentPeer { .. }
            | Self::Withholds(_)
            | Self::NearlyFull(_)
            | Self::Sysctl(_) => (Impact::Risk, Repair::User, Origin::Service),
        }
    }
}
