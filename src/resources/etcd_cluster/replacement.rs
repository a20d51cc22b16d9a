//! The plan for members whose machines are replaced outside the provider, and the guard that protects the quorum.

use std::collections::BTreeSet;

use planner::etcd::quorum;
use planner::name::List;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use super::degraded::DegradedMember;
use super::model::{EtcdClusterModel, keys, members};
use super::{EtcdCluster, PrivateState, restore};
use crate::shared::host_resource::ResultOf;
use crate::shared::host_resource::instances::{Tolerance, old_machines};

/// Refuses a plan that replaces too many machines, and warns about members whose replacement would go unnoticed.
pub(super) fn check(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> Diagnostics {
    let Some(prior) = prior else { return Diagnostics::new() };
    refuse_quorum_loss(prior, planned, private)
        .into_iter()
        .chain(warn_of_unknown_addresses(prior, planned))
        .collect()
}

fn refuse_quorum_loss(
    prior: &EtcdClusterModel,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    if restore::raises_generation(Some(prior), planned) == Some(true) {
        return None;
    }
    let all = keys(prior);
    let is_empty = |key: &str| {
        !private.listed.has_vote(key) || private.degraded.get(key) == Some(&DegradedMember::Blank)
    };
    let (size, failures) = (all.len(), all.len().saturating_sub(quorum(all.len())));
    let tolerance = Tolerance {
        failures,
        empty: all.into_iter().filter(|it| is_empty(it)).map(str::to_owned).collect(),
        unreachable: private.unreachable.clone(),
        unhealthy: private.unhealthy.iter().chain(private.degraded.keys()).cloned().collect(),
        lost_hosts: planned.lost_hosts.or_default(),
    };
    let excess = tolerance.excess::<EtcdCluster>(prior, planned)?;
    let detail = format!(
        "{excess} The cluster tolerates the failure of {failures} of its {size} members, and Terraform destroys machines before the provider can move their data."
    );
    let advice = if failures == 0 {
        "Grow the cluster to three members first, or set `restore` to restore a snapshot on the new machines."
    } else {
        "Repair unhealthy members first, and replace one machine in each apply. To replace more at once, set `restore`."
    };
    let error = Diagnostic::error("Replacing these machines would lose the etcd quorum", detail);
    Some(error.at(Path::root("members")).hint(advice).hint(Tolerance::HINT))
}

fn warn_of_unknown_addresses(
    prior: &EtcdClusterModel,
    planned: &EtcdClusterModel,
) -> Option<Diagnostic> {
    let existing = keys(prior);
    let unguarded: Vec<_> = members(planned)
        .filter_map(|(key, member)| {
            let host = member.host.known()?;
            let is_unknown = host.address.is_unknown() || member.address.is_unknown();
            let is_anonymous = host.instance_id.is_null() && host.host_key.is_null();
            (is_unknown && is_anonymous && existing.contains(&key.as_str())).then_some(key)
        })
        .collect();
    (!unguarded.is_empty()).then(|| {
        let detail = format!(
            "The address of {} is known only after apply. If a new machine gets the previous address, the provider cannot notice the replacement, and the member stays missing from the cluster.",
            List(&unguarded)
        );
        Diagnostic::warning("The machine of an etcd member may be replaced unnoticed", detail)
            .at(Path::root("members"))
            .hint("Set `host.instance_id` to the ID of each machine, and apply that before you replace any machine.")
    })
}

/// Returns the private state that a refresh would produce once the machines are replaced, for the prediction of the steps.
pub(super) fn expected(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> PrivateState {
    let replaced = old_machines::<EtcdCluster>(prior, planned).into_iter();
    let voters = replaced.filter(|it| private.listed.has_vote(it));
    let mut expected = private.clone();
    expected.degraded.extend(voters.map(|it| (it, DegradedMember::Blank)));
    expected
}

/// Forgets the failures of the members that a completed run has observed, because the next plan may skip the refresh.
pub(super) fn forget_repaired(private: &mut PrivateState, run_result: &ResultOf<EtcdCluster>) {
    if run_result.stopped.is_none() {
        let failed: [&mut BTreeSet<String>; 2] = [&mut private.unreachable, &mut private.unhealthy];
        for keys in failed {
            keys.retain(|it| !run_result.observations.contains_key(it));
        }
    }
}
