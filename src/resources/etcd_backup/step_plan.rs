//! Prediction of a backup's steps from the configuration and the state, without contacting any host.

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::NOT_MOUNTED;
use planner::backup::{Agent, Drills, Facts, Observed, Refusal, Step, next, predict};
use planner::host::{MachineId, Owner};
use planner::name::Name;

use super::drift::{failed_drill, outdated_agent};
use super::model::{EtcdBackupModel, hosts, needs_drill, needs_snapshot};
use crate::engine::{ApprovedChanges, steps_of};
use crate::shared::host_resource::{PlannedSteps, with_recorded};
use crate::shared::recorded_config::applied;

/// Predicts the steps, assuming that every host answers and every etcd member is running.
pub(super) fn step_plan(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
) -> PlannedSteps<Step, Refusal> {
    let found = steps_of(observed(prior, planned), next, predict);
    let approved = ApprovedChanges::by(&found.steps);
    PlannedSteps { approved, steps: found.steps, refusal: found.end.refusal(), observed: () }
}

fn observed(prior: Option<&EtcdBackupModel>, planned: &EtcdBackupModel) -> Observed {
    let all = |model: &EtcdBackupModel| -> Vec<(Name, MachineId)> {
        let all = hosts(model);
        all.filter_map(|(key, it)| Some((key.parse().ok()?, it.host.known()?.machine()))).collect()
    };
    let is_same =
        prior.is_some_and(|it| applied(&with_recorded(planned, it.clone())) == applied(planned));
    let drift = prior.and_then(|it| it.drift.known()).map(Vec::as_slice).unwrap_or_default();
    let outdated: BTreeSet<_> = drift.iter().filter_map(|it| outdated_agent(it)).collect();
    // Ignore drift about an unmounted disk, because no step repairs it. Outdated agents and failed drills have their own steps.
    let is_edited = drift
        .iter()
        .any(|it| outdated_agent(it).or(failed_drill(it)).is_none() && !it.contains(NOT_MOUNTED));
    let old = prior.map(&all).unwrap_or_default();
    let facts = |machine: MachineId| {
        let is_old = old.iter().any(|it| it.1 == machine);
        let owner = if is_old { Owner::Ours { is_current: is_same } } else { Owner::Unowned };
        // Any difference counts as a difference on all hosts. Rewriting an unchanged file is harmless.
        let is_written = is_old && is_same && !is_edited;
        let is_outdated = old.iter().any(|it| it.1 == machine && outdated.contains(it.0.as_str()));
        let agent = if is_outdated { Agent::Outdated } else { Agent::Current };
        let (foreign, runs, has_member, missing_disk) = (None, is_written, true, None);
        Facts { machine, owner, foreign, is_written, agent, runs, has_member, missing_disk }
    };
    let wanted = all(planned);
    let stays: BTreeSet<_> = wanted.iter().map(|it| it.1.clone()).collect();
    let hosts: BTreeMap<_, _> =
        wanted.into_iter().map(|(key, machine)| (key, Some(facts(machine)))).collect();
    let former = old.iter().filter(|it| !stays.contains(&it.1));
    let former = former.map(|(key, machine)| (key.clone(), Some(facts(machine.clone()))));
    let failed = drift.iter().filter(|_| !planned.restore_drill.is_null());
    let failed = failed.filter_map(|it| failed_drill(it)?.parse().ok()).collect();
    Observed {
        former: former.collect(),
        hosts,
        is_known: prior.is_some(),
        needs_snapshot: needs_snapshot(prior, planned),
        drills: Drills { is_requested: needs_drill(prior, planned), failed },
    }
}
