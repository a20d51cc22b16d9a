//! The steps of the control plane planner. The documentation of [`super`] lists what each step must guarantee.

pub(super) mod predict;
pub(super) mod restart_reasons;

use std::fmt;

use super::desired::extra_args::Component;
use super::desired::version::Version;
use super::files::authorization::ADMINISTRATORS;
use super::phases::key_rotation::Phase;
use crate::Kind;
use crate::name::{List, Name};

/// One action on a control plane. `host` and `hosts` are keys of the `nodes` map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Writes the ownership record, marked as unfinished.
    TakeOwnership { hosts: Vec<Name> },
    /// Removes the leftovers of an unfinished creation that never started a component.
    CleanUp { hosts: Vec<Name> },
    /// Stops a control plane that has lost its keys, and moves its remaining files aside.
    Reset { hosts: Vec<Name> },
    /// Restores the keys from a recovery bundle on hosts that have none.
    Recover { hosts: Vec<Name> },
    /// Generates or copies keys, and issues or renews certificates.
    IssueCertificates { hosts: Vec<Name> },
    /// Sets up, updates or removes the proxy between the API server and etcd.
    UpdateProxy { hosts: Vec<Name> },
    /// Installs the binaries of a version next to the existing ones.
    InstallRelease { hosts: Vec<Name>, version: Version },
    /// Writes files and units without starting anything.
    Prepare { hosts: Vec<Name>, version: Version },
    /// Starts the first API servers concurrently.
    Begin { hosts: Vec<Name> },
    /// Starts the API servers of the nodes that join an existing control plane, concurrently.
    Join { hosts: Vec<Name> },
    /// Binds the administrators' group to `cluster-admin`.
    BindAdmins { on: Name },
    /// Starts stopped components.
    Start { hosts: Vec<Name>, components: Vec<Component> },
    /// Restarts a component that hangs.
    Restart { host: Name, component: Component },
    /// Deploys the desired settings and binaries of components, and restarts them.
    Reconfigure { host: Name, components: Vec<Component>, version: Version },
    /// Records the highest minor version that may write to etcd. If `from` is set, no API server has acted as `minor` yet, and the
    /// backups first take a snapshot that leads back to `from`.
    RecordMinor { hosts: Vec<Name>, minor: u16, from: Option<u16> },
    /// Records that a restore has brought back the data of `minor`, and stops the components if they are newer than that.
    FollowRestore { hosts: Vec<Name>, minor: u16 },
    /// Records that the new settings are healthy, and discards the files that were kept for a rollback.
    Confirm { hosts: Vec<Name>, version: Version },
    /// Restores the version and settings that a node ran before.
    Rollback { host: Name, version: Version },
    /// Stops a former node and wipes its keys. `was_whole` is false if the node's creation never finished.
    Decommission { host: Name, was_whole: bool },
    /// Writes changed or edited files without restarting anything.
    Rewrite { hosts: Vec<Name> },
    /// Copies the recovery bundle of the node `from` to `hosts`, or seals a new bundle if `from` is `None`.
    StoreBundle { from: Option<Name>, hosts: Vec<Name> },
    /// Removes the recovery bundles, because no recipient is configured.
    ForgetBundle { hosts: Vec<Name> },
    /// Stores the recovery bundle of the node `from` in etcd, or removes the bundle from etcd if `from` is `None`.
    UpdateEtcdBundle { from: Option<Name> },
    /// Copies the latest keyring to nodes that have an older one.
    ShareKeyring { hosts: Vec<Name> },
    /// Advances the keyring by one rotation phase.
    RotateKeys { phase: Phase, hosts: Vec<Name> },
    /// Writes the applied configuration to the ownership records.
    Record { hosts: Vec<Name> },
    /// Removes the control plane from these hosts.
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
            | Self::UpdateProxy { .. }
            | Self::InstallRelease { .. }
            | Self::Prepare { .. }
            | Self::BindAdmins { .. }
            | Self::RecordMinor { .. }
            | Self::Confirm { .. }
            | Self::Rewrite { .. }
            | Self::StoreBundle { .. }
            | Self::ForgetBundle { .. }
            | Self::UpdateEtcdBundle { .. }
            | Self::ShareKeyring { .. }
            | Self::RotateKeys { .. }
            | Self::Record { .. }
            // Leftovers of an unfinished creation: a plan cannot list them, and no client has used them.
            | Self::Decommission { was_whole: false, .. } => Kind::Prepare,
            Self::Begin { .. } | Self::Join { .. } => Kind::Join,
            Self::Start { .. }
            | Self::Restart { .. }
            | Self::Reconfigure { .. }
            | Self::FollowRestore { .. }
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
            | Self::UpdateProxy { hosts }
            | Self::InstallRelease { hosts, .. }
            | Self::Prepare { hosts, .. }
            | Self::Begin { hosts }
            | Self::Join { hosts }
            | Self::Start { hosts, .. }
            | Self::RecordMinor { hosts, .. }
            | Self::FollowRestore { hosts, .. }
            | Self::Confirm { hosts, .. }
            | Self::Rewrite { hosts }
            | Self::StoreBundle { hosts, .. }
            | Self::ForgetBundle { hosts }
            | Self::ShareKeyring { hosts }
            | Self::RotateKeys { hosts, .. }
            | Self::Record { hosts }
            | Self::Destroy { hosts, .. } => hosts.iter().map(Name::as_str).collect(),
            Self::UpdateEtcdBundle { .. } => Vec::new(),
            Self::BindAdmins { on: host }
            | Self::Restart { host, .. }
            | Self::Reconfigure { host, .. }
            | Self::Rollback { host, .. }
            | Self::Decommission { host, .. } => vec![host.as_str()],
        }
    }

    fn is_bookkeeping(&self) -> bool {
        matches!(
            self,
            Self::TakeOwnership { .. }
                | Self::RecordMinor { from: None, .. }
                | Self::Confirm { .. }
                | Self::Record { .. }
        )
    }
}

