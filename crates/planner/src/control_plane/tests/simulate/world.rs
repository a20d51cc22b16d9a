//! A simulated fleet in which nothing heals automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::LazyLock;

use super::super::notation::{fresh, recipient, spec};
use crate::control_plane::*;
use crate::host::{Certificates, Owner, Unit};
use crate::name::Name;

/// The version and settings of a process. `flavour` stands for the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Conf {
    pub(super) version: Version,
    /// The minor version as which the process acts.
    pub(super) minor: u16,
    pub(super) flavour: u8,
    /// The etcd members of an API server. The other components have none.
    pub(super) members: Members,
}

/// A set of etcd members, as one bit for each address. The lowest bits are the addresses of the machines.
pub(super) type Members = u32;

/// The members of an etcd cluster on hosts of its own.
const EXTERNAL: Members = 0b111 << 16;

/// A component on a machine.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Process {
    pub(super) on_disk: Option<Conf>,
    pub(super) running: Option<Conf>,
    pub(super) has_unit: bool,
    pub(super) hangs: bool,
    /// The number of observations until the process is ready.
    pub(super) warming: u8,
}

#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) facts: Facts,
    pub(super) processes: [Process; 3],
    /// The settings before the last reconfiguration, kept for a rollback.
    pub(super) before: Option<[Option<Conf>; 3]>,
    /// A version that never becomes ready here.
    pub(super) bad: Option<Version>,
    pub(super) answers: bool,
    pub(super) has_power: bool,
}

/// The index of each node's machine, by node key.
pub(super) type Locations = BTreeMap<u8, usize>;

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    pub(super) locations: Locations,
    /// The pairs of node key and machine that are in the state or in the records.
    pub(super) past: BTreeSet<(u8, usize)>,
    pub(super) version: Version,
    pub(super) emulated: Option<u16>,
    /// The desired settings of each component.
    pub(super) flavours: [u8; 3],
    pub(super) desired: Desired,
    pub(super) members: Members,
    /// True if etcd's members follow the nodes.
    pub(super) is_stacked: bool,
    pub(super) is_known: bool,
    /// The machines that the load balancers have learnt from the last successful apply.
    pub(super) balanced: Option<BTreeSet<usize>>,
    /// The keys of the control plane whose objects are in etcd.
    pub(super) data: Option<KeysId>,
    /// The keys of a bundle that the user has kept.
    pub(super) recovery: Option<KeysId>,
    pub(super) has_admins: bool,
    /// The machines of the controller manager and the scheduler that lead.
    pub(super) leaders: [Option<usize>; 2],
    /// The number of observations until an abandoned lease expires.
    pub(super) leaderless: [u8; 2],
    /// The API server settings that the state remembers for each pair of node key and machine.
    pub(super) last: BTreeMap<(u8, usize), Conf>,
    pub(super) failed: BTreeSet<u8>,
    /// True if this run has taken the snapshot before an upgrade.
    pub(super) has_upgrade_snapshot: bool,
    ids: u64,
}

/// The node names, cached because thousands of cases use them.
static NAMES: LazyLock<Vec<Name>> =
    LazyLock::new(|| (b'a'..=b'z').map(|it| char::from(it).to_string().parse().unwrap()).collect());

pub(super) fn key_name(key: u8) -> Name {
    NAMES[usize::from(key)].clone()
}

pub(super) fn key_of(name: &Name) -> u8 {
    name.as_str().as_bytes()[0] - b'a'
}

fn socket(at: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, u8::try_from(at).unwrap() + 1], 6443))
}

fn endpoints(members: Members) -> Vec<EtcdEndpoint> {
    static ALL: LazyLock<Vec<EtcdEndpoint>> = LazyLock::new(|| {
        (0..32).map(|at| format!("https://{}:2379", socket(at).ip()).parse().unwrap()).collect()
    });
    (0..32).filter(|at| members & (1 << at) != 0).map(|at| ALL[at].clone()).collect()
}

pub(super) fn wanted(locations: &Locations, version: Version, members: Members) -> Desired {
    let names: Vec<_> = locations.keys().map(|it| key_name(*it).to_string()).collect();
    let mut spec = spec(&names.join(" "), "1.34");
    spec.version = version;
    spec.etcd.endpoints = endpoints(members);
    for (placement, at) in spec.nodes.values_mut().zip(locations.values()) {
        placement.address = socket(*at).ip();
    }
    spec.recipients.insert(recipient());
    Desired::new(spec).unwrap()
}

