//! Warnings about the snapshot to restore. They never change a planned value, so they may depend on the hosts and on the clock.

use std::time::Duration;

use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;
use tokio::time::timeout;

use super::guard::check_source;
use super::raises_generation;
use crate::actions::former_key;
use crate::provider::Client;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::shared::fleet::{combined_warning, fleet};
use crate::shared::host_resource::{HostResource as _, OnHosts};

/// The time for which a plan waits for the hosts and the object store.
pub(in crate::resources::etcd_cluster) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Makes one warning of the paragraphs under each title.
pub(in crate::resources::etcd_cluster) fn warnings(
    notices: Vec<(&'static str, Vec<String>)>,
) -> Diagnostics {
    let all = notices.into_iter().filter_map(|(title, lines)| combined_warning(title, lines));
    all.map(|it| it.at(Path::root("restore"))).collect()
}

/// Looks up the snapshot, if the plan raises the generation and all values are known. A failed lookup is only a warning, unless
/// the plan destroys the machines that have the current data.
pub(in crate::resources::etcd_cluster) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<EtcdCluster>>,
) -> Diagnostics {
    let prior = change.prior.as_ref().map(|it| &it.state);
    if raises_generation(prior, &change.planned) != Some(true) {
        return Diagnostics::new();
    }
    if let Some(error) = Box::pin(check_source(client, change)).await {
        return error.into();
    }
    let id = prior.map(|it| it.id.or_default()).unwrap_or_default();
    let wanted = EtcdCluster::with_secrets(&change.planned, &change.config);
    let Ok(mut inputs) = EtcdCluster::resolve(client, &wanted, prior, &change.private, &id) else {
        return Diagnostics::new();
    };
    // Once a host has switched to the restored data, the apply continues with that snapshot.
    let request = inputs.extra.filter(|it| change.private.restored < it.wanted.generation);
    let Some(request) = request else { return Diagnostics::new() };
    for lost in &inputs.run_config.desired.lost_hosts {
        inputs.targets.remove(&former_key(lost));
    }
    let own = &inputs.run_config.own;
    let fleet = fleet(client, inputs.targets, own);
    let notices = timeout(LOOKUP_TIMEOUT, request.preview(&fleet, &own.claim)).await.map(|it| {
        if it.is_found {
            client.restores.announce(&own.claim.name, it.upgrade);
        }
        it.notices
    });
    warnings(notices.unwrap_or_else(|_| {
        let line = format!(
            "The hosts did not find {} within {} s. The apply looks again",
            request.wanted.source,
            LOOKUP_TIMEOUT.as_secs()
        );
        vec![("The plan cannot name the snapshot to restore", vec![line])]
    }))
}
