//! What remains of a cluster after a run that was stopped, and after a destroy.

use planner::etcd::{Host, Observed, Warning};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use super::model::{EtcdClusterModel, name};
use super::{EtcdCluster, spec};
use crate::resources::host_resource::{join, left_behind};

/// Members that joined are in the state, and those that were to leave until they have.
pub(super) fn joined(
    state: &mut EtcdClusterModel,
    planned: &EtcdClusterModel,
    observed: Option<&Observed>,
) {
    if let Some(Observed { cluster: Some(cluster), former, .. }) = observed {
        let is_voter =
            |key: &String| cluster.members.iter().any(|it| it.name == *key && !it.is_learner);
        let remains = |key: &String| {
            let host = name(key).and_then(|it| former.get(&it));
            is_voter(key)
                || host.is_some_and(|it| match &it.host {
                    Host::Unreachable { .. } => true,
                    Host::Seen(facts) => facts.is_ours(),
                })
        };
        join(&mut state.members, &planned.members, is_voter, remains);
    }
}

pub(super) fn left(state: &EtcdClusterModel, observed: Option<&Observed>) -> Diagnostics {
    let hosts = observed.into_iter().flat_map(|it| &it.hosts);
    let lost = hosts.filter(|it| it.1.seen().is_none());
    let mut reported: Diagnostics =
        left_behind::<EtcdCluster>(lost.map(|it| Warning::LeftBehind(it.0.clone()))).collect();
    if state.on_destroy.known().is_none_or(|it| it != "purge")
        && let Some(Ok(desired)) = spec::desired(state)
    {
        let detail = format!(
            "On each host it is next to {}, or in it where a disk is mounted there, with `.aside-` and the id of its member.",
            desired.data_dir
        );
        reported.push(Diagnostic::warning("The data of the etcd cluster was kept", detail));
    }
    reported
}
