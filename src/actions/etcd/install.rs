//! The program of a version, brought to hosts next to the others.

use std::collections::BTreeSet;

use host::HostError;
use planner::artifacts::{self, Release};
use planner::etcd::Version;

use super::EtcdCluster;
use crate::engine::most_severe;

impl EtcdCluster<'_> {
    pub(super) async fn install_release(
        &mut self,
        keys: &BTreeSet<String>,
        version: Version,
    ) -> Result<(), HostError> {
        let (observations, programs) = (&self.observations, &self.run_config.programs);
        let done = self.fleet.some(keys, async |key, host| {
            let failed = |reason: String| HostError::Failed {
                host: host.name().clone(),
                call: format!("install etcd {version}"),
                reason,
            };
            let architecture = observations.get(&key).and_then(|it| it.architecture);
            let architecture = architecture
                .ok_or_else(|| failed("nothing is released for its architecture".to_owned()))?;
            let parsed = version.to_string().parse();
            let parsed = parsed.map_err(|it: artifacts::VersionError| failed(it.to_string()))?;
            programs.install(&host, &Release::etcd(parsed, architecture)).await
        });
        most_severe(done.await).map(drop)
    }
}
