//! A text notation for control planes in tests: "a healthy leader, b healthy with other settings, c API server stopped, d empty".
//!
//! Each host is a letter. A host that is not in the spec is a former node from the state.

mod specs;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use self::specs::placement;
pub(crate) use self::specs::{authorizer, jwt, members, recipient, spec, want};
use crate::Next;
use crate::control_plane::*;
use crate::host::{Certificates, MachineId, Owner, Unit};
use crate::name::OnDestroy;
use crate::tests::cases::{Case, Words, apply, letter};
use crate::undecryptable::UndecryptableSecret;

fn socket(name: &str) -> SocketAddr {
    SocketAddr::new(placement(name).address, 6443)
}

pub(crate) fn fresh(machine: &str) -> Facts {
    Facts::new(MachineId(machine.to_owned()))
}

/// A host whose description is being parsed.
struct Machine {
    version: Version,
    name: String,
    facts: Facts,
    is_reachable: bool,
    leads: bool,
    has_failed: bool,
    /// The minor version that the API server emulates.
    emulated: Option<u16>,
}

impl Machine {
    /// Makes the host a healthy node that matches the spec, unless an earlier word has already done so.
    fn run(&mut self) {
        if self.facts.is_begun {
            return;
        }
        let settings = Some(Settings { version: self.version, is_current: true });
        let part = Part { unit: Unit::Running, on_disk: settings, running: settings };
        self.facts = Facts {
            owner: Owner::Ours { is_current: true },
            keys: Some(KeysId("k".to_owned())),
            is_begun: true,
            installed: BTreeSet::from([self.version]),
            parts: [part; 3],
            certificates: Certificates::Good,
            socket: Some(socket(&self.name)),
            ..fresh(&self.name)
        };
    }

    fn set_unit(&mut self, component: Component, unit: Unit) {
        self.run();
        let part = self.facts.part_mut(component);
        part.unit = unit;
        part.running = part.running.filter(|_| !unit.is_down());
    }

    /// Gives the API server, and its unit, these etcd members.
    fn set_members(&mut self, names: &str) {
        self.facts.etcd_servers = Some(members(names));
        let on_disk = &mut self.facts.parts[0].on_disk;
        *on_disk = on_disk.map(|it| Settings { is_current: false, ..it });
    }

    /// Edits both the running settings and the settings on disk of these components.
    fn settings(&mut self, components: &[Component], edit: impl Fn(&mut Settings)) {
        for component in components {
            let part = self.facts.part_mut(*component);
            part.on_disk.iter_mut().chain(&mut part.running).for_each(&edit);
        }
    }
}

fn minor_before(version: Version) -> Version {
    Version { minor: version.minor - 1, ..version }
}

