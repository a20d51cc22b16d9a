//! Observation of one host of a node pool.

pub(super) mod kernel;
pub(super) mod launch;
pub(super) mod leftovers;
pub(super) mod records;
mod resolver;

use host::messages::{FactsReply, FactsRequest, file};
use host::{File, Host, HostError, HostName};
use planner::artifacts::Digest;
use planner::health::{About, Finding};
use planner::host::{MachineId, Owner};
use planner::node_pool::api_proxy::UNIT as API_PROXY;
use planner::node_pool::node::{ENDPOINTS, Node};
use planner::node_pool::software::Family;
use planner::node_pool::{
    Cordon, Facts, Files, Health, HostSettings, NodeFacts, Obstacle, Sandbox, paths,
};
use sha256::{Sha256, hex};

use self::launch::{Inputs, NodeLaunches, RESTARTING, STARTED};
use self::resolver::Resolved;
use super::backlog::Backlog;
use super::cluster::ClusterView;
use super::perform::api_proxy::{self, ApiProxy};
use super::perform::endpoint::Endpoints;
use super::perform::registries;
use super::perform::software::{self, Software};
use super::{KUBELET, RUNTIME, RunConfig};
use crate::drivers::{Marker, Running, stamp_path};
use crate::engine::FleetKey;

/// A file that exists only with cgroup v2.
const CGROUP_V2: &str = "/sys/fs/cgroup/cgroup.controllers";
const SERVING_CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-server-current.pem";

/// Observed state of a host that answered completely.
#[derive(Clone, Debug)]
pub struct HostObservation {
    /// The facts that the planner needs.
    pub facts: Facts,
    /// The SSH host key that the host authenticated with.
    pub host_key: Option<String>,
    pub(super) host: HostName,
    pub(super) marker: Option<Marker>,
    /// The desired units and configuration files.
    pub(super) files: Vec<File>,
    pub(super) launches: NodeLaunches,
    /// The description of a serving process that differs from its launch.
    deviation: Option<String>,
    pub(super) software: Software,
    pub(super) endpoints: Endpoints,
    pub(super) api_proxy: ApiProxy,
    pub(super) backlog: Backlog,
    /// The reason why the kubelet is not serving.
    pub(super) trouble: Option<String>,
    pub(super) runtime_runs: bool,
    pub(super) restarts: u32,
}

impl HostObservation {
    /// Returns the first difference between the node and its configuration.
    pub(super) fn drift(&self, key: &FleetKey, node: Option<&NodeFacts>) -> Option<Finding> {
        let facts = &self.facts;
        if !facts.owner.is_us() {
            return Some(Finding::not_owned(key, &facts.owner, "the pool"));
        }
        if node.is_some_and(|it| it.other_provider_id.is_some()) {
            return Some(
                Finding::on(key, "the node's provider ID differs from the configuration")
                    .about(About::Obstacle),
            );
        }
        if let Some(deviation) = &self.deviation {
            return Some(Finding::on(key, deviation));
        }
        let all = [
            (
                !facts.is_installed,
                "packages or binaries are missing, or do not match `artifacts.checksums`",
            ),
            (
                facts.files == Files::Outdated,
                "the kubelet and containerd were not started with the configured settings",
            ),
            (
                facts.needs_rewrite,
                "units or configuration files are outdated or were edited; an apply rewrites them without a restart",
            ),
            (facts.needs_switch, "its kubelet has not been switched to the configured endpoint"),
            (facts.has_backlog, "writes that Kubernetes has refused must be repeated"),
            (node.is_none(), "its Node object is missing"),
            (facts.lacks_images, "an image archive has not been imported"),
            (
                node.is_some_and(|it| !it.matches_spec),
                "the node's labels or taints differ from the configuration",
            ),
            (
                node.is_some_and(|it| it.cordon != Cordon::None),
                "the node is still cordoned after an unfinished apply",
            ),
            (
                facts.owner != Owner::Ours { is_current: true },
                "the pool's record on the host is out of date",
            ),
        ];
        all.into_iter().find(|it| it.0).map(|it| Finding::on(key, it.1))
    }
}

