//! A simulated etcd fleet in which no fault is repaired automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::LazyLock;

use super::versions::Versions;

use super::super::notation::{fresh, spec};
use crate::etcd::*;

/// The settings of a process: its version, key and address, and a number that stands for its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Conf {
    pub(super) version: Version,
    pub(super) key: u8,
    pub(super) address: u8,
    pub(super) flavour: u8,
}

#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) facts: Facts,
    pub(super) on_disk: Option<Conf>,
    pub(super) running: Option<Conf>,
    /// The settings that were running at the last observation.
    pub(super) last: Option<Conf>,
    /// The etcd version that last opened the data.
    pub(super) opened: Option<Version>,
    pub(super) answers: bool,
    pub(super) has_power: bool,
    /// The cluster id in the machine's journal.
    pub(super) formed: Option<ClusterId>,
    /// True if the machine's data fills the quota.
    pub(super) is_full: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: MemberId,
    pub(super) name: String,
    pub(super) url: PeerUrl,
    pub(super) is_learner: bool,
    /// The number of observations until the member has caught up.
    pub(super) behind: u8,
}

/// One incarnation of the cluster.
#[derive(Clone, Debug)]
pub(super) struct Ring {
    pub(super) id: ClusterId,
    token: Option<Token>,
    seeds: BTreeMap<Name, PeerUrl>,
    pub(super) peers: Vec<Peer>,
    pub(super) leader: Option<MemberId>,
    /// The number of observations until etcd allows the next membership change.
    pub(super) unsettled: u8,
    pub(super) corrupt: BTreeSet<MemberId>,
    /// Members that cannot serve from their data, however often they are started.
    pub(super) spoilt: BTreeSet<MemberId>,
    /// The member that raised the NOSPACE alarm.
    pub(super) full: Option<MemberId>,
    /// True if there is history to compact.
    pub(super) has_history: bool,
    pub(super) versions: Versions,
}

/// The machine index and address of each key.
pub(super) type Locations = BTreeMap<u8, (usize, u8)>;

#[derive(Clone)]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    pub(super) rings: Vec<Ring>,
    pub(super) locations: Locations,
    /// The locations of the last completed apply.
    pub(super) applied_locations: Locations,
    pub(super) version: Version,
    pub(super) flavour: u8,
    pub(super) desired: Desired,
    /// The keys, machines and addresses that the state and the records name.
    pub(super) past: BTreeSet<(u8, usize, u8)>,
    /// The cluster id in the state.
    pub(super) known: Option<ClusterId>,
    pub(super) done: Done,
    pub(super) last_voters: BTreeSet<MemberId>,
    ids: u64,
}

/// The key names, cached because every case uses them constantly.
static NAMES: LazyLock<Vec<Name>> =
    LazyLock::new(|| (b'a'..=b'z').map(|it| char::from(it).to_string().parse().unwrap()).collect());
static URLS: LazyLock<Vec<PeerUrl>> =
    LazyLock::new(|| (0..=255).map(|it| PeerUrl::new([192, 0, 2, it].into(), 2380)).collect());

pub(super) fn key_name(key: u8) -> Name {
    NAMES[usize::from(key)].clone()
}

fn key_of(name: &Name) -> u8 {
    name.as_str().as_bytes()[0] - b'a'
}

pub(super) fn url(address: u8) -> &'static PeerUrl {
    &URLS[usize::from(address)]
}

pub(super) fn wanted(locations: &Locations, version: Version) -> Desired {
    let mut spec = spec("a", "3.6");
    spec.version = version;
    // The size of the cluster changes at random, so both settings are tried.
    spec.on_destroy = if locations.len() <= 3 { OnDestroy::Purge } else { OnDestroy::Keep };
    spec.members = locations
        .iter()
        .map(|(key, (_, address))| {
            let address = IpAddr::from([192, 0, 2, *address]);
            (key_name(*key), Placement { address, is_local: false })
        })
        .collect();
    Desired::new(spec).unwrap()
}

impl World {
    pub(super) fn new(size: u8, machines: usize, version: Version) -> Self {
        let blank = |at: usize| Machine {
            facts: fresh(&format!("m{at}")),
            on_disk: None,
            running: None,
            last: None,
            opened: None,
            answers: true,
            has_power: true,
            formed: None,
            is_full: false,
        };
        let locations: Locations =
            (0..size).map(|key| (key, (usize::from(key), key + 1))).collect();
        let desired = wanted(&locations, version);
        Self {
            machines: (0..machines).map(blank).collect(),
            rings: Vec::new(),
            past: locations.iter().map(|(key, (at, address))| (*key, *at, *address)).collect(),
            locations,
            applied_locations: Locations::new(),
            version,
            flavour: 0,
            desired,
            known: None,
            done: Done::default(),
            last_voters: BTreeSet::new(),
            ids: 100,
        }
    }

    pub(super) fn id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub(super) fn conf(&self, key: u8, version: Version) -> Conf {
        Conf { version, key, address: self.locations[&key].1, flavour: self.flavour }
    }

