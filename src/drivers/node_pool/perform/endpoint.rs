//! The endpoint that a node's kubelet uses, and its switch to another one (ADR 0036).

use std::collections::BTreeSet;
use std::time::Duration;

use clients::kubernetes::Request;
use futures_util::future::try_join_all;
use host::messages::service_request::Action as Service;
use host::{File, Host, HostError, Locked};
use planner::control_plane::Endpoint;
use planner::kubernetes::ConfigMap;
use planner::node_pool::node::{ENDPOINTS, Node};
use planner::node_pool::{Files, StartSettings, paths};
use serde_json::json;

use super::{forget_crashes, write_files};
use crate::drivers::control_plane::Session;
use crate::drivers::health::reach_api;
use crate::drivers::launches;
use crate::drivers::node_pool::backlog::{NodeWriter, Skipped};
use crate::drivers::node_pool::nodes;
use crate::drivers::node_pool::observe::launch::{SERVICES, described_endpoint};
use crate::drivers::node_pool::writes::{Written, refusal, write};
use crate::drivers::node_pool::{HostObservation, KUBELET, Pool, RUNTIME, RunConfig};
use crate::engine::poll;

/// The time in which a node must reach a new endpoint, and the pause between two attempts.
const REACH_LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// The namespaces and the names of the ConfigMaps that `kubeadm join` reads.
const JOIN_SETTINGS: [(&str, &str); 2] =
    [("kube-public", "cluster-info"), ("kube-system", "kubeadm-config")];

/// The endpoints of a kubelet that the pool has started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endpoints {
    /// The endpoints that it may be using.
    pub(crate) used: BTreeSet<String>,
}

impl Endpoints {
    /// Finds the endpoints, given the node's annotation and the endpoint in the record of the kubelet's launch.
    pub(crate) async fn of(
        host: &Host,
        annotation: &str,
        wanted: &str,
        recorded: Option<&str>,
    ) -> Result<Self, HostError> {
        let mut used: BTreeSet<_> = annotation.split_whitespace().map(str::to_owned).collect();
        // A kubelet can edit its annotations, and these words are replaced in ConfigMaps.
        used.retain(|word| word.parse::<Endpoint>().is_ok());
        // Earlier provider versions wrote no annotation, and a restore of etcd may have brought back an old one.
        match recorded {
            Some(endpoint) => used.extend((endpoint != wanted).then(|| endpoint.to_owned())),
            None if used.is_empty() => {
                used.extend(described_endpoint(&host.read(paths::KUBELET_UNIT, 0).await?.content));
            }
            None => {}
        }
        Ok(Self { used })
    }

    /// Replaces these endpoints in a JSON or YAML text.
    fn replace_in(&self, text: &str, new: &str) -> String {
        let is_delimiter = |it: char| it.is_whitespace() || "/\"'".contains(it);
        let mut replaced = String::new();
        for part in text.split_inclusive(is_delimiter) {
            let word = part.trim_end_matches(is_delimiter);
            replaced.push_str(if self.used.contains(word) { new } else { word });
            replaced.push_str(&part[word.len()..]);
        }
        replaced
    }

    fn annotation(&self) -> String {
        self.used.iter().cloned().collect::<Vec<_>>().join(" ")
    }
}

impl Pool<'_> {
    /// Annotates the nodes of earlier provider versions with their endpoint, so that a move that is reverted can end. A refusal
    /// is ignored, because the switch of each node writes the annotation again.
    pub(crate) async fn annotate_endpoints(&self) -> Result<(), HostError> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let mut patches = Vec::new();
        for (key, seen) in &self.observations {
            if !key.is_former()
                && seen.facts.needs_switch
                && cluster.node(key.as_str()).annotation(ENDPOINTS).is_empty()
            {
                patches.push(annotate(
                    &self.config.session,
                    key.as_str(),
                    seen.endpoints.annotation(),
                ));
            }
        }
        try_join_all(patches).await.map(drop)
    }
}

async fn annotate(session: &Session, name: &str, endpoints: String) -> Result<(), HostError> {
    let patch = json!({"metadata": {"annotations": {ENDPOINTS: endpoints}}});
    let what = format!("annotate the Node object of {name}");
    refusal(write(session, Request::Patch(&patch), &Node::key(name), &what).await).map(drop)
}

