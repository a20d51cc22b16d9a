//! Why the planner does not continue, and which attribute can change that.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use super::arguments::{ArgumentError, Component};
use super::cidr::Cidr;
use super::files::EncryptionKey;
use super::observed::{FailureCause, UnmanagedEncryption};
use super::text::Word;
use super::version::VersionError;
use crate::likely;
use crate::name::{List, Name};

/// What a refusal is about: an attribute of the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// No attribute is at fault.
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
    /// Its address.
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
    /// Another one, by its name.
    Attribute(&'static str),
}

/// Why the planner does not continue. Each text ends with the way out where there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The map is empty.
    #[error("a control plane has at least one node")]
    NoNodes,
    /// No client could reach a node there.
    #[error("{address} is not an address at which others can reach {name}")]
    Address {
        /// The node.
        name: Name,
        /// The spec.
        address: IpAddr,
    },
    /// Two nodes on one address.
    #[error("{other} and {name} have the same address {address}")]
    SameAddress {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
        /// Of both.
        address: IpAddr,
    },
    /// An API server would not start.
    #[error("the address of {name} is of another family than {range}, the first of service_cidrs")]
    OtherFamily {
        /// The node.
        name: Name,
        /// The range.
        range: Cidr,
    },
    /// Out of range.
    #[error("a port is not 0")]
    Port,
    /// There is nowhere to keep objects.
    #[error("`etcd` has no endpoint: set it to `access` of an `ha_etcd_cluster`")]
    NoEtcd,
    /// A version that does not fit.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// Too many ranges, or of one family.
    #[error("there is one range, or one of each family")]
    Families(Subject),
    /// A range of a size that binaries do not take.
    #[error("{range} is not between /{shortest} and /{longest}")]
    Size {
        /// Which list.
        subject: Subject,
        /// The range.
        range: Cidr,
        /// Of its prefix.
        shortest: u8,
        /// Of its prefix.
        longest: u8,
    },
    /// An address could mean two things.
    #[error("{range} overlaps {other}")]
    Overlap {
        /// Which list.
        subject: Subject,
        /// The range.
        range: Cidr,
        /// What else has these addresses.
        other: String,
    },
    /// An argument or a variable that does not fit.
    #[error("{error}")]
    Argument {
        /// Which one.
        subject: Subject,
        /// Why.
        error: ArgumentError,
    },
    /// The API server does not start.
    #[error("{0} is both enabled and disabled")]
    EnabledAndDisabled(Word),
    /// The configuration would be for nothing.
    #[error("{0} is configured in `admission`, and disabled: remove one of them")]
    ConfiguredAndDisabled(Word),
    /// Everything would be let in.
    #[error("{0} switches all admission control off")]
    UnsafePlugin(Word),
    /// A limit of the audit log.
    #[error("each limit of the audit log is at least 1")]
    Audit,
    /// One of two values would count, and requests might wait.
    #[error("audit.webhook sets --{0} itself: remove it from extra_args")]
    AuditWebhook(&'static str),
    /// They have no effect.
    #[error("the suites of TLS 1.3 are fixed: leave them out")]
    SuitesOfTls13,
    /// The API server does not start.
    #[error(
        "HTTP/2 needs TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 among the suites"
    )]
    NoSuiteForHttp2,
    /// It could not be kept.
    #[error("a delay of {0:?} is not in whole milliseconds, or above 10 minutes{meant}", meant = likely::milliseconds(*.0))]
    ShutdownDelay(Duration),
    /// One machine behind two keys.
    #[error(
        "{other} and {name} are the same machine: each node needs one of its own. If {name} was cloned, run `{}` there, and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
    },
    /// Another control plane's host.
    #[error("{name} belongs to {owner}: import that control plane, or clean the host")]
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
    /// It has to be checked before anything is done.
    #[error("{} cannot be checked, and may hold keys of this control plane: make it reachable, or change `nodes`", List(.0))]
    StateUnknown(Vec<Name>),
    /// It does not answer and must change.
    #[error("{} cannot be reached to be changed: make it reachable, or remove it from `nodes`", List(.0))]
    Unreachable(Vec<Name>),
    /// Another control plane writes there.
    #[error(
        "etcd holds objects below {0} that no host of this control plane has begun to write: choose another etcd_prefix, import that control plane, or delete them with etcdctl"
    )]
    ForeignData(String),
    /// Each would refuse what the other signs, and could not read its Secrets.
    #[error(
        "{other} and {name} were started with different keys: clean the one that does not belong to this control plane"
    )]
    KeysDiffer {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
    },
    /// Objects that only those keys open would be lost.
    #[error("{name}: {found}. {}", alternative(found))]
    UnmanagedEncryption {
        /// The node.
        name: Name,
        /// What its file has.
        found: UnmanagedEncryption,
    },
    /// New ones would not be trusted, and Secrets stay unreadable.
    #[error(
        "no host holds the keys of this control plane any more: set recover_from to its recovery bundle, or restore /etc/kubernetes-<name> of one host from a copy"
    )]
    KeysLost,
    /// The keys are not lost while a host may have them.
    #[error(
        "{} cannot be checked, and may hold keys of this control plane still: make it reachable, or add it to `lost_hosts`", List(.0)
    )]
    UnreachableAtRecovery(Vec<Name>),
    /// None of the present nodes stays.
    #[error("no present node is in `nodes`: keep one, apply, and remove it then")]
    NothingInCommon,
    /// The step would end the service.
    #[error("without {0} no API server would serve: make the other nodes reachable first")]
    WouldStopLast(Name),
    /// It did not become ready with what it was given.
    #[error(
        "{} did not serve with the new settings, and runs again as before{}: see `journalctl -u 'kube-*'` there, and apply again",
        List(&.0.keys().collect::<Vec<_>>()),
        causes(.0)
    )]
    Failed(BTreeMap<Name, Option<FailureCause>>),
    /// A destroy cannot clean it.
    #[error("{} cannot be reached to be cleaned: make it reachable, or add it to `lost_hosts`", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// Keys are not taken back.
    #[error(
        "the nodes have generation {present} of `{key}`, and an earlier key is never used again: set `rotations.{key}` to {present} or more"
    )]
    OlderKey {
        /// Its attribute.
        key: &'static str,
        /// What the nodes have.
        present: u32,
    },
    /// Secrets could not be read or written.
    #[error(
        "Secrets need the KMS plugin: set `kms.socket`, and keep it until an apply with `encryption_at_rest = \"secretbox\"` has finished"
    )]
    NoKms,
    /// There is no key.
    #[error(
        "with `encryption_at_rest = \"none\"` there is no key: remove `kms` and `rotations.encryption_key`"
    )]
    NotEncrypted,
    /// To destroy was not meant.
    #[error("deletion_protection is on: set it to false and apply before destroying")]
    Protected,
}

