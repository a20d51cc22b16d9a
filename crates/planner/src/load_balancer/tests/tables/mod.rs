//! Table tests of the planner. Each case has an observation, in the words of `notation`, and the beginning of the expected decision.

mod backends;
mod notation;
mod virtual_ip;

use self::notation::healthy;
pub(crate) use self::notation::observed;
use super::samples::{spec, with_virtual_ip};
use crate::Next;
use crate::load_balancer::*;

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

fn without_vip() -> Desired {
    Desired::new(spec()).unwrap()
}

fn with_vip() -> Desired {
    Desired::new(with_virtual_ip()).unwrap()
}

#[test]
fn starts_nodes_one_at_a_time() {
    let it = without_vip();
    check(
        &it,
        "lb1 unclaimed, no packages, unconfigured; lb2 unclaimed, no packages, unconfigured",
        "claim lb1, lb2 for this load balancer",
    );
    check(
        &it,
        "lb1 unfinished, no packages, unconfigured; lb2 unfinished, no packages, unconfigured",
        "install the load balancer packages on lb1, lb2",
    );
    check(
        &it,
        "lb1 unfinished, unconfigured; lb2 unfinished, unconfigured",
        "validate and write the configuration on lb1",
    );
    check(
        &it,
        "lb1 unfinished, proxy stopped, no saved config; lb2 unfinished, unconfigured",
        "start HAProxy on lb1",
    );
    check(
        &it,
        "lb1 unfinished, proxy starting, tried, no saved config; lb2 unfinished, unconfigured",
        "wait for the proxy on lb1 to become ready",
    );
    check(
        &it,
        "lb1 unfinished, tried, no saved config; lb2 unfinished, unconfigured",
        "validate and write the configuration on lb2",
    );
    check(
        &it,
        "lb1 unfinished, no saved config; lb2 unfinished, no saved config",
        "save the working configuration on lb1 for rollbacks",
    );
    check(&it, "lb1 unfinished; lb2 unfinished", "record the applied configuration on lb1, lb2");
    check(&it, "lb1 healthy; lb2 healthy", "done");
    check(
        &it,
        "lb1 unclaimed; lb2 unreachable",
        "refuse nodes[\"lb2\"]: cannot reach lb2, and every node must be checked",
    );
}

#[test]
fn refuses_host_with_few_files() {
    let fits = "refuse max_connections: the open-file limit on lb2 allows at most 4500 connections";
    check(
        &without_vip(),
        "lb1 unclaimed, no packages, unconfigured; lb2 unclaimed, no packages, low file limit, unconfigured",
        fits,
    );
    check(&without_vip(), "lb1 healthy; lb2 other config, low file limit", fits);
    let mut spec = spec();
    spec.max_connections = 4500;
    check(
        &Desired::new(spec).unwrap(),
        "lb1 unclaimed, no packages, unconfigured; lb2 unclaimed, no packages, low file limit, unconfigured",
        "claim lb1, lb2 for this load balancer",
    );
}

#[test]
fn changes_vip_holder_last() {
    let it = with_vip();
    check(
        &it,
        "lb1 other config, holder; lb2 other config",
        "validate and write the configuration on lb2",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 proxy outdated",
        "reload HAProxy on lb2: the running configuration is outdated",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 tried, other saved config",
        "save the working configuration on lb2",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 healthy",
        "validate and write the configuration on lb1",
    );
    // A node that serves no clients has nothing to lose.
    check(
        &it,
        "lb1 other config, holder; lb2 other config, proxy stuck",
        "validate and write the configuration on lb2",
    );
    check(&it, "lb1 holder; lb2 proxy stuck", "restart HAProxy on lb2: the proxy does not respond");
    check(&it, "lb1 holder; lb2 proxy stopped", "start HAProxy on lb2");
}

#[test]
fn rolls_back_failed_node() {
    let it = with_vip();
    check(
        &it,
        "lb1 other config, holder; lb2 proxy outdated, tried, other saved config",
        "roll back lb2 to the last working configuration",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 proxy stopped, tried, other saved config",
        "roll back lb2 to the last working configuration",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 other config, proxy starting, rolled back",
        "wait for the proxy on lb2 to become ready after the rollback",
    );
    check(
        &it,
        "lb1 other config, holder; lb2 other config, proxy outdated, rolled back",
        "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready with this configuration, so the rollout was stopped: cannot bind",
    );
    check(
        &it,
        "lb1 unfinished, no saved config; lb2 unfinished, proxy stopped, tried, no saved config",
        "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready",
    );
    check(
        &it,
        "lb1 holder; lb2 proxy stopped, tried",
        "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready",
    );
}

