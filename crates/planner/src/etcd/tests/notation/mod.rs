//! A text notation for fleets in tests, such as "a healthy leader, b stopped with other settings, c unreachable".
//!
//! Each host is named by a letter. A host that the spec does not name is a former host that the state still knows. "former a" is the
//! host that the key `a` had before it was edited.

mod case;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(crate) use self::case::EtcdCase;
use crate::etcd::*;
use crate::host::Metrics;
use crate::tests::cases::{Words, apply, letter};

const ID: ClusterId = ClusterId(0xc1);

/// Returns a spec for these members, with defaults for everything else.
pub(crate) fn spec(names: &str, version: &str) -> Spec {
    let members = names.split_whitespace();
    Spec {
        name: "prod".parse().unwrap(),
        version: match version {
            "3.5" => Version::new(5, 35),
            "3.6" => Version::new(6, 16),
            _ => version.parse().unwrap(),
        },
        members: members.map(|it| (it.parse().unwrap(), placement(it))).collect(),
        ports: Ports { client: 2379, peer: 2380, metrics: 2381 },
        data_dir: "/var/lib/etcd/prod".parse().unwrap(),
        wal_dir: None,
        timing: Timing::default(),
        quota: 2 << 30,
        metrics: Metrics::Loopback,
        auto_compaction: None,
        defragmentation: None,
        arguments: Arguments::default(),
        environment: Environment::default(),
        restart_triggers: BTreeMap::new(),
        secrets: formats::service::Secrets::default(),
        lost_hosts: BTreeSet::new(),
        is_protected: false,
        on_destroy: OnDestroy::Keep,
    }
}

pub(crate) fn want(names: &str, version: &str) -> Desired {
    Desired::new(spec(names, version)).unwrap()
}

fn number(name: &str) -> u8 {
    name.as_bytes()[0] - b'a' + 1
}

fn placement(name: &str) -> Placement {
    Placement { address: IpAddr::from([192, 0, 2, number(name)]), is_local: false }
}

pub(crate) fn fresh(name: &str) -> Facts {
    Facts::new(MachineId(name.to_owned()))
}

/// A host and its entry in the member list.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Machine {
    desired: Desired,
    name: String,
    facts: Facts,
    is_reachable: bool,
    member: Member,
    is_listed: bool,
    is_unmanaged: bool,
    alarm: Option<Alarm>,
    has_other_data: bool,
    restarted: Option<Name>,
    missing_disk: Option<Disk>,
}

impl Machine {
    fn new(desired: &Desired, name: &str) -> Self {
        let member = Member {
            id: MemberId(u64::from(number(name))),
            name: name.to_owned(),
            peer_urls: vec![PeerUrl::new(placement(name).address, 2380)],
            is_learner: false,
            status: None,
        };
        Self {
            desired: desired.clone(),
            name: name.to_owned(),
            facts: fresh(name),
            is_reachable: true,
            member,
            is_listed: false,
            is_unmanaged: false,
            alarm: None,
            has_other_data: false,
            restarted: None,
            missing_disk: None,
        }
    }

    fn old_address(&self) -> IpAddr {
        [198, 51, 100, number(&self.name)].into()
    }

    /// Sets the state of the member's unit. A host without settings first becomes a voter that matches the spec.
    fn run(&mut self, unit: Unit) {
        let version = self.desired.version;
        if self.facts.on_disk.is_none() {
            self.is_listed = true;
            self.facts = Facts {
                owner: Owner::Ours { is_current: true },
                token: Some(Token("t".to_owned())),
                is_formed: true,
                data: Some(Data { cluster: ID, member: self.member.id }),
                installed: BTreeSet::from([version]),
                on_disk: Some(Settings {
                    version,
                    address: placement(&self.name).address,
                    is_current: true,
                }),
                certificates: Certificates::Good,
                ..fresh(&self.name)
            };
        }
        self.facts.unit = unit;
        self.facts.running = self.facts.on_disk.filter(|_| !unit.is_down());
        let (raft_index, revision, db_size) = (100, 10, 1);
        let status = Status {
            is_leader: false,
            version,
            raft_index,
            revision,
            db_size,
            db_size_in_use: 1,
            storage: Storage::default(),
        };
        self.member.status = (unit == Unit::Running).then_some(status);
    }

