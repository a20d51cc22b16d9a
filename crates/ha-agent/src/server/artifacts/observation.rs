//! Observation of the installed versions of a project.

use std::os::fd::AsFd as _;

use agent_api::{InstalledFile, InstalledVersion, Project as Seen};

use super::install_record;
use super::project::Project;
use super::version::Noted;
use crate::error::AgentError;
use crate::host::files::path_handle::Root;

/// Returns a project's installed versions and its current version. A failure is reported in the `error` field, so that it is not
/// mistaken for an absent project.
pub(crate) fn observe(root: &Root, project: &str) -> Seen {
    let name = project.to_owned();
    see(root, project).unwrap_or_else(|error| Seen {
        name,
        error: reported(error),
        ..Seen::default()
    })
}

fn see(root: &Root, name: &str) -> Result<Seen, AgentError> {
    let seen = Seen { name: name.to_owned(), ..Seen::default() };
    let Some(project) = Project::find(root, name)? else { return Ok(seen) };
    let versions = project.versions()?;
    Ok(Seen {
        current: project.current()?.unwrap_or_default(),
        versions: versions.into_iter().map(|it| version(&project, it)).collect(),
        ..seen
    })
}

fn version(project: &Project, name: String) -> InstalledVersion {
    match files(project, &name) {
        Ok(files) => InstalledVersion { name, files, error: String::new() },
        Err(error) => InstalledVersion { name, files: Vec::new(), error: reported(error) },
    }
}

fn files(project: &Project, version: &str) -> Result<Vec<InstalledFile>, AgentError> {
    // A version that was removed after it was listed has no files.
    let Some(rows) = install_record::read(project, version)? else { return Ok(Vec::new()) };
    let Some(directory) = project.version(version)? else { return Ok(Vec::new()) };
    let mut files = Vec::new();
    let noted = Noted::read(directory.as_fd());
    for row in rows {
        if let Some(file) = install_record::open_program(directory.as_fd(), &row)? {
            let version = noted.version(&file, &row).and_then(Result::ok).unwrap_or_default();
            let [digest, artifact] = [row.digest, row.artifact].map(|it| it.to_vec().into());
            files.push(InstalledFile { name: row.name, digest, artifact, version });
        }
    }
    Ok(files)
}

fn reported(error: AgentError) -> String {
    tonic::Status::from(error).message().to_owned()
}
