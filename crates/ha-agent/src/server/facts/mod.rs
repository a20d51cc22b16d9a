//! The `Facts` call, which returns all requested observations of the host in one reply.

mod directory_access;
mod limits;

use std::sync::Arc;

use agent_api::{FactsReply, FactsRequest, Unit};
use tokio::task::spawn_blocking;

use super::{artifacts, machine_id, packages};
use crate::error::AgentError;
use crate::host::facts::{disk, network, programs, system};
use crate::host::files::path_handle::Root;
use crate::host::files::{directory, observe, tree_owner};
use crate::host::system::clock;
use crate::host::system::process::{self, Stat, Work};
use crate::host::{pki, units};

/// The maximum number of items in one request. A larger message would delay the client's heartbeats.
const MAX_SUBJECTS: usize = 10_000;

/// Collects the requested facts. Files, services and packages are inspected concurrently.
pub(super) async fn observe(
    root: &Arc<Root>,
    request: FactsRequest,
) -> Result<FactsReply, AgentError> {
    let FactsRequest {
        disks,
        units,
        files,
        listeners,
        projects,
        packages,
        keys,
        directories,
        passages,
        owned_trees,
        digest_limit,
        programs,
    } = request;
    let subjects = [
        disks.len(),
        units.len(),
        files.len(),
        projects.len(),
        packages.len(),
        keys.len(),
        directories.len(),
        passages.len(),
        owned_trees.len(),
        programs.len(),
    ];
    if subjects.iter().sum::<usize>() > MAX_SUBJECTS {
        return Err(AgentError::Invalid(format!(
            "the request asks for more than {MAX_SUBJECTS} items"
        )));
    }
    let are_versions_asked = !projects.is_empty();
    let seen = spawn_blocking({
        let root = Arc::clone(root);
        move || {
            let mut reply = system::observe()?;
            reply.machine_id = machine_id::id(&root)?;
            reply.addresses = network::addresses()?;
            reply.links = network::links()?;
            reply.open_files = limits::open_files(&root)?;
            if listeners {
                reply.listeners = network::listeners()?;
            }
            reply.disks = disks.iter().map(|it| disk::observe(&root, it)).collect();
            reply.files =
                files.iter().map(|it| observe::describe_up_to(&root, it, digest_limit)).collect();
            reply.directories = directories.iter().map(|it| directory::list(&root, it)).collect();
            reply.projects = projects.iter().map(|it| artifacts::observe(&root, it)).collect();
            reply.obstacles =
                passages.iter().map(|it| directory_access::obstacle(&root, it)).collect();
            reply.misowned =
                owned_trees.iter().filter_map(|it| tree_owner::first_misowned(&root, it)).collect();
            reply.keys = keys.iter().map(|it| pki::describe(&root, it)).collect();
            reply.running = programs::running(programs)?;
            Ok::<_, AgentError>(reply)
        }
    });
    let systemd = units::are_systemd(root);
    let (seen, units, packages) =
        tokio::join!(seen, units::observe(root, &units), packages::observe(root, &packages));
    let mut reply = seen.map_err(AgentError::failed("inspect the host"))??;
    reply.units = units?;
    for unit in &mut reply.units {
        describe_process(unit, &reply.boot_id);
        unit.restart_times = units::restart_times(root, unit).await;
    }
    if are_versions_asked {
        // This runs after the projects were observed, which has cached the versions of most running binaries.
        let units = std::mem::take(&mut reply.units);
        let versions = spawn_blocking(move || units.into_iter().map(with_version).collect());
        reply.units = versions.await.map_err(AgentError::failed("inspect the services"))?;
    }
    reply.packages = packages;
    reply.systemd = systemd;
    reply.clock = clock::now();
    Ok(reply)
}

/// Adds the facts about the main process of a unit.
fn describe_process(unit: &mut Unit, boot: &str) {
    let id = unit.process;
    let Some((stat, age)) = Stat::of(id.cast_signed()).zip(process::age(id)) else { return };
    let work = Work::of(id);
    (unit.cpu_milliseconds, unit.read_bytes) = (work.cpu_milliseconds, work.read_bytes);
    unit.replaced_file = process::replaced_file(id).unwrap_or_default();
    unit.process_id = format!("{boot}/{id}/{}", stat.started);
    unit.started = clock::now().saturating_sub(age.as_nanos().try_into().unwrap_or(i64::MAX));
    if !process::is_systemd(id) {
        unit.arguments = process::arguments(id);
        let variables = process::environment(id).into_iter();
        unit.environment = variables.map(|(name, digest)| (name, digest.to_vec().into())).collect();
    }
}

fn with_version(unit: Unit) -> Unit {
    let version = if unit.process == 0 { String::new() } else { artifacts::running(unit.process) };
    Unit { version, ..unit }
}