    pub(super) fn is_visible(&self, at: usize) -> bool {
        self.machines[at].answers && self.machines[at].has_power
    }

    /// Returns the desired machine of a key, or its former machine if the key was removed.
    pub(super) fn at(&self, name: &Name) -> usize {
        self.locations.get(&key_of(name)).map_or_else(|| self.former_at(name), |it| it.0)
    }

    /// Returns the former machine of a key.
    pub(super) fn former_at(&self, name: &Name) -> usize {
        let has_it = |it: &&(u8, usize, u8)| it.0 == key_of(name) && self.is_former(**it);
        let is_wanted = |at: usize| self.locations.values().any(|it| it.0 == at);
        let order = |it: &&(u8, usize, u8)| (is_wanted(it.1), !self.is_listed(it.1));
        self.past.iter().filter(has_it).min_by_key(order).unwrap().1
    }

    pub(super) fn is_former(&self, (key, at, _): (u8, usize, u8)) -> bool {
        self.locations.get(&key).map(|it| it.0) != Some(at)
    }

    /// Returns true if this machine holds the data of a current member.
    pub(super) fn is_listed(&self, at: usize) -> bool {
        self.ring_of(at).is_some()
    }

    /// Returns true if this machine holds the data of a member whose cluster has a quorum or is recorded as having had one.
    pub(super) fn is_in_use(&self, at: usize) -> bool {
        let Some((ring, _)) = self.ring_of(at) else { return false };
        let id = Some(self.rings[ring].id);
        self.living() == Some(ring)
            || self.known == id
            || self.machines.iter().any(|it| it.formed == id)
    }

    /// Returns the cluster and id of the current member whose data is on this machine.
    pub(super) fn ring_of(&self, at: usize) -> Option<(usize, MemberId)> {
        let data = self.machines[at].facts.data?;
        let ring = self.rings.iter().position(|it| it.id == data.cluster)?;
        let is_in = self.rings[ring].peers.iter().any(|it| it.id == data.member);
        is_in.then_some((ring, data.member))
    }

    /// Returns the machine that holds this member's data.
    pub(super) fn holder(&self, ring: usize, id: MemberId) -> Option<usize> {
        let data = Some(Data { cluster: self.rings[ring].id, member: id });
        self.machines.iter().position(|it| it.facts.data == data)
    }

    /// Returns true if the member runs at the address that its peers expect, with certificates that they accept.
    pub(super) fn is_active(&self, ring: usize, id: MemberId) -> bool {
        let Some(at) = self.holder(ring, id) else { return false };
        let machine = &self.machines[at];
        let peer = self.rings[ring].peers.iter().find(|it| it.id == id);
        let is_found = |it: &Peer| machine.running.is_some_and(|conf| *url(conf.address) == it.url);
        let is_trusted =
            !matches!(machine.facts.certificates, Certificates::Invalid | Certificates::Missing);
        machine.has_power
            && is_trusted
            && matches!(machine.facts.unit, Unit::Starting | Unit::Running)
            && (peer.is_some_and(is_found) || self.voters(ring) == 1)
    }

    pub(super) fn voters(&self, ring: usize) -> usize {
        self.rings[ring].peers.iter().filter(|it| !it.is_learner).count()
    }

    /// Returns the number of active voters.
    pub(super) fn active(&self, ring: usize) -> usize {
        let voters = self.rings[ring].peers.iter().filter(|it| !it.is_learner);
        voters.filter(|it| self.is_active(ring, it.id)).count()
    }

    /// Records the current voters in the journal.
    pub(super) fn note_voters(&mut self) {
        let Some(ring) = self.living() else { return };
        let voters = self.rings[ring].peers.iter().filter(|it| !it.is_learner);
        self.last_voters = voters.map(|it| it.id).collect();
    }

    /// Returns true if the journal lists a learner as a voter, because its promotion was recorded and then interrupted.
    pub(super) fn has_noted_too_many_votes(&self) -> bool {
        let learners = self.rings.iter().flat_map(|it| &it.peers).filter(|it| it.is_learner);
        learners.into_iter().any(|it| self.last_voters.contains(&it.id))
    }

    pub(super) fn has_quorum(&self, ring: usize) -> bool {
        quorum(self.voters(ring)) <= self.active(ring)
    }

    /// Returns the cluster that has a quorum. Panics if there are several.
    pub(super) fn living(&self) -> Option<usize> {
        let mut living = (0..self.rings.len()).filter(|it| self.has_quorum(*it));
        let ring = living.next();
        assert!(living.next().is_none(), "two clusters at once");
        ring
    }

