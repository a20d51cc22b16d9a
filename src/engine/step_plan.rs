//! Prediction of a run's steps for the Terraform plan, without contacting any host.

use planner::{Next, Step};

/// The steps that a run would perform if none of them failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepPlan<S, R> {
    /// The steps, in order.
    pub steps: Vec<S>,
    /// The reason why no further steps follow.
    pub end: End<R>,
}

/// The outcome of a predicted run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End<R> {
    /// The desired state is reached.
    Done,
    /// The planner waits for a condition that cannot be predicted.
    Waits(String),
    /// The planner refuses to continue.
    Refused(R),
    /// A step repeats without end: the planner and the simulation disagree about its effect.
    Endless,
    /// The prediction has reached its maximum length, as in the upgrade of a large node pool.
    TooLong,
}

impl<R> End<R> {
    /// Returns the planner's refusal, if the prediction ended with one.
    pub fn refusal(self) -> Option<R> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::Done | Self::Waits(_) | Self::Endless | Self::TooLong => None,
        }
    }
}

/// Maximum number of predicted steps. Seven members need about ten steps each, so only a node pool reaches it.
const MAX_STEPS: usize = 256;

/// Predicts the steps of a run: repeatedly asks the planner `next` for a step, and simulates the step's effect with `apply`.
pub fn steps_of<O, S: Step, R>(
    mut observed: O,
    next: impl Fn(&O) -> Next<S, R>,
    apply: impl Fn(&mut O, &S),
) -> StepPlan<S, R> {
    let mut steps: Vec<S> = Vec::new();
    let end = loop {
        match next(&observed) {
            Next::Done => break End::Done,
            Next::Wait(reason) => break End::Waits(reason),
            Next::Refuse(refusal) => break End::Refused(refusal),
            Next::Act(step) if steps.last() == Some(&step) => break End::Endless,
            Next::Act(_) if steps.len() == MAX_STEPS => break End::TooLong,
            Next::Act(step) => {
                apply(&mut observed, &step);
                steps.push(step);
            }
        }
    };
    StepPlan { steps, end }
}

/// Returns the lines that a plan shows for these steps. Bookkeeping steps are left out.
pub fn plan_lines<S: Step>(steps: &[S]) -> Vec<String> {
    steps.iter().filter(|it| !it.is_bookkeeping()).map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::{End, MAX_STEPS, StepPlan, steps_of};
    use crate::engine::fake::{Fleet, Foreign, Step, next};

    fn step_plan(fleet: &str) -> StepPlan<Step, Foreign> {
        let fleet = Fleet::parse(fleet);
        steps_of(
            fleet.hosts.clone(),
            |hosts| next(hosts, &fleet.wanted),
            |hosts, step| {
                fleet.effect_of(step, hosts);
                // Assume that a started host becomes ready.
                for host in hosts.values_mut() {
                    host.observations_to_go = 0;
                }
            },
        )
    }

    fn check(fleet: &str, steps: &[&str], end: &End<Foreign>) {
        let found = step_plan(fleet);
        let texts: Vec<_> = found.steps.iter().map(ToString::to_string).collect();
        assert_eq!(texts, steps, "{fleet}");
        assert_eq!(found.end, *end, "{fleet}");
    }

    #[test]
    fn lists_steps_of_run() {
        check(
            "a: b:prepared",
            &["prepare a", "join a", "start a", "join b", "start b"],
            &End::Done,
        );
        check("a:up -b:up", &["remove b"], &End::Done);
        check("a:up", &[], &End::Done);
    }

    #[test]
    fn explains_early_end() {
        check("a: b:foreign", &[], &End::Refused(Foreign("b".to_owned())));
        check("a:starting", &[], &End::Waits("a to become ready".to_owned()));
    }

    #[test]
    fn detects_steps_that_undo_each_other() {
        let outcome = |fleet| {
            let found = step_plan(fleet);
            (found.steps.len(), found.end)
        };
        assert_eq!(outcome("a:joined b:joined rivals"), (MAX_STEPS, End::TooLong));
        assert_eq!(outcome("a:joined useless:start"), (1, End::Endless));
    }
}
