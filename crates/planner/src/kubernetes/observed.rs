//! What was seen in one observation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::arguments::Component;
use super::rotation::Rotation;
use super::version::Version;
use crate::host::{Certificates, MachineId, Owner, Unit};
use crate::name::Name;

/// Everything that was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The host of each wanted node, by the key of the node.
    pub nodes: BTreeMap<Name, Node>,
    /// What the state or the records on the hosts name and the spec does not: keys that left the map, and the former
    /// host of a key whose `host.address` was edited. When it proves to be the machine of a wanted node it is ignored.
    pub former: BTreeMap<Name, Node>,
    /// Whether the state has it: its creation came to an end.
    pub is_known: bool,
    /// What is in etcd below the prefix.
    pub data: Data,
    /// Who leads. None when no API server could be asked.
    pub leaders: Option<Leaders>,
    /// Whether the group of the administrators may administrate. None when no API server could be asked.
    pub has_admins: Option<bool>,
    /// The keys of the recovery bundle that the user gives. None: there is none.
    pub recovery: Option<KeysId>,
    /// Nodes that were rolled back in this run because they did not serve with the spec, each with the cause if a log had one.
    pub failed: BTreeMap<Name, Option<FailureCause>>,
}

/// The log line that explains why a component did not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureCause {
    /// The component that logged it.
    pub component: Component,
    /// The decisive line of its log.
    pub line: String,
}

/// A host, if it answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// It did not answer. That is no absence of anything.
    Unreachable {
        /// What its API server ran when it was last seen. None: it never was.
        last: Option<Settings>,
    },
    /// It answered.
    Seen(Box<Facts>),
}

/// What a host reports of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Which machine it is.
    pub machine: MachineId,
    /// Whose it is, by its record.
    pub owner: Owner,
    /// The keys of the control plane that it has.
    pub keys: Option<KeysId>,
    /// What its keyring contains.
    pub rotation: Rotation,
    /// Whether its journal states that an API server was to be started there: written before the first start is asked for.
    pub is_begun: bool,
    /// The releases whose binaries are there, verified.
    pub installed: BTreeSet<Version>,
    /// In the order of [`Component::ALL`].
    pub parts: [Part; 3],
    /// What ran there and served before what is on its disk now; kept until that has served too.
    pub previous: Option<Version>,
    /// The leaves of the node, and the copies of the CAs.
    pub certificates: Certificates,
    /// What it keeps for the day on which no node has the keys any more.
    pub bundle: StoredBundle,
    /// What objects in etcd may be encrypted with in addition to the key of the control plane. None: nothing.
    pub unmanaged: Option<UnmanagedEncryption>,
    /// Whether its encryption configuration was edited so that the API server stores Secrets unencrypted.
    pub stores_plaintext: bool,
    /// Whether the node last served from another etcd cluster, and this run has not encrypted the Secrets again yet.
    pub had_other_etcd: bool,
}

/// An encryption configuration that an administrator has edited: to replace it may lose a key. It holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnmanagedEncryption {
    /// It has more than the key of the control plane.
    Keys {
        /// The file.
        path: String,
        /// Such as `aescbc key "old"`.
        found: Vec<String>,
    },
    /// It may have.
    Unreadable {
        /// The file.
        path: String,
        /// Why that cannot be determined.
        cause: String,
    },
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
    /// None.
    Absent,
    /// Of other keys, or for others than are specified.
    Stale,
    /// The text of a bundle for the specified recipients that was sealed before the last phase of a rotation.
    Earlier(String),
    /// Of the keys of the node, for those who are specified: its text.
    Current(String),
}

/// One component of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its service. An API server serves when `/readyz` reports it, the others when `/healthz` does.
    pub unit: Unit,
    /// What its files contain.
    pub on_disk: Option<Settings>,
    /// What the process was started with. None when none runs.
    pub running: Option<Settings>,
}

/// Stands for the CAs, the key of service accounts and that of Secrets: the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeysId(pub String);

/// Binary and settings of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Load balancer software.
    pub version: Version,
    /// Whether arguments, environment, unit and files are exactly what the spec renders to for this version and node.
    pub is_current: bool,
}

