//! The observed state of a control plane and its hosts.

pub(super) mod deployed_files;
pub(super) mod encryption_file;
pub(super) mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::cluster_work::ClusterWork;
use super::desired::extra_args::Component;
use super::desired::value_types::EtcdEndpoint;
use super::desired::version::Version;
use super::files::etcd_proxy::ProxyState;
use super::phases::key_rotation::Rotation;
use super::phases::minor_versions::Minors;
use super::refusal::unusable_bundle::UnusableBundle;
use crate::host::{Certificates, MachineId, Owner, Unit};
use crate::kubeadm::Obstacle;
use crate::name::Name;
use crate::undecryptable::UndecryptableSecret;

/// The result of observing all hosts once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The host of each desired node, by node name.
    pub nodes: BTreeMap<Name, Node>,
    /// Hosts that are in the state or in the hosts' records but not in the spec: removed nodes, and the previous host of a node whose
    /// `host.address` was edited. An entry is ignored if it turns out to be the machine of a desired node.
    pub former: BTreeMap<Name, Node>,
    /// True if the control plane is in the Terraform state, which means that its creation has finished.
    pub is_known: bool,
    /// The API servers that the load balancers know: `api_servers` of the last successful apply. With `None`, as after an import,
    /// they know every node whose record is complete.
    pub balanced: Option<BTreeSet<SocketAddr>>,
    /// The presence of objects below the etcd prefix.
    pub data: Data,
    /// The holders of the leader leases, or `None` if no API server answered.
    pub leaders: Option<Leaders>,
    /// True if the administrators' group is bound to `cluster-admin`. `None` if no API server answered.
    pub has_admins: Option<bool>,
    /// The identity of the keys in the recovery bundle that the user provided, if any.
    pub recovery: Option<KeysId>,
    /// The reason why the cluster in `migrate_from` cannot be taken over now. It matters only during the creation.
    pub cutover: Option<Obstacle>,
    /// The minor version as which the API servers acted after the last successful apply.
    pub applied_minor: Option<u16>,
    /// True if this run has taken the snapshot before a minor upgrade.
    pub has_upgrade_snapshot: bool,
    /// Nodes that this run rolled back because they did not become ready, each with the cause if a log showed one.
    pub failed: BTreeMap<Name, Option<FailureCause>>,
    /// The obstacles that this run has met inside the cluster.
    pub in_cluster: InCluster,
}

/// The obstacles that a run has met inside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InCluster {
    /// The work that this run has tried, and leaves to a later apply.
    pub postponed: BTreeSet<ClusterWork>,
    /// True if a leader lease has been vacant for much longer than an election takes, or if the API servers are too busy to report it.
    pub is_election_overdue: bool,
    /// A Secret that a running API server cannot decrypt.
    pub undecryptable: Option<UndecryptableSecret>,
    /// True if this run has found expired certificates, whose replacement may need restarts in spite of such a Secret.
    pub had_invalid_certificates: bool,
    /// True if etcd may have another recovery bundle than the nodes, or one that the spec does not want.
    pub is_bundle_outdated: bool,
    /// The reason why the keys cannot be recovered from the bundle in etcd.
    pub unusable_bundle: Option<UnusableBundle>,
}

/// The log line that explains why a component did not become ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureCause {
    /// The component that logged it.
    pub component: Component,
    /// The decisive line of its log.
    pub line: String,
}

/// The observation of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// The host did not answer. This does not imply that anything is absent from it.
    Unreachable {
        /// The settings of its API server when the host was last reachable, or `None` if it never was.
        last: Option<Settings>,
    },
    /// The host answered.
    Seen(Box<Facts>),
}

