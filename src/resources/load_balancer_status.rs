//! `ha_load_balancer_status`: how a load balancer is at this moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use planner::name::ClusterName;
use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::health::{attributes, deadline};
use super::host::{known, target};
use super::load_balancer::BalancerAccessModel;
use super::provider::{Client, Ha, Unresolved};
use crate::actions::balancer::{KIND, Report, status};
use crate::actions::health::Layer;
use crate::engine::Fleet;

model! {
    /// Current state of a load balancer, as reported by its nodes.
    ///
    /// A node that does not answer has `reachable = false` and a warning with the reason; it never fails a plan. Nothing is changed
    /// on the hosts, and no lock is taken. Values can change from plan to plan, and so can whatever uses them.
    pub(crate) struct LoadBalancerStatusModel {
        /// The load balancer: `access` of an `ha_load_balancer`.
        load_balancer: Value<BalancerAccessModel> = required().from_resource(),
        /// How many hosts can fail now, whichever they are, without an outage. 0 during an outage too.
        tolerated_failures: Value<u64> = computed(),
        /// Everything that is wrong with the services on the hosts, one sentence each, and the warnings about space and expiry. Empty
        /// if all is healthy.
        problems: Value<Vec<String>> = computed(),
        /// Name of the node that holds the virtual IP; null if none is known, or there is no virtual IP.
        virtual_ip_holder: Value<String> = computed(),
        /// The nodes of `load_balancer.hosts`, by name.
        nodes: Value<BTreeMap<String, BalancerNodeStatusModel>> = computed(),
        /// Backends by name, as the node that holds the virtual IP sees them; without one, any node that serves.
        backends: Value<BTreeMap<String, BackendStatusModel>> = computed(),
    }
}

model! {
    /// How a node is.
    pub(crate) struct BalancerNodeStatusModel {
        /// Whether its host answers.
        reachable: Value<bool> = computed(),
        /// Whether its proxy answers.
        serving: Value<bool> = computed(),
    }
}

model! {
    /// How a backend is.
    pub(crate) struct BackendStatusModel {
        /// Status as HAProxy reports it: `UP`, `DOWN`, `DRAIN`, `MAINT`, or `UP 1/2` after a first failed check.
        state: Value<String> = computed(),
        /// Result of the last check as HAProxy reports it, such as `L7OK` or `L4TOUT`; null if there was none.
        last_check: Value<String> = computed(),
    }
}

/// The data source.
pub(super) struct LoadBalancerStatus;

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
        let (name, id, fleet) = match open(&model.load_balancer, client) {
            Ok(opened) => opened,
            Err(Unresolved::Unknown(unknown)) => {
                update_state(&mut model, Report::default());
                let detail = format!("{unknown} is known only after apply.");
                (model.tolerated_failures, model.problems) =
                    (0.into(), vec![detail.clone()].into());
                let warning = Diagnostic::warning("The nodes cannot be asked yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        // An observation that takes its whole time is an error, and this one never fails.
        let limit = context.remaining() * 9 / 10;
        let layer = Layer::LoadBalancer(name.clone());
        let (report, health) =
            tokio::join!(status(&fleet, &name, &id, limit), layer.check(&fleet, deadline(context)));
        (model.tolerated_failures, model.problems) = attributes(&health);
        let unreachable = report.nodes.iter().filter_map(|(key, it)| {
            let summary = format!("{key} does not answer");
            Some(Diagnostic::warning(summary, format!("{}.", it.trouble.as_ref()?)))
        });
        let diags = unreachable.collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

/// What the object means, and the hosts that it names. Nothing is contacted.
pub(super) fn open(
    model: &Value<BalancerAccessModel>,
    client: &Client,
) -> Result<(ClusterName, String, Fleet), Unresolved> {
    let at = Path::root("load_balancer");
    let wrong = |name: &str, detail: &str| {
        let error = Diagnostic::error("This is not the `access` of a load balancer", detail);
        let error = error.at(Path::root("load_balancer").attribute(name));
        Unresolved::Invalid(error.hint("Hand over `access` of an `ha_load_balancer` as it is."))
    };
    let model = model.known().ok_or_else(|| wrong("name", "It is not there."))?;
    let name = known(&model.name, &at, "name")?.and_then(|it| it.parse().ok());
    let name: ClusterName = name.ok_or_else(|| wrong("name", "It has no name."))?;
    let id = known(&model.id, &at, "id")?.cloned().unwrap_or_default();
    let mut targets = BTreeMap::new();
    for (key, host) in known(&model.hosts, &at, "hosts")?.into_iter().flatten() {
        let at = at.attribute("hosts").key(key).attribute("host");
        let transport =
            host.host.known().ok_or_else(|| wrong("hosts", "A host of it is not there."))?;
        targets.insert(key.clone(), target(transport, key, &at, client, None)?);
    }
    let fleet = Fleet::new(Arc::clone(&client.hosts), targets, &format!("{KIND}-{name}"));
    Ok((name, id, fleet))
}

fn update_state(model: &mut LoadBalancerStatusModel, report: Report) {
    model.virtual_ip_holder = report.holder.into();
    let nodes = report.nodes.into_iter().map(|(key, it)| {
        let (reachable, serving) = (it.is_reachable.into(), it.serves.into());
        (key, BalancerNodeStatusModel { reachable, serving })
    });
    model.nodes = Value::Known(nodes.collect());
    let backends = report.backends.into_iter().map(|(key, it)| {
        let last_check = Some(it.last_check).filter(|it| !it.is_empty()).into();
        (key, BackendStatusModel { state: it.state.into(), last_check })
    });
    model.backends = Value::Known(backends.collect());
}
