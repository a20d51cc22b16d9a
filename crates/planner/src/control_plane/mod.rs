//! The planner for a Kubernetes control plane with an external etcd, and the rendering of its units and files. It does no I/O.
//!
//! [`Desired`] is a validated spec. [`flags`], [`files`], [`service`] and [`CaKind`] render the contents of a node, following kubeadm
//! and the CIS benchmark; [`settings`] compares deployed files with them. [`dry_run_flags`] and [`verdict`] test new settings before any
//! component restarts with them.
//!
//! [`next`] returns the next step towards the spec, and [`leave`] the next step of a destroy. `next` tries the `phases` in this order:
//! `create` (creation has never finished), `recover` (no host has the keys any more), `minor_versions`, `rescue`, `add_nodes`,
//! `remove_nodes`, `rolling_update`, and `renew` with `recovery_bundle` and `key_rotation`. [`predict`] simulates a step for the Terraform
//! plan, and [`describe_steps`] words the plan's steps. When `next` is done, [`postponed`] returns the work for the next apply.
//!
//! # Contract for the observer
//! - A host that did not answer completely is unreachable. A file that cannot be read must not be reported as absent.
//! - `former` contains every node that is in the state or in a host's record but not in the spec, and the previous host of each node
//!   whose `host.address` was edited. It is empty only if there is no such node.
//! - [`Data`] comes from etcd itself, by a linearizable read of one key below the prefix. It matters only before the first start.
//! - `failed` contains only the nodes that this run has rolled back.
//! - The facts include the host's journal: whether an API server start was requested, and which version ran before.
//! - The running settings of an API server count as current whatever its list of etcd members is, and even if it lacks the proxy. The
//!   settings on disk include the list, and the proxy once that has reached every member.
//! - `in_cluster.undecryptable` is looked for whenever the next step would [stop an API server](Step::stops_api_server), or add keys.
//! - `balanced` does not change during a run.
//! - `recovery` identifies the keys of a recovery bundle that was decrypted and belongs to this control plane. The bundle in etcd is
//!   used only if the user has given none, no started host has the keys, and the state or etcd shows that the control plane existed.
//!
//! # Contract for the executor
//! A name in a step means the desired host of that node. In [`Step::Decommission`] it means the former host, and in [`Step::CleanUp`]
//! and [`Step::Destroy`] both. A step with several hosts runs on all of them concurrently. If it is interrupted, the planner returns it
//! again for the remaining hosts. A dry run of the API server also compares new OIDC issuers with their discovery documents.
//!
//! A step that stops a leading controller frees its lease. Before a step stops an API server, the leaders move away from its node.
//!
//! | step | guarantee |
//! |---|---|
//! | `TakeOwnership` | The record, with the ID and marked as unfinished, is on disk before any other file. |
//! | `CleanUp` | Runs only if the journal records no start. Removes units, files, certificates and keys, and the record last. |
//! | `IssueCertificates` | Runs the certificate planner for each CA until it is done with these hosts. The etcd CA is never generated. The service account key and the encryption key are copied from a host that was started, otherwise from any host that has them, and are generated only if no host has them. Each file belongs to the user of the component that reads it. Nothing restarts. |
//! | `Reset` | Like `CleanUp`, but regardless of the journal, and remaining keys are renamed to `*.aside-*`. |
//! | `Recover` | The CAs, the service account key and the encryption key are on disk as the bundle has them. |
//! | `UpdateProxy` | The etcd proxy runs with the desired members, or is removed if nothing needs it. A proxy that answers is not restarted. |
//! | `InstallRelease` | The binaries are installed next to the existing ones, with verified digests. They are not run. |
//! | `Prepare` | Users, directories, files and units exist. The settings have passed a dry run. |
//! | `Begin`, `Join` | The journal records the start, and then the API server is started. The step does not wait for readiness. |
//! | `BindAdmins` | The administrators' group is bound to `cluster-admin`, and [`KUBELET_CLIENT`] to its role. The step uses a certificate that is valid for a few minutes and exists only in memory. If a webhook or a policy refuses a binding, the run remembers the bindings as postponed. |
//! | `Start` | Stopped components are started with the files on disk. |
//! | `Restart` | The hanging process is stopped, with SIGKILL if necessary, and started again. |
//! | `Reconfigure` | The settings have passed a dry run. The old files are kept and recorded for a rollback, unless earlier ones are still kept, or they are newer than the data. Then files and binaries are written and the components are restarted. The step does not wait for readiness. |
//! | `RecordMinor` | If `from` is set, each backup of etcd has taken a snapshot first. The journals have the minor version. |
//! | `FollowRestore` | Stops and disables components that are newer than the data, and only then lowers the version in the journal. |
//! | `Confirm` | Credentials of webhooks that are no longer used are removed. Then the previous version is removed from the journal. |
//! | `Rollback` | The run remembers the node as failed, with the cause from the log. Then the kept files replace the new ones, and all three components are restarted. |
//! | `Decommission` | Stops the components, the API server last. Removes units and files, wipes the keys, and removes the record last. |
//! | `Rewrite` | Files and units match the spec, and OIDC issuers have passed a dry run. Nothing restarts. An API server whose file stored Secrets unencrypted afterwards counts as running with outdated settings. |
//! | `StoreBundle` | All hosts have the bundle of the node `from`, or a new bundle that was sealed on the first host. Before a bundle is sealed, the journals record that a snapshot is due. |
//! | `ForgetBundle` | The hosts have no bundle. |
//! | `UpdateEtcdBundle` | etcd has the bundle of the nodes, or none if there are no recipients. If etcd refuses, the run remembers the update as postponed. |
//! | `ShareKeyring` | The hosts have the latest keyring. Nothing restarts. |
//! | `RotateKeys` | The hosts have the keyring that results from the phase. For `Rewrite`, every Secret is written again first; if one is left, the keyring stays as it is and the run remembers the rewrite as postponed. Nothing restarts. |
//! | `Record` | The record is marked as complete and holds the spec. |
//! | `Destroy` | Like `Decommission`, on all hosts at once. The keys are renamed to `*.aside-*`, or deleted if `is_purged` is set, as is the bundle in etcd. |

