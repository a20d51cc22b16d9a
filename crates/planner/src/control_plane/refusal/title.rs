//! The diagnostic titles of refusals.

use super::Refusal;
use crate::control_plane::desired::extra_args::ArgumentError;
use crate::control_plane::desired::version::VersionError;
use crate::control_plane::observed::UnmanagedEncryption;

impl Refusal {
    /// Returns a short title that names the problem. The `Display` text has the details and the remedy.
    pub fn title(&self) -> &'static str {
        match self {
            Self::NoNodes => "The control plane has no nodes",
            Self::Address { .. } => "Invalid node address",
            Self::SameAddress { .. } => "Two nodes have the same address",
            Self::OtherFamily { .. } => "Node address and service range differ in IP family",
            Self::Port => "Invalid API server port",
            Self::NoEtcd => "No etcd endpoints",
            Self::Version(VersionError::Malformed) => "Invalid Kubernetes version",
            Self::Version(VersionError::Unknown(_)) => "Unsupported Kubernetes version",
            Self::Version(VersionError::Lower { .. }) => {
                "The downgrade skips a Kubernetes minor version"
            }
            Self::Version(VersionError::Emulated { .. } | VersionError::EmulatedTwice(_)) => {
                "Invalid emulated version"
            }
            Self::Version(VersionError::Irreversible { .. }) => {
                "Only a restore leads back to that Kubernetes version"
            }
            Self::Version(VersionError::SkipsMinor { .. } | VersionError::SkipsEmulated { .. }) => {
                "The upgrade skips a Kubernetes minor version"
            }
            Self::Families(_) => "Wrong number of address ranges",
            Self::Size { .. } => "Address range is too large or too small",
            Self::Overlap { .. } => "Address range is already in use",
            Self::Argument { error, .. } => argument_title(error),
            Self::EnabledAndDisabled(_) => "Admission plugin is both enabled and disabled",
            Self::ConfiguredAndDisabled(_) => "Admission plugin is configured but disabled",
            Self::UnsafePlugin(_) => "Insecure admission plugin",
            Self::Audit => "Invalid audit log limit",
            Self::AuditWebhook(_) => "Flag conflicts with the audit webhook",
            Self::SharedIssuer(_) => "A service account issuer is also an OIDC issuer",
            Self::SuitesOfTls13 => "Cipher suites have no effect with TLS 1.3",
            Self::NoSuiteForHttp2 => "A cipher suite that HTTP/2 requires is missing",
            Self::ShutdownDelay(_) => "Invalid shutdown delay",
            Self::SameMachine { .. } => "Two nodes are the same machine",
            Self::Foreign { .. } => "Host belongs to another control plane",
            Self::Newer { .. } => "Host was configured by a newer provider version",
            Self::StateUnknown(_) => "The state of a control plane host is unknown",
            Self::Unreachable(_) => "A control plane node is unreachable",
            Self::ForeignData(_) => "The etcd prefix is already in use",
            Self::Cutover(_) => "The kubeadm cluster cannot be taken over yet",
            Self::KeysDiffer { .. } => "Control plane nodes have different keys",
            Self::UnmanagedEncryption { found: UnmanagedEncryption::Keys { .. }, .. } => {
                "The encryption configuration has unmanaged keys"
            }
            Self::UnmanagedEncryption { found: UnmanagedEncryption::Unreadable { .. }, .. } => {
                "The encryption configuration is unreadable"
            }
            Self::KeysLost => "The keys of the control plane are lost",
            Self::UnusableBundle(_) => "The keys cannot be recovered from etcd",
            Self::UnreachableAtRecovery(_) => "An unreachable host blocks the recovery",
            Self::NothingInCommon => "All control plane nodes would be replaced at once",
            Self::WouldStopLast(_) => "The last API server would be stopped",
            Self::WouldLeaveOne { .. } => "Too few API servers would remain",
            Self::Failed(_) => "The new control plane settings were rolled back",
            Self::UnreachableAtDestroy(_) => "An unreachable host blocks the destroy",
            Self::OlderKey { .. } => "A key generation cannot be lowered",
            Self::NoKms => "The KMS plugin is not configured",
            Self::NotEncrypted => "Encryption settings are given but encryption is off",
            Self::Undecryptable(_) => "A Secret cannot be decrypted",
            Self::Protected => "The control plane is protected from deletion",
        }
    }
}

fn argument_title(error: &ArgumentError) -> &'static str {
    match error {
        ArgumentError::Malformed(_) => "Malformed argument",
        ArgumentError::Owned { .. } | ArgumentError::Repeated(_) | ArgumentError::Login { .. } => {
            "Flag is managed by the provider"
        }
        ArgumentError::Unsafe(_) => "Insecure flag",
        ArgumentError::Twice(_) => "Duplicate flag",
        ArgumentError::OwnedVariable(_) => "Reserved environment variable",
        ArgumentError::MalformedVariable(_) => "Invalid environment variable",
    }
}
