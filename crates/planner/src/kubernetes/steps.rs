//! One thing to do with a control plane. What each must guarantee is in the documentation of [`super`].

use std::fmt;

use super::arguments::Component;
use super::rotation::Phase;
use super::version::Version;
use crate::Kind;
use crate::name::{List, Name};

/// One thing to do. `host` and `hosts` are keys.
#[expect(missing_docs, reason = "a field means the same in every step")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the record of an unfinished creation.
    TakeOwnership { hosts: Vec<Name> },
    /// Clean what an unfinished creation left that never started anything.
    CleanUp { hosts: Vec<Name> },
    /// Clean what is left of a control plane that has lost its keys.
    Reset { hosts: Vec<Name> },
    /// Put the keys of a bundle where none are.
    Recover { hosts: Vec<Name> },
    /// Make and copy keys, make and renew certificates.
    IssueCertificates { hosts: Vec<Name> },
    /// Put the binaries of a version next to those that are there.
    InstallRelease { hosts: Vec<Name>, version: Version },
    /// Write files and units, and start nothing.
    Prepare { hosts: Vec<Name>, version: Version },
    /// Start the first API servers together.
    Begin { hosts: Vec<Name> },
    /// Start the API server of a node that comes to others.
    Join { host: Name },
    /// Bind the group of the administrators.
    BindAdmins { on: Name },
    /// Start components that do not run.
    Start { hosts: Vec<Name>, components: Vec<Component> },
    /// Restart a component that hangs.
    Restart { host: Name, component: Component },
    /// Give components their settings and binaries, and restart them.
    Reconfigure { host: Name, components: Vec<Component>, version: Version },
    /// Note that what a node was given serves.
    Confirm { hosts: Vec<Name>, version: Version },
    /// Give a node back what it ran before.
    Rollback { host: Name, version: Version },
    /// Stop what was a node, and wipe its keys.
    Decommission { host: Name, was_whole: bool },
    /// Write files that an administrator has edited.
    Rewrite { hosts: Vec<Name> },
    /// Keep the recovery bundle of a node on others too, or a new one.
    StoreBundle { from: Option<Name>, hosts: Vec<Name> },
    /// Remove recovery bundles that no recipient is to open.
    ForgetBundle { hosts: Vec<Name> },
    /// Copy the latest keyring.
    ShareKeyring { hosts: Vec<Name> },
    /// Take the keyring one phase further.
    RotateKeys { phase: Phase, hosts: Vec<Name> },
    /// Write what was applied into the records.
    Record { hosts: Vec<Name> },
    /// End the control plane on these hosts.
    Destroy { hosts: Vec<Name>, is_purged: bool },
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self {
            Self::Decommission { was_whole: true, .. }
            | Self::RotateKeys { phase: Phase::DropPrevious, .. } => Kind::Remove,
            Self::TakeOwnership { .. }
            | Self::CleanUp { .. }
            | Self::IssueCertificates { .. }
            | Self::InstallRelease { .. }
            | Self::Prepare { .. }
            | Self::BindAdmins { .. }
            | Self::Confirm { .. }
            | Self::Rewrite { .. }
            | Self::StoreBundle { .. }
            | Self::ForgetBundle { .. }
            | Self::ShareKeyring { .. }
            | Self::RotateKeys { .. }
            | Self::Record { .. }
            // What an unfinished creation left: no plan could have reported it, and no client used it.
            | Self::Decommission { was_whole: false, .. } => Kind::Prepare,
            Self::Begin { .. } | Self::Join { .. } => Kind::Join,
            Self::Start { .. }
            | Self::Restart { .. }
            | Self::Reconfigure { .. }
            | Self::Rollback { .. } => Kind::Restart,
            Self::Reset { .. } | Self::Destroy { .. } => Kind::MoveAside,
            Self::Recover { .. } => Kind::Restore,
        }
    }

    fn hosts(&self) -> Vec<&str> {
        match self {
            Self::TakeOwnership { hosts }
            | Self::CleanUp { hosts }
            | Self::Reset { hosts }
            | Self::Recover { hosts }
            | Self::IssueCertificates { hosts }
            | Self::InstallRelease { hosts, .. }
            | Self::Prepare { hosts, .. }
            | Self::Begin { hosts }
            | Self::Start { hosts, .. }
            | Self::Confirm { hosts, .. }
            | Self::Rewrite { hosts }
            | Self::StoreBundle { hosts, .. }
            | Self::ForgetBundle { hosts }
            | Self::ShareKeyring { hosts }
            | Self::RotateKeys { hosts, .. }
            | Self::Record { hosts }
            | Self::Destroy { hosts, .. } => hosts.iter().map(Name::as_str).collect(),
            Self::Join { host }
            | Self::BindAdmins { on: host }
            | Self::Restart { host, .. }
            | Self::Reconfigure { host, .. }
            | Self::Rollback { host, .. }
            | Self::Decommission { host, .. } => vec![host.as_str()],
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOwnership { hosts } => write!(f, "take ownership of {}", List(hosts)),
            Self::CleanUp { hosts } => {
                write!(f, "clean what an unfinished creation left on {}", List(hosts))
            }
            Self::Reset { hosts } => write!(
                f,
                "stop what is left of the control plane on {} and rename its files to `*.aside-*`",
                List(hosts)
            ),
            Self::Recover { hosts } => {
                write!(f, "restore the keys of the recovery bundle on {}", List(hosts))
            }
            Self::IssueCertificates { hosts } => {
                write!(f, "make or renew the keys and certificates of {}", List(hosts))
            }
            Self::InstallRelease { hosts, version } => {
                write!(f, "install Kubernetes {version} on {}", List(hosts))
            }
            Self::Prepare { hosts, version } => {
                write!(f, "prepare {} for Kubernetes {version}", List(hosts))
            }
            Self::Begin { hosts } => write!(f, "start the first API servers on {}", List(hosts)),
            Self::Join { host } => write!(f, "start the API server of the new node {host}"),
            Self::BindAdmins { on } => {
                write!(f, "bind the group of the administrators, through {on}")
            }
            Self::Start { hosts, components } => {
                write!(f, "start {} on {}", List(components), List(hosts))
            }
            Self::Restart { host, component } => {
                write!(f, "restart {component} on {host}, where it hangs")
            }
            Self::Reconfigure { host, components, version } => {
                let what = List(components);
                write!(f, "restart {what} on {host} with {version} and new settings")
            }
            Self::Confirm { hosts, version } => {
                write!(f, "note on {} that Kubernetes {version} serves", List(hosts))
            }
            Self::Rollback { host, version } => {
                write!(f, "roll back {host} to Kubernetes {version} and its previous settings")
            }
            Self::Decommission { host, .. } => {
                write!(f, "stop the control plane on {host} permanently and wipe its keys there")
            }
            Self::Rewrite { hosts } => {
                write!(f, "rewrite the files of the control plane on {}", List(hosts))
            }
            Self::StoreBundle { from: None, hosts } => {
                write!(f, "seal the keys in a recovery bundle, and keep it on {}", List(hosts))
            }
            Self::StoreBundle { from: Some(from), hosts } => {
                write!(f, "keep the recovery bundle of {from} on {} too", List(hosts))
            }
            Self::ForgetBundle { hosts } => {
                write!(f, "remove the recovery bundle from {}", List(hosts))
            }
            Self::ShareKeyring { hosts } => write!(f, "copy the keyring to {}", List(hosts)),
            Self::RotateKeys { phase, hosts } => write!(f, "{phase} on {}", List(hosts)),
            Self::Record { hosts } => write!(f, "record on {} what was applied", List(hosts)),
            Self::Destroy { hosts, is_purged: false } => {
                write!(
                    f,
                    "stop the control plane on {} permanently and rename its keys to `*.aside-*`",
                    List(hosts)
                )
            }
            Self::Destroy { hosts, is_purged: true } => {
                write!(
                    f,
                    "stop the control plane on {} permanently and delete its keys",
                    List(hosts)
                )
            }
        }
    }
}
