//! Removal of a node from its host. Packages, binaries and images stay.

use host::messages::run_reply::End;
use host::messages::run_request::Program;
use host::messages::service_request::Action;
use host::messages::{FactsRequest, RunRequest, file};
use host::{File, HostError, Locked};
use planner::node_pool::{HostSettings, paths, release_of_client, with_shims_killed_on_stop};
use serde::Deserialize;

use super::{api_proxy, registries};
use crate::drivers::node_pool::observe::records;
use crate::drivers::node_pool::{KUBELET, RUNTIME, RunConfig};
use crate::drivers::{launches, record_name, remove_service};

/// Timeout of a command in seconds, long enough to import a large image archive.
const COMMAND_TIMEOUT_SECONDS: u32 = 900;
/// The containerd namespace that Kubernetes uses.
const NAMESPACE: &str = "k8s.io";

const DOCKER: &str = "docker.service";

/// The output of `findmnt --json`.
#[derive(Deserialize)]
struct Mounts {
    #[serde(default)]
    filesystems: Vec<Mount>,
}

#[derive(Deserialize)]
struct Mount {
    target: String,
}

/// Removes the node's containers, services and files. It can be repeated after an interruption, because the host record is removed last.
pub(crate) async fn clean(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    remove_service(host, KUBELET).await?;
    api_proxy::remove(host).await?;
    // Remove the registry passwords early, in case a later step fails.
    registries::remove(host).await?;
    release_runtime(host, config, layout).await?;
    host.remove(&launches::path(RUNTIME), false).await?;
    let state = state_paths(host).await?;
    // Unmount volumes first, or deleting the state directory would delete their data.
    let unmount = async |target: String| run(host, Program::Umount, "", &["--", &target]).await;
    remove_all(|| mounts(host, &state), unmount).await?;
    for path in state.iter().map(String::as_str).chain([paths::CONFIG, paths::SYSCTL]) {
        host.remove(path, true).await?;
    }
    records::remove_former(host, &config.own).await?;
    host.remove_record(&record_name(&config.own.claim)).await.map(drop)
}

/// Removes the pods' containers and the pool's unit of containerd. If other programs use containerd, it goes on with the unit of its
/// package. Otherwise it stops.
async fn release_runtime(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    let unit = host.read(paths::RUNTIME_UNIT, 0).await?.content;
    if unit.is_empty() {
        return Ok(());
    }
    // Docker has no namespace before its first container.
    let mut is_shared = runs_docker(host).await?;
    // Containers keep running when containerd stops, so start it to remove them. Skip this if containerd cannot start.
    if host.service(Action::Start, RUNTIME).await.is_ok() {
        remove_containers(host, config, layout).await?;
        let namespaces = ctr(host, config, layout, &["namespaces", "list", "--quiet"]).await?;
        is_shared |= namespaces.lines().any(|it| it != NAMESPACE);
        if !is_shared {
            end_shims_at_stop(host, &String::from_utf8_lossy(&unit)).await?;
        }
    }
    // A stop would also stop the units that require containerd. Do not disable the unit: that link belongs to the package.
    if !is_shared {
        host.service(Action::Stop, RUNTIME).await?;
    }
    host.remove(paths::RUNTIME_UNIT, false).await?;
    host.service(Action::ReadUnits, "").await?;
    if is_shared {
        let has_unit =
            host.service(Action::Observe, RUNTIME).await?.is_some_and(|it| it.load == "loaded");
        // Without a unit of its own, the process serves the others until the next boot.
        if has_unit {
            host.service(Action::Restart, RUNTIME).await?;
        }
    }
    Ok(())
}

/// Returns the paths to delete for the kubelet's state. A link to another disk stays, and so do the files of others in its target.
async fn state_paths(host: &Locked) -> Result<Vec<String>, HostError> {
    let request = FactsRequest { files: vec![paths::STATE.into()], ..FactsRequest::default() };
    let facts = host.facts(request).await?;
    let Some(link) = facts.files.iter().find(|it| it.kind() == file::Kind::Symlink) else {
        return Ok(vec![paths::STATE.to_owned()]);
    };
    if link.directory.is_empty() {
        return Ok(Vec::new());
    }
    let target = String::from_utf8_lossy(&link.directory);
    Ok(paths::STATE_ENTRIES.map(|name| format!("{}/{name}", target.trim_end_matches('/'))).into())
}

