//! Prediction of a backup's steps from the configuration and the state, without contacting any host.

use std::collections::{BTreeMap, BTreeSet};

use planner::backup::{Agent, Drills, Facts, Observed, Refusal, Step, next, predict};
use planner::health::{About, Findings};
use planner::host::{MachineId, Owner};
use planner::name::Name;
use tfplugin::value::Value;

use crate::engine::{ApprovedChanges, steps_of};
use crate::lifecycle::host_resource::forecast::unchanged_hosts;
use crate::lifecycle::host_resource::{PlannedSteps, with_recorded};
use crate::lifecycle::recorded_config::applied;
use crate::resources::etcd_backup::model::{
    EtcdBackupModel, directory, hosts, needs_drill, needs_snapshot,
};
use crate::resources::etcd_backup::{EtcdBackup, PrivateState, spec};

/// Predicts the steps, assuming that every host answers, every etcd member is running, and the directory is not a share.
pub(crate) fn step_plan(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
    findings: &Findings,
) -> PlannedSteps<Step, Refusal> {
    let found = steps_of(observed(prior, planned, findings), next, predict);
    let approved = ApprovedChanges::by(&found.steps);
    PlannedSteps { approved, steps: found.steps, refusal: found.end.refusal(), observed: () }
}

/// Returns the refusal that an apply would meet on the hosts as the last refresh found them.
pub(crate) fn expected_refusal(
    prior: &EtcdBackupModel,
    planned: &EtcdBackupModel,
    private: &PrivateState,
) -> Option<Refusal> {
    let mut observed = observed(Some(prior), planned, &private.common.findings);
    let unreachable = unchanged_hosts::<EtcdBackup>(prior, planned, &private.common.unreachable);
    for (key, host) in &mut observed.hosts {
        host.take_if(|_| unreachable.contains(key.as_str()));
        if let Some(facts) =
            host.as_mut().filter(|it| it.owner.is_us() && directory(prior) == directory(planned))
        {
            facts.directory_fault = private.directory_faults.get(key.as_str()).cloned();
        }
    }
    steps_of(observed, next, predict).end.refusal()
}

fn observed(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
    findings: &Findings,
) -> Observed {
    let all = |model: &EtcdBackupModel| -> Vec<(Name, MachineId)> {
        let all = hosts(model);
        all.filter_map(|(key, it)| Some((key.parse().ok()?, it.host.known()?.machine()))).collect()
    };
    let is_same =
        prior.is_some_and(|it| applied(&with_recorded(planned, it.clone())) == applied(planned));
    let outdated: BTreeSet<_> = findings.hosts(About::Agent).collect();
    // No step repairs an unmounted disk. Outdated agents and failed drills have their own steps.
    let is_edited =
        findings.0.iter().any(|it| !matches!(it.about, About::Disk | About::Agent | About::Drill));
    let old = prior.map(&all).unwrap_or_default();
    let facts = |machine: MachineId| {
        let is_old = old.iter().any(|it| it.1 == machine);
        let owner = if is_old { Owner::Ours { is_current: is_same } } else { Owner::Unowned };
        // Any difference counts as a difference on all hosts. Rewriting an unchanged file is harmless.
        let is_written = is_old && is_same && !is_edited;
        let is_outdated = old.iter().any(|it| it.1 == machine && outdated.contains(it.0.as_str()));
        let agent = if is_outdated { Agent::Outdated } else { Agent::Current };
        Facts {
            machine,
            owner,
            foreign: None,
            is_written,
            agent,
            runs: is_written,
            has_member: true,
            keeps_own_snapshots: planned.store.is_null()
                && planned.every_member != Value::Known(false),
            directory_fault: None,
        }
    };
    let wanted = all(planned);
    let stays: BTreeSet<_> = wanted.iter().map(|it| it.1.clone()).collect();
    let hosts: BTreeMap<_, _> =
        wanted.into_iter().map(|(key, machine)| (key, Some(facts(machine)))).collect();
    let former = old.iter().filter(|it| !stays.contains(&it.1));
    let former = former.map(|(key, machine)| (key.clone(), Some(facts(machine.clone()))));
    let failed = findings.hosts(About::Drill).filter(|_| !planned.restore_drill.is_null());
    let failed = failed.filter_map(|it| it.parse().ok()).collect();
    Observed {
        former: former.collect(),
        hosts,
        is_known: prior.is_some(),
        needs_snapshot: needs_snapshot(prior, planned, findings),
        on_destroy: spec::leave(planned).on_destroy,
        drills: Drills { is_requested: needs_drill(prior, planned), failed },
    }
}
