//! The refresh of a node pool: its hosts and its Kubernetes objects.

use planner::node_pool::{Files, Health, Refusal};
use tfplugin::diagnostics::Diagnostic;

use crate::drivers::node_pool::read;
use crate::engine::{Fleet, chain};
use crate::lifecycle::host_resource::InputsOf;
use crate::reports::health::Refreshed;
use crate::resources::node_pool::{Need, NodePool, PrivateState};

pub(crate) async fn refresh(
    fleet: &Fleet,
    inputs: InputsOf<NodePool>,
    private: &mut PrivateState,
) -> Refreshed {
    let report = match read(fleet, &inputs.layouts, &inputs.run_config).await {
        Ok(report) => report,
        Err(error) => {
            // The health check still covers the hosts.
            return Refreshed {
                warnings: no_api_warning(&chain(&error)).into(),
                ..Refreshed::default()
            };
        }
    };
    let mut lagging = Vec::new();
    private.needs.clear();
    private.obstacles.clear();
    private.free_ranges = Some(report.free_ranges);
    for (key, it) in report.observations {
        private.common.host_key_pins.trust_on_first_use(
            &inputs.locations,
            &key,
            it.host_key.as_deref(),
        );
        if let Some(obstacle) = it.facts.obstacle.clone() {
            let refusal = Refusal::Unsuitable(inputs.layouts[&key].name.clone(), obstacle);
            private.obstacles.insert(key.to_string(), refusal.to_string());
        }
        lagging.extend(it.facts.needs_switch.then(|| key.to_string()));
        if it.facts.files == Files::Outdated {
            private.needs.insert(key.to_string(), Need::Drain);
        } else if it.facts.needs_switch {
            private.needs.insert(key.to_string(), Need::Switch);
        } else if it.facts.health == Health::Down {
            private.needs.insert(key.to_string(), Need::Start);
        } else if it.facts.needs_rewrite {
            private.needs.insert(key.to_string(), Need::Rewrite);
        }
    }
    Refreshed {
        drift: report.drift,
        unchecked: report.unreachable,
        symptoms: report.troubles,
        lagging,
        ..Refreshed::default()
    }
}

pub(crate) fn no_api_warning(cause: &str) -> Diagnostic {
    Diagnostic::warning("its objects in the cluster cannot be checked", format!("{cause}.")).hint(
        "The pods keep running. `terraform-provider-ha status` shows why no API server answers.",
    )
}
