//! Simulated load balancer hosts, their faults, and the check for convergence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use proptest::prelude::*;
use proptest::sample::select;

use super::super::samples::with_virtual_ip;
use super::*;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// The configuration file of each engine, by the name of its binary.
pub(super) type ByEngine = BTreeMap<&'static str, Content>;

/// The content of a configuration: the engine, a number that stands for the settings, the backends, and keepalived's peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) engine: Engine,
    pub(super) settings: u16,
    pub(super) backends: BTreeMap<Name, SocketAddr>,
    pub(super) peers: BTreeSet<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The host stops responding to the provider, but keeps serving.
    NoAnswer(usize),
    /// The host is powered off.
    Dead(usize),
    /// The host is powered on and responds again.
    Back(usize),
    /// The proxy exits, and is restarted with the file on disk.
    ProxyDies(usize),
    /// The process hangs.
    ProxyHangs(usize),
    KeepalivedDies(usize),
    Edited(usize),
    Drained(usize),
    /// No proxy can become ready with the current settings.
    Cursed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The step completes, and the response arrives.
    Whole,
    /// The step completes on the first host only.
    Half,
    /// The step has no effect.
    Nothing,
    /// The step completes, but the response is lost.
    Lost,
}

pub(super) fn any_outcome() -> impl Strategy<Value = Outcome> {
    select(&[Outcome::Whole, Outcome::Half, Outcome::Nothing, Outcome::Lost])
}

pub(super) fn any_fault() -> impl Strategy<Value = Fault> {
    let host = || 0..4_usize;
    prop_oneof![
        host().prop_map(Fault::NoAnswer),
        host().prop_map(Fault::Dead),
        host().prop_map(Fault::Back),
        host().prop_map(Fault::ProxyDies),
        host().prop_map(Fault::ProxyHangs),
        host().prop_map(Fault::KeepalivedDies),
        host().prop_map(Fault::Edited),
        host().prop_map(Fault::Drained),
        Just(Fault::Cursed),
    ]
}

#[expect(clippy::struct_excessive_bools, reason = "each can be so on its own")]
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) answers: bool,
    pub(super) is_on: bool,
    pub(super) owner: Owner,
    pub(super) has_programs: bool,
    pub(super) on_disk: ByEngine,
    pub(super) good: ByEngine,
    pub(super) recorded: Option<Content>,
    pub(super) running: Option<Content>,
    pub(super) hangs: bool,
    /// The connection limit that the proxy was started with.
    pub(super) connection_limit: u32,
    pub(super) drained: BTreeSet<Name>,
    /// The peers that keepalived has loaded. `None` if it is not running.
    pub(super) keepalived: Option<BTreeSet<Name>>,
    /// The peers in keepalived's configuration file. `None` if there is no file.
    pub(super) vrrp: Option<BTreeSet<Name>>,
}

impl Machine {
    pub(super) fn bare() -> Self {
        Self {
            answers: true,
            is_on: true,
            owner: Owner::Unowned,
            has_programs: false,
            on_disk: ByEngine::new(),
            good: ByEngine::new(),
            recorded: None,
            running: None,
            hangs: false,
            connection_limit: 0,
            drained: BTreeSet::new(),
            keepalived: None,
            vrrp: None,
        }
    }

    /// Returns this engine's configuration on disk.
    pub(super) fn file_of(&self, engine: Engine) -> Option<Content> {
        self.on_disk.get(engine.program()).cloned()
    }

    pub(super) fn serves(&self) -> bool {
        self.is_on && !self.hangs && self.running.is_some()
    }

