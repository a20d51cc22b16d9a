//! The reasons why the planner refuses to continue, and the attribute that each of them refers to.

mod title;
pub(super) mod unusable_bundle;
pub mod upgrade_advice;
pub(super) mod warnings;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use self::unusable_bundle::UnusableBundle;
use super::desired::cidr::Cidr;
use super::desired::extra_args::{ArgumentError, Component};
use super::desired::value_types::{Issuer, Word};
use super::desired::version::VersionError;
use super::files::EncryptionKey;
use super::observed::{FailureCause, UnmanagedEncryption};
use crate::name::{List, Name};
use crate::undecryptable::UndecryptableSecret;
use crate::unit_hint;

/// The attribute of the resource that a refusal refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The control plane as a whole: no attribute is at fault.
    Cluster,
    /// `version`.
    Version,
    /// `etcd`.
    Etcd,
    /// `etcd_prefix`.
    EtcdPrefix,
    /// `nodes`.
    Nodes,
    /// One element of `nodes`.
    Node(Name),
    /// The `address` of one node.
    Address(Name),
    /// `port`.
    Port,
    /// `service_cidrs`.
    ServiceCidrs,
    /// `pod_cidrs`.
    PodCidrs,
    /// One element of the `extra_args` of a component.
    ExtraArgs(Component, usize),
    /// One element of the `environment` of a component.
    Environment(Component, String),
    /// `enable_admission_plugins`.
    EnabledPlugins,
    /// `disable_admission_plugins`.
    DisabledPlugins,
    /// `audit`.
    Audit,
    /// `tls_cipher_suites`.
    Suites,
    /// `shutdown_delay`.
    ShutdownDelay,
    /// `lost_hosts`.
    LostHosts,
    /// `deletion_protection`.
    DeletionProtection,
    /// Any other top-level attribute, by name.
    Attribute(&'static str),
}

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("`nodes` is empty: add at least one node")]
    NoNodes,
    /// A node's address is unspecified, multicast or loopback.
    #[error(
        "other hosts cannot reach {name} at {address}: set `address` to a unicast address that is not loopback"
    )]
    Address { name: Name, address: IpAddr },
    #[error("{other} and {name} have the same address {address}: give each node its own address")]
    SameAddress { name: Name, other: Name, address: IpAddr },
    /// A node's address is not of the IP family of the first service range, so its API server would not start.
    #[error(
        "the address of {name} must be of the same IP family as {range}, the first range in `service_cidrs`"
    )]
    OtherFamily { name: Name, range: Cidr },
    #[error("`port` is 0: set it to a value from 1 to 65535")]
    Port,
    #[error("`etcd` has no endpoints: set it to the `access` attribute of an `ha_etcd_cluster`")]
    NoEtcd,
    #[error(transparent)]
    Version(#[from] VersionError),
    /// A list of ranges is empty, or has two ranges of one IP family.
    #[error("the list must have exactly one range, or one IPv4 range and one IPv6 range")]
    Families(Subject),
    /// A range has a prefix length that Kubernetes does not accept.
    #[error("the prefix length of {range} must be between /{shortest} and /{longest}")]
    Size {
        subject: Subject,
        range: Cidr,
        /// The minimum prefix length.
        shortest: u8,
        /// The maximum prefix length.
        longest: u8,
    },
    /// A range overlaps another range, or contains an address that is in use.
    #[error("{range} overlaps {other}: choose an unused range")]
    Overlap {
        subject: Subject,
        range: Cidr,
        /// A description of the other range or address.
        other: String,
    },
    /// An entry of `extra_args` or `environment` is invalid.
    #[error("{error}")]
    Argument { subject: Subject, error: ArgumentError },
    /// An admission plugin is both enabled and disabled, so the API server would not start.
    #[error("{0} is both enabled and disabled: remove it from one of the two lists")]
    EnabledAndDisabled(Word),
    /// An admission plugin is configured but disabled, so its configuration would have no effect.
    #[error(
        "{0} is configured in `admission` but listed in `disable_admission_plugins`: remove it from one of them"
    )]
    ConfiguredAndDisabled(Word),
    /// `AlwaysAdmit` is enabled.
    #[error("{0} switches all admission control off: remove it from `enable_admission_plugins`")]
    UnsafePlugin(Word),
    /// A limit of the audit log is 0.
    #[error("`max_age`, `max_backups` and `max_size` must each be at least 1")]
    Audit,
    /// `extra_args` repeats a flag that `audit.webhook` sets. Overriding it could make requests wait for the webhook.
    #[error("`audit.webhook` already sets --{0}: remove the flag from `api_server.extra_args`")]
    AuditWebhook(&'static str),
    /// An issuer of service account tokens is also an OIDC issuer, so the API server would not start.
    #[error(
        "{0} is in both `additional_service_account_issuers` and `authentication.jwt`, which Kubernetes does not allow: remove it from one of them"
    )]
    SharedIssuer(Issuer),
    /// Cipher suites are configured together with TLS 1.3, where they have no effect.
    #[error("the cipher suites of TLS 1.3 cannot be configured: remove `tls_cipher_suites`")]
    SuitesOfTls13,
    /// The cipher suites include none that HTTP/2 requires, so the API server would not start.
    #[error(
        "HTTP/2 requires TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256: add one of them to `tls_cipher_suites`"
    )]
    NoSuiteForHttp2,
    /// The shutdown delay is too long, or not a whole number of milliseconds.
    #[error("`shutdown_delay` is {0:?}, but must be a whole number of milliseconds and at most 10 minutes{meant}", meant = unit_hint::milliseconds(*.0))]
    ShutdownDelay(Duration),
    /// Two nodes have the same machine ID.
    #[error(
        "{other} and {name} are the same machine, but each node needs its own. If {name} was cloned, run `{}` on it and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine { name: Name, other: Name },
    /// The host belongs to another control plane.
    #[error("{name} belongs to {owner}: import that control plane, or use another host")]
    Foreign {
        name: Name,
        /// The owner according to the host's record.
        owner: String,
    },
    /// A newer provider version wrote the host's record.
    #[error(
        "the record on {name} has format {format}, which this provider version cannot read: upgrade the provider"
    )]
    Newer {
        name: Name,
        /// The format version of the record.
        format: u32,
    },
    /// These hosts are unreachable, and must be inspected before any change.
    #[error("cannot inspect {}, which may hold keys of this control plane: restore the connection, or change `nodes`", List(.0))]
    StateUnknown(Vec<Name>),
    /// These hosts are unreachable, and need a change.
    #[error("cannot reach {} to apply the change: restore the connection, or remove the unreachable nodes from `nodes`", List(.0))]
    Unreachable(Vec<Name>),
    /// Another control plane has written objects below this etcd prefix.
    #[error(
        "etcd already holds objects below {0}, and neither the hosts nor a recovery bundle in etcd have their keys. To recover the control plane of these objects, use its `name`, and set `recover_from` to a copy of its `recovery_bundle`. If it still has its hosts, import it. For a new control plane, choose another `etcd_prefix`"
    )]
    ForeignData(String),
    /// The kubeadm cluster is not ready to be taken over.
    #[error("{0}")]
    Cutover(crate::kubeadm::Obstacle),
    /// Two nodes have different keys: each would reject the other's signatures and could not decrypt its Secrets.
    #[error(
        "{other} and {name} were started with different keys: find out which host does not belong to this control plane, \
         then stop the control plane's units on that host and move its /etc/kubernetes-<name> away"
    )]
    KeysDiffer { name: Name, other: Name },
    /// An apply would remove encryption keys that were added by hand, making the objects encrypted with them unreadable.
    #[error("{name}: {found}. {}", remedy(found))]
    UnmanagedEncryption { name: Name, found: UnmanagedEncryption },
    /// No host has the keys. New keys would not be trusted by clients, and could not decrypt the Secrets.
    #[error(
        "no host holds the keys of this control plane any more. With `recovery_identity` of the provider set, the next plan and apply recover them from the recovery bundle in etcd. If etcd has no bundle, restore a snapshot that has one, or set `recover_from` to a copy of `recovery_bundle`. Without any bundle, restore /etc/kubernetes-<name> on one host from a backup"
    )]
    KeysLost,
    /// No host has the keys, and the bundle in etcd cannot bring them back.
    #[error("no host holds the keys of this control plane, and {0}")]
    UnusableBundle(UnusableBundle),
    /// A recovery is refused while an unreachable host may still have the keys.
    #[error(
        "cannot inspect {}, which may still hold keys of this control plane: restore the connection, or add the unreachable nodes to `lost_hosts`", List(.0)
    )]
    UnreachableAtRecovery(Vec<Name>),
    /// The configuration keeps none of the existing nodes.
    #[error(
        "`nodes` contains none of the existing nodes: keep one of them for this apply, and remove it in a second apply"
    )]
    NothingInCommon,
    /// Stopping this node would leave no API server running.
    #[error("stopping {0} would leave no API server running: make the other nodes reachable first")]
    WouldStopLast(Name),
    /// Stopping the API server on `name` would leave only one, because the nodes `down` do not serve.
    #[error(
        "stopping the API server on {name} would leave only one that serves: bring back {}, or replace or remove the unreachable nodes in `nodes`",
        List(down)
    )]
    WouldLeaveOne { name: Name, down: Vec<Name> },
    /// These nodes did not become ready with the new settings, and were rolled back.
    #[error(
        "the new settings were rolled back on {} because a component did not become ready{}: check `journalctl -u 'kube-*'` there, fix the cause and apply again",
        List(&.0.keys().collect::<Vec<_>>()),
        causes(.0)
    )]
    Failed(BTreeMap<Name, Option<FailureCause>>),
    /// A destroy cannot clean these hosts, because they are unreachable.
    #[error("cannot reach {} to remove the control plane: restore the connection, or add the unreachable nodes to `lost_hosts`", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// The configured generation of a key is lower than the generation on the nodes.
    #[error(
        "the nodes have generation {present} of `{key}`, and a rotation cannot go back to an earlier key: set `rotations.{key}` to {present} or more"
    )]
    OlderKey {
        /// The attribute's name in `rotations`.
        key: &'static str,
        /// The generation on the nodes.
        present: u32,
    },
    /// Secrets need the KMS plugin, but `kms` is not set.
    #[error(
        "Secrets need the KMS plugin: set `kms.socket`, and keep it until an apply with `encryption_at_rest = \"secretbox\"` has finished"
    )]
    NoKms,
    /// Encryption settings are given although encryption is off.
    #[error(
        "with `encryption_at_rest = \"none\"` there is no key: remove `kms` and `rotations.encryption_key`"
    )]
    NotEncrypted,
    /// An API server that starts would not become ready.
    #[error("{}", .0.refusal())]
    Undecryptable(UndecryptableSecret),
    /// A destroy was requested while `deletion_protection` is on.
    #[error("`deletion_protection` is on: set it to false and apply before destroying")]
    Protected,
}

