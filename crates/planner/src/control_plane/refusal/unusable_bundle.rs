//! The reasons why the recovery bundle in etcd cannot bring back the keys.

/// A reason, with the next action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableBundle {
    /// etcd did not answer, for this cause.
    #[error("etcd cannot be asked for their recovery bundle ({0}). Repair etcd, and apply again")]
    Unread(String),
    /// The provider has no identity.
    #[error(
        "etcd has their recovery bundle. To recover them, set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the private key of one of `recovery_recipients`, and apply again"
    )]
    NoIdentity,
    /// The identity does not open the bundle, for this cause.
    #[error(
        "the recovery bundle in etcd cannot be opened: {0}. Set `recovery_identity` of the provider to the private key of a recipient that was configured when the bundle was stored, or set `recover_from` to another copy of `recovery_bundle`"
    )]
    Closed(String),
    /// The configuration has a lower number in `rotations` than the bundle.
    #[error(
        "the recovery bundle in etcd is newer than the configuration. Set `rotations.{key}` to {sealed}"
    )]
    Newer { key: String, sealed: u32 },
    /// The bundle does not match the configuration or the state, for this cause.
    #[error(
        "the recovery bundle in etcd does not fit: {0}. Set `recover_from` to the latest `recovery_bundle`, which the state has, or restore a later snapshot. If you have neither, use the configuration from the time of the snapshot, without the state"
    )]
    Unfit(String),
}
