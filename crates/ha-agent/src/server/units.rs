//! The handlers of the `Service` and `Logs` calls.

use std::sync::Arc;
use std::time::Duration;

use agent_api::service_request::Action;
use agent_api::{ServiceReply, ServiceRequest};

use super::change::{Host, JournaledChange};
use crate::error::AgentError;
pub(super) use crate::host::units::logs;
use crate::host::units::{act, observe};

/// Performs the requested action on a service, unless the action is `Observe`, and returns the service's resulting state.
pub(crate) async fn serve(
    host: &Arc<Host>,
    mut request: ServiceRequest,
) -> Result<ServiceReply, AgentError> {
    let (claim, unit) = (request.claim.take(), request.unit.clone());
    let Ok(action) = Action::try_from(request.action) else {
        return Err(AgentError::Invalid(format!("unknown action {}", request.action)));
    };
    if action != Action::Observe {
        let journaled =
            JournaledChange::new(format!("{} {unit:?}", action.as_str_name()), &request);
        let (root, ending) = (Arc::clone(&host.root), host.life.ending());
        let limit = (request.limit > 0).then(|| Duration::from_secs(request.limit.into()));
        let unit = unit.clone();
        let work = async move { act(&root, action, &unit, limit, ending).await };
        host.change(claim, journaled, work).await?;
    }
    let units = if action == Action::ReadUnits { vec![] } else { vec![unit] };
    Ok(ServiceReply { unit: observe(&host.root, &units).await?.pop() })
}