fn remedy(found: &UnmanagedEncryption) -> String {
    match found {
        UnmanagedEncryption::Keys { .. } => format!(
            "An apply would remove the unmanaged keys, making the objects encrypted with them unreadable. In that file on every node, put the \
             secretbox key {:?} first (after a rotation, the key of generation `rotations.encryption_key`); restart the API servers; run `kubectl get secrets --all-namespaces -o json | kubectl replace -f \
             -`; remove everything else from the file; then apply again",
            EncryptionKey::name(1)
        ),
        UnmanagedEncryption::Unreadable { .. } => {
            "The file may have keys that an apply would remove: correct it or restore it from a backup, then apply again"
                .to_owned()
        }
    }
}

impl Refusal {
    /// Returns the attribute that the refusal refers to.
    pub fn subject(&self) -> Subject {
        match self {
            Self::NoNodes | Self::NothingInCommon => Subject::Nodes,
            Self::Address { name, .. }
            | Self::SameAddress { name, .. }
            | Self::OtherFamily { name, .. } => Subject::Address(name.clone()),
            Self::Port => Subject::Port,
            Self::NoEtcd => Subject::Etcd,
            Self::Version(VersionError::Emulated { .. } | VersionError::EmulatedTwice(_)) => {
                Subject::Attribute("emulated_version")
            }
            Self::Version(_) => Subject::Version,
            Self::Families(subject)
            | Self::Size { subject, .. }
            | Self::Overlap { subject, .. }
            | Self::Argument { subject, .. } => subject.clone(),
            Self::EnabledAndDisabled(_) | Self::ConfiguredAndDisabled(_) => {
                Subject::DisabledPlugins
            }
            Self::UnsafePlugin(_) => Subject::EnabledPlugins,
            Self::Audit | Self::AuditWebhook(_) => Subject::Audit,
            Self::SuitesOfTls13 | Self::NoSuiteForHttp2 => Subject::Suites,
            Self::ShutdownDelay(_) => Subject::ShutdownDelay,
            Self::SameMachine { name, .. }
            | Self::Foreign { name, .. }
            | Self::Newer { name, .. }
            | Self::KeysDiffer { name, .. }
            | Self::UnmanagedEncryption { name, .. } => Subject::Node(name.clone()),
            Self::Failed(nodes) => match nodes.first_key_value() {
                Some((name, _)) if nodes.len() == 1 => Subject::Node(name.clone()),
                _ => Subject::Nodes,
            },
            Self::StateUnknown(names)
            | Self::Unreachable(names)
            | Self::WouldLeaveOne { down: names, .. } => match names.as_slice() {
                [name] => Subject::Node(name.clone()),
                _ => Subject::Nodes,
            },
            Self::ForeignData(_) => Subject::EtcdPrefix,
            Self::Cutover(_) => Subject::Attribute("migrate_from"),
            Self::KeysLost
            | Self::UnusableBundle(_)
            | Self::WouldStopLast(_)
            | Self::Undecryptable(_) => Subject::Cluster,
            Self::UnreachableAtDestroy(_) | Self::UnreachableAtRecovery(_) => Subject::LostHosts,
            Self::OlderKey { .. } => Subject::Attribute("rotations"),
            Self::SharedIssuer(_) => Subject::Attribute("additional_service_account_issuers"),
            Self::NoKms => Subject::Attribute("kms"),
            Self::NotEncrypted => Subject::Attribute("encryption_at_rest"),
            Self::Protected => Subject::DeletionProtection,
        }
    }
}