const MACHINE: &Words<Machine> = &[
    ("empty", |_| ()),
    ("never seen", |it| it.is_reachable = false),
    ("healthy leader", |it| {
        it.run();
        it.leads = true;
    }),
    ("healthy", Machine::run),
    ("unreachable", |it| {
        it.run();
        it.is_reachable = false;
    }),
    ("API server stopped", |it| it.set_unit(Component::ApiServer, Unit::Stopped)),
    ("API server starting", |it| it.set_unit(Component::ApiServer, Unit::Starting)),
    ("API server hanging", |it| it.set_unit(Component::ApiServer, Unit::Stuck)),
    ("controller manager stopped", |it| it.set_unit(Component::ControllerManager, Unit::Stopped)),
    ("controller manager hanging", |it| it.set_unit(Component::ControllerManager, Unit::Stuck)),
    // Interrupted creations.
    ("unfinished", |it| it.facts.owner = Owner::Unfinished),
    ("claimed", |it| {
        it.run();
        it.facts = Facts {
            owner: Owner::Unfinished,
            keys: it.facts.keys.clone(),
            certificates: Certificates::Good,
            ..fresh(&it.name)
        };
    }),
    ("prepared", |it| {
        for component in Component::ALL {
            it.set_unit(*component, Unit::Stopped);
        }
        (it.facts.owner, it.facts.is_begun) = (Owner::Unfinished, false);
    }),
    ("no units", |it| it.facts.parts = [Part::ABSENT; 3]),
    ("refusing writes", |it| it.facts.is_failing = true),
    ("rolled back in this run", |it| it.has_failed = true),
    // Minor versions.
    ("emulating 1.34", |it| it.emulated = Some(34)),
    ("data of 1.34", |it| it.facts.minors.recorded = Some(34)),
    ("data of 1.35", |it| it.facts.minors.recorded = Some(35)),
    ("a unit from before the restore", |it| it.facts.minors.predates_restore = true),
    ("all stopped", |it| {
        for component in Component::ALL {
            it.set_unit(*component, Unit::Stopped);
        }
    }),
    // Settings.
    ("other settings of its API server", |host| {
        host.settings(&Component::ALL[..1], |it| it.is_current = false);
    }),
    ("other settings of its scheduler", |host| {
        host.settings(&Component::ALL[2..], |it| it.is_current = false);
    }),
    ("started with members a b c", |it| it.set_members("a b c")),
    ("started with members x y z", |it| it.set_members("x y z")),
    ("started with former members", |it| it.set_members("z")),
    ("a current proxy", |it| it.facts.proxy = ProxyState::Current),
    ("an outdated proxy", |it| it.facts.proxy = ProxyState::Outdated),
    ("listening at the address of x", |it| it.facts.socket = Some(socket("x"))),
    ("listening at the address of y", |it| it.facts.socket = Some(socket("y"))),
    ("listening at the address of z", |it| it.facts.socket = Some(socket("z"))),
    ("started with other settings", |host| {
        let running = host.facts.parts.iter_mut().filter_map(|it| it.running.as_mut());
        running.for_each(|it| it.is_current = false);
    }),
    ("other settings", |host| host.settings(Component::ALL, |it| it.is_current = false)),
    ("edited files", |host| {
        let on_disk = &mut host.facts.parts[2].on_disk;
        *on_disk = on_disk.map(|it| Settings { is_current: false, ..it });
    }),
    ("`identity` first", |host| {
        host.facts.stores_plaintext = true;
        let on_disk = &mut host.facts.parts[0].on_disk;
        *on_disk = on_disk.map(|it| Settings { is_current: false, ..it });
    }),
    ("the new release", |it| it.facts.installed.extend([it.version])),
    ("controllers of the minor before", |host| {
        host.settings(&Component::ALL[1..], |it| it.version = minor_before(it.version));
    }),
    ("not yet confirmed", |it| {
        let before = minor_before(it.version);
        (it.facts.previous, _) = (Some(before), it.facts.installed.insert(before));
    }),
    // Keys, certificates, records.
    ("other keys", |it| it.facts.keys = Some(KeysId("l".to_owned()))),
    ("encryption key 2", |it| {
        let keys = Generations { encryption_key: 2, service_account_key: 1 };
        (it.facts.rotation.newest, it.facts.rotation.active) = (keys, keys);
        it.facts.rotation.rewrite = Rewrite::Done(0);
    }),
    ("Secrets left to encrypt", |it| it.facts.rotation.rewrite = Rewrite::Pending),
    ("a previous account key", |it| it.facts.rotation.trusts_previous = true),
    ("too few encryption keys", |it| it.facts.lacks_keys = true),
    ("no keys", |it| it.facts.keys = None),
    ("due certificates", |it| it.facts.certificates = Certificates::Due),
    ("invalid certificates", |it| it.facts.certificates = Certificates::Invalid),
    ("certificates for another name", |it| it.facts.certificates = Certificates::OtherNames),
    ("an outdated record", |it| it.facts.owner = Owner::Ours { is_current: false }),
    ("a record of format 4", |it| it.facts.owner = Owner::Newer(4)),
    ("the record of another control plane", |it| {
        it.facts.owner = Owner::Foreign("control_plane prod (id 7)".to_owned());
    }),
    ("the machine of a", |it| it.facts.machine = MachineId("a".to_owned())),
    ("the machine of b", |it| it.facts.machine = MachineId("b".to_owned())),
    ("a recovery bundle", |it| it.facts.bundle = StoredBundle::Current("1".to_owned())),
    ("another recovery bundle", |it| it.facts.bundle = StoredBundle::Current("2".to_owned())),
    ("an outdated recovery bundle", |it| it.facts.bundle = StoredBundle::Stale),
];

