//! The deletions of `on_destroy = "purge"` that the steps of a plan do not show.

use planner::etcd::Step;
use planner::name::List;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::attributes::hosts::{HostConfig, is_machine_known};
use crate::lifecycle::host_resource::Describes as _;
use crate::provider::host_model::HostModel;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::resources::etcd_cluster::model::EtcdClusterModel;

/// Warns of the hosts that may leave the cluster, and whose purge is not in `steps`. A plan lists no step for a host that does not
/// answer now, and none at all while an address is unknown.
pub(super) fn warn_of_unlisted(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    steps: &[Step],
) -> Option<Diagnostic> {
    if planned.on_destroy.known().is_some_and(|it| it != "purge") {
        return None;
    }
    let machine = |entry: &HostConfig<'_>| entry.host.known().map(HostModel::machine);
    let stays = |was: &HostConfig<'_>| {
        EtcdCluster::hosts(planned)
            .any(|it| is_machine_known(it.host) && machine(&it) == machine(was))
    };
    let is_listed = |key: &str| {
        steps.iter().any(|step| matches!(step, Step::Purge { host } if host.as_str() == key))
    };
    let leaving = EtcdCluster::hosts(prior?).filter(|it| !stays(it));
    let unlisted: Vec<_> = leaving.map(|it| it.key).filter(|key| !is_listed(key)).collect();
    if unlisted.is_empty() {
        return None;
    }
    let detail = format!(
        "With `on_destroy = \"purge\"`, the apply deletes the data of etcd on {}, if that machine leaves the cluster and answers.",
        List(&unlisted)
    );
    let warning = Diagnostic::warning("The data on a leaving etcd host may be deleted", detail);
    Some(
        warning
            .at(Path::root("on_destroy"))
            .hint("To keep that data, set `on_destroy = \"keep\"`."),
    )
}