fn alternative(found: &UnmanagedEncryption) -> String {
    match found {
        UnmanagedEncryption::Keys { .. } => format!(
            "An apply would remove it, and objects encrypted with it could not be read any more. In that file on every node, put the \
             secretbox key {:?} first, or after a rotation that of `rotations.encryption_key`; restart the API servers; run `kubectl get secrets --all-namespaces -o json | kubectl replace -f \
             -`; remove everything else from the file; then apply again",
            EncryptionKey::name(1)
        ),
        UnmanagedEncryption::Unreadable { .. } => {
            "It may have keys that an apply would remove: correct the file or restore it from a \
                                                   copy, then apply again"
                .to_owned()
        }
    }
}

impl Refusal {
    /// What it is about.
    pub fn subject(&self) -> Subject {
        match self {
            Self::NoNodes | Self::NothingInCommon => Subject::Nodes,
            Self::Address { name, .. }
            | Self::SameAddress { name, .. }
            | Self::OtherFamily { name, .. } => Subject::Address(name.clone()),
            Self::Port => Subject::Port,
            Self::NoEtcd => Subject::Etcd,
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
            Self::StateUnknown(names) | Self::Unreachable(names) => match names.as_slice() {
                [name] => Subject::Node(name.clone()),
                _ => Subject::Nodes,
            },
            Self::ForeignData(_) => Subject::EtcdPrefix,
            Self::KeysLost | Self::WouldStopLast(_) => Subject::Cluster,
            Self::UnreachableAtDestroy(_) | Self::UnreachableAtRecovery(_) => Subject::LostHosts,
            Self::OlderKey { .. } => Subject::Attribute("rotations"),
            Self::NoKms => Subject::Attribute("kms"),
            Self::NotEncrypted => Subject::Attribute("encryption_at_rest"),
            Self::Protected => Subject::DeletionProtection,
        }
    }
}

impl fmt::Display for Subject {
    /// As the configuration writes it.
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