const FLEET: &Words<Observed> = &[
    ("objects in etcd", |it| it.data = Data::Present),
    ("etcd not answering", |it| it.data = Data::Unknown),
    ("known to the state", |it| (it.is_known, it.data) = (true, Data::Present)),
    ("last applied as 1.34", |it| it.applied_minor = Some(34)),
    ("administrators bound", |it| it.has_admins = Some(true)),
    ("administrators not bound", |it| (it.has_admins, it.leaders) = (Some(false), None)),
    ("rewrite postponed", |it| it.in_cluster.postponed.extend([ClusterWork::Rewrite])),
    ("bindings postponed", |it| it.in_cluster.postponed.extend([ClusterWork::Bindings])),
    ("election overdue", |it| it.in_cluster.is_election_overdue = true),
    ("election postponed", |it| it.in_cluster.postponed.extend([ClusterWork::Election])),
    ("one Secret undecryptable", |it| {
        let error = r#"unable to transform key "/registry/secrets/shop/db""#;
        it.in_cluster.undecryptable = UndecryptableSecret::named_in(error);
    }),
    ("expired certificates replaced", |it| it.in_cluster.had_invalid_certificates = true),
    ("etcd bundle outdated", |it| it.in_cluster.is_bundle_outdated = true),
    ("etcd bundle postponed", |it| it.in_cluster.postponed.extend([ClusterWork::EtcdBundle])),
    ("etcd bundle unopened", |it| it.in_cluster.unusable_bundle = Some(UnusableBundle::NoIdentity)),
    ("keys from a recovery bundle", |it| it.recovery = Some(KeysId("k".to_owned()))),
    ("unknown leaders", |it| {
        it.leaders = Some(Leaders { controller_manager: Leader::Other, scheduler: Leader::Other });
    }),
];

/// Parses the description of an observation. The control plane counts as created if any node has a complete record.
pub(crate) fn observe(desired: &Desired, text: &str) -> Result<Observed, String> {
    let (mut nodes, mut former) = (BTreeMap::new(), BTreeMap::new());
    let (mut leader, mut failed, mut of_all) = (Leader::Vacant, BTreeMap::new(), Vec::new());
    for text in text.split(',').map(str::trim) {
        let Some((key, words)) = letter(text) else {
            of_all.push(text);
            continue;
        };
        let mut it = Machine {
            version: desired.version,
            name: key.to_string(),
            facts: fresh(key.as_str()),
            is_reachable: true,
            leads: false,
            has_failed: false,
            emulated: None,
        };
        apply(words, MACHINE, &mut it, |host, version| {
            let Ok(version) = version.parse() else { return false };
            host.settings(Component::ALL, |it| it.version = version);
            host.facts.installed = BTreeSet::from([version]);
            true
        })?;
        if it.leads {
            leader = Leader::Node(key.clone());
        }
        failed.extend(it.has_failed.then(|| (key.clone(), None)));
        let Part { on_disk: last, running, .. } = it.facts.parts[0];
        let minor = |settings: Settings| it.emulated.unwrap_or(settings.version.minor);
        (it.facts.minors.on_disk, it.facts.minors.running) = (last.map(minor), running.map(minor));
        let node = if it.is_reachable {
            Node::Seen(Box::new(it.facts))
        } else {
            Node::Unreachable { last }
        };
        let all = if desired.nodes.contains_key(&key) { &mut nodes } else { &mut former };
        all.insert(key, node);
    }
    if nodes.len() < desired.nodes.len() {
        return Err("each wanted node needs a state, such as `c empty`".to_owned());
    }
    let is_formed = nodes.values().chain(former.values()).any(|it| match it {
        Node::Seen(facts) => matches!(facts.owner, Owner::Ours { .. }),
        Node::Unreachable { last } => last.is_some(),
    });
    let serves = nodes.values().filter_map(Node::seen).any(Facts::serves);
    let leaders = Leaders { controller_manager: leader.clone(), scheduler: leader };
    let mut observed = Observed {
        is_known: is_formed,
        balanced: None,
        data: if is_formed { Data::Present } else { Data::Absent },
        leaders: serves.then_some(leaders),
        cutover: None,
        applied_minor: None,
        has_upgrade_snapshot: false,
        in_cluster: InCluster::default(),
        has_admins: serves.then_some(is_formed),
        recovery: None,
        failed,
        nodes,
        former,
    };
    for text in of_all {
        match text.strip_prefix("load balancers know ") {
            Some(names) => observed.balanced = Some(names.split(' ').map(socket).collect()),
            None => apply(text, FLEET, &mut observed, |_, _| false)?,
        }
    }
    Ok(observed)
}