/// The facts that a reachable host reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Facts {
    pub machine: MachineId,
    /// The owner according to the host's record.
    pub owner: Owner,
    /// The identity of the control plane keys on the host, if it has any.
    pub keys: Option<KeysId>,
    /// The rotation state of the host's keyring.
    pub rotation: Rotation,
    /// True if the journal records a start of the API server. The entry is written before the first start is requested.
    pub is_begun: bool,
    /// The versions whose binaries are installed and verified.
    pub installed: BTreeSet<Version>,
    /// The components, in the order of [`Component::ALL`].
    pub parts: [Part; 3],
    /// The minor versions as which the API server acts and has acted.
    pub minors: Minors,
    /// The etcd members that the running API server was started with. `None` if it has the desired members, uses the proxy, or does
    /// not run.
    pub etcd_servers: Option<Vec<EtcdEndpoint>>,
    /// The state of the etcd proxy.
    pub proxy: ProxyState,
    /// The socket on which the running API server listens. For a desired node, `None` stands for its desired socket.
    pub socket: Option<SocketAddr>,
    /// The version to roll back to. It is kept until the newly deployed version and settings have become ready.
    pub previous: Option<Version>,
    /// The state of the node's leaf certificates and of its copies of the CAs.
    pub certificates: Certificates,
    /// The node's copy of the recovery bundle.
    pub bundle: StoredBundle,
    /// Encryption keys on the host that the provider does not manage.
    pub unmanaged: Option<UnmanagedEncryption>,
    /// True if the encryption configuration was edited so that the API server stores Secrets unencrypted.
    pub stores_plaintext: bool,
    /// True if the node last used another etcd cluster, and this run has not yet re-encrypted the Secrets.
    pub had_other_etcd: bool,
    /// True if the encryption configuration lacks a key that the spec gives it, and that Secrets may be encrypted with.
    pub lacks_keys: bool,
    /// True if the node is ready but of no use to clients: its API server refuses writes, or it has failed its trial in this apply.
    pub is_failing: bool,
}

/// A manually edited encryption configuration whose replacement could lose a key. This type holds no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnmanagedEncryption {
    /// The file has keys that the provider does not manage.
    Keys {
        path: String,
        /// Descriptions of the keys, such as `aescbc key "old"`.
        found: Vec<String>,
    },
    /// The file cannot be parsed, so it may have such keys.
    Unreadable { path: String, cause: String },
}

impl fmt::Display for UnmanagedEncryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys { path, found } => {
                write!(f, "{path} has {}, which this provider does not manage", found.join(", "))
            }
            Self::Unreadable { path, cause } => {
                write!(f, "{path} cannot be read as an encryption configuration ({cause})")
            }
        }
    }
}

/// The recovery bundle that a node keeps next to its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredBundle {
    Absent,
    /// A bundle of other keys, or for other recipients than those in the spec.
    Stale,
    /// The text of a bundle for the configured recipients that was sealed before the latest rotation phase.
    Earlier(String),
    /// The text of a bundle of the node's keys for the configured recipients.
    Current(String),
}

/// The state of one component on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The state of the service. An API server is ready when `/readyz` succeeds, the other components when `/healthz` does.
    pub unit: Unit,
    /// The settings in the component's files.
    pub on_disk: Option<Settings>,
    /// The settings that the process was started with, or `None` if no process runs.
    pub running: Option<Settings>,
}

/// An identifier of the CAs, the service account key and the encryption key. It is the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeysId(pub String);

/// The version of a component, and whether its settings match the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The Kubernetes version of the binary.
    pub version: Version,
    /// True if arguments, environment, unit and files are exactly what the spec renders for this version and node.
    pub is_current: bool,
}

/// The presence of objects below the etcd prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// No host could query etcd.
    Unknown,
    Absent,
    /// Objects exist. They may belong to any control plane.
    Present,
    /// Objects exist that were restored from another tool's snapshot. They need no encryption key, and belong to no other control plane.
    Adoptable,
}

/// The holders of the leader leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaders {
    pub controller_manager: Leader,
    pub scheduler: Leader,
}

/// The holder of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// The lease has expired or does not exist.
    Vacant,
    /// The component on this node.
    Node(Name),
    /// Another holder, such as a removed node.
    Other,
}

impl Node {
    /// Returns the host's facts, or `None` if it is unreachable.
    pub fn seen(&self) -> Option<&Facts> {
        match self {
            Self::Seen(facts) => Some(facts),
            Self::Unreachable { .. } => None,
        }
    }
}