mod cluster_work;
mod desired;
pub(crate) mod files;
mod observed;
mod phases;
mod refusal;
pub mod rewrite;
mod steps;
#[cfg(test)]
mod tests;

pub use self::cluster_work::ClusterWork;
pub use self::desired::account_issuers::AccountIssuers;
pub use self::desired::cidr::{Cidr, CidrError};
pub use self::desired::documents::audit_policy::{
    PolicyError, check_audit_policy, unknown_in_audit_policy,
};
pub use self::desired::documents::field_types::DocumentError;
pub use self::desired::documents::unknown_fields::UnknownField;
pub(crate) use self::desired::documents::unknown_fields::{Case, find_unlisted};
pub use self::desired::documents::{
    check_kubeconfig, check_plugin_configuration, unknown_in_kubeconfig, unknown_in_plugin,
};
pub use self::desired::emulation::{acting_minor, parse_minor};
pub use self::desired::extra_args::{ArgumentError, Arguments, Component, Environment};
pub(crate) use self::desired::known_options::kubelet_fields;
pub use self::desired::known_options::{
    LockedGate, OptionKind, UnknownOption, check_gate_value, check_option,
};
pub use self::desired::node_masks::{MaskError, check_node_masks};
pub(crate) use self::desired::oidc_flags;
pub use self::desired::serving_certificates::ServingCertificate;
pub use self::desired::shared_ca::{SharedCa, is_new_ca, shares_ca};
pub use self::desired::value_types::{
    AuditPolicy, Domain, Endpoint, EtcdEndpoint, Issuer, Prefix, Suite, UrlPath, Word, WordError,
};
pub use self::desired::version::{MINORS, Minor, Version, VersionError};
pub use self::desired::{Admission, Audit, Desired, Encryption, Etcd, Extras, Spec, TlsVersion};
pub use self::files::admission::{ALWAYS_ADMIT, POD_SECURITY, PodSecurity};
pub use self::files::authentication::{ClaimRule, Jwt, Mapping, Rule, has_issuers, issuer_section};
pub use self::files::authorization::{ADMINISTRATORS, Authorizer, OWN_AUTHORIZERS};
pub use self::files::certificates::{CaKind, KUBELET_CLIENT};
pub(crate) use self::files::command_lines::DEFAULT_PLUGINS;
pub use self::files::command_lines::{SIGNER_FILES, flags};
pub use self::files::dry_run::{LOADED, Scratch, Verdict, dry_run_flags, verdict};
pub use self::files::etcd_proxy::{ProxyState, Route, proxy_service};
pub use self::files::keyring::{AccountKey, Keyring, Kms, NamedKey};
pub use self::files::layout::{API_SERVER_LEAVES, Layout, PROXY_SETTINGS};
pub use self::files::scheduler::{SCHEDULER_FILE, SchedulerConfig, SchedulerError};
pub use self::files::secret_file::{SecretFile, has_version, is_secret_file};
pub use self::files::start_settings::StartSettings;
pub use self::files::units::{GENERATION, service};
pub use self::files::{ConfigFile, EncryptionKey, files};
pub use self::observed::deployed_files::settings;
pub use self::observed::encryption_file::EncryptionFile;
pub use self::observed::{
    Data, Facts, FailureCause, InCluster, KeysId, Leader, Leaders, Node, Observed, Part, Settings,
    StoredBundle, UnmanagedEncryption,
};
pub use self::phases::destroy::leave;
pub use self::phases::etcd_members::{etcd_servers, is_sufficient};
pub use self::phases::key_rotation::{Generations, KmsUse, Phase, Rewrite, Rotation};
pub use self::phases::minor_versions::{Minors, check_minor_change};
pub use self::phases::next;
pub use self::phases::redundancy::{Postponed, may_take_down, postponed};
pub use self::refusal::unusable_bundle::UnusableBundle;
pub use self::refusal::warnings::{Warning, warnings};
pub use self::refusal::{Refusal, Subject, upgrade_advice};
pub use self::steps::Step;
pub use self::steps::predict::predict;
pub use self::steps::restart_reasons::{
    changed_settings, describe_steps, renders_same, starts_same,
};
