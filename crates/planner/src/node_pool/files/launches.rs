//! The settings of a node that need a drain and a restart, and the launches of its two services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{ClusterSettings, HostSettings, Runtime, Settings, paths, units};
use crate::launch::{Launch, digest, digests};

/// The settings with which the kubelet and containerd start.
///
/// Hosts store this type. Give a new field a default that stands for the behaviour so far, or else an update drains every node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartSettings {
    /// The endpoint of the API. A kubelet switches to another one without a drain (ADR 0036).
    pub endpoint: String,
    version: String,
    name: String,
    address: Option<IpAddr>,
    /// The digest of the CA bundle.
    ca: String,
    dns_address: Option<IpAddr>,
    domain: String,
    has_ipv6: bool,
    has_resolved: bool,
    kubelet: Map<String, Value>,
    extra_args: Vec<String>,
    has_cloud_provider: bool,
    api_proxy: Option<u16>,
    registry: String,
    /// The versions that the user has set. The defaults are left out, because they change with the provider.
    containerd_version: Option<String>,
    runc_version: Option<String>,
    cni_plugins_version: Option<String>,
    /// The digest of the user's configuration of containerd.
    containerd_config: String,
    proxy_url: Option<String>,
    no_proxy: Vec<String>,
}

/// The fields of the kubelet that its checkpoints of processors and memory depend on. It exits if a checkpoint does not fit them.
const CHECKPOINTED: [&str; 8] = [
    "cpuManagerPolicy",
    "cpuManagerPolicyOptions",
    "evictionHard",
    "kubeReserved",
    "memoryManagerPolicy",
    "reservedMemory",
    "reservedSystemCPUs",
    "systemReserved",
];

impl Settings {
    /// Returns true if the checkpoints of a kubelet that was started with `before` may not fit these settings.
    pub fn outdates_checkpoints(&self, before: &StartSettings) -> bool {
        let differs = |field: &&str| self.kubelet.get(*field) != before.kubelet.get(*field);
        // Each of those fields also has a flag.
        CHECKPOINTED.iter().any(differs) || self.kubelet_arguments != before.extra_args
    }

    /// Selects the settings of a node that need a drain and a restart.
    pub fn start_settings(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
        has_resolved: bool,
    ) -> StartSettings {
        // These patterns name every field, so that nobody can add a setting without deciding here whether it needs a restart.
        let Self {
            version,
            kubelet,
            kubelet_arguments,
            has_cloud_provider,
            runtime,
            api_proxy,
            registry,
        } = self.clone();
        let Runtime { version: containerd_version, tools, config, proxy, registries: _ } = runtime;
        StartSettings {
            endpoint: cluster.endpoint.clone(),
            version: version.to_string(),
            name: host.name.to_string(),
            address: Some(host.address),
            ca: digest(&cluster.ca),
            dns_address: cluster.dns_address(),
            domain: cluster.domain.clone(),
            has_ipv6: cluster.pod_cidrs.iter().any(|it| it.is_v6()),
            has_resolved: has_resolved && !kubelet.contains_key("resolvConf"),
            kubelet,
            extra_args: kubelet_arguments,
            has_cloud_provider,
            api_proxy,
            registry,
            containerd_version,
            runc_version: tools.runc,
            cni_plugins_version: tools.cni_plugins,
            containerd_config: digest(config),
            proxy_url: proxy.as_ref().map(|it| it.url.clone()),
            no_proxy: proxy.map(|it| it.no_proxy).unwrap_or_default(),
        }
    }

    /// Returns the launches of the kubelet and of containerd. `files` is the result of [`Self::files`].
    pub fn launches(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
        has_resolved: bool,
        files: &[(&str, String)],
    ) -> [Launch<StartSettings>; 2] {
        let settings = self.start_settings(cluster, host, has_resolved);
        let digests_of = |paths: &[&str]| {
            digests(files.iter().filter(|(path, _)| paths.contains(path)).cloned())
        };
        let kubelet = Launch {
            settings: settings.clone(),
            arguments: units::kubelet_arguments(self, host),
            environment: BTreeMap::new(),
            files: digests_of(&[paths::KUBELET_UNIT, paths::KUBELET_CONFIG, paths::CA]),
        };
        let runtime = Launch {
            settings,
            arguments: units::RUNTIME_ARGUMENTS.map(str::to_owned).into(),
            environment: digests(
                self.runtime.proxy.iter().flat_map(|it| it.variables(cluster, host)),
            ),
            files: digests_of(&[paths::RUNTIME_UNIT, paths::RUNTIME_CONFIG]),
        };
        [kubelet, runtime]
    }
}