impl Settings {
    /// Corrects the settings with the version that the binary actually has, if known. A mismatch makes them outdated.
    #[must_use]
    pub fn with_actual(self, version: Option<Version>) -> Self {
        match version {
            Some(version) if version != self.version => Self { version, is_current: false },
            _ => self,
        }
    }

    /// Returns true if the component has this version and its settings match the spec.
    pub fn is_spec(self, version: Version) -> bool {
        self.is_current && self.version == version
    }
}

impl Facts {
    /// Returns the facts of an empty machine.
    pub fn new(machine: MachineId) -> Self {
        Self {
            machine,
            owner: Owner::Unowned,
            keys: None,
            rotation: Rotation::default(),
            is_begun: false,
            installed: BTreeSet::new(),
            parts: [Part::ABSENT; 3],
            minors: Minors::default(),
            etcd_servers: None,
            proxy: ProxyState::Absent,
            socket: None,
            previous: None,
            certificates: Certificates::Missing,
            bundle: StoredBundle::Absent,
            unmanaged: None,
            stores_plaintext: false,
            had_other_etcd: false,
            lacks_keys: false,
            is_failing: false,
        }
    }

    /// Returns the node with the most recent keyring, which the other nodes copy.
    pub fn with_latest_keyring<'a>(all: impl Iterator<Item = &'a Self>) -> Option<&'a Self> {
        let all: Vec<_> = all.filter(|it| it.owner.is_us() && it.keys.is_some()).collect();
        // An abandoned creation may have left other keys, so prefer the keys of a node that was started.
        let keys = &all.iter().copied().max_by_key(|it| it.is_begun)?.keys;
        all.into_iter().filter(|it| it.keys == *keys).max_by_key(|it| it.rotation.revision)
    }

    /// Returns the state of a component.
    pub fn part(&self, component: Component) -> &Part {
        match (&self.parts, component) {
            ([it, _, _], Component::ApiServer)
            | ([_, it, _], Component::ControllerManager)
            | ([_, _, it], Component::Scheduler) => it,
        }
    }

    /// Returns the state of a component for modification.
    pub fn part_mut(&mut self, component: Component) -> &mut Part {
        match (&mut self.parts, component) {
            ([it, _, _], Component::ApiServer)
            | ([_, it, _], Component::ControllerManager)
            | ([_, _, it], Component::Scheduler) => it,
        }
    }

    /// Returns true if the node's API server is ready.
    pub fn serves(&self) -> bool {
        self.part(Component::ApiServer).unit == Unit::Running
    }

    /// Returns true if all three components are ready.
    pub fn is_whole(&self) -> bool {
        self.parts.iter().all(|it| it.unit == Unit::Running)
    }

    /// Returns the components that run a later version than this one, or would start with one.
    pub fn newer_than(&self, version: Version) -> Vec<Component> {
        self.which(|part| part.running.iter().chain(&part.on_disk).any(|it| version < it.version))
    }

    /// Returns the components whose state satisfies the predicate.
    pub fn which(&self, is_it: impl Fn(&Part) -> bool) -> Vec<Component> {
        Component::ALL.iter().copied().filter(|it| is_it(self.part(*it))).collect()
    }
}

impl Part {
    /// A component that is not installed.
    pub const ABSENT: Self = Self { unit: Unit::Absent, on_disk: None, running: None };

    /// Returns true if the component's files match the spec for this version.
    pub fn is_on_disk(&self, version: Version) -> bool {
        self.on_disk.is_some_and(|it| it.is_spec(version))
    }

    /// Returns true if the process runs with another version or with settings that differ from the spec.
    pub fn runs_other(&self, version: Version) -> bool {
        self.running.is_some_and(|it| !it.is_spec(version))
    }
}

impl Leaders {
    /// Returns a component that has no leader, if any.
    pub fn missing(&self) -> Option<Component> {
        let all = [
            (Component::ControllerManager, &self.controller_manager),
            (Component::Scheduler, &self.scheduler),
        ];
        all.into_iter().find(|(_, it)| **it == Leader::Vacant).map(|(component, _)| component)
    }
}
