//! The prediction of an apply on the hosts as the last refresh found them.

use std::collections::BTreeSet;

use planner::backup::LostHosts;
use planner::load_balancer::{Desired, Node, Observed, Refusal, Step, next, predict};
use planner::name::Name;
use tfplugin::diagnostics::Diagnostic;

use super::model::{LoadBalancerModel, nodes};
use super::{LoadBalancer, PrivateState, spec};
use crate::engine::{StepPlan, steps_of};
use crate::lifecycle::host_resource::forecast::unchanged_hosts;
use crate::lifecycle::host_resource::instances::{leaving_machines, lost_hosts};

/// Predicts the steps. `observed` assumes healthy hosts.
pub(super) fn step_plan(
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
pub(super) fn refuse_removal(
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

/// Explains a refusal. For nodes that are lost, it adds the value that `lost_hosts` needs.
pub(super) fn explain(refusal: &Refusal, planned: &LoadBalancerModel) -> Diagnostic {
    let Refusal::UnreachableLeaving(names) = refusal else { return spec::explain(refusal) };
    let listed = planned.lost_hosts.or_default().into_iter().filter_map(|it| it.parse().ok());
    let all: BTreeSet<Name> = listed.chain(names.iter().cloned()).collect();
    spec::explain(refusal).hint(&format!(
        "If the machine is off and stays off, set {}. A machine that returns would compete for the virtual IP.",
        LostHosts(&all)
    ))
}
