//! `ha_control_plane_status`: how a control plane is at this moment.

use std::collections::BTreeMap;

use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::control_plane_access::{ControlPlaneAccessModel, open};
use super::health::{attributes, deadline};
use super::provider::{Client, Ha, Unresolved};
use super::timestamp::timestamp;
use crate::actions::health::Layer;
use crate::actions::kubernetes::{NodeReport, Report, status};

model! {
    /// Current state of a control plane, as reported by its API servers.
    ///
    /// A node that does not answer has `reachable = false` and a warning with the reason; it never fails a plan. Nothing is changed
    /// on the hosts, and no lock is taken. Values can change from plan to plan, and so can whatever uses them.
    pub(crate) struct ControlPlaneStatusModel {
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource(),
        /// How many hosts can fail now, whichever they are, without an outage. 0 during an outage too.
        tolerated_failures: Value<u64> = computed(),
        /// Everything that is wrong with the services on the hosts, one sentence each, and the warnings about space and expiry. Empty
        /// if all is healthy.
        problems: Value<Vec<String>> = computed(),
        /// Whether every API server is ready, and both leases are held.
        ready: Value<bool> = computed(),
        /// The nodes of `control_plane.hosts`, by name.
        nodes: Value<BTreeMap<String, ControlPlaneNodeStatusModel>> = computed(),
        /// Active controller manager: name of its host, `_` and an id; null if there is none.
        controller_manager_leader: Value<String> = computed(),
        /// Active scheduler, in the same form.
        scheduler_leader: Value<String> = computed(),
        /// While two CAs are trusted: nodes and pods that have run since before the new one, such as `pod default/web-0`. Clients outside
        /// the cluster cannot be seen. Otherwise null.
        previous_ca_users: Value<Vec<String>> = computed(),
    }
}

model! {
    /// How a node is. What is not known is null.
    pub(crate) struct ControlPlaneNodeStatusModel {
        /// Whether its host answers.
        reachable: Value<bool> = computed(),
        /// Whether its API server reports that it is ready.
        ready: Value<bool> = computed(),
        /// Version of its API server.
        version: Value<String> = computed(),
        /// When the first of its certificates expires, like `2027-02-03T04:05:06Z`.
        certificate_expires: Value<String> = computed(),
    }
}

/// The data source.
pub(super) struct ControlPlaneStatus;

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
        let report = match open(&model.control_plane, &Path::root("control_plane"), client) {
            Ok((access, fleet)) => {
                let layer = Layer::ControlPlane(access.clone());
                let (report, health) =
                    tokio::join!(status(&fleet, &access, by), layer.check(&fleet, by));
                (model.tolerated_failures, model.problems) = attributes(&health);
                report
            }
            Err(Unresolved::Unknown(unknown)) => {
                let report = unobserved(&model.control_plane);
                update_state(&mut model, report);
                let detail = format!("{unknown} is known only after apply.");
                (model.tolerated_failures, model.problems) =
                    (0.into(), vec![detail.clone()].into());
                let warning = Diagnostic::warning("The nodes cannot be asked yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        let unreachable = report.nodes.iter().filter_map(|(key, it)| {
            let summary = format!("{key} does not answer, or not completely");
            Some(Diagnostic::warning(summary, format!("{}.", it.trouble.as_ref()?)))
        });
        let diags = unreachable.collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

/// Of which nothing is known but its nodes.
fn unobserved(control_plane: &Value<ControlPlaneAccessModel>) -> Report {
    let hosts = control_plane.known().and_then(|it| it.hosts.known());
    let keys = hosts.into_iter().flat_map(BTreeMap::keys);
    let nodes = keys.map(|key| (key.clone(), NodeReport::default())).collect();
    Report { nodes, ..Report::default() }
}

fn update_state(model: &mut ControlPlaneStatusModel, report: Report) {
    let Report { is_ready, nodes, controller_manager, scheduler, previous_ca_users } = report;
    model.previous_ca_users = previous_ca_users.into();
    model.ready = Value::Known(is_ready);
    model.controller_manager_leader = controller_manager.into();
    model.scheduler_leader = scheduler.into();
    let nodes = nodes.into_iter().map(|(key, it)| (key, node(it)));
    model.nodes = Value::Known(nodes.collect());
}

fn node(it: NodeReport) -> ControlPlaneNodeStatusModel {
    let NodeReport { is_reachable, is_ready, version, expires, .. } = it;
    ControlPlaneNodeStatusModel {
        reachable: Value::Known(is_reachable),
        ready: Value::Known(is_ready.unwrap_or_default()),
        version: version.into(),
        certificate_expires: expires.map(timestamp).into(),
    }
}
