//! The binary of a version, brought to hosts next to the others.

use std::collections::BTreeSet;

use host::HostError;
use planner::artifacts::Release;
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
            let architecture = observations.get(&key).and_then(|it| it.architecture);
            programs
                .install_version(&host, &version.to_string(), architecture, |version, on| {
                    vec![Release::etcd(version, on)]
                })
                .await
        });
        most_severe(done.await).map(drop)
    }
}
