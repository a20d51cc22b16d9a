//! The check of a changed node. The planner has the kubelet observed and a sandbox started, so the check only reads those results.

use std::future::ready;

use planner::name::List;
use planner::node_pool::{Action, Files, Health, Observed, Step};
use planner::trial::{Check, Outcome, Outcomes, Report};

use crate::drivers::node_pool::Pool;
use crate::drivers::trial::Tried;
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey};

impl Tried for Pool<'_> {
    /// One faulty machine must not cause a second drain of all nodes before it.
    const UNDOES_ALL_HOSTS: bool = false;

    fn changes_service(observed: &Observed, step: &Step, key: &FleetKey) -> bool {
        let Some(name) = key.as_current() else { return false };
        let facts = observed.hosts.get(name).and_then(Option::as_ref);
        let serves = facts.is_some_and(|it| it.health == Health::Serving);
        match step.action {
            Action::Start => true,
            // The trial of a node that is down begins with its start. A node that leaves has none.
            Action::Drain | Action::Switch => serves && !observed.former.contains_key(name),
            _ => false,
        }
    }

    fn try_service(
        &self,
        observed: &Observed,
        key: &FleetKey,
    ) -> impl Future<Output = Report> + Send {
        let Some(node) = self.observations.get(key) else { return ready(Report::NoAnswer) };
        // The pool reports a postponed start, and drains no further node after it.
        if key.as_current().is_some_and(|name| observed.is_postponed(Action::Start, name)) {
            return ready(Report::Checked(Outcomes::new()));
        }
        if let Some(pods) = node.facts.broken_daemons() {
            let cause =
                format!("the pods of these DaemonSets are not Ready any more: {}", List(pods));
            return ready(Report::single(Check::Pods, Outcome::Down(cause)));
        }
        let outcome = match (&node.facts.health, node.facts.restart_failure()) {
            // The planner drains no further node after a kubelet that it cannot confirm.
            (Health::Serving, None) | (Health::Unconfirmed, _) => Outcome::Passed,
            (Health::Serving, Some(error)) => {
                Outcome::Down(format!("the test sandbox failed with: {error}"))
            }
            (Health::Starting, _) => Outcome::Starting,
            (Health::Down, _) => Outcome::Error(node.trouble.clone().unwrap_or_default()),
            (Health::Failed(cause), _) => Outcome::Down(cause.clone()),
        };
        ready(Report::single(Check::Pods, outcome))
    }

    fn has_postponed_work(&self, observed: &Observed) -> bool {
        observed.hosts.values().flatten().any(|facts| facts.files == Files::Outdated)
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.config.own.claim)
    }
}
