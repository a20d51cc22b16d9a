//! The test that a node's container runtime can start a pod sandbox.

use std::collections::BTreeSet;

use host::HostError;
use planner::kubernetes::Phase;
use planner::node_pool::Sandbox;
use planner::node_pool::runtime_support::is_sandbox_image_error;

use crate::drivers::node_pool::perform::drain::pods_on;
use crate::drivers::node_pool::{Pool, RUNTIME};
use crate::engine::{FleetKey, most_severe};

impl Pool<'_> {
    /// Starts a sandbox on each of these hosts, and keeps the results for the following observations.
    pub(crate) async fn test_sandboxes(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let uses_systemd = self.config.settings.uses_systemd_cgroups();
        let answers =
            self.fleet.some(keys, async |_, host| host.check_sandbox(uses_systemd).await).await;
        for (key, error) in most_severe(answers)? {
            let result = match error {
                None => match self.broken_daemons(&key).await? {
                    pods if pods.is_empty() => Sandbox::Started,
                    pods => Sandbox::BrokenDaemons(pods),
                },
                Some(error) if is_sandbox_image_error(&error) => Sandbox::NoImage {
                    error,
                    pool_runs_pods: self.runs_pods_besides(key.as_str()).await?,
                },
                Some(error) => {
                    let log = self.log_excerpt(&key, RUNTIME).await;
                    Sandbox::Failed(format!("{}. {log}", error.trim_end().trim_end_matches('.')))
                }
            };
            self.sandboxes.insert(key, result);
        }
        Ok(())
    }

    /// Returns true if a pod is running on another node of the pool.
    async fn runs_pods_besides(&self, tested: &str) -> Result<bool, HostError> {
        let names = self.layouts.values().map(|it| it.name.as_str());
        let others: BTreeSet<_> = names.filter(|it| *it != tested).collect();
        for name in others {
            let pods = pods_on(&self.config.session, name).await?;
            if pods.iter().any(|it| it.status.phase == Phase::Running) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the title and the detail of each warning of the run.
    pub fn warnings(&self) -> Vec<(&'static str, String)> {
        let lacking = self.sandboxes.iter().filter_map(|(key, it)| match it {
            Sandbox::NoImage { error, .. } => Some((key.as_str(), error.as_str())),
            _ => None,
        });
        let (names, errors): (Vec<_>, Vec<_>) = lacking.unzip();
        errors.first().map(|it| missing_image_warning(&names, it)).into_iter().collect()
    }
}

/// Returns the title and the detail of the warning about nodes that lack the sandbox image.
pub fn missing_image_warning(names: &[&str], error: &str) -> (&'static str, String) {
    let detail = format!(
        "No pod can start on {} until containerd has the sandbox image, `pause`. Check `registry`, `container_runtime.registries` and `container_runtime.proxy`, or add the image to `image_archives`. The test sandbox failed with: {error}",
        names.join(", ")
    );
    ("Nodes cannot pull the sandbox image", detail)
}