/// A planner case. Its `want` line has the node names, then optionally `Kubernetes` with a version and other non-default settings.
pub(crate) struct KubernetesCase {
    desired: Desired,
    observed: Observed,
    is_destroyed: bool,
}

impl Case for KubernetesCase {
    type Step = Step;
    type Refusal = Refusal;

    fn read(want: &str, have: &str) -> Result<Self, String> {
        let mut items = want.split(',').map(str::trim);
        let mut spec = spec(items.next().unwrap_or_default(), "1.34");
        let mut is_destroyed = false;
        for item in items {
            match item.split_once(' ') {
                Some(("Kubernetes", it)) => {
                    spec.version = it.parse().map_err(|_| item.to_owned())?;
                }
                Some(("emulating", it)) => spec.emulated = parse_minor(it),
                Some(("members", it)) => spec.etcd.endpoints = members(it),
                Some(("encryption", "key 2")) => spec.rotations.encryption_key = 2,
                Some(("encryption", "key 3")) => spec.rotations.encryption_key = 3,
                Some(("no", "previous account key")) => spec.trusts_previous_account_key = false,
                Some(("etcd", "proxy")) => spec.route = Route::Proxy,
                Some(("lost", it)) => {
                    spec.lost_hosts.insert(it.parse().unwrap());
                }
                None if item == "recipients" => {
                    spec.recipients.insert(recipient());
                }
                None if item == "protected" => spec.is_protected = true,
                None if item == "destroyed" => is_destroyed = true,
                None if item == "purged" => spec.on_destroy = OnDestroy::Purge,
                _ => {
                    return Err(format!(
                        "{item:?} is none of Kubernetes, emulating, members, encryption key 2 or 3, no previous account key, etcd proxy, lost, recipients, protected, destroyed, purged"
                    ));
                }
            }
        }
        let desired = Desired::new(spec).map_err(|it| it[0].to_string())?;
        let observed = observe(&desired, have)?;
        Ok(Self { desired, observed, is_destroyed })
    }

    fn next(&self) -> Next<Step, Refusal> {
        let planner = if self.is_destroyed { leave } else { next };
        planner(&self.desired, &self.observed)
    }

    fn predict(&mut self, step: &Step) {
        predict(&self.desired, &mut self.observed, step);
    }

    fn postponed(&self) -> Option<String> {
        postponed(&self.desired, &self.observed).map(|it| it.to_string())
    }

    fn warnings(&self) -> Vec<String> {
        warnings(&self.desired, &self.observed).iter().map(ToString::to_string).collect()
    }
}
