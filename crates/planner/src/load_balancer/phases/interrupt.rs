//! Changes that stop a serving proxy, while another node serves in its place. A higher open-file limit needs a restart, and a new engine
//! needs the old engine's port.

use super::await_handover;
use crate::Next;
use crate::load_balancer::desired::Desired;
use crate::load_balancer::desired::engine::Engine;
use crate::load_balancer::observed::{
    Facts, FileState, Keepalived, Observed, Predecessor, Process,
};
use crate::load_balancer::refusal::Refusal;
use crate::load_balancer::steps::{Reason, Step};
use crate::name::Name;

/// Returns the next step that makes it safe to stop this node's proxy, or `step` itself once it is safe.
pub(crate) fn interrupt(
    desired: &Desired,
    observed: &Observed,
    key: &Name,
    facts: &Facts,
    step: Step,
) -> Next<Step, Refusal> {
    let others = || observed.seen().filter(|(other, _)| *other != key).map(|(_, it)| it);
    if 1 < desired.nodes.len() && !others().any(Facts::serves) {
        return revive_another(desired.engine, observed, key);
    }
    if facts.runs_keepalived() {
        if facts.keepalived == (Keepalived::Running { is_current: false }) {
            return Next::Act(Step::ReloadKeepalived { host: key.clone() });
        }
        let has_standby = others().any(|it| it.runs_keepalived() && it.serves());
        if !has_standby && others().any(Facts::runs_keepalived) {
            return revive_another(desired.engine, observed, key);
        }
        let mut rest = observed.seen().filter(|(other, it)| *other != key && it.serves());
        let standby = rest.find(|(_, it)| it.keepalived == Keepalived::Stopped);
        return Next::Act(match standby {
            Some((standby, _)) if !has_standby => Step::StartKeepalived { host: standby.clone() },
            _ => Step::StopKeepalived { host: key.clone() },
        });
    }
    if others().any(Facts::runs_keepalived) && !observed.is_held() {
        return await_handover(desired, observed).unwrap_or(Next::Act(step));
    }
    Next::Act(step)
}

/// Brings up a proxy on another node to serve in the meantime, using whatever is installed there, even the previous engine.
fn revive_another(engine: Engine, observed: &Observed, key: &Name) -> Next<Step, Refusal> {
    let mut others = observed.seen().filter(|(it, _)| *it != key && !observed.tried.contains(*it));
    let found = others.find_map(|(other, facts)| {
        let (host, previous) = (other.clone(), engine.other());
        Some(Next::Act(match (&facts.proxy, facts.predecessor) {
            (Process::Running(_), _) | (_, Predecessor::Serving) => return None,
            (Process::Starting, _) => {
                return Some(Next::Wait(format!("the proxy on {other} to become ready")));
            }
            (Process::Stuck, _) => Step::Restart { host, engine, reason: Reason::Unresponsive },
            (_, Predecessor::Stuck) => {
                Step::Restart { host, engine: previous, reason: Reason::Unresponsive }
            }
            (_, Predecessor::Stopped) if facts.good == FileState::Nothing => {
                Step::Start { host, engine: previous }
            }
            // The node has no files yet.
            (Process::Absent, _) if facts.on_disk != FileState::Desired => Step::Write { host },
            (Process::Absent | Process::Stopped, _) => Step::Start { host, engine },
        }))
    });
    found.unwrap_or_else(|| Next::Refuse(Refusal::WouldStopLast(key.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load_balancer::Spec;
    use crate::load_balancer::tests::samples::{spec, with_virtual_ip};
    use crate::load_balancer::tests::tables::check;

    fn nginx(spec: Spec) -> Desired {
        Desired::new(Spec { engine: Engine::Nginx, ..spec }).unwrap()
    }

    #[test]
    fn replaces_engine_one_node_at_a_time() {
        let it = nginx(with_virtual_ip());
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 no config, other engine serves, no saved config",
            "validate and write the configuration on lb2",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 other engine serves, no saved config",
            "stop keepalived on lb2: another node must hold the virtual IP while",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 other engine serves, no saved config, keepalived stopped",
            "replace HAProxy with Nginx on lb2",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 other engine stopped, no saved config, keepalived stopped, tried",
            "save the working configuration on lb2 for rollbacks",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 other engine stopped, keepalived stopped, tried",
            "remove the HAProxy configuration and units from lb2",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 keepalived stopped",
            "validate and write the configuration on lb1",
        );
        check(
            &it,
            "lb1 other engine serves, no saved config, holder; lb2 keepalived stopped",
            "start keepalived on lb2",
        );
        check(
            &it,
            "lb1 other engine serves, no saved config, holder; lb2 healthy",
            "stop keepalived on lb1: another node must hold the virtual IP while",
        );
        check(
            &it,
            "lb1 other engine serves, no saved config, keepalived stopped; lb2 healthy",
            "wait for another node to hold the virtual IP",
        );
        check(
            &it,
            "lb1 other engine serves, no saved config, keepalived stopped; lb2 holder",
            "replace HAProxy with Nginx on lb1",
        );
        check(&it, "lb1 keepalived stopped; lb2 holder", "start keepalived on lb1");
        // Without a virtual IP, it is enough that another node serves.
        check(
            &nginx(spec()),
            "lb1 other engine serves, no saved config; lb2 no config, other engine serves, no saved config",
            "replace HAProxy with Nginx on lb1",
        );
    }

    #[test]
    fn puts_back_engine_that_served() {
        let it = nginx(with_virtual_ip());
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 proxy stopped, other engine stopped, no saved config, keepalived stopped, tried",
            "roll back lb2 to the last working configuration",
        );
        check(
            &it,
            "lb1 no config, other engine serves, no saved config, holder; lb2 other engine serves, no saved config, keepalived stopped, rolled back",
            "refuse nodes[\"lb2\"]: the proxy on lb2 did not become ready",
        );
    }

    #[test]
    fn keeps_last_node_with_other_engine() {
        let it = nginx(with_virtual_ip());
        check(
            &it,
            "lb1 no config, proxy stopped, other engine stopped, no saved config; lb2 other engine serves, no saved config, holder",
            "start HAProxy on lb1",
        );
        // A third node serves, but only the first two run keepalived.
        check(
            &it,
            "lb1 no config, proxy stopped, other engine stopped, no saved config; lb2 other engine serves, no saved config, holder; lb3 keepalived stopped",
            "start HAProxy on lb1",
        );
        check(
            &it,
            "lb1 unreachable; lb2 other engine serves, no saved config, holder",
            "refuse nodes[\"lb2\"]: lb2 is the only node that serves",
        );
    }
}
