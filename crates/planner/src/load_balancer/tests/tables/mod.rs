//! Table tests of the planner, with one observation and its expected decision per line.
//!
//! A node is written `key:marks`. It is healthy and up to date except for its marks. A `-` before the key means that the node is
//! leaving.
//!
//! - Record: `n` none, `u` unfinished creation, `o` outdated, `f` foreign.
//! - Host: `p` no binaries, `c` low open-file limit, `N` no network for the virtual IP, `?` unreachable, `!` unreachable and outdated.
//! - Files: `d` different, `D` missing. Last working copy: `g` different, `G` missing.
//! - Proxy: `a` no service, `s` stopped, `S` starting, `x` stuck, `w` runs another configuration, `r` needs a restart to raise its
//!   limit.
//! - Other engine: `h` serves instead, `H` has left its files.
//! - keepalived: `K` absent, `k` stopped, `i` outdated configuration, `v` its file has VRRP on another network, `^` holds the virtual IP.
//! - This run: `t` tried the configuration, `e` rolled it back.

mod virtual_ip;

use std::collections::{BTreeMap, BTreeSet};

use super::samples::{spec, with_virtual_ip};
use crate::Next;
use crate::host::{MachineId, Owner};
use crate::load_balancer::*;
use crate::name::Name;

pub(crate) fn backend(desired: &Desired, name: &str) -> Backend {
    let endpoint = desired.backends[&name.parse().unwrap()];
    Backend { endpoint, is_up: true, is_drained: false, sessions: 3 }
}