    /// Starts this machine's process with the settings on disk.
    pub(super) fn start(&mut self, at: usize) {
        if self.machines[at].facts.data.is_none() {
            let data = self.first_data(at);
            self.machines[at].facts.data = data;
        }
        let listed = self.ring_of(at);
        let is_spoilt = listed.is_some_and(|(ring, id)| self.rings[ring].spoilt.contains(&id));
        let is_spoilt = is_spoilt
            || self.machines[at].on_disk.is_some_and(|it| !self.reads_data(at, it.version));
        let machine = &mut self.machines[at];
        machine.running = machine.on_disk;
        machine.opened = machine.running.map(|it| it.version).or(machine.opened);
        machine.facts.unit = if is_spoilt { Unit::Stuck } else { Unit::Starting };
        if machine.facts.reported.is_none() {
            machine.facts.reported =
                machine.running.map(|it| IpAddr::from([192, 0, 2, it.address]));
        }
        if let Some((ring, id)) = listed
            && self.rings[ring].peers.iter().any(|it| it.id == id && !it.is_learner)
        {
            self.rings[ring].unsettled = 2;
        }
    }

    /// Returns the identity that an empty data directory gets at the first start: an initial member, or the learner added for this
    /// address.
    fn first_data(&mut self, at: usize) -> Option<Data> {
        let key = self.machines[at].on_disk?.key;
        if let Some(seeds) = self.machines[at].facts.seeds.clone() {
            let token = self.machines[at].facts.token.clone();
            let known = self.rings.iter().position(|it| it.token == token && it.seeds == seeds);
            let ring = known.unwrap_or_else(|| self.found(token, seeds));
            let peer =
                self.rings[ring].peers.iter().find(|it| it.name == key_name(key).as_str())?;
            return Some(Data { cluster: self.rings[ring].id, member: peer.id });
        }
        let ring = self.living()?;
        let own = url(self.machines[at].on_disk?.address);
        let ring = &mut self.rings[ring];
        let peer = ring.peers.iter_mut().find(|it| it.name.is_empty() && it.url == *own)?;
        peer.name = key_name(key).to_string();
        Some(Data { cluster: ring.id, member: peer.id })
    }

    fn found(&mut self, token: Option<Token>, seeds: BTreeMap<Name, PeerUrl>) -> usize {
        let id = ClusterId(self.id());
        let mut peers = Vec::new();
        for (name, url) in &seeds {
            let (id, url) = (MemberId(self.id()), url.clone());
            peers.push(Peer { id, name: name.to_string(), url, is_learner: false, behind: 0 });
        }
        let (corrupt, spoilt) = (BTreeSet::new(), BTreeSet::new());
        let (leader, unsettled) = (None, 2);
        let (full, has_history) = (None, false);
        self.rings.push(Ring {
            id,
            token,
            seeds,
            peers,
            leader,
            unsettled,
            corrupt,
            spoilt,
            full,
            has_history,
            versions: Versions::default(),
        });
        self.rings.len() - 1
    }

    /// Advances time: processes that can join become ready, and those of removed members exit.
    pub(super) fn tick(&mut self) {
        let living = self.living();
        for at in 0..self.machines.len() {
            let machine = &self.machines[at];
            if machine.facts.unit.is_down() {
                continue;
            }
            let listed = self.ring_of(at);
            let is_stray =
                machine.facts.data.is_some() && machine.formed.is_some() && listed.is_none();
            if is_stray {
                let machine = &mut self.machines[at];
                (machine.facts.unit, machine.running) = (Unit::Stopped, None);
                continue;
            }
            let can_join = |(ring, id)| living == Some(ring) && self.is_active(ring, id);
            if machine.facts.unit == Unit::Starting && listed.is_some_and(can_join) {
                self.machines[at].facts.unit = Unit::Running;
            }
        }
        let Some(ring) = living else { return };
        self.follow_versions(ring);
        let (mut names, mut fit) = (Vec::new(), Vec::new());
        for peer in &self.rings[ring].peers {
            if self.is_active(ring, peer.id) {
                let running = self.holder(ring, peer.id).and_then(|it| self.machines[it].running);
                names.extend(running.map(|it| (peer.id, it.key)));
                fit.extend((!peer.is_learner).then_some(peer.id));
            }
        }
        let ring = &mut self.rings[ring];
        ring.unsettled = ring.unsettled.saturating_sub(1);
        for (id, name) in names {
            let peer = ring.peers.iter_mut().find(|it| it.id == id).unwrap();
            peer.behind = peer.behind.saturating_sub(1);
            if peer.name != NAMES[usize::from(name)].as_str() {
                peer.name = key_name(name).to_string();
            }
        }
        if ring.leader.is_none_or(|it| !fit.contains(&it)) {
            ring.leader = fit.first().copied();
        }
    }

    /// Marks these machines as owned, all with the same token.
    pub(super) fn claim(&mut self, hosts: Vec<usize>) {
        let machines = self.locations.values().map(|it| &self.machines[it.0]);
        let token = machines.filter_map(|it| it.facts.token.clone()).min();
        let token = token.filter(|it| !it.0.is_empty());
        let token = token.unwrap_or_else(|| Token(self.id().to_string()));
        for at in hosts {
            let facts = &mut self.machines[at].facts;
            (facts.owner, facts.token) = (Owner::Unfinished, Some(token.clone()));
        }
    }
}