async fn remove_containers(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
) -> Result<(), HostError> {
    for task in ctr(host, config, layout, &["tasks", "list", "--quiet"]).await?.lines() {
        // Ignore errors, because containerd may delete an exited task itself. If a task is still running, deleting its container fails
        // below.
        let _ = ctr(host, config, layout, &["tasks", "delete", "--force", task]).await;
    }
    let list = async || {
        let listed = ctr(host, config, layout, &["containers", "list", "--quiet"]).await?;
        Ok(listed.lines().map(str::to_owned).collect())
    };
    let delete = async |id: String| ctr(host, config, layout, &["containers", "delete", &id]).await;
    remove_all(list, delete).await
}

/// Removes all mounts or containers that `list` returns. It begins with the last, because a nested mount is listed after its parent.
///
/// The list is read again after each removal: one unmount may remove several mounts, and containerd may clean up at the same time, for
/// example after its restart. A failed removal is an error only if the mount or container still exists.
async fn remove_all<List, Removal>(
    list: impl Fn() -> List,
    remove: impl Fn(String) -> Removal,
) -> Result<(), HostError>
where
    List: Future<Output = Result<Vec<String>, HostError>>,
    Removal: Future<Output = Result<String, HostError>>,
{
    let mut listed = list().await?;
    while let Some(item) = listed.pop() {
        let removed = remove(item.clone()).await;
        listed = list().await?;
        if listed.contains(&item) {
            removed?;
        }
    }
    Ok(())
}

/// Makes stopping containerd kill the remaining shims. containerd loses track of a shim if it deletes a task at the same time as the
/// provider.
async fn end_shims_at_stop(host: &Locked, unit: &str) -> Result<(), HostError> {
    let (path, content) =
        (paths::RUNTIME_UNIT.to_owned(), with_shims_killed_on_stop(unit).into_bytes());
    host.put(File { path, content, mode: 0o600, ..File::default() }).await?;
    host.service(Action::ReadUnits, "").await.map(drop)
}

/// Returns the mount points that belong to pods or are below one of the `state` paths, in the order of the mount table.
async fn mounts(host: &Locked, state: &[String]) -> Result<Vec<String>, HostError> {
    let listed = run(host, Program::Findmnt, "", &["--json", "--list", "--output=TARGET"]).await?;
    let listed: Mounts = serde_json::from_str(&listed).map_err(|it| HostError::Failed {
        host: host.name().clone(),
        call: "list the mounted file systems".to_owned(),
        reason: format!("{it}"),
    })?;
    // Match substrings, so that mounts are also found if /var is a symlink.
    let parts = ["/kubelet/pods/", "/run/netns/cni-", "/run/containerd/io.containerd.grpc.v1.cri/"];
    let is_in_state = |target: &str| {
        target.contains(&format!("{}/", paths::STATE))
            || state.iter().any(|path| target.starts_with(&format!("{path}/")))
    };
    let targets = listed.filesystems.into_iter().map(|it| it.target);
    Ok(targets.filter(|it| is_in_state(it) || parts.iter().any(|part| it.contains(part))).collect())
}

/// Runs the containerd client `ctr` in the Kubernetes namespace. Uses the client of the running containerd, which differs from
/// the configured one until the node has been restarted.
pub(crate) async fn ctr(
    host: &Locked,
    config: &RunConfig,
    layout: &HostSettings,
    arguments: &[&str],
) -> Result<String, HostError> {
    let releases = format!("{}/containerd", layout.binaries);
    let mut versions = host.names(&releases).await?;
    versions.retain(|version| version.starts_with(|it: char| it.is_ascii_digit()));
    let unit = host.read(paths::RUNTIME_UNIT, 0).await?.content;
    let configured = config.settings.runtime.version.as_deref();
    let release = release_of_client(&String::from_utf8_lossy(&unit), &versions, configured);
    let directory = release.map(|it| format!("{releases}/{it}")).unwrap_or_default();
    run(host, Program::Ctr, &directory, &[&["--namespace", NAMESPACE], arguments].concat()).await
}

/// Runs a program and returns its standard output. A non-zero exit status is an error.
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
        limit: COMMAND_TIMEOUT_SECONDS,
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

/// Returns true if Docker runs on the host. It then uses the host's containerd.
pub(super) async fn runs_docker(host: &Locked) -> Result<bool, HostError> {
    Ok(host.service(Action::Observe, DOCKER).await?.is_some_and(|it| it.process != 0))
}
