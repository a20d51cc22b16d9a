//! A Kubernetes control plane against an etcd of its own: the spec, what was seen, the one next step, and what its
//! nodes run and read. Pure.
//!
//! [`Desired`] holds no spec that could not be followed. [`flags`], [`files`], [`service`] and [`CaKind`] show what is on
//! a node, and [`settings`] reads it back; values follow upstream (kubeadm) and the CIS benchmark. What [`dry_run_unit`]
//! reports is tried by [`verdict`] before anything restarts with it. [`next`] brings a control plane where it is specified to
//! be and keeps it there, [`leave`] ends it. The phases are files, in the order in which they are asked: `create` (it was
//! never whole), `recover` (it was, and no host has its keys any more), `rescue`, `grow`, `shrink`, `change`, `renew` with
//! `bundle` and `rotation`. [`predict`] shows what a step is expected to do, for the
//! steps of a plan.
//!
//! # To those who observe
//! - A host that did not answer completely is unobserved. A file that cannot be read is no absent file.
//! - `former` has every node that the state or a record names and the spec does not, and the former host of a key whose
//!   `host.address` was edited. It is empty only if there is none.
//! - [`Data`] is asked of etcd itself, with a linearizable read of one key below the prefix. It matters before the first
//!   start alone.
//! - `failed` is what this run has put back, and no other.
//! - What is in the journal of a host is reported as well: that an API server was begun, and what ran before.
//! - `recovery` stands for the keys of a bundle that was opened, and is for this control plane.
//!
//! # To those who perform
//! A name means the wanted host of that key; in [`Step::Decommission`] the former one, in [`Step::CleanUp`] and
//! [`Step::Destroy`] both. Steps with many hosts do them all at once, and one that ended partway is asked for again for
//! what is left. A dry start of the API server includes comparing new OIDC issuers with their discovery documents.
//!
//! | step | what it must guarantee |
//! |---|---|
//! | `TakeOwnership` | the record (unfinished, with the id) is on disk before anything else is |
//! | `CleanUp` | only where the journal has no beginning: removes units, files, certificates, keys, and the record last |
//! | `IssueCertificates` | asks the planner of certificates, for each CA, until it is content with these hosts; the CA of etcd is never made. Keys of service accounts and Secrets are copied from a host that has begun, otherwise from any that has them, and made only where none does. What is read by a component belongs to its user. Nothing restarts |
//! | `Reset` | as `CleanUp`, whatever the journal contains; but keys that are left are renamed to `*.aside-*` |
//! | `Recover` | CAs, the key of service accounts and that of Secrets lie there as the bundle has them |
//! | `InstallRelease` | the binaries lie next to the others, their digests verified; nothing runs them |
//! | `Prepare` | users, directories, files, units; the settings have passed a dry start of the binary |
//! | `Begin`, `Join` | the journal states that it was begun; then the API server is started, and no component is waited for |
//! | `BindAdmins` | the group of the administrators is bound to `cluster-admin`, and [`KUBELET_CLIENT`] to what it needs, with a certificate of a few minutes that lives in memory alone |
//! | `Start` | starts those that do not run, with what is on disk |
//! | `Restart` | ends a process that hangs, if need be with SIGKILL, and starts it |
//! | `Reconfigure` | the settings have passed a dry start; what was there is kept and noted as previous, unless something is already; then files and binaries are written and these components restarted, and no component is waited for |
//! | `Confirm` | credentials for webhooks that no API server asks any more are gone; then the journal has no previous any more |
//! | `Rollback` | the run remembers it as failed, with the cause from the log; then the kept files take the place of the new ones, and all three are restarted with them |
//! | `Decommission` | stops the API server last; removes units and files, wipes keys, and removes the record last |
//! | `Rewrite` | files and units as rendered, and issuers of tokens have passed a dry start; nothing restarts. An API server whose file stored Secrets unencrypted counts as running with other settings afterwards |
//! | `StoreBundle` | the bundle of that node, or one that was sealed on the first of these hosts, is on all of them |
//! | `ForgetBundle` | none is there |
//! | `ShareKeyring` | they have the latest keyring; nothing restarts |
//! | `RotateKeys` | they have the keyring after this phase, and for `Rewrite` each Secret was written before; nothing restarts |
//! | `Record` | the record is complete and holds the spec |
//! | `Destroy` | as `Decommission`, on all hosts at once; keys are renamed to `*.aside-*`, or deleted if they are to be purged |

mod admission;
mod arguments;
mod audit_policy;
mod authentication;
mod authorization;
mod bundle;
mod certificates;
mod change;
mod cidr;
mod create;
mod desired;
mod documents;
mod dry_run;
mod files;
mod flags;
mod found;
mod grow;
mod keyring;
mod layout;
mod leave;
mod next;
#[cfg(test)]
mod notation;
mod observed;
mod oidc_flags;
mod options;
mod predict;
mod ranges;
mod recover;
mod refusal;
mod renew;
mod rescue;
mod rotation;
mod secret_file;
mod serving;
mod shape;
mod shared_ca;
mod shrink;
#[cfg(test)]
mod simulate;
mod steps;
#[cfg(test)]
mod tests;
mod text;
mod unit;
mod version;
mod view;
mod warnings;

pub use self::admission::{ALWAYS_ADMIT, POD_SECURITY, PodSecurity};
pub use self::arguments::{ArgumentError, Arguments, Component, Environment};
pub use self::audit_policy::{PolicyError, check_audit_policy};
pub use self::authentication::{
    ClaimRule, Jwt, Mapping, Rule, is_read_in_part, issuer_section, read_at_start,
    without_component_rule,
};
pub use self::authorization::{ADMINISTRATORS, Authorizer, OWN_AUTHORIZERS};
pub use self::certificates::{CaKind, KUBELET_CLIENT};
pub use self::cidr::{Cidr, CidrError};
pub use self::desired::{Admission, Audit, Desired, Encryption, Etcd, Extras, Spec, TlsVersion};
pub use self::documents::{check_kubeconfig, check_plugin_configuration};
pub use self::dry_run::{LOADED, Scratch, Verdict, dry_run_unit, verdict};
pub use self::files::{ConfigFile, EncryptionKey, files};
pub use self::flags::{SIGNER_FILES, flags};
pub use self::found::settings;
pub use self::keyring::{AccountKey, Keyring, Kms};
pub use self::layout::{API_SERVER_LEAVES, Layout};
pub use self::leave::leave;
pub use self::next::next;
pub use self::observed::{
    Data, Facts, FailureCause, KeysId, Leader, Leaders, Node, Observed, Part, Settings,
    StoredBundle, UnmanagedEncryption,
};
pub use self::options::{LockedGate, OptionKind, UnknownOption, check_gate_value, check_option};
pub use self::predict::predict;
pub use self::refusal::{Refusal, Subject};
pub use self::rotation::{Generations, KmsUse, Phase, Rewrite, Rotation};
pub use self::secret_file::{SecretFile, has_version, is_secret_file};
pub use self::serving::ServingCertificate;
pub use self::shape::DocumentError;
pub use self::shared_ca::{SharedCa, is_new_ca, shares_ca};
pub use self::steps::Step;
pub use self::text::{
    AuditPolicy, Domain, Endpoint, EtcdEndpoint, Issuer, Prefix, Suite, UrlPath, Word, WordError,
};
pub use self::unit::service;
pub use self::version::{MINORS, Minor, Version, VersionError};
pub use self::warnings::{Warning, warnings};
