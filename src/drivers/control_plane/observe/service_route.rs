//! The route of the Service `kubernetes` in data that a new control plane takes over.

use formats::stored_object::has_applied;
use host::HostError;
use planner::control_plane::{Desired, Spec};
use serde_json::Value as Json;

use crate::drivers::control_plane::RunConfig;
use crate::drivers::control_plane::perform::etcd_requests::ask_etcd;
use crate::engine::Fleet;

impl RunConfig {
    /// Drops the desired endpoints of the Service if the API servers have published themselves in the data that etcd has.
    ///
    /// # Errors
    /// No etcd member answers.
    pub async fn keep_route_of_data(&mut self, etcd: &Fleet) -> Result<(), HostError> {
        let failed = |reason| HostError::Failed {
            host: self.called.clone(),
            call: "read the endpoints of the Service `kubernetes` from etcd".to_owned(),
            reason,
        };
        let key = &format!("{}/services/endpoints/default/kubernetes", self.desired.etcd_prefix);
        let stored = ask_etcd(etcd, &self.etcd, |api| async move { api.value(key).await }).await;
        let Some(object) = stored.map_err(failed)? else { return Ok(()) };
        if has_applied(&object, "subsets") {
            return Ok(());
        }
        let direct = Spec { service_endpoints: [].into(), ..Spec::clone(&self.desired) };
        self.desired =
            Desired::new(direct).map_err(|_| failed("the spec is invalid".to_owned()))?;
        self.own.applied.insert("service_endpoints".to_owned(), Json::Null);
        Ok(())
    }
}
