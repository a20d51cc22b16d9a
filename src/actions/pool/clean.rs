//! Takes a node off its host. Packages, binaries and images stay.

use host::messages::RunRequest;
use host::messages::run_reply::End;
use host::messages::run_request::Program;
use host::messages::service_request::Action;
use host::{File, HostError, Locked};
use planner::pool::node::{items, text};
use planner::pool::{HostSettings, ending_shims, paths};
use serde_json::Value;

use super::{KUBELET, RUNTIME, RunConfig};
use crate::actions::{record_name, remove_service};

/// Seconds, for the import of a large archive.
const LIMIT: u32 = 900;
/// Where containerd keeps what belongs to Kubernetes.
const NAMESPACE: &str = "k8s.io";

/// Can be repeated from any point: the record goes last.
pub(super) async fn clean(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    remove_service(host, KUBELET).await?;
    let unit = host.read(paths::RUNTIME_UNIT, 0).await?.content;
    if !unit.is_empty() {
        // Containers outlive their runtime. One whose configuration it refuses has to do without.
        if host.service(Action::Start, RUNTIME).await.is_ok() {
            remove_containers(host, config, layout).await?;
            end_shims_at_stop(host, config, layout, &String::from_utf8_lossy(&unit)).await?;
        }
        // Not disabled: that link is the one of its package.
        host.service(Action::Stop, RUNTIME).await?;
        host.remove(paths::RUNTIME_UNIT, false).await?;
        host.service(Action::ReadUnits, "").await?;
    }
    // A volume that is still mounted would lose its data. One mount may take others with it.
    while let Some(target) = last_mount(host).await? {
        run(host, Program::Umount, "", &["--", &target]).await?;
    }
    for path in [paths::STATE, paths::CONFIG, paths::SYSCTL] {
        host.remove(path, true).await?;
    }
    host.remove_record(&record_name(&config.own.claim)).await.map(drop)
}

async fn remove_containers(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    for task in ctr(host, config, layout, &["tasks", "list", "--quiet"]).await?.lines() {
        // The runtime deletes a task that has ended, too. One that still runs fails the next command.
        let _ = ctr(host, config, layout, &["tasks", "delete", "--force", task]).await;
    }
    for container in ctr(host, config, layout, &["containers", "list", "--quiet"]).await?.lines() {
        ctr(host, config, layout, &["containers", "delete", container]).await?;
    }
    Ok(())
}

/// containerd loses track of a shim when two deletions of its task meet, as ours and its own do. Containers in another namespace,
/// such as those of Docker, need their shims.
async fn end_shims_at_stop(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
    unit: &str,
) -> Result<(), HostError> {
    let namespaces = ctr(host, config, layout, &["namespaces", "list", "--quiet"]).await?;
    if namespaces.lines().any(|it| it != NAMESPACE) {
        return Ok(());
    }
    let (path, content) = (paths::RUNTIME_UNIT.to_owned(), ending_shims(unit).into_bytes());
    host.put(File { path, content, mode: 0o600, ..File::default() }).await?;
    host.service(Action::ReadUnits, "").await.map(drop)
}

/// Of those of pods.
async fn last_mount(host: &Locked) -> Result<Option<String>, HostError> {
    let listed = run(host, Program::Findmnt, "", &["--json", "--list", "--output=TARGET"]).await?;
    let listed: Value = listed.parse().map_err(|it| HostError::Failed {
        host: host.name().clone(),
        call: "list its mounts".to_owned(),
        reason: format!("{it}"),
    })?;
    // Also where /var is a link.
    let parts = [
        "/kubelet/pods/",
        &format!("{}/", paths::STATE),
        "/run/netns/cni-",
        "/run/containerd/io.containerd.grpc.v1.cri/",
    ];
    let mut targets = items(&listed["filesystems"]).iter().map(|it| text(&it["target"]));
    Ok(targets.rfind(|it| parts.iter().any(|part| it.contains(part))).map(str::to_owned))
}

/// The client of containerd, in the namespace of Kubernetes. A host that leaves may not have the release that others have.
pub(super) async fn ctr(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
    arguments: &[&str],
) -> Result<String, HostError> {
    let releases = format!("{}/containerd", layout.binaries);
    let mut versions = host.names(&releases).await?;
    versions.retain(|it| it.starts_with(|it: char| it.is_ascii_digit()));
    let wanted = config.settings.runtime.version.as_ref().filter(|it| versions.contains(it));
    let directory =
        wanted.or(versions.last()).map(|it| format!("{releases}/{it}")).unwrap_or_default();
    run(host, Program::Ctr, &directory, &[&["--namespace", NAMESPACE], arguments].concat()).await
}

/// What it prints, if it succeeds.
async fn run(
    host: &Locked,
    program: Program,
    directory: &str,
    arguments: &[&str],
) -> Result<String, HostError> {
    let request = RunRequest {
        program: program.into(),
        directory: directory.to_owned().into(),
        arguments: arguments.iter().map(|it| (*it).to_owned().into()).collect(),
        limit: LIMIT,
        ..RunRequest::default()
    };
    let reply = host.ask_to_run(request).await?;
    if reply.end == Some(End::Status(0)) {
        return Ok(String::from_utf8_lossy(&reply.stdout).into_owned());
    }
    let call = format!("run `{} {}`", program.as_str_name().to_lowercase(), arguments.join(" "));
    Err(HostError::Failed {
        host: host.name().clone(),
        call,
        reason: String::from_utf8_lossy(&reply.stderr).trim().to_owned(),
    })
}