/// Observes one host. If `cluster` is `None`, the desired files are unknown, and only the host's owner is meaningful.
pub(super) async fn observe(
    host: &Host,
    layout: &HostSettings,
    config: &RunConfig,
    cluster: Option<&ClusterView>,
) -> Result<HostObservation, HostError> {
    let files_for = |has_resolved, family| {
        let files =
            cluster.map(|it| config.settings.files(&it.settings, layout, has_resolved, family));
        to_files(files.into_iter().flatten())
    };
    let marker = |digest: &Digest| format!("{}/{}", paths::IMAGES, hex(&digest.bytes()[..]));
    let images: Vec<_> = config.images.values().map(marker).collect();
    let request = request(files_for(false, Family::default()), &images);
    let claim = &config.own.claim;
    let (reply, records, swaps, kubelet_config, starts) = tokio::try_join!(
        host.facts(software::request(config, request)),
        records::read(host, config),
        host.read("/proc/swaps", 0),
        host.read(paths::KUBELET_CONFIG, 0),
        launch::read(host)
    )?;
    check_inspected(host, &reply)?;

    let resolved = Resolved::of(&reply, &kubelet_config.content);
    let has_resolved = resolved == Resolved::InUse;
    let files = files_for(has_resolved, software::family(&reply));
    let endpoint = cluster.map_or("", |it| &it.settings.endpoint);
    let [kubelet, runtime] = [KUBELET, RUNTIME].map(|it| Running::of(&reply, it, STARTED));
    let is_new = !exists(&reply, &stamp_path(KUBELET));
    let (owner, backlog) = (records::owner(&records, &config.own), backlog(host, &reply).await?);
    let trouble = match (runtime.runs, kubelet.runs) {
        (false, _) => Some(format!("{RUNTIME} is not running")),
        (_, false) => Some(format!("{KUBELET} is not running")),
        _ => cluster.and_then(|it| trouble(&reply, it.node(layout.name.as_str()), it)),
    };
    let settings = &config.settings;
    let inputs = cluster.map(|it| Inputs { settings, cluster: &it.settings, layout, resolved });
    let mut launches = NodeLaunches::new(starts, &reply, inputs);
    let (mut endpoints, mut has_settings) = (Endpoints::default(), false);
    if let Some((view, inputs)) = cluster.zip(inputs).filter(|_| !is_new) {
        let is_applied = owner == Owner::Ours { is_current: true } && backlog.refusals.is_empty();
        launches.adopt(host, &reply, inputs, is_applied).await?;
        has_settings = launches.have_settings(inputs) && !is_restarting(&reply);
        let written = view.node(layout.name.as_str()).annotation(ENDPOINTS);
        let annotation = backlog.annotations.get(ENDPOINTS).map_or(written, String::as_str);
        endpoints = Endpoints::of(host, annotation, endpoint, launches.endpoint()).await?;
    }
    // A node that does not serve is restarted anyway, and needs no drain for that.
    let deviation = launches.deviation().filter(|_| trouble.is_none() && has_settings);
    let state = match is_new {
        true => Files::Absent,
        false if has_settings && deviation.is_none() => Files::Current,
        false => Files::Outdated,
    };
    let has_files = launches.are_recorded() && files.iter().all(|it| is_written(&reply, it));
    let api_proxy = ApiProxy::of(host, &reply, config, cluster.map(|it| &it.settings), layout)?;
    let needs_rewrite = !is_new
        && (api_proxy.is_due(state)
            || state == Files::Current && !has_files
            || !registries::are_current(host, &config.settings).await?);
    let obstacle = match obstacle(&reply, &swaps.content, config, &owner, kubelet) {
        None if is_new => obstacle_of_new_host(host, &reply, config).await?,
        found => found,
    };
    let software = Software::of(&reply, config, is_new);
    let facts = Facts {
        machine: MachineId(reply.machine_id.clone()),
        obstacle,
        owner,
        is_installed: software.is_installed(),
        lacks_images: runtime.runs
            && kubelet.runs
            && !is_new
            && !images.iter().all(|it| exists(&reply, it)),
        files: state,
        needs_switch: endpoints.used.iter().any(|it| it != endpoint),
        needs_rewrite,
        is_stopped: !runtime.runs || !kubelet.runs,
        has_backlog: backlog.has_writes(),
        needs_note: false,
        health: if trouble.is_some() { Health::Down } else { Health::Serving },
        sandbox: Sandbox::Untested,
    };
    Ok(HostObservation {
        facts,
        host_key: host.key().map(str::to_owned),
        host: host.name().clone(),
        marker: Marker::of(&records, claim),
        files,
        launches,
        deviation,
        software,
        endpoints,
        api_proxy,
        backlog,
        trouble,
        runtime_runs: runtime.runs,
        restarts: reply.units.first().map_or(0, |it| it.restarts),
    })
}

fn is_restarting(reply: &FactsReply) -> bool {
    let stamp = File { path: stamp_path(KUBELET), content: RESTARTING.to_vec(), ..File::default() };
    is_written(reply, &stamp)
}

