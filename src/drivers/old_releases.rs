//! The deletion of releases of etcd and Kubernetes that no cluster on a host needs any more.

use host::messages::FactsRequest;
use host::{HostError, Locked};
use planner::artifacts::{Project, unused};
use planner::unit_name::Program;

use super::{control_plane, etcd, node_pool};
use crate::engine::record::Record;
use crate::engine::{Fleet, chain};

/// Returns the project whose releases a kind of resource runs.
fn project_of(kind: &str) -> Option<Project> {
    match kind {
        etcd::KIND => Some(Project::Etcd),
        control_plane::KIND | node_pool::KIND => Some(Project::Kubernetes),
        _ => None,
    }
}

/// Deletes the unused releases of a kind of resource on its hosts. A failure is only logged, because the next update tries again.
pub async fn remove_unused(fleet: &mut Fleet, kind: &str) {
    let Some(project) = project_of(kind) else { return };
    let failed = fleet.failures().all();
    let usable = fleet.keys().filter(|key| !key.is_former() && !failed.contains_key(key.as_str()));
    let usable = usable.cloned().collect();
    for (key, result) in fleet.some(&usable, async |_, host| remove_on(&host, project).await).await
    {
        if let Err(error) = result {
            tracing::warn!(host = %key, error = %chain(&error), "could not delete old releases");
        }
    }
}

/// Deletes the old releases of a project on one host. A release is in use if a record there names it, or if a service runs it.
async fn remove_on(host: &Locked, project: Project) -> Result<(), HostError> {
    let mut recorded = Vec::new();
    let mut units = Vec::new();
    for stored in host.records(&[]).await? {
        // The names of journals have a dot.
        let Some((kind, name)) = stored.name.split_once('-').filter(|(_, it)| !it.contains('.'))
        else {
            continue;
        };
        if project_of(kind) != Some(project) {
            continue;
        }
        // An unreadable record may need any release.
        let Ok(record) = Record::parse(stored.format, &stored.content) else { return Ok(()) };
        let version = record.applied.get("version").and_then(|it| it.as_str());
        recorded.push(version.unwrap_or_default().to_owned());
        units.extend(units_of(kind, name));
    }
    let projects = vec![project.name().to_owned()];
    let facts = host.facts(FactsRequest { units, projects, ..FactsRequest::default() }).await?;
    let running = facts.units.iter().map(|unit| &unit.version).filter(|it| !it.is_empty());
    let in_use: Vec<&str> = recorded.iter().chain(running).map(String::as_str).collect();
    let versions = facts.projects.iter().flat_map(|it| &it.versions);
    let installed: Vec<&str> = versions.map(|it| it.name.as_str()).collect();
    for version in unused(&installed, &in_use) {
        host.uninstall(project.name(), version).await?;
    }
    Ok(())
}

/// Lists the units of a resource that run binaries of a release.
fn units_of(kind: &str, name: &str) -> Vec<String> {
    match (kind, name.parse()) {
        (etcd::KIND, Ok(name)) => vec![Program::Etcd.of(&name).to_string()],
        (control_plane::KIND, Ok(name)) => control_plane::component_units(&name).to_vec(),
        _ => vec![node_pool::KUBELET.to_owned()],
    }
}
