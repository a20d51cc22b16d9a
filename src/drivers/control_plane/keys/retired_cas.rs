//! Removal of retired CAs from the ConfigMap by which aggregated API servers authenticate their clients.
//!
//! API servers add their CAs to that ConfigMap, and remove only expired ones. So it keeps a CA after the end of a rotation, and a
//! restore brings back the CAs of its snapshot. Each refresh and each apply reads the ConfigMap.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use clients::kubernetes::{CallError, Request};
use formats::kubernetes::SYSTEM;
use host::{HostError, HostName};
use planner::control_plane::{CaKind, ClusterWork, Component, Desired};
use planner::health::{About, Finding};
use planner::kubernetes;
use planner::pki::Certificate;
use planner::{Kind, Next, Step};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use crate::drivers::control_plane::access::{Access, credentials};
use crate::drivers::control_plane::{
    ControlPlane, HostLayout, HostObservation, PostponedWork, RunConfig,
};
use crate::drivers::kubernetes_client::Server;
use crate::engine::{Fleet, FleetKey, Run, Stopped, World, causes, chain, converge};

const NAME: &str = "extension-apiserver-authentication";
/// The keys of the ConfigMap that hold CAs.
const KEYS: [(&str, CaKind); 2] =
    [("client-ca-file", CaKind::Cluster), ("requestheader-client-ca-file", CaKind::FrontProxy)];
/// The time for which a refresh waits for the ConfigMap.
const REFRESH_LIMIT: Duration = Duration::from_secs(5);

/// The finding for a ConfigMap with a retired CA.
const RETIRED: &str = "the ConfigMap kube-system/extension-apiserver-authentication has a retired CA, whose clients aggregated API servers accept";

/// The CAs that at least one node trusts, by the keys of the ConfigMap.
type Trusted = BTreeMap<&'static str, Vec<Certificate>>;

/// The step that removes retired CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoveRetiredCas;

impl fmt::Display for RemoveRetiredCas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "remove retired CAs from the ConfigMap kube-system/extension-apiserver-authentication",
        )
    }
}

impl Step for RemoveRetiredCas {
    fn kind(&self) -> Kind {
        Kind::Prepare
    }

    fn hosts(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// The ConfigMap of one control plane.
struct ConfigMap<'a> {
    fleet: &'a Fleet,
    called: &'a HostName,
    desired: &'a Desired,
    access: Access,
    trusted: Trusted,
    /// The patch that the last observation found necessary.
    patch: Option<Value>,
    /// The message with which Kubernetes has refused a request.
    refusal: Option<String>,
}

impl<'a> ConfigMap<'a> {
    /// Returns `None` if no node has a CA, or if the cluster has only ever had the CAs that its hosts made and was never restored.
    /// Any other CA in the ConfigMap of such a cluster was added by an administrator.
    fn new(
        fleet: &'a Fleet,
        run_config: &'a RunConfig,
        layouts: &BTreeMap<FleetKey, HostLayout>,
        observations: &BTreeMap<FleetKey, HostObservation>,
    ) -> Option<Self> {
        let (desired, nodes) =
            (&run_config.desired, || observations.iter().filter(|it| it.1.signs()));
        let (_, latest) = nodes().max_by_key(|it| it.1.ca_rotation.ring.revision)?;
        if latest.ca_rotation.ring.revision == 0 && desired.etcd.generation == 0 {
            return None;
        }
        let mut trusted = Trusted::new();
        for (key, kind) in KEYS {
            let bundles =
                nodes().filter_map(|it| Certificate::parse_all(it.1.cas.get(&kind)?).ok());
            for ca in bundles.flatten() {
                let all = trusted.entry(key).or_default();
                all.extend(Some(ca).filter(|it| !all.contains(it)));
            }
        }
        let server = |(key, node): (&FleetKey, &HostObservation)| {
            Some((key.clone(), node.socket(layouts.get(key)?, desired, Component::ApiServer)))
        };
        let nodes = nodes().filter_map(server).collect();
        let access = Access { name: desired.name.clone(), ca: latest.ca()?, nodes };
        Some(Self {
            fleet,
            called: &run_config.called,
            desired,
            access,
            trusted,
            patch: None,
            refusal: None,
        })
    }