impl World {
    pub(super) fn new(size: u8, machines: usize, version: Version) -> Self {
        let blank = |at: usize| Machine {
            facts: fresh(&format!("m{at}")),
            processes: [Process::default(); 3],
            before: None,
            bad: None,
            answers: true,
            has_power: true,
        };
        let locations: Locations = (0..size).map(|key| (key, usize::from(key))).collect();
        let desired = wanted(&locations, version, EXTERNAL);
        Self {
            machines: (0..machines).map(blank).collect(),
            past: locations.iter().map(|(key, at)| (*key, *at)).collect(),
            locations,
            version,
            emulated: None,
            flavours: [0; 3],
            desired,
            members: EXTERNAL,
            is_stacked: false,
            is_known: false,
            balanced: None,
            data: None,
            recovery: None,
            has_admins: false,
            leaders: [None; 2],
            leaderless: [0; 2],
            last: BTreeMap::new(),
            failed: BTreeSet::new(),
            has_upgrade_snapshot: false,
            ids: 100,
        }
    }

    pub(super) fn id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub(super) fn conf(&self, component: Component, version: Version) -> Conf {
        let members = if component == Component::ApiServer { self.members } else { 0 };
        let minor = self.desired.minor_of(version);
        Conf { version, minor, flavour: self.flavours[component as usize], members }
    }

    /// Returns true if the component runs and has to restart.
    pub(super) fn lags(&self, at: usize, component: Component) -> bool {
        let wanted = self.conf(component, self.version);
        self.machines[at].processes[component as usize].running.is_some_and(|it| {
            let usable = it.members & wanted.members;
            let has_enough =
                usable & (1 << at) != 0 || wanted.members.count_ones() <= 2 * usable.count_ones();
            Conf { members: wanted.members, ..it } != wanted || !has_enough
        })
    }

    /// Returns the machines whose API servers serve behind the load balancers.
    pub(super) fn behind_balancers(&self) -> impl Iterator<Item = usize> {
        let is_known = |at: &usize| match &self.balanced {
            Some(known) => known.contains(at),
            None => matches!(self.machines[*at].facts.owner, Owner::Ours { .. }),
        };
        (0..self.machines.len())
            .filter(is_known)
            .filter(|at| self.serves(*at, Component::ApiServer))
    }

    pub(super) fn is_visible(&self, at: usize) -> bool {
        self.machines[at].answers && self.machines[at].has_power
    }

    pub(super) fn is_wanted(&self, at: usize) -> bool {
        self.locations.values().any(|it| *it == at)
    }

    /// Returns the node's desired machine, or its former machine if the node was removed.
    pub(super) fn at(&self, name: &Name) -> usize {
        self.locations.get(&key_of(name)).copied().unwrap_or_else(|| self.former_at(key_of(name)))
    }

    /// Returns a former machine of the node, preferring one that no node uses now and that still has the control plane's files.
    pub(super) fn former_at(&self, key: u8) -> usize {
        // Among several, prefer those that can be cleaned.
        let order = |it: &&(u8, usize)| {
            let is_ours = self.is_ours(it.1);
            (self.is_wanted(it.1), !(is_ours && self.is_visible(it.1)), !is_ours)
        };
        let former = self.past.iter().filter(|it| it.0 == key && self.is_former(**it));
        former.min_by_key(order).unwrap().1
    }

    pub(super) fn is_former(&self, (key, at): (u8, usize)) -> bool {
        self.locations.get(&key) != Some(&at)
    }

    /// Returns true if the component is ready.
    pub(super) fn serves(&self, at: usize, component: Component) -> bool {
        let machine = &self.machines[at];
        let process = &machine.processes[component as usize];
        let Some(conf) = process.running else { return false };
        let is_up = machine.has_power && !process.hangs && process.warming == 0;
        let is_good = machine.bad != Some(conf.version);
        is_up
            && is_good
            && if component == Component::ApiServer {
                let is_refused = matches!(
                    machine.facts.certificates,
                    Certificates::Missing | Certificates::Invalid
                );
                !is_refused && machine.facts.keys.is_some() && machine.facts.keys == self.data
            } else {
                self.serves(at, Component::ApiServer)
            }
    }

    fn unit(&self, at: usize, component: Component) -> Unit {
        let process = &self.machines[at].processes[component as usize];
        let is_server = component == Component::ApiServer;
        match process.running {
            None if process.has_unit => Unit::Stopped,
            None => Unit::Absent,
            Some(_) if self.serves(at, component) => Unit::Running,
            Some(_) if process.warming != 0 => Unit::Starting,
            // A controller waits for the API server on its node.
            Some(_) if !is_server && !process.hangs && !self.serves(at, Component::ApiServer) => {
                Unit::Starting
            }
            Some(_) => Unit::Stuck,
        }
    }

    /// Starts a process with the settings in its files.
    pub(super) fn start(&mut self, at: usize, component: Component) {
        let keys = self.machines[at].facts.keys.clone();
        let process = &mut self.machines[at].processes[component as usize];
        (process.running, process.hangs, process.warming) = (process.on_disk, false, 2);
        // The first API server writes the initial objects to etcd.
        if component == Component::ApiServer && process.running.is_some() && self.data.is_none() {
            self.data = keys;
        }
    }