impl fmt::Display for Step {
    #[expect(clippy::too_many_lines, reason = "one text for each step")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOwnership { hosts } => write!(f, "take ownership of {}", List(hosts)),
            Self::CleanUp { hosts } => {
                write!(
                    f,
                    "remove the keys and files on {}: an unfinished creation left them",
                    List(hosts)
                )
            }
            Self::Reset { hosts } => write!(
                f,
                "stop the control plane on {} and rename its files to `*.aside-*`: its keys are lost",
                List(hosts)
            ),
            Self::Recover { hosts } => {
                write!(f, "restore the keys from the recovery bundle on {}", List(hosts))
            }
            Self::IssueCertificates { hosts } => {
                write!(f, "issue or renew the keys and certificates on {}", List(hosts))
            }
            Self::UpdateProxy { hosts } => write!(f, "configure the etcd proxy on {}", List(hosts)),
            Self::InstallRelease { hosts, version } => {
                write!(f, "install Kubernetes {version} on {}", List(hosts))
            }
            Self::Prepare { hosts, version } => {
                write!(f, "write the units and files for Kubernetes {version} on {}", List(hosts))
            }
            Self::Begin { hosts } => write!(f, "start the first API servers on {}", List(hosts)),
            Self::Join { hosts } => {
                let plural = if hosts.len() == 1 { "" } else { "s" };
                write!(f, "start the API server{plural} of the new node{plural} {}", List(hosts))
            }
            Self::BindAdmins { on } => {
                write!(f, "bind {ADMINISTRATORS} to cluster-admin through the API server on {on}")
            }
            Self::Start { hosts, components } => {
                write!(f, "start {} on {}", List(components), List(hosts))
            }
            Self::Restart { host, component } => {
                write!(f, "restart {component} on {host}: it hangs or fails its health check")
            }
            Self::Reconfigure { host, components, version } => {
                // The step does not know what changed. In a plan, `describe_steps` gives the specific reason.
                let reason = "the deployed version or settings differ from the configuration";
                let components = List(components);
                write!(f, "restart {components} on {host} with Kubernetes {version}: {reason}")
            }
            Self::RecordMinor { minor, from: Some(from), .. } => write!(
                f,
                "take a snapshot with each backup of etcd: once Kubernetes 1.{minor} has run, only its restore leads back to 1.{from}"
            ),
            Self::FollowRestore { hosts, minor } => write!(
                f,
                "stop later versions than Kubernetes 1.{minor} on {}: a restore has brought back the data of 1.{minor}",
                List(hosts)
            ),
            Self::RecordMinor { hosts, minor, from: None } => {
                write!(
                    f,
                    "record on {} that etcd has the data of Kubernetes 1.{minor}",
                    List(hosts)
                )
            }
            Self::Confirm { hosts, version } => {
                write!(
                    f,
                    "discard the rollback files on {}: Kubernetes {version} is healthy",
                    List(hosts)
                )
            }
            Self::Rollback { host, version } => {
                let reason = "a component did not become ready after the change";
                write!(
                    f,
                    "roll back {host} to Kubernetes {version} and its previous settings: {reason}"
                )
            }
            Self::Decommission { host, .. } => {
                let reason = "the node was removed from `nodes` or moved to another host";
                write!(
                    f,
                    "stop the control plane on {host} permanently and wipe its keys there: {reason}"
                )
            }
            Self::Rewrite { hosts } => {
                write!(f, "update the control plane's files on {}", List(hosts))
            }
            Self::StoreBundle { from: None, hosts } => {
                write!(f, "seal the keys in a recovery bundle and store it on {}", List(hosts))
            }
            Self::StoreBundle { from: Some(from), hosts } => {
                write!(f, "copy the recovery bundle from {from} to {}", List(hosts))
            }
            Self::ForgetBundle { hosts } => {
                write!(
                    f,
                    "remove the recovery bundle from {}: `recovery_recipients` is empty",
                    List(hosts)
                )
            }
            Self::UpdateEtcdBundle { from: Some(_) } => {
                f.write_str("store the recovery bundle in etcd")
            }
            Self::UpdateEtcdBundle { from: None } => {
                f.write_str("remove the recovery bundle from etcd: `recovery_recipients` is empty")
            }
            Self::ShareKeyring { hosts } => {
                write!(f, "copy the latest encryption and service account keys to {}", List(hosts))
            }
            Self::RotateKeys { phase, hosts } => write!(f, "{phase} on {}", List(hosts)),
            Self::Record { hosts } => {
                write!(f, "record the applied configuration on {}", List(hosts))
            }
            Self::Destroy { hosts, is_purged } => {
                let keys =
                    if *is_purged { "delete its keys" } else { "rename its keys to `*.aside-*`" };
                write!(f, "stop the control plane on {} permanently and {keys}", List(hosts))
            }
        }
    }
}