/// What is in etcd below the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// No host could determine.
    Unknown,
    /// Nothing.
    Absent,
    /// Objects of some control plane.
    Present,
}

/// Who leads, by the leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaders {
    /// Of the controller managers.
    pub controller_manager: Leader,
    /// Of the schedulers.
    pub scheduler: Leader,
}

/// Who holds a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// It has run out, or there is none.
    Vacant,
    /// The component on this node.
    Node(Name),
    /// Another party, such as a node that has left.
    Other,
}

impl Node {
    /// What it reports, if it answered.
    pub fn seen(&self) -> Option<&Facts> {
        match self {
            Self::Seen(facts) => Some(facts),
            Self::Unreachable { .. } => None,
        }
    }
}

impl Settings {
    /// The same, where the binary proves to be this version. None: it isn't known.
    #[must_use]
    pub fn with_actual(self, version: Option<Version>) -> Self {
        match version {
            Some(version) if version != self.version => Self { version, is_current: false },
            _ => self,
        }
    }

    /// Whether it is this version with exactly the spec.
    pub fn is_spec(self, version: Version) -> bool {
        self.is_current && self.version == version
    }
}

impl Facts {
    /// A machine on which nothing is.
    pub fn new(machine: MachineId) -> Self {
        Self {
            machine,
            owner: Owner::Unowned,
            keys: None,
            rotation: Rotation::default(),
            is_begun: false,
            installed: BTreeSet::new(),
            parts: [Part::ABSENT; 3],
            previous: None,
            certificates: Certificates::Missing,
            bundle: StoredBundle::Absent,
            unmanaged: None,
            stores_plaintext: false,
            had_other_etcd: false,
        }
    }

    /// Of those that have keys, the one that the others follow.
    pub fn with_latest_keyring<'a>(all: impl Iterator<Item = &'a Self>) -> Option<&'a Self> {
        let all: Vec<_> = all.filter(|it| it.owner.is_us() && it.keys.is_some()).collect();
        // A creation that was given up may have left other keys.
        let keys = &all.iter().copied().max_by_key(|it| it.is_begun)?.keys;
        all.into_iter().filter(|it| it.keys == *keys).max_by_key(|it| it.rotation.revision)
    }

    /// One component.
    pub fn part(&self, component: Component) -> &Part {
        match (&self.parts, component) {
            ([it, _, _], Component::ApiServer)
            | ([_, it, _], Component::ControllerManager)
            | ([_, _, it], Component::Scheduler) => it,
        }
    }

    /// One component, to change what is trusted of it.
    pub fn part_mut(&mut self, component: Component) -> &mut Part {
        match (&mut self.parts, component) {
            ([it, _, _], Component::ApiServer)
            | ([_, it, _], Component::ControllerManager)
            | ([_, _, it], Component::Scheduler) => it,
        }
    }

    /// Whether its API server serves.
    pub fn serves(&self) -> bool {
        self.part(Component::ApiServer).unit == Unit::Running
    }

    /// Whether all three serve.
    pub fn is_whole(&self) -> bool {
        self.parts.iter().all(|it| it.unit == Unit::Running)
    }

    /// Components of which this is true.
    pub fn which(&self, is_it: impl Fn(&Part) -> bool) -> Vec<Component> {
        Component::ALL.iter().copied().filter(|it| is_it(self.part(*it))).collect()
    }
}

impl Part {
    /// Nothing is there.
    pub const ABSENT: Self = Self { unit: Unit::Absent, on_disk: None, running: None };

    /// Whether its files are the spec for this version.
    pub fn is_on_disk(&self, version: Version) -> bool {
        self.on_disk.is_some_and(|it| it.is_spec(version))
    }

    /// Whether its process was started with something else than the spec for this version.
    pub fn runs_other(&self, version: Version) -> bool {
        self.running.is_some_and(|it| !it.is_spec(version))
    }
}

impl Leaders {
    /// A component of which no component leads.
    pub fn missing(&self) -> Option<Component> {
        let all = [
            (Component::ControllerManager, &self.controller_manager),
            (Component::Scheduler, &self.scheduler),
        ];
        all.into_iter().find(|(_, it)| **it == Leader::Vacant).map(|(component, _)| component)
    }
}
