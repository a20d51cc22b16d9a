//! The warnings of a plan about manual edits of the add-ons.

use std::collections::BTreeSet;
use std::time::Duration;

use planner::node_pool::ClusterSettings;
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tokio::time::timeout;

use crate::drivers::OwnedResource;
use crate::drivers::node_pool::{KIND, edits};
use crate::lifecycle::host_resource::{Describes as _, OnHosts};
use crate::provider::Client;
use crate::resources::node_pool::model::NodePoolModel;
use crate::resources::node_pool::{NodePool, spec};

/// Maximum wait for the Kubernetes API.
const LIMIT: Duration = Duration::from_secs(15);

/// Returns a warning for each edit that the apply would overwrite, and for an edited Corefile that it would leave without an update.
/// Returns `None` if the plan needs no run, or the cluster cannot be asked.
pub(super) async fn warnings(
    client: &Client,
    change: &Planning<OnHosts<NodePool>>,
) -> Option<Diagnostics> {
    let (prior, planned) = (change.prior.as_ref().map(|it| &it.state), &change.planned);
    if prior.is_some_and(|it| NodePool::with_recorded(planned, it.clone()) == *planned) {
        return None;
    }
    // The planned hosts and CA of the control plane may not exist yet.
    let control_plane = prior.unwrap_or(planned).control_plane.clone();
    let (was, is) = (control_plane.or_default(), planned.control_plane.or_default());
    let (model, name) = (NodePoolModel { control_plane, ..planned.clone() }, planned.name.known()?);
    let own = OwnedResource::new(KIND, name, "", false, serde_json::Map::new());
    let former_names: BTreeSet<_> =
        prior.map(|it| it.name.or_default()).into_iter().filter(|it| it != name).collect();
    let config = spec::run_config(client, &model, prior, own, former_names).ok()?;

    let foresee = |settings: &mut ClusterSettings| {
        if was.endpoint != is.endpoint {
            settings.endpoint = is.endpoint.or_default();
        }
        // Only the fact that the CA changes matters here.
        if was.ca_certificate != is.ca_certificate {
            settings.ca.push('\n');
        }
        // The same apply upgrades the control plane first.
        settings.version = settings.version.max(config.desired.version);
    };
    let found = timeout(LIMIT, edits(&config, foresee)).await.ok()?.ok()?;
    Some(found.iter().map(|edit| Diagnostic::warning(edit.title(), edit.to_string())).collect())
}