#[test]
fn removes_node_after_failover() {
    let it = with_vip();
    check(
        &it,
        "lb1 healthy; lb2 healthy; lb3 leaving, holder",
        "stop keepalived on the former host of lb3: another node must hold the virtual IP before",
    );
    check(
        &it,
        "lb1 healthy; lb2 healthy; lb3 leaving, keepalived stopped",
        "wait for another node to hold the virtual IP",
    );
    check(
        &it,
        "lb1 unreachable; lb2 healthy; lb3 leaving, keepalived stopped",
        "remove the load balancer from lb3",
    );
    check(
        &it,
        "lb1 holder; lb2 healthy; lb3 leaving, keepalived stopped",
        "remove the load balancer from lb3",
    );
    check(&it, "lb1 proxy stopped; lb2 proxy stopped; lb3 leaving, holder", "start HAProxy on lb1");
    check(
        &it,
        "lb1 unreachable; lb2 unreachable; lb3 leaving, holder",
        "refuse nodes[\"lb3\"]: lb3 is the only node that serves",
    );
    check(
        &it,
        "lb1 holder; lb2 healthy; lb3 leaving, unreachable",
        "refuse lost_hosts: cannot reach lb3 to remove",
    );
    check(&it, "lb1 holder; lb2 healthy; lb3 leaving, unclaimed", "done");
    let mut spec = with_virtual_ip();
    spec.lost_hosts.insert("lb3".parse().unwrap());
    check(
        &Desired::new(spec).unwrap(),
        "lb1 holder; lb2 healthy; lb3 leaving, unreachable",
        "done",
    );
    check(
        &without_vip(),
        "lb1 keepalived outdated, holder; lb2 healthy",
        "remove keepalived from lb1",
    );
}

#[test]
fn keeps_unreachable_host() {
    let it = with_vip();
    check(&it, "lb1 holder; lb2 unreachable", "done");
    check(
        &it,
        "lb1 other config, holder; lb2 unreachable",
        "validate and write the configuration on lb1",
    );
    check(
        &it,
        "lb1 holder; lb2 unreachable and outdated",
        "refuse nodes[\"lb2\"]: cannot reach lb2 to apply the change",
    );
    check(&it, "lb1 healthy; lb2 unreachable", "done");
}

#[test]
fn restarts_proxy_for_more_connections() {
    let it = with_vip();
    check(
        &it,
        "lb1 proxy needs restart, holder; lb2 proxy needs restart",
        "stop keepalived on lb2: another node must hold the virtual IP while",
    );
    check(
        &it,
        "lb1 proxy needs restart, holder; lb2 proxy needs restart, keepalived stopped",
        "restart HAProxy on lb2: `max_connections` needs a higher",
    );
    check(
        &it,
        "lb1 proxy needs restart, holder; lb2 keepalived stopped",
        "start keepalived on lb2",
    );
    check(
        &it,
        "lb1 proxy needs restart, holder; lb2 healthy",
        "stop keepalived on lb1: another node must hold the virtual IP while",
    );
    check(
        &it,
        "lb1 proxy needs restart, keepalived stopped; lb2 keepalived stopped",
        "restart HAProxy on lb1",
    );
    check(
        &it,
        "lb1 proxy needs restart, keepalived stopped; lb2 healthy",
        "wait for another node to hold the virtual IP",
    );
    check(
        &it,
        "lb1 other config, proxy stuck; lb2 proxy needs restart, holder",
        "restart HAProxy on lb1",
    );
    check(
        &it,
        "lb1 proxy needs restart, holder; lb2 unreachable",
        "refuse nodes[\"lb1\"]: lb1 is the only node that serves",
    );
    // The interrupted run did not record the proxy's open-file limit.
    check(
        &without_vip(),
        "lb1 proxy needs restart, unfinished, no saved config; lb2 unfinished, unconfigured",
        "validate and write the configuration on lb2",
    );
    check(
        &without_vip(),
        "lb1 proxy needs restart, unfinished, no saved config; lb2 unfinished, no proxy, no saved config",
        "start HAProxy on lb2",
    );
    check(
        &without_vip(),
        "lb1 proxy needs restart; lb2 proxy needs restart",
        "restart HAProxy on lb1",
    );
}

#[test]
fn keeps_foreign_hosts() {
    let it = without_vip();
    check(&it, "lb1 foreign; lb2 healthy", "refuse nodes[\"lb1\"]: lb1 belongs to another");
    let mut seen = observed(&it, "lb1 unclaimed, unconfigured; lb2 unclaimed, unconfigured");
    if let Some(Node::Seen(facts)) = seen.nodes.values_mut().next() {
        facts.foreign = Some("/etc/x".to_owned());
    }
    assert!(
        reported(next(&it, &seen))
            .starts_with("refuse nodes[\"lb1\"]: /etc/x on lb1 already exists")
    );
    let mut seen = observed(&it, "lb1 healthy; lb2 healthy");
    for node in seen.nodes.values_mut() {
        *node = Node::Seen(Box::new(healthy(&it, "m")));
    }
    assert!(reported(next(&it, &seen)).contains("lb1 and lb2 are the same machine"));
    let never = Desired::new(Spec { install: Install::Never, ..spec() }).unwrap();
    check(
        &with_vip(),
        "lb1 unfinished, no network; lb2 unfinished",
        "refuse virtual_ip: no interface on lb1 has",
    );
    check(
        &never,
        "lb1 unfinished; lb2 unfinished, no packages",
        "refuse install: haproxy (or keepalived, if `virtual_ip` is set) is not installed on lb2",
    );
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
    check(
        &[],
        "lb1 healthy; lb2 healthy; lb3 leaving",
        "remove the load balancer from lb1, lb2, lb3",
    );
    check(&[], "lb1 healthy; lb2 unreachable", "refuse lost_hosts: cannot reach lb2");
    check(&["lb2"], "lb1 healthy; lb2 unreachable", "remove the load balancer from lb1");
    check(&[], "lb1 unclaimed; lb2 foreign", "done");
}
