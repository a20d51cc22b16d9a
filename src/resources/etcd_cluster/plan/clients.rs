//! Warnings about an apply that will stop because of a control plane. A refresh of etcd does not contact the control planes' nodes, so a
//! plan does, if it restores the data or ends a CA rotation.

use planner::etcd::restore::Refusal;
use planner::pki::transition::CaStatus;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::timeout;

use crate::drivers::etcd::{Consumer, check_clients, observe_all, unreachable_clients};
use crate::engine::Failures;
use crate::lifecycle::fleet::{RunInputs, fleet};
use crate::lifecycle::host_resource::forecast::expected_failure;
use crate::lifecycle::host_resource::{Converges as _, OnHosts};
use crate::provider::Client;
use crate::reports::explain::refused;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::resources::etcd_cluster::restore::{self, LOOKUP_TIMEOUT};

/// Returns the warning, or `None` if there is no obstacle or the hosts do not answer in time.
pub(crate) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<EtcdCluster>>,
) -> Option<Diagnostic> {
    let (prior, planned, private) =
        (&change.prior.as_ref()?.state, &change.planned, &change.private);
    let id = prior.id.or_default();
    let request = restore::request(Some(prior), planned, Some(&id), client).ok()?;
    let request =
        request.filter(|it| !it.wanted.clients_stopped && private.restored < it.wanted.generation);
    let ends_rotation = planned.trust_previous_ca == Value::Known(false)
        && private.cas.values().any(CaStatus::has_valid_previous);
    if !private.has_consumers || request.is_none() && !ends_rotation {
        return None;
    }
    let RunInputs { mut run_config, layouts, mut targets, .. } =
        EtcdCluster::resolve(client, prior, None, private, &id).ok()?;
    run_config.clients_trust_new_ca = planned.clients_trust_new_ca.or_default();
    targets.retain(|key, _| !private.common.unreachable.contains(key.as_str()));
    let (hosts, failures) = (fleet(client, targets, &run_config.own), Failures::default());
    let connect = |it: &Consumer| restore::consumer_fleet(it, client, &failures);
    let error = async {
        let (observations, _) = observe_all(&hosts, &layouts, &run_config).await;
        if let Some(request) = &request {
            let mut names = unreachable_clients(&observations, &connect, &request.destroyed).await;
            names.retain(|name| !planned.lost_control_planes.or_default().contains(name));
            if !names.is_empty() {
                return Some(restore::explain(&Refusal::Clients(names)));
            }
        }
        if !ends_rotation {
            return None;
        }
        let error = check_clients(&observations, &run_config, &connect).await.err()?;
        Some(refused(error.title(), Some(Path::root("trust_previous_ca")), &error))
    };
    expected_failure::<EtcdCluster>(
        prior,
        planned,
        timeout(LOOKUP_TIMEOUT, Box::pin(error)).await.ok()?,
    )
}