impl fmt::Display for Subject {
    /// Formats the attribute's path as it is written in HCL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the control plane"),
            Self::Version => f.write_str("version"),
            Self::Etcd => f.write_str("etcd"),
            Self::EtcdPrefix => f.write_str("etcd_prefix"),
            Self::Nodes => f.write_str("nodes"),
            Self::Node(name) => write!(f, "nodes[\"{name}\"]"),
            Self::Address(name) => write!(f, "nodes[\"{name}\"].address"),
            Self::Port => f.write_str("port"),
            Self::ServiceCidrs => f.write_str("service_cidrs"),
            Self::PodCidrs => f.write_str("pod_cidrs"),
            Self::ExtraArgs(component, at) => {
                write!(f, "{}.extra_args[{at}]", component.attribute())
            }
            Self::Environment(component, name) => {
                write!(f, "{}.environment[\"{name}\"]", component.attribute())
            }
            Self::EnabledPlugins => f.write_str("enable_admission_plugins"),
            Self::DisabledPlugins => f.write_str("disable_admission_plugins"),
            Self::Audit => f.write_str("audit"),
            Self::Suites => f.write_str("tls_cipher_suites"),
            Self::ShutdownDelay => f.write_str("shutdown_delay"),
            Self::LostHosts => f.write_str("lost_hosts"),
            Self::DeletionProtection => f.write_str("deletion_protection"),
            Self::Attribute(name) => f.write_str(name),
        }
    }
}