/// Switches a kubelet to `endpoint`, once its host has reached the API there. An interruption never leaves the kubelet stopped.
pub(crate) async fn switch(
    host: &Locked,
    name: &str,
    endpoint: &str,
    config: &RunConfig,
    seen: &HostObservation,
) -> Result<Skipped, HostError> {
    try_endpoint(host, endpoint).await?;
    let mut writer = NodeWriter::new(host, &config.session, name, &seen.backlog);
    writer.annotate(&[(ENDPOINTS, &format!("{} {endpoint}", seen.endpoints.annotation()))]).await?;
    writer.move_join_settings(&seen.endpoints.used, endpoint).await?;
    // A node that awaits a drain keeps its other settings until then.
    if seen.facts.files == Files::Current {
        write_files(host, seen).await?;
        if seen.api_proxy.is_due(Files::Current) {
            seen.api_proxy.apply(host, false).await?;
        }
        // The variable NO_PROXY of containerd names the endpoint.
        if config.settings.runtime.proxy.is_some() {
            host.service(Service::Restart, RUNTIME).await?;
        }
    }
    let server = format!("https://{endpoint}");
    let mut is_direct = false;
    for path in [paths::BOOTSTRAP, paths::KUBECONFIG] {
        let text = seen
            .endpoints
            .replace_in(&String::from_utf8_lossy(&host.read(path, 0).await?.content), endpoint);
        if text.contains(&server) {
            host.put(private_file(path, text.into_bytes())).await?;
            is_direct = true;
        }
    }
    // A kubelet that uses the node's proxy needs no restart.
    if is_direct {
        writer.forget_report(&[]).await?;
        forget_crashes(host, seen).await?;
        host.service(Service::Restart, KUBELET).await?;
    }
    for unit in SERVICES {
        let switch = |settings: &mut StartSettings| endpoint.clone_into(&mut settings.endpoint);
        launches::amend(host, unit, switch).await?;
    }
    writer.annotate(&[(ENDPOINTS, endpoint)]).await?;
    Ok(writer.skipped)
}

/// Writes the endpoint into the ConfigMaps that `kubeadm join` reads. They exist after an `ha_node_join` or a migration.
pub(crate) async fn update_join_settings(
    session: &Session,
    old: &BTreeSet<String>,
    new: &str,
) -> Written {
    let old = Endpoints { used: old.clone() };
    for (namespace, name) in JOIN_SETTINGS {
        let place = &ConfigMap::key(namespace, name);
        for (key, text) in session.get::<ConfigMap>(place).await?.unwrap_or_default().data {
            let replaced = old.replace_in(&text, new);
            if replaced != text {
                let (patch, what) =
                    (json!({"data": {key: replaced}}), "update the settings of `kubeadm join`");
                write(session, Request::Patch(&patch), place, what).await?;
            }
        }
    }
    Ok(())
}

fn private_file(path: &str, content: Vec<u8>) -> File {
    File { path: path.to_owned(), content, mode: 0o600, ..File::default() }
}

async fn try_endpoint(host: &Host, endpoint: &str) -> Result<(), HostError> {
    let failed = |cause: String| HostError::Failed {
        host: host.name().clone(),
        call: format!("reach the API at {endpoint}"),
        reason: format!(
            "{cause}. The node keeps its present endpoint. Check `endpoint`, its DNS record and the firewalls in front of it"
        ),
    };
    let endpoint = endpoint.parse::<Endpoint>().map_err(|error| failed(error.to_string()))?;
    let attempt = || reach_api(host, &endpoint, paths::CA);
    let cause = poll(REACH_LIMIT, PAUSE, attempt, |found| !matches!(found, Ok(Some(_)))).await?;
    cause.map_or(Ok(()), |cause| Err(failed(cause)))
}

/// Lists the nodes of pools that are not known to have left an endpoint, and kube-proxy if it still uses it.
///
/// # Errors
/// No API server answers.
pub async fn clients_of(
    session: &Session,
    endpoint: &Endpoint,
) -> Result<BTreeSet<String>, HostError> {
    let may_use = |node: &&Node| {
        let used = node.annotation(ENDPOINTS);
        node.pool().is_some()
            && (used.is_empty()
                || used
                    .split_whitespace()
                    .any(|it| it.parse::<Endpoint>().is_ok_and(|it| it == *endpoint)))
    };
    let mut clients: BTreeSet<_> =
        nodes(session).await?.iter().filter(may_use).map(|node| node.name().to_owned()).collect();
    let settings = session.get::<ConfigMap>(&ConfigMap::of_kube_proxy()).await?.unwrap_or_default();
    if settings.data.values().any(|file| file.contains(&format!("https://{endpoint}"))) {
        clients.insert("kube-proxy".to_owned());
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_whole_endpoints() {
        let old = Endpoints { used: ["api.test:443".to_owned()].into() };
        let text =
            "server: https://api.test:443\n[\"api.test:443\", \"x-api.test:443\", api.test:4430 ]";
        assert_eq!(
            old.replace_in(text, "b:1"),
            "server: https://b:1\n[\"b:1\", \"x-api.test:443\", api.test:4430 ]"
        );
    }
}