pub(crate) fn fine(desired: &Desired, machine: &str) -> Facts {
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

fn facts(desired: &Desired, key: &str, marks: &str) -> Facts {
    let mut it = fine(desired, key);
    for mark in marks.chars() {
        match mark {
            'n' => it.owner = Owner::Unowned,
            'u' => it.owner = Owner::Unfinished,
            'o' => it.owner = Owner::Ours { is_current: false },
            'f' => it.owner = Owner::Foreign("another".to_owned()),
            'N' => it.has_network = false,
            'v' => it.moves_vrrp = true,
            'p' => it.has_programs = false,
            'c' => it.max_open_files = 9_100,
            'd' => it.on_disk = FileState::Other,
            'D' => it.on_disk = FileState::Nothing,
            'a' => it.proxy = Process::Absent,
            's' => it.proxy = Process::Stopped,
            'S' => it.proxy = Process::Starting,
            'x' => it.proxy = Process::Stuck,
            'w' => {
                if let Process::Running(running) = &mut it.proxy {
                    running.matches_spec = false;
                }
            }
            'r' => {
                if let Process::Running(running) = &mut it.proxy {
                    running.restart_reason = Some(Reason::OpenFileLimit);
                }
            }
            'h' => (it.proxy, it.predecessor) = (Process::Stopped, Predecessor::Serving),
            'H' => it.predecessor = Predecessor::Stopped,
            'g' => it.good = FileState::Other,
            'G' => it.good = FileState::Nothing,
            'K' => it.keepalived = Keepalived::Absent,
            'k' => it.keepalived = Keepalived::Stopped,
            'i' => it.keepalived = Keepalived::Running { is_current: false },
            '^' => it.holds = true,
            't' | 'e' => {}
            other => panic!("{other}"),
        }
    }
    it
}

pub(crate) fn observed(desired: &Desired, text: &str) -> Observed {
    let (mut nodes, mut former) = (BTreeMap::new(), BTreeMap::new());
    let (mut tried, mut failed) = (BTreeSet::new(), BTreeMap::new());
    for word in text.split_whitespace() {
        let (name, marks) = word.split_once(':').unwrap_or((word, ""));
        let key: Name = name.trim_start_matches('-').parse().unwrap();
        let node = match marks {
            "?" => Node::Unreachable { is_current: true },
            "!" => Node::Unreachable { is_current: false },
            _ => Node::Seen(Box::new(facts(desired, key.as_str(), marks))),
        };
        if marks.contains('t') {
            tried.insert(key.clone());
        }
        if marks.contains('e') {
            failed.insert(key.clone(), "cannot bind".to_owned());
        }
        let map = if name.starts_with('-') { &mut former } else { &mut nodes };
        map.insert(key, node);
    }
    let is_known = !text.contains('n') && !text.contains('u');
    let (before, after) = (Some(NetworkConflicts::default()), Some(NetworkConflicts::default()));
    let faults = BTreeMap::new();
    Observed {
        nodes,
        former,
        is_known,
        tried,
        failed,
        in_grace_period: false,
        is_listening: false,
        before,
        after,
        faults,
    }
}

pub(crate) fn reported(next: Next<Step, Refusal>) -> String {
    match next {
        Next::Done => "done".to_owned(),
        Next::Act(step) => step.to_string(),
        Next::Wait(reason) => format!("wait for {reason}"),
        Next::Refuse(refusal) => format!("refuse {}: {refusal}", refusal.subject()),
    }
}

#[track_caller]
pub(crate) fn check(desired: &Desired, text: &str, expected: &str) {
    let found = reported(next(desired, &observed(desired, text)));
    assert!(found.starts_with(expected), "{text}: {found}");
}

fn plain() -> Desired {
    Desired::new(spec()).unwrap()
}

fn moving() -> Desired {
    Desired::new(with_virtual_ip()).unwrap()
}

#[test]
fn starts_nodes_one_at_a_time() {
    let it = plain();
    check(&it, "lb1:npDaG lb2:npDaG", "claim lb1, lb2 for this load balancer");
    check(&it, "lb1:upDaG lb2:upDaG", "install the load balancer packages on lb1, lb2");
    check(&it, "lb1:uDaG lb2:uDaG", "validate and write the configuration on lb1");
    check(&it, "lb1:usG lb2:uDaG", "start HAProxy on lb1");
    check(&it, "lb1:uStG lb2:uDaG", "wait for the proxy on lb1 to become ready");
    check(&it, "lb1:utG lb2:uDaG", "validate and write the configuration on lb2");
    check(&it, "lb1:uG lb2:uG", "save the working configuration on lb1 for rollbacks");
    check(&it, "lb1:u lb2:u", "record the applied configuration on lb1, lb2");
    check(&it, "lb1 lb2", "done");
    check(
        &it,
        "lb1:n lb2:?",
        "refuse nodes[\"lb2\"]: cannot reach lb2, and every node must be checked",
    );
}

#[test]
fn refuses_host_with_few_files() {
    let fits = "refuse max_connections: the open-file limit on lb2 allows at most 4500 connections";
    check(&plain(), "lb1:npDaG lb2:npcDaG", fits);
    check(&plain(), "lb1 lb2:dc", fits);
    let mut spec = spec();
    spec.max_connections = 4500;
    check(
        &Desired::new(spec).unwrap(),
        "lb1:npDaG lb2:npcDaG",
        "claim lb1, lb2 for this load balancer",
    );
}

#[test]
fn changes_vip_holder_last() {
    let it = moving();
    check(&it, "lb1:d^ lb2:d", "validate and write the configuration on lb2");
    check(&it, "lb1:d^ lb2:w", "reload HAProxy on lb2: the running configuration is outdated");
    check(&it, "lb1:d^ lb2:tg", "save the working configuration on lb2");
    check(&it, "lb1:d^ lb2", "validate and write the configuration on lb1");
    // A node that serves no clients has nothing to lose.
    check(&it, "lb1:d^ lb2:dx", "validate and write the configuration on lb2");
    check(&it, "lb1:^ lb2:x", "restart HAProxy on lb2: the proxy does not respond");
    check(&it, "lb1:^ lb2:s", "start HAProxy on lb2");
}

#[test]
fn rolls_back_failed_node() {
    let it = moving();
    check(&it, "lb1:d^ lb2:wtg", "roll back lb2 to the last working configuration");
    check(&it, "lb1:d^ lb2:stg", "roll back lb2 to the last working configuration");
    check(&it, "lb1:d^ lb2:dSe", "wait for the proxy on lb2 to become ready after the rollback");
    check(
        &it,
        "lb1:d^ lb2:dwe",
        "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready with this configuration, so the rollout was stopped: cannot bind",
    );
    check(&it, "lb1:uG lb2:ustG", "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready");
    check(&it, "lb1:^ lb2:st", "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready");
}

#[test]
fn removes_node_after_failover() {
    let it = moving();
    check(
        &it,
        "lb1 lb2 -lb3:^",
        "stop keepalived on the former host of lb3: another node must hold the virtual IP before",
    );
    check(&it, "lb1 lb2 -lb3:k", "wait for another node to hold the virtual IP");
    check(&it, "lb1:^ lb2 -lb3:k", "remove the load balancer from lb3");
    check(&it, "lb1:s lb2:s -lb3:^", "start HAProxy on lb1");
    check(&it, "lb1:? lb2:? -lb3:^", "refuse nodes[\"lb3\"]: lb3 is the only node that serves");
    check(&it, "lb1:^ lb2 -lb3:?", "refuse lost_hosts: cannot reach lb3 to remove");
    check(&it, "lb1:^ lb2 -lb3:n", "done");
    let mut spec = with_virtual_ip();
    spec.lost_hosts.insert("lb3".parse().unwrap());
    check(&Desired::new(spec).unwrap(), "lb1:^ lb2 -lb3:?", "done");
    check(&plain(), "lb1:i^ lb2", "remove keepalived from lb1");
}

#[test]
fn keeps_unreachable_host() {
    let it = moving();
    check(&it, "lb1:^ lb2:?", "done");
    check(&it, "lb1:d^ lb2:?", "validate and write the configuration on lb1");
    check(&it, "lb1:^ lb2:!", "refuse nodes[\"lb2\"]: cannot reach lb2 to apply the change");
    check(&it, "lb1 lb2:?", "done");
}

#[test]
fn restarts_proxy_for_more_connections() {
    let it = moving();
    check(
        &it,
        "lb1:r^ lb2:r",
        "stop keepalived on lb2: another node must hold the virtual IP while",
    );
    check(&it, "lb1:r^ lb2:rk", "restart HAProxy on lb2: `max_connections` needs a higher");
    check(&it, "lb1:r^ lb2:k", "start keepalived on lb2");
    check(&it, "lb1:r^ lb2", "stop keepalived on lb1: another node must hold the virtual IP while");
    check(&it, "lb1:rk lb2:k", "restart HAProxy on lb1");
    check(&it, "lb1:rk lb2", "wait for another node to hold the virtual IP");
    check(&it, "lb1:dx lb2:r^", "restart HAProxy on lb1");
    check(&it, "lb1:r^ lb2:?", "refuse nodes[\"lb1\"]: lb1 is the only node that serves");
    // The interrupted run did not record the proxy's open-file limit.
    check(&plain(), "lb1:ruG lb2:uDaG", "validate and write the configuration on lb2");
    check(&plain(), "lb1:ruG lb2:uaG", "start HAProxy on lb2");
    check(&plain(), "lb1:r lb2:r", "restart HAProxy on lb1");
}

#[test]
fn keeps_foreign_hosts() {
    let it = plain();
    check(&it, "lb1:f lb2", "refuse nodes[\"lb1\"]: lb1 belongs to another");
    let mut seen = observed(&it, "lb1:nDaG lb2:nDaG");
    if let Some(Node::Seen(facts)) = seen.nodes.values_mut().next() {
        facts.foreign = Some("/etc/x".to_owned());
    }
    assert!(
        reported(next(&it, &seen))
            .starts_with("refuse nodes[\"lb1\"]: /etc/x on lb1 already exists")
    );
    let mut seen = observed(&it, "lb1 lb2");
    for node in seen.nodes.values_mut() {
        *node = Node::Seen(Box::new(fine(&it, "m")));
    }
    assert!(reported(next(&it, &seen)).contains("lb1 and lb2 are the same machine"));
    let never = Desired::new(Spec { install: Install::Never, ..spec() }).unwrap();
    check(&moving(), "lb1:uN lb2:u", "refuse virtual_ip: no interface on lb1 has");
    check(
        &never,
        "lb1:u lb2:up",
        "refuse install: haproxy (or keepalived, if `virtual_ip` is set) is not installed on lb2",
    );
}

fn unmanaged(backends: &mut BTreeMap<Name, Backend>, is_drained: bool, sessions: u64) {
    let (endpoint, is_up) = (([10, 0, 0, 99], 1).into(), true);
    let backend = Backend { endpoint, is_up, is_drained, sessions };
    backends.insert("old".parse().unwrap(), backend);
}

#[test]
fn changes_backends_while_running() {
    let it = plain();
    let check = |edit: fn(&mut BTreeMap<Name, Backend>), tried: bool, expected: &str| {
        let mut seen = observed(&it, if tried { "lb1:tg lb2" } else { "lb1 lb2" });
        let Some(Node::Seen(facts)) = seen.nodes.values_mut().next() else { panic!() };
        let Process::Running(running) = &mut facts.proxy else { panic!() };
        edit(&mut running.backends);
        let found = reported(next(&it, &seen));
        assert!(found.starts_with(expected), "{found}");
    };
    check(|it| drop(it.pop_first()), false, "add cp1 to the backends on lb1");
    check(
        |backends| backends.values_mut().for_each(|it| it.is_drained = true),
        false,
        "re-enable drained backends cp1, cp2, cp3 on lb1",
    );
    check(|it| unmanaged(it, false, 0), false, "drain old on lb1");
    check(|it| unmanaged(it, true, 0), false, "remove old from the backends on lb1");
    // After a reload, the old process keeps the backend's connections.
    check(|it| unmanaged(it, true, 7), false, "reload HAProxy on lb1: a removed backend still has");
    check(|it| unmanaged(it, true, 7), true, "roll back lb1");
    check(
        |backends| backends.values_mut().for_each(|it| it.endpoint.set_port(1)),
        false,
        "drain cp1, cp2, cp3",
    );
}

#[test]
fn limits_wait_for_backends() {
    let it = plain();
    let mut seen = observed(&it, "lb1:u lb2:u");
    for node in seen.nodes.values_mut() {
        let Node::Seen(facts) = node else { panic!() };
        let Process::Running(running) = &mut facts.proxy else { panic!() };
        running.backends.values_mut().for_each(|it| it.is_up = false);
    }
    seen.in_grace_period = true;
    assert_eq!(reported(next(&it, &seen)), "wait for a backend to become healthy");
    seen.in_grace_period = false;
    assert_eq!(reported(next(&it, &seen)), "record the applied configuration on lb1, lb2");
}

#[test]
fn destroys_without_lost_hosts() {
    let check = |lost: &[&str], text: &str, expected: &str| {
        let mut spec = spec();
        spec.lost_hosts = lost.iter().map(|it| it.parse().unwrap()).collect();
        let desired = Desired::new(spec).unwrap();
        let found = reported(leave(&desired, &observed(&desired, text)));
        assert!(found.starts_with(expected), "{text}: {found}");
    };
    check(&[], "lb1 lb2 -lb3", "remove the load balancer from lb1, lb2, lb3");
    check(&[], "lb1 lb2:?", "refuse lost_hosts: cannot reach lb2");
    check(&["lb2"], "lb1 lb2:?", "remove the load balancer from lb1");
    check(&[], "lb1:n lb2:f", "done");
}