    fn exits(&mut self, line: &str, is_damage: bool) {
        self.run(Unit::Stuck);
        self.facts.exit = Some(Exit { line: line.to_owned(), is_damage, ..Exit::default() });
    }

    fn status(&mut self, edit: fn(&mut Status)) {
        self.member.status.iter_mut().for_each(edit);
    }

    fn size(&mut self, db_size: u64, db_size_in_use: u64) {
        self.member.status = self.member.status.map(|it| Status { db_size, db_size_in_use, ..it });
    }

    fn settings(&mut self, edit: impl Fn(&mut Settings)) {
        self.facts.on_disk.iter_mut().chain(&mut self.facts.running).for_each(edit);
    }

    /// Makes this host an initial member that is prepared but has never started.
    fn prepare(&mut self, token: &str) {
        self.run(Unit::Absent);
        let seeds = self.desired.members.iter();
        let seeds = seeds.map(|(name, at)| (name.clone(), self.desired.peer_url(*at))).collect();
        self.is_listed = false;
        self.facts.owner = Owner::Unfinished;
        self.facts.token = Some(Token(token.to_owned()));
        (self.facts.is_formed, self.facts.data, self.facts.seeds) = (false, None, Some(seeds));
    }
}

const MACHINE: &Words<Machine> = &[
    ("empty", |_| ()),
    ("never seen", |it| it.is_reachable = false),
    ("healthy leader", |it| {
        it.run(Unit::Running);
        it.status(|status| status.is_leader = true);
    }),
    ("healthy", |it| it.run(Unit::Running)),
    ("stopped", |it| it.run(Unit::Stopped)),
    ("starting", |it| it.run(Unit::Starting)),
    ("hanging", |it| it.run(Unit::Stuck)),
    ("unreachable", |it| {
        it.run(Unit::Starting);
        it.is_reachable = false;
    }),
    ("behind an unreachable host", |it| it.is_reachable = false),
    ("without its data", |it| {
        if !it.is_listed {
            it.run(Unit::Stopped);
        }
        let unit = if it.facts.unit == Unit::Starting { Unit::Starting } else { Unit::Absent };
        it.facts = Facts { unit, ..fresh(&it.name) };
    }),
    ("an unmounted disk", |it| {
        let (mount, device) = ("/var/lib/etcd".to_owned(), "/dev/vdb".to_owned());
        it.missing_disk = Some(Disk { mount, device });
    }),
    ("removed by others", |it| {
        if !it.is_listed {
            it.run(Unit::Stopped);
        }
        it.is_listed = false;
    }),
    ("an empty data directory", |it| it.facts.data = None),
    ("unknown to the state", |it| it.is_unmanaged = true),
    ("restarted in vain", |it| it.restarted = it.name.parse().ok()),
    // Members that exit at every start.
    ("damaged", |it| it.exits("walpb: crc mismatch", true)),
    ("exiting", |it| it.exits("flag provided but not defined: -x", false)),
    ("out of disk", |it| {
        it.run(Unit::Stuck);
        it.facts.exit = Some(Exit { is_disk_unwritable: true, ..Exit::default() });
    }),
    ("files of root", |it| it.facts.misowned = Some("/var/lib/etcd/prod/member".to_owned())),
    ("100 MiB free", |it| it.facts.free_space = Some(100 << 20)),
    ("an earlier damage", |it| it.facts.exit = Some(Exit { is_damage: true, ..Exit::default() })),
    // Learners.
    ("new learner", |it| {
        it.member.is_learner = true;
        it.member.name.clear();
        (it.facts.data, it.facts.running) = (None, None);
    }),
    ("learner", |it| it.member.is_learner = true),
    ("that lags", |it| it.status(|status| status.raft_index = 89)),
    ("that reported its name", |it| it.member.name.clone_from(&it.name)),
    // Interrupted creations.
    ("unfinished", |it| it.facts.owner = Owner::Unfinished),
    ("claimed", |it| {
        (it.facts.owner, it.facts.certificates) = (Owner::Unfinished, Certificates::Good);
    }),
    ("prepared by another try", |it| it.prepare("u")),
    ("prepared", |it| it.prepare("t")),
    ("other first members", |it| it.facts.seeds = Some(BTreeMap::new())),
    ("no note of a quorum", |it| it.facts.is_formed = false),
    // Downgrades.
    ("data of 3.6", |it| it.status(|status| status.storage.minor = Some(6))),
    ("a downgrade", |it| it.status(|status| status.storage.downgrade = Some(6))),
    // Settings and addresses.
    ("other settings", |it| it.settings(|settings| settings.is_current = false)),
    ("edited files", |it| {
        it.facts.on_disk =
            it.facts.on_disk.map(|settings| Settings { is_current: false, ..settings });
    }),
    ("listed at its old address", |it| {
        it.member.peer_urls = vec![PeerUrl::new(it.old_address(), 2380)];
    }),
    ("listed at the address of a", |it| {
        it.member.peer_urls = vec![PeerUrl::new(placement("a").address, 2380)];
    }),
    ("listed at the address of c", |it| {
        it.member.peer_urls = vec![PeerUrl::new(placement("c").address, 2380)];
    }),
    ("bound to its old address", |it| {
        let address = it.old_address();
        it.settings(|settings| (settings.address, settings.is_current) = (address, false));
    }),
    ("its address gone", |it| it.facts.is_address_gone = true),
    ("last announced at its old address", |it| it.facts.reported = Some(it.old_address())),
    ("last announced at a third address", |it| it.facts.reported = Some([203, 0, 113, 1].into())),
    ("last announced at its address", |it| it.facts.reported = Some(placement(&it.name).address)),
    // Certificates and records.
    ("due certificates", |it| it.facts.certificates = Certificates::Due),
    ("invalid certificates", |it| it.facts.certificates = Certificates::Invalid),
    ("certificates for another name", |it| it.facts.certificates = Certificates::OtherNames),
    ("an outdated record", |it| it.facts.owner = Owner::Ours { is_current: false }),
    ("a record of format 4", |it| it.facts.owner = Owner::Newer(4)),
    ("the record of another cluster", |it| {
        it.facts.owner = Owner::Foreign("etcd_cluster prod (id 7)".to_owned());
    }),
    ("data of another cluster", |it| {
        it.facts.data = Some(Data { cluster: ClusterId(9), member: MemberId(9) });
    }),
    ("the journal of another cluster", |it| it.facts.cluster = Some(ClusterId(9))),
    ("the machine of a", |it| it.facts.machine = MachineId("a".to_owned())),
    // Alarms, database size and memory.
    ("corrupt", |it| (it.alarm, it.has_other_data) = (Some(Alarm::Corrupt), true)),
    ("blamed", |it| it.alarm = Some(Alarm::Corrupt)),
    ("other data", |it| it.has_other_data = true),
    ("out of space", |it| it.alarm = Some(Alarm::NoSpace)),
    ("2 GiB of data", |it| it.size(2 << 30, 2 << 30)),
    ("almost 2 GiB of data", |it| it.size((2 << 30) - 1, (2 << 30) - 1)),
    ("a full file", |it| it.size(2 << 30, 800 << 20)),
    ("a file at 80 %", |it| it.size((2 << 30) / 5 * 4, 800 << 20)),
    ("a file at 81 %", |it| it.size((2 << 30) / 100 * 81, 800 << 20)),
    ("900 MiB for a copy", |it| it.facts.data_free_space = Some(900 << 20)),
    ("1 GiB for a copy", |it| it.facts.data_free_space = Some(1 << 30)),
    ("a leftover copy", |it| it.facts.database_copies = vec!["db.tmp.1".to_owned()]),
    ("an outdated schedule", |it| it.facts.is_schedule_outdated = true),
    ("2 GiB of memory", |it| it.facts.memory = Some(2 << 30)),
    ("more than 2 GiB of memory", |it| it.facts.memory = Some((2 << 30) + 1)),
];

