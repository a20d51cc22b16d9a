//! The prediction of an apply on the hosts as the last refresh found them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use planner::backup::LostHosts;
use planner::endpoint::Outage;
use planner::load_balancer::{Desired, Node, Observed, Refusal, Step, Time, next, predict};
use planner::name::Name;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::engine::{StepPlan, steps_of};
use crate::lifecycle::host_resource::forecast::unchanged_hosts;
use crate::lifecycle::host_resource::instances::{leaving_machines, lost_hosts};
use crate::reports::outage::{is_allowed, refusal};
use crate::resources::load_balancer::model::{LoadBalancerModel, nodes};
use crate::resources::load_balancer::{LoadBalancer, PrivateState, spec};

/// Predicts the steps. `observed` assumes healthy hosts.
pub(crate) fn step_plan(
    prior: &LoadBalancerModel,
    planned: &LoadBalancerModel,
    private: &PrivateState,
    mut observed: Observed,
) -> Option<StepPlan<Step, Refusal>> {
    let desired: Desired = spec::for_run(Some(prior), planned)?.ok()?;
    let is_same = spec::applied(prior) == spec::applied(planned);
    let unreachable = unchanged_hosts::<LoadBalancer>(prior, planned, &private.common.unreachable);
    for (key, node) in &mut observed.nodes {
        if unreachable.contains(key.as_str()) {
            *node = Node::Unreachable {
                is_current: is_same && private.last.get(key.as_str()) == Some(&true),
            };
        } else if let (Node::Seen(facts), Some(limit)) =
            (node, private.open_files.get(key.as_str()))
            && facts.is_ours()
        {
            facts.max_open_files = *limit;
        }
    }
    for (_, node) in
        observed.former.iter_mut().filter(|it| private.common.unreachable.contains(it.0.as_str()))
    {
        *node = Node::Unreachable { is_current: false };
    }
    observed.hand_over();
    let apply = |it: &mut Observed, step: &Step| predict(&desired, it, step);
    Some(steps_of(observed, |it| next(&desired, it), apply))
}

/// Refuses to remove a node that does not answer and is not in `lost_hosts`. This is no mere warning, because the apply would fail only
/// at its end, and one edit avoids that. If no node answers, the cause may be a firewall that the same apply opens.
pub(crate) fn refuse_removal(
    prior: &LoadBalancerModel,
    planned: &LoadBalancerModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    let (unreachable, kept) = (&private.common.unreachable, planned.nodes.known()?);
    let awaited = &(&leaving_machines::<LoadBalancer>(prior, planned) & unreachable)
        - &lost_hosts::<LoadBalancer>(Some(prior), planned);
    let awaited: Vec<Name> = awaited
        .iter()
        .filter(|it| !kept.contains_key(*it))
        .filter_map(|it| it.parse().ok())
        .collect();
    let has_answer = nodes(prior).any(|it| !unreachable.contains(it.0));
    let is_refused = !awaited.is_empty() && has_answer && !planned.lost_hosts.is_unknown();
    is_refused.then(|| explain(&Refusal::UnreachableLeaving(awaited), planned))
}

/// Refuses a `bind_address` with which the proxies would no longer listen on any of `addresses`, and idle timeouts that are lowered
/// so far that only quick requests pass, such as those of a trial.
pub(crate) fn refuse_outage(
    prior: &LoadBalancerModel,
    desired: &Desired,
    allowed: &Value<String>,
) -> Option<Diagnostic> {
    let before = spec::desired(prior)?.ok()?;
    let used: Vec<_> = desired
        .addresses()
        .into_iter()
        .map(|address| SocketAddr::new(address, desired.port))
        .collect();
    if used.iter().any(|it| is_allowed(allowed, &it.to_string())) {
        return None;
    }
    let endpoint = used.first()?.to_string();
    let listens =
        |it: &Desired| it.bind_address.is_none_or(|address| it.addresses().contains(&address));
    if listens(&before) && !listens(desired) {
        let listeners = vec![SocketAddr::new(desired.bind_address?, desired.port)];
        return Some(
            refusal(&Outage::ListenerClosed { used, listeners }, &endpoint)
                .at(Path::root("bind_address")),
        );
    }
    let least = Time::new(Duration::from_secs(10)).ok()?;
    let (was, is) = (before.timeouts, desired.timeouts);
    let too_short = (is.idle < was.idle.min(least))
        .then_some("idle")
        .or((is.tunnel < was.tunnel.min(least)).then_some("tunnel"))?;
    Some(refusal(&Outage::TimeoutTooShort(too_short), &endpoint))
}

/// Explains a refusal. For nodes that are lost, it adds the value that `lost_hosts` needs.
pub(crate) fn explain(refusal: &Refusal, planned: &LoadBalancerModel) -> Diagnostic {
    let Refusal::UnreachableLeaving(names) = refusal else { return spec::explain(refusal) };
    let listed = planned.lost_hosts.or_default().into_iter().filter_map(|it| it.parse().ok());
    let all: BTreeSet<Name> = listed.chain(names.iter().cloned()).collect();
    spec::explain(refusal).hint(&format!(
        "If the machine is off and stays off, set {}. A machine that returns would compete for the virtual IP.",
        LostHosts(&all)
    ))
}
