//! Validation and plan of `ha_load_balancer`, which contact no host.

pub(super) mod forecast;
pub(super) mod steps;

use planner::Kind;
use planner::load_balancer::Step;
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use super::model::{LoadBalancerModel, complete, nodes};
use super::{LoadBalancer, spec};
use crate::attributes::hosts::check_connections;
use crate::engine::plan_lines;
use crate::lifecycle::host_resource::forecast::expected_failure;
use crate::lifecycle::host_resource::forecast::spare_lost_hosts;
use crate::lifecycle::host_resource::{
    Describes as _, OnHosts, Plans, approve_for_all_hosts, check_create_timeout, is_edited,
};
use crate::provider::Client;

const FIRST_RESERVED_PRIORITY: i64 = 253;

impl Plans for LoadBalancer {
    fn check(config: &LoadBalancerModel) -> Diagnostics {
        spec::desired(config).and_then(Result::err).unwrap_or_default()
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let planned = &mut change.planned;
        complete(planned);
        let mut found = check_connections(&Path::root("nodes"), Self::hosts(planned), client);
        let prior = change.prior.as_ref().map(|it| &it.state);
        found.extend(check_create_timeout::<Self>(prior, &planned.timeouts));
        found.extend(prior.and_then(|it| forecast::refuse_removal(it, planned, &change.private)));
        if is_edited(prior, planned) {
            found.extend(reserved_priorities(planned));
        }
        let step_plan = match spec::desired(planned) {
            None => {
                change.private.common.approved =
                    approve_for_all_hosts::<Self>(&[Kind::Remove], prior);
                steps::with_unknown_ca(prior, planned, &change.private)
            }
            Some(Err(errors)) => {
                found.extend(errors);
                None
            }
            Some(Ok(desired)) => {
                found.extend(prior.and_then(|it| {
                    forecast::refuse_outage(it, &desired, &change.config.allow_outage_of)
                }));
                let step_plan = steps::step_plan(prior, planned, &desired, &change.private);
                found.extend(step_plan.refusal.iter().map(spec::explain));
                change.private.common.approved = step_plan.approved.clone();
                Some(step_plan)
            }
        };
        let Some(step_plan) = step_plan else { return found };
        if let Some(prior) = prior.filter(|_| !found.has_errors()) {
            let error = step_plan.expected.map(|it| forecast::explain(&it, planned));
            found.extend(expected_failure::<Self>(prior, planned, error));
        }
        change.steps = plan_lines(&step_plan.steps);
        let is_cleanup = |step: &Step| {
            matches!(step, Step::StopFormerKeepalived { .. } | Step::Decommission { .. })
        };
        spare_lost_hosts::<Self, _>(change, &step_plan.steps, is_cleanup);
        found
    }
}

/// Warns of each priority that the monitors use for the holder that has the clients.
fn reserved_priorities(planned: &LoadBalancerModel) -> impl Iterator<Item = Diagnostic> {
    nodes(planned).filter_map(|(key, node)| {
        let priority = node.priority.known().filter(|it| FIRST_RESERVED_PRIORITY <= **it)?;
        let detail = format!(
            "The priority of {key} is {priority}. The monitors give 253 and 254 to the node that serves the clients, so that it keeps the virtual IP when two nodes hold it. With this priority, {key} could take the address from that node, and cut off its clients."
        );
        let warning = Diagnostic::warning("The VRRP priorities 253 and 254 are reserved", detail);
        let at = Path::root("nodes").key(key).attribute("priority");
        Some(warning.at(at).hint("Use a priority of at most 252. In the module, set it in `virtual_ip_priorities`."))
    })
}