/// Quotes what the components of rolled-back nodes logged, each in parentheses.
fn causes(failed: &BTreeMap<Name, Option<FailureCause>>) -> String {
    let quote = |(name, cause): (&Name, &Option<FailureCause>)| {
        let FailureCause { component, line } = cause.as_ref()?;
        Some(format!(" ({component} on {name} logged \"{line}\")"))
    };
    failed.iter().filter_map(quote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_attribute_to_change() {
        let check = |refusal: Refusal, path: &str| assert_eq!(refusal.subject().to_string(), path);
        let name = || -> Name { "a".parse().unwrap() };
        check(Refusal::NothingInCommon, "nodes");
        check(Refusal::StateUnknown(vec![name()]), "nodes[\"a\"]");
        check(Refusal::Failed([(name(), None), ("b".parse().unwrap(), None)].into()), "nodes");
        check(Refusal::ForeignData("/registry".to_owned()), "etcd_prefix");
        check(Refusal::WouldStopLast(name()), "the control plane");
        let down = vec!["c".parse().unwrap()];
        check(Refusal::WouldLeaveOne { name: name(), down }, "nodes[\"c\"]");
        check(Refusal::UnreachableAtDestroy(vec![name()]), "lost_hosts");
        check(Refusal::Protected, "deletion_protection");
    }

    #[test]
    fn finds_argument_in_configuration() {
        let check = |subject: Subject, path: &str| {
            let error = ArgumentError::Unsafe("token-auth-file".to_owned());
            assert_eq!(Refusal::Argument { subject, error }.subject().to_string(), path);
        };
        check(Subject::ExtraArgs(Component::ApiServer, 3), "api_server.extra_args[3]");
        let variable = Subject::Environment(Component::Scheduler, "HA_X".to_owned());
        check(variable, "scheduler.environment[\"HA_X\"]");
    }
}
