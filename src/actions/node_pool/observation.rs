//! Observation of one host of a node pool.

use host::messages::{FactsReply, FactsRequest, OperatingSystem, file};
use host::{File, Host, HostError};
use planner::artifacts::{Architecture, Project};
use planner::host::{MachineId, Owner};
use planner::node_pool::node::Node;
use planner::node_pool::{Cordon, Facts, Files, Health, HostSettings, NodeFacts, Obstacle, paths};
use sha256::{Sha256, hex};

use super::cluster::ClusterView;
use super::{KUBELET, RUNTIME, RunConfig};
use crate::actions::binaries::Binaries;
use crate::actions::installed_versions::installed;
use crate::actions::{Marker, Recorded, Running, record_name, stamp, stamp_path};

/// A file that exists only with cgroup v2.
const CGROUP_V2: &str = "/sys/fs/cgroup/cgroup.controllers";
const SERVING_CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-server-current.pem";
/// Package names of the CNI reference plugins: on most distributions, and on SUSE.
const PLUGINS: [&str; 2] = ["containernetworking-plugins", "cni-plugins"];

/// Observed state of a host that answered completely.
#[derive(Clone, Debug)]
pub struct HostObservation {
    /// The facts that the planner needs.
    pub facts: Facts,
    /// The SSH host key that the host authenticated with.
    pub host_key: Option<String>,
    pub(super) marker: Option<Marker>,
    pub(super) architecture: Option<Architecture>,
    /// The desired units and configuration files.
    pub(super) files: Vec<File>,
    pub(super) packages: Vec<String>,
    /// The reason why the kubelet is not serving.
    pub(super) trouble: Option<String>,
    pub(super) restarts: u32,
}

