//! The collection of everything that the translation of a kubeadm cluster needs.
#![expect(clippy::disallowed_methods, reason = "judges the CAs by the clock")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clients::kubernetes::{Api, Credentials, Request};
use formats::kubernetes::{Collection, ObjectKey, SYSTEM};
use host::Host;
use k8s_openapi::api::core;
use planner::control_plane::Component;
use planner::extensions::Extension;
use planner::kubeadm::{Addons, Migration, Need, OldHost, Source, StaticPod, parse, translate};
use planner::kubernetes::{ConfigMap, Metadata as _, Pod, all_nodes};
use planner::node_pool::AddonVersions;
use planner::node_pool::node::Node;
use planner::yaml;

use super::{kind, require_regular, static_pods, text};
use crate::drivers::kubernetes_client::Server;
use crate::engine::chain;

const ADMIN: &str = "/etc/kubernetes/admin.conf";

/// Reads and translates the cluster of a control plane host. `connect` opens the connection to another host, by its address.
pub async fn survey(
    host: &Host,
    connect: impl AsyncFn(&str) -> Result<Host, String>,
) -> Result<(Source, Migration), String> {
    let pods = static_pods(host).await?;
    let mut source = Source {
        pods,
        configuration: None,
        documents: Vec::new(),
        addons: None,
        extensions: Vec::new(),
        hosts: BTreeMap::new(),
        files: BTreeMap::new(),
        now: SystemTime::now().into(),
    };
    let nodes = read_objects(host, &mut source).await;
    if let Ok(nodes) = &nodes {
        for node in nodes {
            let address = node.internal_address().unwrap_or(node.name()).to_owned();
            let pods = async { static_pods(&connect(&address).await?).await }.await;
            source.hosts.insert(node.name().to_owned(), OldHost { address, pods });
        }
    }
    loop {
        let mut migration = translate(&source);
        if migration.unread.is_empty() {
            // The files are checked even then, because they may show the cause, such as an expired CA.
            migration.blockers.extend(nodes.err().map(|why| {
                format!("The API server on this host cannot be read with {ADMIN}: {why}. Repair it, or name another control plane host.")
            }));
            return Ok((source, migration));
        }
        for (path, need) in migration.unread {
            let file = match need {
                Need::Text => text(host, &path).await,
                Need::Presence => {
                    kind(host, &path).await.and_then(require_regular).map(|()| String::new())
                }
            };
            source.files.insert(path, file);
        }
    }
}

/// Adds kubeadm's configuration, the add-ons and the extensions to the source. Returns the nodes that have the control plane's label or
/// the mirror pod of an API server.
async fn read_objects(host: &Host, source: &mut Source) -> Result<Vec<Node>, String> {
    let api = open_api(host, &source.pods).await?;
    for collection in Extension::collections() {
        source.extensions.append(&mut api.list(&collection, "").await.map_err(|it| chain(&it))?);
    }
    let cluster = setting(&api, "kubeadm-config", "ClusterConfiguration").await?;
    let cluster = cluster.ok_or("the ConfigMap kubeadm-config is missing")?;
    source.configuration = Some(parse(&cluster)?);
    for text in [cluster].into_iter().chain(setting(&api, "kubelet-config", "kubelet").await?) {
        source.documents.push(parse(&text)?);
    }
    let [proxy, dns] = AddonVersions::keys();
    source.addons = Some(Addons {
        has_kube_proxy: exists(&api, &proxy).await?,
        has_coredns: exists(&api, &dns).await?,
    });
    let mirrors: Vec<Pod> = api
        .list(&Collection::within::<core::v1::Pod>(SYSTEM), "spec.hostNetwork=true")
        .await
        .map_err(|it| chain(&it))?;
    let mut nodes: Vec<Node> = api.list(&all_nodes(), "").await.map_err(|it| chain(&it))?;
    nodes.retain(|node| {
        node.metadata.label("node-role.kubernetes.io/control-plane").is_some()
            || mirrors
                .iter()
                .any(|it| it.metadata.name().strip_prefix("kube-apiserver-") == Some(node.name()))
    });
    if nodes.is_empty() {
        return Err("it lists no control plane node".to_owned());
    }
    Ok(nodes)
}

/// Returns an entry of a ConfigMap in `kube-system`.
async fn setting(api: &Api, name: &str, key: &str) -> Result<Option<String>, String> {
    let map = api.get::<ConfigMap>(&ConfigMap::key(SYSTEM, name)).await;
    Ok(map.map_err(|it| chain(&it))?.and_then(|mut it| it.data.remove(key)))
}

async fn exists(api: &Api, key: &ObjectKey) -> Result<bool, String> {
    api.request(Request::Get, key).await.map_err(|it| chain(&it))
}

async fn open_api(host: &Host, pods: &[StaticPod]) -> Result<Api, String> {
    let server = pods.iter().find(|it| it.program == Component::ApiServer.program());
    let address = server.and_then(|it| {
        let port = it.flag("secure-port").unwrap_or("6443").parse().ok()?;
        Some(SocketAddr::new(it.flag("advertise-address")?.parse().ok()?, port))
    });
    let address = address.ok_or("no manifest has its --advertise-address")?;
    let kubeconfig = yaml::to_json(&text(host, ADMIN).await?).map_err(|it| it.to_string())?;
    let embedded = |list: &str, item: &str, name: &str| {
        let decoded = || {
            let encoded = kubeconfig[list][0][item][name].as_str()?;
            String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()
        };
        decoded().ok_or_else(|| format!("the file has no {name}"))
    };
    let credentials = Credentials::new(
        &embedded("clusters", "cluster", "certificate-authority-data")?,
        &embedded("users", "user", "client-certificate-data")?,
        &embedded("users", "user", "client-key-data")?,
    );
    let credentials = credentials.map_err(|it| chain(&it))?;
    let stream = host.forward(&address.to_string()).await.map_err(|it| chain(&it))?;
    let opened = Server::at(address).open_over(Box::new(stream), host, &credentials).await;
    opened.map_err(|it| chain(&it))
}
