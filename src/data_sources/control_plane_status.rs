//! The `ha_control_plane_status` data source.

use std::collections::BTreeMap;

use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::timeout_at;

use crate::attributes::control_plane_access::{ControlPlaneAccessModel, open};
use crate::attributes::timestamp::timestamp;
use crate::drivers::control_plane::{NodeReport, Report, previous_ca_users};
use crate::drivers::layer::Layer;
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::health::{attributes, deadline};
use crate::reports::{unusable_hosts, zones};

model! {
    /// Current state of a control plane, as reported by its API servers.
    ///
    /// A node that does not answer has `reachable = false` and causes a warning with the reason; it never fails a plan. Reading the data
    /// source changes nothing on the hosts and takes no lock. Its values, and anything that depends on them, can change from plan to
    /// plan.
    pub(crate) struct ControlPlaneStatusModel {
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource(),
        /// Number of arbitrary hosts that can fail now without causing an outage. It is also 0 during an outage.
        tolerated_failures: Value<u64> = computed(),
        /// True if all hosts of any one zone can fail now without causing an outage. Null unless every host has a `zone`.
        tolerates_zone_failure: Value<bool> = computed(),
        /// Problems of the services on the hosts, one sentence each, including warnings about disk space and expiry. Empty if everything
        /// is healthy.
        problems: Value<Vec<String>> = computed(),
        /// True if every API server is ready and accepts writes, and the controller managers and schedulers each have a leader.
        ready: Value<bool> = computed(),
        /// The nodes of `control_plane.hosts`, by name.
        nodes: Value<BTreeMap<String, ControlPlaneNodeStatusModel>> = computed(),
        /// Leader of the controller managers, as `<hostname>_<id>`. Null if there is no leader.
        controller_manager_leader: Value<String> = computed(),
        /// Leader of the schedulers, as `<hostname>_<id>`. Null if there is no leader.
        scheduler_leader: Value<String> = computed(),
        /// ConfigMaps that lack the new CA, such as `configmap kube-system/kube-proxy`, and the nodes and pods that have started without
        /// it, such as `pod default/web-0`. Clients outside the cluster cannot be detected. Null unless two CAs are trusted.
        previous_ca_users: Value<Vec<String>> = computed(),
    }
}

model! {
    /// Status of a node. Values that cannot be determined are null.
    pub(crate) struct ControlPlaneNodeStatusModel {
        /// True if the node's host answers.
        reachable: Value<bool> = computed(),
        /// True if the node's API server is ready and accepts writes. Null if the host does not answer.
        ready: Value<bool> = computed(),
        /// Version of the node's API server.
        version: Value<String> = computed(),
        /// Earliest expiry of the node's certificates, such as `2027-02-03T04:05:06Z`.
        certificate_expires: Value<String> = computed(),
    }
}

/// The `ha_control_plane_status` data source.
pub(crate) struct ControlPlaneStatus;

impl DataSource for ControlPlaneStatus {
    const NAME: &'static str = "ha_control_plane_status";
    type Provider = Ha;
    type Model = ControlPlaneStatusModel;

    async fn read(
        &self,
        client: &Client,
        mut model: ControlPlaneStatusModel,
        context: &Context,
    ) -> Result<api::Answer<ControlPlaneStatusModel>, Diagnostics> {
        let by = deadline(context);
        let (report, is_reported) =
            match open(&model.control_plane, &Path::root("control_plane"), client) {
                Ok((access, fleet)) => {
                    let layer = Layer::ControlPlane(access.clone());
                    let (ca_users, checked) = tokio::join!(
                        timeout_at(by, previous_ca_users(&fleet, &access)),
                        client.checks.take_or_check(&layer, &fleet, by)
                    );
                    (model.tolerated_failures, model.problems) =
                        attributes(&checked.reading.health);
                    let hosts = model.control_plane.or_default().hosts.or_default();
                    let zones =
                        zones::zones(hosts.iter().map(|(key, entry)| (key.as_str(), &entry.host)));
                    model.tolerates_zone_failure =
                        zones::tolerance(&zones, &checked.reading.health);
                    model.previous_ca_users = ca_users.ok().flatten().into();
                    (checked.reading.control_plane.unwrap_or_default(), checked.is_reported)
                }
                Err(Unresolved::Unknown(unknown)) => {
                    let report = unobserved(&model.control_plane);
                    update_state(&mut model, report);
                    let detail = format!("{unknown} is known only after apply.");
                    model.tolerated_failures = 0.into();
                    model.previous_ca_users = Value::Null;
                    model.tolerates_zone_failure = Value::Null;
                    model.problems = vec![detail.clone()].into();
                    let warning = Diagnostic::warning(
                        "The control plane status is not available yet",
                        detail,
                    );
                    return Ok(api::Answer { value: model, diags: warning.into() });
                }
                Err(Unresolved::Invalid(error)) => return Err(error.into()),
            };
        let failures =
            report.nodes.iter().filter_map(|(key, it)| Some((key, it.trouble.as_ref()?)));
        let title =
            |hosts: &str| format!("The control plane on {hosts} is unreachable or not ready");
        let diags = unusable_hosts::warnings(failures, title).filter(|_| !is_reported).collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

/// Returns a report that lists the nodes without any status.
fn unobserved(control_plane: &Value<ControlPlaneAccessModel>) -> Report {
    let hosts = control_plane.known().and_then(|it| it.hosts.known());
    let keys = hosts.into_iter().flat_map(BTreeMap::keys);
    let nodes = keys.map(|key| (key.into(), NodeReport::default())).collect();
    Report { nodes, ..Report::default() }
}

fn update_state(model: &mut ControlPlaneStatusModel, report: Report) {
    model.ready = Value::Known(report.is_ready());
    let Report { nodes, controller_manager, scheduler } = report;
    model.controller_manager_leader = controller_manager.into();
    model.scheduler_leader = scheduler.into();
    let nodes = nodes.into_iter().map(|(key, it)| (key.to_string(), node(it)));
    model.nodes = Value::Known(nodes.collect());
}

fn node(it: NodeReport) -> ControlPlaneNodeStatusModel {
    let NodeReport { is_reachable, is_ready, version, expires, .. } = it;
    ControlPlaneNodeStatusModel {
        reachable: Value::Known(is_reachable),
        ready: is_reachable.then_some(is_ready).into(),
        version: version.into(),
        certificate_expires: expires.map(timestamp).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_readiness_of_unreachable_node_null() {
        let ready = |is_reachable, is_ready| {
            node(NodeReport { is_reachable, is_ready, ..NodeReport::default() }).ready
        };
        assert_eq!(
            [ready(false, false), ready(true, false), ready(true, true)],
            [Value::Null, false.into(), true.into()]
        );
    }
}