const FLEET: &Words<Observed> = &[
    ("no quorum", |it| it.cluster = None),
    ("voters forgotten", |it| it.last_voters.clear()),
    ("known to the state", |it| it.known = Some(ID)),
    ("another cluster in the state", |it| it.known = Some(ClusterId(5))),
    ("members not yet connected", |it| {
        it.cluster.iter_mut().for_each(|cluster| cluster.is_settled = false);
    }),
    ("an alarm for nobody", |it| {
        it.cluster.iter_mut().for_each(|it| it.alarms.extend([(MemberId(0), Alarm::Corrupt)]));
    }),
    ("hashes unknown", |it| {
        it.cluster.iter_mut().for_each(|cluster| cluster.hashes = Hashes::Unknown);
    }),
    ("snapshot taken", |it| it.done.snapshot = true),
];

/// Parses the description of a fleet into an observation. A fleet without members has no member list.
pub(crate) fn observe(desired: &Desired, text: &str) -> Result<Observed, String> {
    let (mut members, mut alarms) = (Vec::new(), BTreeSet::new());
    let (mut hosts, mut former) = (BTreeMap::new(), BTreeMap::new());
    let (mut done, mut of_all) = (Done::default(), Vec::new());
    let (mut missing_disks, mut groups) = (BTreeMap::new(), [BTreeSet::new(), BTreeSet::new()]);
    for text in text.split(',').map(str::trim) {
        let (is_former, machine) =
            text.strip_prefix("former ").map_or((false, text), |it| (true, it));
        let Some((key, words)) = letter(machine) else {
            of_all.push(text);
            continue;
        };
        let mut it = Machine::new(desired, machine.split_at(1).0);
        apply(words, MACHINE, &mut it, |it, version| {
            let Ok(version) = version.parse() else { return false };
            it.settings(|settings| settings.version = version);
            it.member.status = it.member.status.map(|status| Status { version, ..status });
            it.facts.installed = BTreeSet::from([version]);
            true
        })?;
        if is_former {
            it.facts.machine = MachineId("of before".to_owned());
        }
        alarms.extend(it.alarm.map(|alarm| (it.member.id, alarm)));
        if it.is_listed && it.member.is_healthy() && !it.member.is_learner {
            groups[usize::from(it.has_other_data)].insert(it.member.id);
        }
        done.started.extend(it.restarted);
        missing_disks.extend(it.missing_disk.map(|disk| (key.clone(), disk)));
        let host = if it.is_reachable {
            Host::Seen(Box::new(it.facts))
        } else {
            Host::Unreachable { last: it.facts.on_disk }
        };
        if !is_former && desired.members.contains_key(&key) {
            hosts.insert(key, host);
        } else if !it.is_unmanaged {
            let peer_url =
                if is_former { PeerUrl::listed("x") } else { it.member.peer_urls[0].clone() };
            former.insert(key, Former { peer_url, host });
        }
        members.extend(it.is_listed.then_some(it.member));
    }
    if hosts.len() < desired.members.len() {
        return Err("each wanted member needs a state, such as `c empty`".to_owned());
    }
    let is_formed = !members.is_empty();
    let last_voters = members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect();
    let (is_settled, hashes) = (true, Hashes::grouped(groups));
    let cluster = is_formed.then_some(Cluster { id: ID, members, alarms, is_settled, hashes });
    let (known, control_planes) = (is_formed.then_some(ID), Vec::new());
    let mut observed = Observed {
        hosts,
        former,
        known,
        last_voters,
        cluster,
        missing_disks,
        control_planes,
        evidence: crate::etcd::Evidence::default(),
        done,
    };
    of_all.into_iter().try_for_each(|it| apply(it, FLEET, &mut observed, |_, _| false))?;
    Ok(observed)
}