/// Fails if the host could not tell the state of a file.
fn check_inspected(host: &Host, reply: &FactsReply) -> Result<(), HostError> {
    let Some(it) = reply.files.iter().find(|it| it.kind() == file::Kind::StateUnknown) else {
        return Ok(());
    };
    let call = format!("inspect {}", String::from_utf8_lossy(&it.path));
    Err(HostError::Failed { host: host.name().clone(), call, reason: it.error.clone() })
}

async fn backlog(host: &Host, reply: &FactsReply) -> Result<Backlog, HostError> {
    if exists(reply, paths::BACKLOG) { Backlog::read(host).await } else { Ok(Backlog::default()) }
}

fn request(files: Vec<File>, images: &[String]) -> FactsRequest {
    let others =
        [CGROUP_V2, SERVING_CERTIFICATE, paths::RESOLVED, paths::BACKLOG, &stamp_path(KUBELET)]
            .map(str::to_owned);
    FactsRequest {
        units: [KUBELET, RUNTIME, API_PROXY, resolver::UNIT].map(str::to_owned).into(),
        files: files
            .into_iter()
            .map(|it| it.path)
            .chain(others)
            .chain(api_proxy::PATHS.map(str::to_owned))
            .chain(images.iter().cloned())
            .map(Into::into)
            .collect(),
        ..FactsRequest::default()
    }
}

fn to_files(rendered: impl IntoIterator<Item = (&'static str, String)>) -> Vec<File> {
    let file = |(path, text): (&str, String)| File {
        path: path.to_owned(),
        content: text.into_bytes(),
        mode: 0o600,
        ..File::default()
    };
    rendered.into_iter().map(file).collect()
}

pub(super) fn is_written(reply: &FactsReply, file: &File) -> bool {
    reply.files.iter().any(|it| it.path == file.path && *it.digest == Sha256::digest(&file.content))
}

fn obstacle(
    reply: &FactsReply,
    swaps: &[u8],
    config: &RunConfig,
    owner: &Owner,
    kubelet: Running,
) -> Option<Obstacle> {
    let has_swap = 1 < String::from_utf8_lossy(swaps).lines().count();
    let obstacles = [
        (!reply.systemd, Obstacle::NoSystemd),
        (!owner.is_us() && kubelet.has_unit, Obstacle::OtherKubelet),
        (!owner.is_us() && exists(reply, paths::RUNTIME_UNIT), Obstacle::OtherRuntime),
        (has_swap && config.settings.is_check_enabled("failSwapOn"), Obstacle::Swap),
        (
            35 <= config.desired.version.minor
                && !exists(reply, CGROUP_V2)
                && config.settings.is_check_enabled("failCgroupV1"),
            Obstacle::CgroupV1,
        ),
    ];
    obstacles.into_iter().find_map(|(applies, it)| applies.then_some(it))
}

/// Returns an obstacle for which only a new host is checked, so that no running node is refused.
async fn obstacle_of_new_host(
    host: &Host,
    reply: &FactsReply,
    config: &RunConfig,
) -> Result<Option<Obstacle>, HostError> {
    match kernel::missing_modules(host, reply).await? {
        Some(modules) => Ok(Some(Obstacle::KernelModules(modules))),
        None => leftovers::obstacle(host, &config.settings).await,
    }
}

pub(super) fn exists(reply: &FactsReply, path: &str) -> bool {
    reply.files.iter().any(|it| it.path == path && it.kind() != file::Kind::Absent)
}

/// Returns the reason why a running kubelet is not serving. A network add-on is installed after the first nodes, so a missing pod
/// network is tolerated until some node of the cluster is Ready. The same holds for a cloud controller manager: until it has initialised
/// the node, the network add-on may not run there, and the node may have no address for a serving certificate.
fn trouble(reply: &FactsReply, node: &Node, cluster: &ClusterView) -> Option<String> {
    if !node.has_reported(&reply.boot_id) {
        return Some(format!(
            "its kubelet has not reported its status to {}",
            cluster.settings.endpoint
        ));
    }
    let is_early = || node.awaits_cloud_controller() || !cluster.nodes.iter().any(Node::is_ready);
    let awaits_addon = node.awaits_network() && is_early();
    if !node.is_ready() && !awaits_addon {
        return Some(format!("its node is not Ready: {}", node.message().trim_end_matches('.')));
    }
    let why = "its kubelet has no serving certificate: see `kubectl get csr`, and `journalctl -u 'renew-certificates-kubernetes-*'` on the control plane";
    (!exists(reply, SERVING_CERTIFICATE) && !node.awaits_addresses()).then(|| why.to_owned())
}
