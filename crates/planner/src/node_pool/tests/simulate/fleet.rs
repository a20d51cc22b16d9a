//! The true state of a simulated pool, and the planner's view of it.

use std::collections::{BTreeMap, BTreeSet};

use testkit::Rng;

use crate::control_plane::Version;
use crate::host::{MachineId, Owner};
use crate::name::Name;
use crate::node_pool::{
    Cluster, Cordon, Desired, Facts, Files, Health, NodeFacts, Observed, Progress, Sandbox,
};

pub(super) const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// The number of observations after which a kubelet that is not serving counts as failed.
const START_TIMEOUT: usize = 6;

/// Settings that need a restart, named after their effect on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settings {
    First,
    Second,
    BrokenRuntime,
    MissingImage,
    CrashingKubelet,
}

/// The stamp on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stamp {
    Absent,
    Restarting,
    Of(Settings),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Up,
    Down,
    Dead,
}

#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) machine: MachineId,
    pub(super) link: Link,
    pub(super) owner: Owner,
    pub(super) is_installed: bool,
    pub(super) stamp: Stamp,
    /// The settings and the provider version that the files were rendered from. `None` if the files are absent or edited.
    pub(super) files: Option<(Settings, usize)>,
    /// The version of the registry files.
    pub(super) registries: usize,
    /// The settings that containerd runs with.
    pub(super) runtime: Option<Settings>,
    /// The number of observations until the kubelet serves. `None` if it is not running.
    pub(super) kubelet: Option<usize>,
    /// True if the next start breaks the container runtime, whatever the settings.
    pub(super) is_faulty: bool,
    /// True if the last start followed a drain.
    pub(super) was_drained: bool,
}

impl Host {
    pub(super) fn bare(machine: MachineId) -> Self {
        Self {
            machine,
            link: Link::Up,
            owner: Owner::Unowned,
            is_installed: false,
            stamp: Stamp::Absent,
            files: None,
            registries: 0,
            runtime: None,
            kubelet: None,
            is_faulty: false,
            was_drained: false,
        }
    }

    pub(super) fn is_serving(&self) -> bool {
        self.kubelet == Some(0)
    }
}

#[derive(Debug)]
pub(super) struct Fleet {
    pub(super) desired: Desired,
    pub(super) settings: Settings,
    /// The version of the provider. Each one renders other files from the same settings.
    pub(super) provider: usize,
    /// The version of the registry settings.
    pub(super) registries: usize,
    /// False if no host has the sandbox image, so that the pool has never run a pod.
    pub(super) has_images: bool,
    pub(super) hosts: BTreeMap<Name, Host>,
    pub(super) former: BTreeMap<Name, Host>,
    pub(super) nodes: BTreeMap<Name, NodeFacts>,
    /// The number of observations since this run started each kubelet.
    pub(super) started: BTreeMap<Name, usize>,
    /// The results of this run's sandbox tests.
    pub(super) sandboxes: BTreeMap<Name, Sandbox>,
    machines: usize,
}

impl Fleet {
    /// Creates a pool of empty hosts.
    pub(super) fn new(rng: &mut Rng) -> Self {
        let mut fleet = Self {
            desired: Desired {
                version: Version::new(34, 4),
                max_unavailable: 1 + rng.below(3),
                lost: BTreeSet::new(),
                drains_on_destroy: false,
            },
            settings: Settings::First,
            provider: 0,
            registries: 0,
            has_images: !rng.one_in(5),
            hosts: BTreeMap::new(),
            former: BTreeMap::new(),
            nodes: BTreeMap::new(),
            started: BTreeMap::new(),
            sandboxes: BTreeMap::new(),
            machines: 0,
        };
        for name in &NAMES[..=rng.below(NAMES.len())] {
            fleet.add_host(name.parse().unwrap());
        }
        fleet
    }

    pub(super) fn add_host(&mut self, name: Name) {
        self.machines += 1;
        self.hosts.insert(name, Host::bare(MachineId(self.machines.to_string())));
    }

    pub(super) fn begin_run(&mut self) {
        self.started.clear();
        self.sandboxes.clear();
    }

    pub(super) fn pass_time(&mut self) {
        for age in self.started.values_mut() {
            *age += 1;
        }
        for host in self.hosts.values_mut() {
            host.kubelet = host.kubelet.map(|it| it.saturating_sub(1));
        }
    }

    pub(super) fn cordon(&self, name: &Name) -> Cordon {
        self.nodes.get(name).map_or(Cordon::None, |it| it.cordon)
    }

    pub(super) fn is_current(&self, host: &Host) -> bool {
        host.stamp == Stamp::Of(self.settings)
    }

    /// Returns true if a running kubelet reports to the Node object.
    pub(super) fn is_alive(&self, node: &NodeFacts) -> bool {
        let mut hosts = self.hosts.values().chain(self.former.values());
        hosts.any(|it| it.kubelet.is_some() && node.machine.as_ref() == Some(&it.machine))
    }

    pub(super) fn observe(&self) -> Observed {
        let facts = |hosts: &BTreeMap<Name, Host>| -> BTreeMap<_, _> {
            let seen = |name: &Name, it: &Host| (it.link == Link::Up).then(|| self.facts(name, it));
            hosts.iter().map(|(name, it)| (name.clone(), seen(name, it))).collect()
        };
        let nodes = self.nodes.iter().map(|(name, it)| {
            (name.clone(), NodeFacts { is_alive: self.is_alive(it), ..it.clone() })
        });
        let cluster = Cluster {
            emulated: None,
            version: self.desired.version,
            free_ranges: 100,
            objects: Progress::Done,
            nodes: nodes.collect(),
        };
        Observed {
            hosts: facts(&self.hosts),
            former: facts(&self.former),
            cluster: Some(cluster),
            postponed: Vec::new(),
        }
    }

    fn facts(&self, name: &Name, host: &Host) -> Facts {
        let is_current = self.is_current(host);
        Facts {
            owner: host.owner.clone(),
            is_installed: host.is_installed,
            files: match host.stamp {
                Stamp::Absent => Files::Absent,
                _ if is_current => Files::Current,
                _ => Files::Outdated,
            },
            needs_rewrite: host.registries != self.registries
                || is_current && host.files != Some((self.settings, self.provider)),
            health: match self.started.get(name) {
                _ if host.is_serving() => Health::Serving,
                None => Health::Down,
                Some(age) if *age < START_TIMEOUT => Health::Starting,
                Some(_) => Health::Failed("it has crashed".to_owned()),
            },
            sandbox: self.sandboxes.get(name).cloned().unwrap_or(Sandbox::Untested),
            ..Facts::serving(host.machine.clone())
        }
    }
}
