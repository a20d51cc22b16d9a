//! The `ha_load_balancer_status` data source: the live status of a load balancer.

use std::collections::BTreeMap;

use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::value::Value;

use crate::attributes::load_balancer_access::{BalancerAccessModel, open};
use crate::drivers::layer::Layer;
use crate::drivers::load_balancer::Report;
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::health::{attributes, deadline};
use crate::reports::{unusable_hosts, zones};

model! {
    /// Current state of a load balancer, as reported by its nodes.
    ///
    /// An unreachable node never fails a plan: it has `reachable = false`, and a warning gives the reason. Reading changes nothing on
    /// the hosts and takes no lock. The values can change between plans, and so can anything that depends on them.
    pub(crate) struct LoadBalancerStatusModel {
        /// The load balancer to query: the `access` attribute of an `ha_load_balancer`.
        load_balancer: Value<BalancerAccessModel> = required().from_resource(),
        /// Number of hosts, chosen arbitrarily, that can fail right now without causing an outage. Also 0 during an outage.
        tolerated_failures: Value<u64> = computed(),
        /// True if all hosts of any one zone can fail now without causing an outage. Null unless every host has a `zone`.
        tolerates_zone_failure: Value<bool> = computed(),
        /// Problems of the services on the hosts, including warnings about disk space and expiry, one sentence each. Empty if everything
        /// is healthy.
        problems: Value<Vec<String>> = computed(),
        /// Name of the node that holds the virtual IP. Null if no holder is known, or if there is no virtual IP.
        virtual_ip_holder: Value<String> = computed(),
        /// Status of each node in `load_balancer.hosts`, by name.
        nodes: Value<BTreeMap<String, BalancerNodeStatusModel>> = computed(),
        /// Status of each backend, by name, as seen by the node that holds the virtual IP or, if there is none, by any serving node.
        backends: Value<BTreeMap<String, BackendStatusModel>> = computed(),
    }
}

model! {
    /// Status of a node.
    pub(crate) struct BalancerNodeStatusModel {
        /// True if the node's host responds.
        reachable: Value<bool> = computed(),
        /// True if the node's proxy responds.
        serving: Value<bool> = computed(),
    }
}

model! {
    /// Status of a backend.
    pub(crate) struct BackendStatusModel {
        /// Status as HAProxy reports it: `UP`, `DOWN`, `DRAIN`, `MAINT`, or `UP 1/2` after a first failed check.
        state: Value<String> = computed(),
        /// Result of the last check as HAProxy reports it, such as `L7OK` or `L4TOUT`; null if there was none.
        last_check: Value<String> = computed(),
    }
}

/// The `ha_load_balancer_status` data source.
pub(crate) struct LoadBalancerStatus;

impl DataSource for LoadBalancerStatus {
    const NAME: &'static str = "ha_load_balancer_status";
    type Provider = Ha;
    type Model = LoadBalancerStatusModel;

    async fn read(
        &self,
        client: &Client,
        mut model: LoadBalancerStatusModel,
        context: &Context,
    ) -> Result<api::Answer<LoadBalancerStatusModel>, Diagnostics> {
        let (name, _, fleet) = match open(&model.load_balancer, client) {
            Ok(opened) => opened,
            Err(Unresolved::Unknown(unknown)) => {
                update_state(&mut model, Report::default());
                let detail = format!("{unknown} is known only after apply.");
                model.tolerated_failures = 0.into();
                model.tolerates_zone_failure = Value::Null;
                model.problems = vec![detail.clone()].into();
                let warning =
                    Diagnostic::warning("The load balancer's nodes cannot be queried yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        let layer = Layer::LoadBalancer(name);
        let checked = client.checks.take_or_check(&layer, &fleet, deadline(context)).await;
        let report = checked.reading.load_balancer.unwrap_or_default();
        (model.tolerated_failures, model.problems) = attributes(&checked.reading.health);
        let hosts = model.load_balancer.or_default().hosts.or_default();
        let zones = zones::zones(hosts.iter().map(|(key, entry)| (key.as_str(), &entry.host)));
        model.tolerates_zone_failure = zones::tolerance(&zones, &checked.reading.health);
        let failures =
            report.nodes.iter().filter_map(|(key, it)| Some((key, it.trouble.as_ref()?)));
        let title = |hosts: &str| format!("The load balancer on {hosts} is unreachable");
        let diags =
            unusable_hosts::warnings(failures, title).filter(|_| !checked.is_reported).collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

fn update_state(model: &mut LoadBalancerStatusModel, report: Report) {
    model.virtual_ip_holder = report.holder.into();
    let nodes = report.nodes.into_iter().map(|(key, it)| {
        let (reachable, serving) = (it.is_reachable.into(), it.serves.into());
        (key.to_string(), BalancerNodeStatusModel { reachable, serving })
    });
    model.nodes = Value::Known(nodes.collect());
    let backends = report.backends.into_iter().map(|(key, backend)| {
        let last_check = Some(backend.last_check).filter(|it| !it.is_empty()).into();
        (key, BackendStatusModel { state: backend.state.into(), last_check })
    });
    model.backends = Value::Known(backends.collect());
}