    pub(super) fn stop(&mut self, at: usize, component: Component) {
        self.machines[at].processes[component as usize].running = None;
        for (which, leader) in [(1, 0), (2, 1)] {
            if component as usize == which && self.leaders[leader] == Some(at) {
                (self.leaders[leader], self.leaderless[leader]) = (None, 3);
            }
        }
    }

    /// Advances time by one observation: processes become ready, and leases expire or are acquired.
    fn tick(&mut self) {
        for machine in &mut self.machines {
            for process in &mut machine.processes {
                process.warming = process.warming.saturating_sub(1);
            }
        }
        let controllers = [Component::ControllerManager, Component::Scheduler];
        for (which, component) in controllers.into_iter().enumerate() {
            let led_from = self.leaders[which];
            if led_from.is_some_and(|at| self.serves(at, component)) {
                continue;
            }
            let rest = &mut self.leaderless[which];
            (self.leaders[which], *rest) = (None, rest.saturating_sub(1));
            if *rest == 0 {
                let mut all = 0..self.machines.len();
                self.leaders[which] = all.find(|at| self.serves(*at, component));
            }
        }
    }

    fn seen(&self, at: usize, key: u8) -> Node {
        let settings = |component: Component, conf: Conf| Settings {
            version: conf.version,
            is_current: conf.flavour == self.flavours[component as usize]
                && conf.minor == self.desired.minor_of(conf.version),
        };
        if !self.is_visible(at) {
            let last = self.last.get(&(key, at)).copied();
            let last = last.filter(|_| self.is_known);
            return Node::Unreachable { last: last.map(|it| settings(Component::ApiServer, it)) };
        }
        let machine = &self.machines[at];
        let mut facts = machine.facts.clone();
        for component in Component::ALL {
            let process = &machine.processes[*component as usize];
            *facts.part_mut(*component) = Part {
                unit: self.unit(at, *component),
                on_disk: process.on_disk.map(|it| Settings {
                    version: it.version,
                    is_current: it == self.conf(*component, it.version),
                }),
                running: process.running.map(|it| settings(*component, it)),
            };
        }
        let server = machine.processes[0].running;
        facts.etcd_servers = server.map(|it| endpoints(it.members));
        facts.minors.running = server.map(|it| it.minor);
        facts.minors.on_disk = machine.processes[0].on_disk.map(|it| it.minor);
        facts.socket = server.map(|_| socket(at));
        facts.previous = machine.before.and_then(|it| it[0]).map(|it| it.version);
        Node::Seen(Box::new(facts))
    }

    pub(super) fn observe(&mut self) -> Observed {
        self.tick();
        let nodes: BTreeMap<_, _> =
            self.locations.iter().map(|(key, at)| (key_name(*key), self.seen(*at, *key))).collect();
        let past: BTreeSet<u8> =
            self.past.iter().filter(|it| self.is_former(**it)).map(|it| it.0).collect();
        let former =
            past.into_iter().map(|key| (key_name(key), self.seen(self.former_at(key), key)));
        let former = former.collect();
        let can_ask = self
            .locations
            .values()
            .any(|at| self.is_visible(*at) && self.serves(*at, Component::ApiServer));
        let leader = |at: Option<usize>| match at {
            None => Leader::Vacant,
            Some(at) => {
                let key = self.locations.iter().find(|it| *it.1 == at).map(|it| *it.0);
                key.map_or(Leader::Other, |it| Leader::Node(key_name(it)))
            }
        };
        let [controller_manager, scheduler] = self.leaders.map(leader);
        for (key, at) in &self.locations {
            let conf = self.machines[*at].processes[0].running;
            if let Some(conf) = conf.filter(|_| self.is_visible(*at)) {
                self.last.insert((*key, *at), conf);
            }
        }
        Observed {
            nodes,
            former,
            is_known: self.is_known,
            balanced: self.balanced.as_ref().map(|it| it.iter().copied().map(socket).collect()),
            data: if self.data.is_some() { Data::Present } else { Data::Absent },
            leaders: can_ask.then_some(Leaders { controller_manager, scheduler }),
            cutover: None,
            applied_minor: None,
            has_upgrade_snapshot: self.has_upgrade_snapshot,
            in_cluster: InCluster::default(),
            has_admins: can_ask.then_some(self.has_admins),
            recovery: self.recovery.clone(),
            failed: self.failed.iter().map(|it| (key_name(*it), None)).collect(),
        }
    }

    /// Removes the control plane from a machine. Installed binaries stay.
    pub(super) fn clean(&mut self, at: usize) {
        for component in Component::ALL {
            self.stop(at, *component);
        }
        let machine = &mut self.machines[at];
        let installed = machine.facts.installed.clone();
        let id = machine.facts.machine.0.clone();
        machine.facts = Facts { installed, ..fresh(&id) };
        (machine.processes, machine.before) = ([Process::default(); 3], None);
    }

    pub(super) fn is_ours(&self, at: usize) -> bool {
        matches!(self.machines[at].facts.owner, Owner::Unfinished | Owner::Ours { .. })
    }
}