impl HostObservation {
    /// Returns the first difference between the node and its configuration.
    pub(super) fn drift(&self, node: Option<&NodeFacts>) -> Option<&str> {
        let facts = &self.facts;
        let all = [
            (!facts.owner.is_us(), "the host has no record of the pool"),
            (
                !facts.is_installed,
                "packages or binaries are missing, or do not match `artifacts.checksums`",
            ),
            (
                facts.files == Files::Outdated,
                "units or configuration files are outdated or were edited",
            ),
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
        all.into_iter().find_map(|(applies, text)| applies.then_some(text))
    }
}

/// Observes one host. If `cluster` is `None`, the desired files are unknown, and only the host's owner is meaningful.
pub(super) async fn observe(
    host: &Host,
    layout: &HostSettings,
    config: &RunConfig,
    cluster: Option<&ClusterView>,
) -> Result<HostObservation, HostError> {
    let render = |has_resolved| -> Vec<File> {
        let all = cluster
            .into_iter()
            .flat_map(|it| config.settings.files(&it.settings, layout, has_resolved));
        all.map(|(path, text)| File {
            path: path.to_owned(),
            content: text.into_bytes(),
            mode: 0o600,
            ..File::default()
        })
        .collect()
    };
    let images: Vec<_> = config
        .images
        .values()
        .map(|it| format!("{}/{}", paths::IMAGES, hex(&it.bytes()[..])))
        .collect();
    let others =
        [CGROUP_V2, SERVING_CERTIFICATE, paths::RESOLVED, &stamp_path(KUBELET)].map(str::to_owned);
    let request = FactsRequest {
        units: vec![KUBELET.to_owned(), RUNTIME.to_owned()],
        files: render(false)
            .into_iter()
            .map(|it| it.path)
            .chain(others)
            .chain(images.clone())
            .map(Into::into)
            .collect(),
        projects: [Project::Kubernetes, Project::Containerd].map(|it| it.name().to_owned()).into(),
        packages: packages(config, &PLUGINS),
        ..FactsRequest::default()
    };
    let claim = &config.own.claim;
    let (reply, records, swaps) = tokio::try_join!(
        host.facts(request),
        async { host.records(&[&record_name(claim)]).await },
        host.read("/proc/swaps", 0)
    )?;
    if let Some(it) = reply.files.iter().find(|it| it.kind() == file::Kind::StateUnknown) {
        let call = format!("inspect {}", String::from_utf8_lossy(&it.path));
        return Err(HostError::Failed {
            host: host.name().clone(),
            call,
            reason: it.error.clone(),
        });
    }

    let files = render(exists(&reply, paths::RESOLVED));
    let is_written = |it: &File| {
        reply
            .files
            .iter()
            .any(|found| found.path == it.path && *found.digest == Sha256::digest(&it.content))
    };
    let [kubelet, runtime] = [KUBELET, RUNTIME].map(|it| Running::of(&reply, it, &stamp(&files)));
    let state = match exists(&reply, &stamp_path(KUBELET)) {
        false => Files::Absent,
        true if kubelet.is_current && files.iter().all(is_written) => Files::Current,
        true => Files::Outdated,
    };
    let owner = config.own.owner(&Recorded::of(&records, claim));
    let trouble = match (runtime.runs, kubelet.runs) {
        (false, _) => Some(format!("{RUNTIME} is not running")),
        (_, false) => Some(format!("{KUBELET} is not running")),
        _ => cluster.and_then(|it| trouble(&reply, it.node(layout.name.as_str()), it)),
    };
    let is_suse = |os: &OperatingSystem| os.like.iter().any(|it| it == "suse");
    let packages =
        packages(config, &[PLUGINS[usize::from(reply.os.as_ref().is_some_and(is_suse))]]);
    let facts = Facts {
        machine: MachineId(reply.machine_id.clone()),
        obstacle: obstacle(&reply, &swaps.content, config, &owner, kubelet),
        owner,
        is_installed: is_installed(&reply, config, &packages),
        lacks_images: runtime.runs
            && state != Files::Absent
            && !images.iter().all(|it| exists(&reply, it)),
        files: state,
        health: if trouble.is_some() { Health::Down } else { Health::Serving },
    };
    Ok(HostObservation {
        facts,
        host_key: host.key().map(str::to_owned),
        marker: Marker::of(&records, claim),
        architecture: Architecture::of_kernel(&reply.architecture),
        files,
        packages,
        trouble,
        restarts: reply.units.first().map_or(0, |it| it.restarts),
    })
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

fn exists(reply: &FactsReply, path: &str) -> bool {
    reply.files.iter().any(|it| it.path == path && it.kind() != file::Kind::Absent)
}

fn packages(config: &RunConfig, plugins: &[&str]) -> Vec<String> {
    let runtime = if config.settings.runtime.version.is_some() { "runc" } else { "containerd" };
    config
        .packages
        .clone()
        .unwrap_or_else(|| [runtime].iter().chain(plugins).map(|it| (*it).to_owned()).collect())
}

fn is_installed(reply: &FactsReply, config: &RunConfig, packages: &[String]) -> bool {
    let releases = reply.projects.iter().filter(|it| it.name == Project::Containerd.name());
    let mut releases = releases
        .flat_map(|it| &it.versions)
        .filter(|release| release.files.iter().any(|it| it.name == "containerd"));
    packages
        .iter()
        .all(|name| reply.packages.iter().any(|it| it.name == *name && !it.version.is_empty()))
        && installed::<String>(&reply.projects, &["kubelet"])
            .contains(&config.desired.version.to_string())
        && config.settings.runtime.version.as_ref().is_none_or(|wanted| {
            releases.any(|it| it.name == *wanted)
                && config.containerd.pin_drift(reply, Binaries::Containerd, wanted).is_none()
        })
        && config.kubernetes.pin_drift(reply, Binaries::Kubelet, &config.desired.version).is_none()
}

/// Returns the reason why a running kubelet is not serving. A network add-on is installed after the first nodes, so a missing pod
/// network is tolerated until some node of the cluster is Ready.
fn trouble(reply: &FactsReply, node: &Node, cluster: &ClusterView) -> Option<String> {
    if !node.has_reported(&reply.boot_id) {
        return Some(format!(
            "its kubelet has not reported its status to {}",
            cluster.settings.endpoint
        ));
    }
    if !node.is_ready() && (!node.awaits_network() || cluster.nodes.iter().any(Node::is_ready)) {
        return Some(format!("its node is not Ready: {}", node.message().trim_end_matches('.')));
    }
    let why = "its kubelet has no serving certificate: see `kubectl get csr`, and `journalctl -u 'renew-certificates-kubernetes-*'` on the control plane";
    (!exists(reply, SERVING_CERTIFICATE)).then(|| why.to_owned())
}
