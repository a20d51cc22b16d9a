//! The settings with which the kubelet and containerd run.

use host::messages::FactsReply;
use host::{Host, HostError, Locked};
use planner::launch::{Launch, Launched, Launches};
use planner::node_pool::{
    ClusterSettings, HostSettings, Settings, StartSettings, api_proxy, paths,
};

use super::resolver::Resolved;
use super::{is_written, to_files};
use crate::drivers::launches;
use crate::drivers::node_pool::perform::software::family;
use crate::drivers::node_pool::{KUBELET, RUNTIME};

/// The services that restart together, in the order of [`Settings::launches`].
pub(crate) const SERVICES: [&str; 2] = [KUBELET, RUNTIME];

/// The stamp of a kubelet whose start has finished.
pub(crate) const STARTED: &[u8; 32] = b"the pool has started the kubelet";

/// The stamp of a kubelet during a restart with other settings. A restart that is interrupted is repeated whole.
pub(crate) const RESTARTING: &[u8] = b"restarting\n";

/// The records and the processes of a node's services, and the launches that it should have.
#[derive(Clone, Debug)]
pub(crate) struct NodeLaunches {
    found: [Launched<StartSettings>; 2],
    /// `None` without an answer of the cluster.
    wanted: Option<[Launch<StartSettings>; 2]>,
}

/// The inputs from which the files of one node are rendered.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) settings: &'a Settings,
    pub(super) cluster: &'a ClusterSettings,
    pub(super) layout: &'a HostSettings,
    pub(super) resolved: Resolved,
}

impl Inputs<'_> {
    fn launches(&self, reply: &FactsReply) -> [Launch<StartSettings>; 2] {
        let has_resolved = self.resolved == Resolved::InUse;
        let files = self.settings.files(self.cluster, self.layout, has_resolved, family(reply));
        self.settings.launches(self.cluster, self.layout, has_resolved, &files)
    }
}

/// Reads the records of both services.
pub(super) async fn read(host: &Host) -> Result<[Option<Launches<StartSettings>>; 2], HostError> {
    Ok(tokio::try_join!(launches::read(host, KUBELET), launches::read(host, RUNTIME))?.into())
}

impl NodeLaunches {
    /// Combines the records with facts that include both units and all files of the node.
    pub(super) fn new(
        [kubelet, runtime]: [Option<Launches<StartSettings>>; 2],
        reply: &FactsReply,
        inputs: Option<Inputs<'_>>,
    ) -> Self {
        let found = [
            launches::launched(kubelet, reply, KUBELET),
            launches::launched(runtime, reply, RUNTIME),
        ];
        Self { found, wanted: inputs.map(|it| it.launches(reply)) }
    }

    /// Adopts the services of a node without records, if its files show the configured settings. A node whose files differ is adopted
    /// with a doubt if it `is_applied`: its record says that an apply has finished with those settings.
    pub(super) async fn adopt(
        &mut self,
        host: &Host,
        reply: &FactsReply,
        inputs: Inputs<'_>,
        is_applied: bool,
    ) -> Result<(), HostError> {
        if self.found.iter().all(Launched::is_stored) {
            return Ok(());
        }
        let (unit, bootstrap) =
            tokio::try_join!(host.read(paths::KUBELET_UNIT, 0), host.read(paths::BOOTSTRAP, 0))?;
        let endpoint = described_endpoint(&unit.content).unwrap_or(inputs.cluster.endpoint.clone());
        let cluster = &ClusterSettings { endpoint, ..inputs.cluster.clone() };
        let Inputs { settings, layout, resolved, .. } = inputs;
        let files = settings.files(cluster, layout, resolved == Resolved::InUse, family(reply));
        let proxy = settings.api_proxy.map(|port| api_proxy::address(port).to_string());
        let server = format!("\"https://{}\"", proxy.as_ref().unwrap_or(&cluster.endpoint));
        let has_files = to_files(files).iter().all(|file| is_written(reply, file))
            && String::from_utf8_lossy(&bootstrap.content).contains(&server);
        if has_files || is_applied && resolved != Resolved::Missed {
            let assumed = Inputs { cluster, ..inputs }.launches(reply);
            for (found, launch) in self.found.iter_mut().zip(assumed) {
                let has_other_files = launch.files.iter().any(|(path, digest)| {
                    let found = found.process().files.get(path);
                    !path.ends_with(".service") && found.is_none_or(|it| it.digest != *digest)
                });
                found.adopt(launch, has_other_files);
            }
        }
        Ok(())
    }

    /// Returns the endpoint with which the kubelet was started, or to which it was switched.
    pub(super) fn endpoint(&self) -> Option<&str> {
        Some(&self.found[0].settings()?.endpoint)
    }

    /// Returns the settings with which the kubelet runs.
    pub(crate) fn running(&self) -> Option<&StartSettings> {
        self.found[0].settings()
    }

    /// Returns true if both services have the configured settings, apart from the endpoint.
    pub(super) fn have_settings(&self, inputs: Inputs<'_>) -> bool {
        let Inputs { settings, cluster, layout, resolved } = inputs;
        self.found.iter().all(|launched| {
            let Some(found) = launched.settings() else { return false };
            let cluster = ClusterSettings { endpoint: found.endpoint.clone(), ..cluster.clone() };
            let matches =
                |has_resolved| *found == settings.start_settings(&cluster, layout, has_resolved);
            matches(resolved == Resolved::InUse) || resolved == Resolved::Unused && matches(true)
        })
    }

    /// Describes the first service whose process differs from its launch.
    pub(super) fn deviation(&self) -> Option<String> {
        SERVICES.iter().zip(&self.found).find_map(|(unit, it)| Some(it.deviation()?.finding(unit)))
    }

    /// Returns true if the records describe the files that are on the host.
    pub(super) fn are_recorded(&self) -> bool {
        self.found.iter().all(|it| it.settings_on_disk().is_some())
    }

    /// Refuses a restart for new settings that a drop-in would defeat.
    pub(crate) fn require_effect(&self, host: &host::HostName) -> Result<(), HostError> {
        let mut services = SERVICES.iter().zip(&self.found);
        services.try_for_each(|(unit, launched)| launches::require_effect(host, unit, launched))
    }

    /// Stores the records for the files that are about to be written.
    pub(crate) async fn put(&self, host: &Locked) -> Result<(), HostError> {
        let services = SERVICES.iter().zip(&self.found).zip(self.wanted.iter().flatten());
        for ((unit, launched), launch) in services {
            launches::put(host, unit, &launched.before_write(launch.clone())).await?;
        }
        Ok(())
    }
}

/// Returns the endpoint in the description of a kubelet's unit.
pub(crate) fn described_endpoint(unit: &[u8]) -> Option<String> {
    let unit = String::from_utf8_lossy(unit);
    unit.lines().find_map(|line| line.strip_prefix("Description=kubelet of ")).map(str::to_owned)
}
