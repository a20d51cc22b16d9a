//! The words in which the table tests describe the nodes of a load balancer.
//!
//! Semicolons separate the nodes, and commas the states of a node: `lb1 other config, holder; lb2 unreachable`. A node is healthy and up to
//! date except for its states. `apply_state` and `observed` define them.

use std::collections::{BTreeMap, BTreeSet};

use crate::host::{MachineId, Owner};
use crate::load_balancer::*;
use crate::name::Name;

fn backend(desired: &Desired, name: &str) -> Backend {
    let endpoint = desired.backends[&name.parse().unwrap()];
    Backend { endpoint, is_up: true, is_drained: false, sessions: 3 }
}

pub(super) fn healthy(desired: &Desired, machine: &str) -> Facts {
    let names = desired.backends.keys();
    let backends = names.map(|it| (it.clone(), backend(desired, it.as_str()))).collect();
    let has_keepalived = desired.virtual_ip.is_some();
    Facts {
        machine: MachineId(machine.to_owned()),
        owner: Owner::Ours { is_current: true },
        foreign: None,
        has_programs: true,
        versions: Versions::default(),
        max_open_files: u64::MAX,
        has_network: true,
        moves_vrrp: false,
        on_disk: FileState::Desired,
        good: FileState::Desired,
        proxy: Process::Running(Running { matches_spec: true, restart_reason: None, backends }),
        predecessor: Predecessor::Absent,
        keepalived: if has_keepalived {
            Keepalived::Running { is_current: true }
        } else {
            Keepalived::Absent
        },
        holds: false,
    }
}

fn running_proxy(facts: &mut Facts) -> &mut Running {
    let Process::Running(running) = &mut facts.proxy else { panic!("the proxy does not run") };
    running
}

fn apply_state(facts: &mut Facts, state: &str) {
    match state {
        // The host's record.
        "unclaimed" => facts.owner = Owner::Unowned,
        "unfinished" => facts.owner = Owner::Unfinished,
        "outdated record" => facts.owner = Owner::Ours { is_current: false },
        "foreign" => facts.owner = Owner::Foreign("another".to_owned()),
        // The host.
        "no network" => facts.has_network = false,
        "no packages" => facts.has_programs = false,
        "low file limit" => facts.max_open_files = 9_100,
        // The configuration files, and their last working copy, which is saved for rollbacks.
        "other config" => facts.on_disk = FileState::Other,
        "other saved config" => facts.good = FileState::Other,
        "no saved config" => facts.good = FileState::Nothing,
        "no config" => facts.on_disk = FileState::Nothing,
        "unconfigured" => {
            facts.on_disk = FileState::Nothing;
            facts.good = FileState::Nothing;
            facts.proxy = Process::Absent;
        }
        // The proxy.
        "no proxy" => facts.proxy = Process::Absent,
        "proxy stopped" => facts.proxy = Process::Stopped,
        "proxy starting" => facts.proxy = Process::Starting,
        "proxy stuck" => facts.proxy = Process::Stuck,
        "proxy outdated" => running_proxy(facts).matches_spec = false,
        "proxy needs restart" => running_proxy(facts).restart_reason = Some(Reason::OpenFileLimit),
        // The engine that the load balancer used before: HAProxy instead of Nginx, or the reverse.
        "other engine serves" => {
            facts.proxy = Process::Stopped;
            facts.predecessor = Predecessor::Serving;
        }
        "other engine stopped" => facts.predecessor = Predecessor::Stopped,
        // keepalived and the virtual IP.
        "no keepalived" => facts.keepalived = Keepalived::Absent,
        "keepalived stopped" => facts.keepalived = Keepalived::Stopped,
        "keepalived outdated" => facts.keepalived = Keepalived::Running { is_current: false },
        "other VRRP network" => facts.moves_vrrp = true,
        "holder" => facts.holds = true,
        // These states are no facts of the host.
        "healthy" | "leaving" | "tried" | "rolled back" => {}
        unknown => panic!("unknown state: {unknown}"),
    }
}

fn node(desired: &Desired, name: &Name, states: &[&str]) -> Node {
    if states.contains(&"unreachable") {
        return Node::Unreachable { is_current: true };
    }
    if states.contains(&"unreachable and outdated") {
        return Node::Unreachable { is_current: false };
    }
    let mut facts = healthy(desired, name.as_str());
    for state in states {
        apply_state(&mut facts, state);
    }
    Node::Seen(Box::new(facts))
}

/// Parses an observation. `tried` and `rolled back` say what this run has done with the new configuration on a node.
pub(crate) fn observed(desired: &Desired, text: &str) -> Observed {
    let mut observed = Observed {
        nodes: BTreeMap::new(),
        former: BTreeMap::new(),
        is_known: true,
        tried: BTreeSet::new(),
        failed: BTreeMap::new(),
        in_grace_period: false,
        is_listening: false,
        before: Some(NetworkConflicts::default()),
        after: Some(NetworkConflicts::default()),
        faults: BTreeMap::new(),
        rivals: BTreeMap::new(),
    };
    for description in text.split("; ") {
        let (name, states) = description.split_once(' ').unwrap();
        let name: Name = name.parse().unwrap();
        let states: Vec<_> = states.split(", ").collect();
        if states.contains(&"unclaimed") || states.contains(&"unfinished") {
            observed.is_known = false;
        }
        if states.contains(&"tried") {
            observed.tried.insert(name.clone());
        }
        if states.contains(&"rolled back") {
            observed.failed.insert(name.clone(), "cannot bind".to_owned());
        }
        let node = node(desired, &name, &states);
        if states.contains(&"leaving") {
            observed.former.insert(name, node);
        } else {
            observed.nodes.insert(name, node);
        }
    }
    observed
}