    /// Sends a request to the first API server that answers. Returns `None` if the ConfigMap does not exist, or if Kubernetes refuses the
    /// request.
    async fn request(
        &mut self,
        request: Request<'_>,
    ) -> Result<Option<kubernetes::ConfigMap>, HostError> {
        let unreachable = |host: &HostName, why: &str| HostError::Unreachable {
            host: host.clone(),
            source: why.into(),
        };
        let unconfirmed = |host: &HostName, server: &str, why: String| HostError::Interrupted {
            host: host.clone(),
            call: format!("access the ConfigMap with the client CAs through {server}"),
            source: why.into(),
        };
        let credentials = &credentials(self.fleet, &self.access)
            .await
            .ok_or_else(|| unreachable(self.called, "no node could sign a client certificate"))?;
        let place = &kubernetes::ConfigMap::key(SYSTEM, NAME);
        let answer = self.fleet.first(async |key, host| {
            let send = async {
                let server = Server::new(self.desired, *self.access.nodes.get(&key)?);
                let api = server.open(&host, credentials).await?;
                Some(async { api?.request_as::<kubernetes::ConfigMap>(request, place).await }.await)
            };
            let answer: Option<Result<_, CallError>> = send.await;
            match answer
                .ok_or_else(|| unreachable(host.name(), "its API server does not answer"))?
            {
                Err(error) if error.refusal().is_none() => {
                    Err(unconfirmed(host.name(), "its API server", chain(&error)))
                }
                answer => Ok(answer),
            }
        });
        let answer = answer
            .await
            .map_err(|errors| unconfirmed(self.called, "any API server", causes(&errors)))?;
        Ok(answer.unwrap_or_else(|error| {
            self.refusal = error.refusal().map(str::to_owned);
            None
        }))
    }
}

/// Returns the merge patch that replaces each bundle which has a retired CA, or `None` if no bundle has one.
fn patch(config_map: &kubernetes::ConfigMap, trusted: &Trusted) -> Option<Value> {
    let mut data = Map::new();
    for (key, trusted) in trusted {
        let Some(bundle) = config_map.data.get(*key) else { continue };
        let found = Certificate::parse_all(bundle.as_bytes());
        if !found.is_ok_and(|all| all.iter().all(|it| trusted.contains(it))) {
            let bundle: String = trusted.iter().map(Certificate::pem).collect();
            data.insert((*key).to_owned(), bundle.into());
        }
    }
    (!data.is_empty()).then(|| json!({ "data": data }))
}

impl World for ConfigMap<'_> {
    /// True if the ConfigMap has a retired CA, and Kubernetes has refused no request.
    type Observed = bool;
    type Step = RemoveRetiredCas;
    type Refusal = Infallible;

    async fn observe(&mut self) -> Result<bool, HostError> {
        if self.refusal.is_some() {
            return Ok(false);
        }
        let found = self.request(Request::Get).await?;
        self.patch = found.and_then(|it| patch(&it, &self.trusted));
        Ok(self.patch.is_some())
    }

    fn next(&self, has_retired_ca: &bool) -> Next<RemoveRetiredCas, Infallible> {
        if *has_retired_ca { Next::Act(RemoveRetiredCas) } else { Next::Done }
    }

    async fn perform(&mut self, _: &RemoveRetiredCas) -> Result<(), HostError> {
        let Some(patch) = self.patch.take() else { return Ok(()) };
        self.request(Request::Patch(&patch)).await.map(drop)
    }
}

impl ControlPlane<'_> {
    /// Removes retired CAs from the ConfigMap, and returns the reason if that fails. If Kubernetes refuses, the work is postponed.
    ///
    /// Call it after all API servers have restarted without the CA: an API server that still trusts a CA adds it again.
    pub async fn remove_retired_cas(&mut self, run: &Run) -> Option<Stopped> {
        let mut config_map =
            ConfigMap::new(self.fleet, &self.run_config, &self.layouts, &self.observations)?;
        let stopped = converge(&mut config_map, run).await.stopped;
        if let Some(message) = config_map.refusal {
            let cause = format!("Kubernetes refused to remove it: {message}");
            self.postpone(PostponedWork::new(ClusterWork::RetiredCas, cause));
        }
        stopped
    }
}

/// Returns the drift for a retired CA in the ConfigMap. API servers that do not answer are left to the health check.
pub async fn retired_ca_drift(
    fleet: &Fleet,
    run_config: &RunConfig,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Option<Finding> {
    let mut config_map = ConfigMap::new(fleet, run_config, layouts, observations)?;
    timeout(REFRESH_LIMIT, config_map.observe())
        .await
        .ok()?
        .ok()?
        .then(|| Finding::new(RETIRED).about(About::RetiredCa))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_bundles_with_retired_ca() {
        let [old, new, proxy] = [(); 3].map(|()| {
            let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
            Certificate::parse(pem.as_bytes()).unwrap()
        });
        let [client_key, proxy_key] = KEYS.map(|it| it.0);
        let trusted = [(client_key, vec![new.clone()]), (proxy_key, vec![proxy.clone()])].into();
        let patched = |client: String, proxy: String| {
            let data = [(client_key.to_owned(), client), (proxy_key.to_owned(), proxy)].into();
            patch(&kubernetes::ConfigMap { data, ..kubernetes::ConfigMap::default() }, &trusted)
        };
        let only = |key: &str, ca: &Certificate| Some(json!({"data": {key: ca.pem()}}));
        assert_eq!(patched(new.pem(), proxy.pem()), None);
        assert_eq!(patched(old.pem() + &new.pem(), proxy.pem()), only(client_key, &new));
        assert_eq!(patched(old.pem(), proxy.pem()), only(client_key, &new));
        assert_eq!(patched(new.pem(), proxy.pem() + &new.pem()), only(proxy_key, &proxy));
        assert_eq!(patch(&kubernetes::ConfigMap::default(), &trusted), None);
    }
}