    pub(super) fn may_hold(&self) -> bool {
        self.serves() && self.keepalived.is_some()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Fleet {
    pub(super) desired: Desired,
    pub(super) settings: u16,
    pub(super) machines: BTreeMap<Name, Machine>,
    pub(super) former: BTreeSet<Name>,
    pub(super) holder: Option<Name>,
    pub(super) cursed: BTreeSet<u16>,
    pub(super) is_known: bool,
    pub(super) tried: BTreeSet<Name>,
    pub(super) failed: BTreeMap<Name, String>,
    pub(super) spare: u8,
    pub(super) heard: [Option<NetworkConflicts>; 2],
}

pub(super) fn key(text: &str) -> Name {
    text.parse().unwrap()
}

impl Fleet {
    pub(super) fn new() -> Self {
        let desired = Desired::new(with_virtual_ip()).unwrap();
        let machines = desired.nodes.keys().map(|it| (it.clone(), Machine::bare())).collect();
        Self {
            desired,
            settings: 1,
            machines,
            former: BTreeSet::new(),
            holder: None,
            cursed: BTreeSet::new(),
            is_known: false,
            tried: BTreeSet::new(),
            failed: BTreeMap::new(),
            spare: 3,
            heard: [None, None],
        }
    }

    pub(super) fn begin(&mut self) {
        self.tried.clear();
        self.failed.clear();
        self.heard = [None, None];
    }

    pub(super) fn finish(&mut self) {
        self.is_known = true;
        self.former.clear();
    }

    pub(super) fn specified(&self) -> Content {
        let (backends, nodes) = (self.desired.backends.clone(), self.desired.nodes.keys());
        let (engine, peers) = (self.desired.engine, nodes.cloned().collect());
        Content { engine, settings: self.settings, backends, peers }
    }

    pub(super) fn break_something(&mut self, fault: &Fault) {
        let all: Vec<_> = self.machines.keys().cloned().collect();
        let mut on = |at: usize, edit: &dyn Fn(&mut Machine)| {
            edit(self.machines.get_mut(&all[at % all.len()]).unwrap());
        };
        match *fault {
            Fault::NoAnswer(at) => on(at, &|it| it.answers = false),
            Fault::Dead(at) => on(at, &|it| it.is_on = false),
            Fault::Back(at) => on(at, &|it| (it.answers, it.is_on) = (true, true)),
            Fault::ProxyHangs(at) => on(at, &|it| it.hangs = it.running.is_some()),
            Fault::KeepalivedDies(at) => on(at, &|it| it.keepalived = None),
            Fault::ProxyDies(at) => {
                let cursed = self.cursed.clone();
                let is_up = |it: &Content| !cursed.contains(&it.settings);
                on(at, &|it| {
                    if let Some(running) = &it.running {
                        it.running = it.file_of(running.engine).filter(is_up);
                        it.hangs = false;
                    }
                });
            }
            Fault::Edited(at) => {
                on(at, &|machine| machine.on_disk.values_mut().for_each(|it| it.settings = 0));
            }
            Fault::Drained(at) => on(at, &|it| {
                if let Some(running) = &it.running {
                    it.drained = running.backends.keys().cloned().collect();
                }
            }),
            Fault::Cursed => drop(self.cursed.insert(self.settings)),
        }
        self.elect();
    }

    pub(super) fn heal(&mut self) {
        self.cursed.clear();
        for machine in self.machines.values_mut() {
            (machine.answers, machine.is_on) = (true, true);
        }
        self.elect();
    }

    /// Chooses the holder of the virtual IP. The current holder keeps the address as long as it is eligible.
    pub(super) fn elect(&mut self) {
        let may = |it: &Name| self.machines.get(it).is_some_and(Machine::may_hold);
        if self.holder.as_ref().is_some_and(may) {
            return;
        }
        self.holder = self.machines.keys().find(|it| may(it)).cloned();
    }

    pub(super) fn time_passes(&mut self) {
        self.elect();
    }

    pub(super) fn observe(&self) -> Observed {
        let node = |name: &Name| {
            let machine = &self.machines[name];
            if !machine.answers || !machine.is_on {
                return Node::Unreachable { is_current: self.is_current(machine) };
            }
            Node::Seen(Box::new(self.facts(name, machine)))
        };
        let former = self.former.iter().filter(|it| self.machines.contains_key(*it));
        Observed {
            nodes: self.desired.nodes.keys().map(|it| (it.clone(), node(it))).collect(),
            former: former.map(|it| (it.clone(), node(it))).collect(),
            is_known: self.is_known,
            tried: self.tried.clone(),
            failed: self.failed.clone(),
            in_grace_period: false,
            is_listening: false,
            rivals: [].into(),
            before: self.heard[0].clone(),
            after: self.heard[1].clone(),
            faults: BTreeMap::new(),
        }
    }

    fn facts(&self, name: &Name, machine: &Machine) -> Facts {
        let (specified, engine) = (self.specified(), self.desired.engine);
        let on_disk = |it: &ByEngine| match it.get(engine.program()) {
            None => FileState::Nothing,
            Some(it) if *it == specified => FileState::Desired,
            Some(_) => FileState::Other,
        };
        let changes_backends = engine == Engine::Haproxy;
        let (own, other) = match &machine.running {
            Some(it) if it.engine == engine => (Some(it), None),
            it => (None, it.as_ref()),
        };
        let proxy = match own {
            Some(_) if machine.hangs => Process::Stuck,
            Some(running) => {
                let backend = |(name, endpoint): (&Name, &SocketAddr)| {
                    let is_drained = changes_backends && machine.drained.contains(name);
                    let sessions = u64::from(endpoint.ip().to_string().ends_with('3'));
                    let backend =
                        Backend { endpoint: *endpoint, is_up: true, is_drained, sessions };
                    (name.clone(), backend)
                };
                let backends = running.backends.iter().map(backend).collect();
                Process::Running(Running {
                    matches_spec: running.settings == specified.settings
                        && (changes_backends || running.backends == specified.backends),
                    restart_reason: (machine.connection_limit < self.desired.max_connections)
                        .then_some(Reason::OpenFileLimit),
                    backends,
                })
            }
            None if on_disk(&machine.on_disk) != FileState::Nothing => Process::Stopped,
            None => Process::Absent,
        };
        let predecessor = match other {
            Some(_) if machine.hangs => Predecessor::Stuck,
            Some(_) => Predecessor::Serving,
            None if machine.file_of(engine.other()).is_some() => Predecessor::Stopped,
            None => Predecessor::Absent,
        };
        let keepalived = match &machine.keepalived {
            Some(peers) => Keepalived::Running { is_current: *peers == specified.peers },
            None if machine.vrrp.is_some() => Keepalived::Stopped,
            None => Keepalived::Absent,
        };
        let owner = match &machine.owner {
            Owner::Ours { .. } => {
                Owner::Ours { is_current: machine.recorded.as_ref() == Some(&specified) }
            }
            other => other.clone(),
        };
        Facts {
            machine: MachineId(name.to_string()),
            owner,
            foreign: None,
            has_programs: machine.has_programs,
            versions: Versions::default(),
            max_open_files: u64::MAX,
            has_network: true,
            moves_vrrp: false,
            on_disk: on_disk(&machine.on_disk),
            good: on_disk(&machine.good),
            proxy,
            predecessor,
            keepalived,
            holds: self.holder.as_ref() == Some(name),
        }
    }

    fn is_current(&self, machine: &Machine) -> bool {
        let specified = self.specified();
        machine.running.as_ref().is_some_and(|it| {
            (it.engine, it.settings, &it.backends)
                == (specified.engine, specified.settings, &specified.backends)
        })
    }

    pub(super) fn check_converged(&self) -> Result<(), String> {
        for (name, it) in &self.machines {
            let is_wanted = self.desired.nodes.contains_key(name);
            if is_wanted && !self.is_current(it) {
                return Err(format!("{name} runs something else"));
            }
            if !is_wanted && (it.running.is_some() || it.owner != Owner::Unowned) {
                return Err(format!("{name} was left behind"));
            }
        }
        if self.holder.is_none() { Err("no node holds the virtual IP".to_owned()) } else { Ok(()) }
    }
}
