//! The check of a changed node. The planner has the kubelet observed and a sandbox started, so the check only reads those results.

use planner::node_pool::{Action, Health, Observed, Step};
use planner::trial::{Check, Outcome, Outcomes};

use crate::drivers::node_pool::Pool;
use crate::drivers::trial::Tried;
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey};

impl Tried for Pool<'_> {
    /// One faulty machine must not cause a second drain of all nodes before it.
    const UNDOES_ALL_HOSTS: bool = false;

    fn changes_service(step: &Step) -> bool {
        matches!(step.action, Action::Drain | Action::Start | Action::Switch)
    }

    fn try_service(&self, _: &Observed, key: &FleetKey) -> impl Future<Output = Outcomes> + Send {
        let outcome = self.observations.get(key).filter(|_| !key.is_former()).map(|node| {
            match (&node.facts.health, node.facts.restart_failure()) {
                // The planner drains no further node after a kubelet that it cannot confirm.
                (Health::Serving, None) | (Health::Unconfirmed, _) => Outcome::Passed,
                (Health::Serving, Some(error)) => {
                    Outcome::Down(format!("the test sandbox failed with: {error}"))
                }
                (Health::Starting, _) => Outcome::Starting,
                (Health::Down, _) => Outcome::Error(node.trouble.clone().unwrap_or_default()),
                (Health::Failed(cause), _) => Outcome::Down(cause.clone()),
            }
        });
        std::future::ready(outcome.map(|it| (Check::Pods, it)).into_iter().collect())
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.config.own.claim)
    }
}
