//! Observation and installation of a node's packages and releases.

use host::messages::{FactsReply, FactsRequest};
use host::{HostError, Locked};
use planner::artifacts::{Architecture, Project, Release};
use planner::control_plane::Version;
use planner::name::Name;
use planner::node_pool::runtime_support::recommended_instead;
use planner::node_pool::software::{
    Family, KNOWN_PACKAGES, Missing, MissingRelease, Present, Tool, Wanted,
};

use super::preinstall::ANNOUNCED;
use crate::drivers::binaries::Binaries;
use crate::drivers::installed_versions::installed;
use crate::drivers::node_pool::observe::exists;
use crate::drivers::node_pool::{HostObservation, RunConfig};
use crate::drivers::programs::{Programs, parse_target};
use crate::engine::Fleet;

const IPTABLES: &str = "/usr/sbin/iptables";
/// The projects of a node's releases, each with a file that shows that its release is installed.
const PROJECTS: [(Project, &str); 4] = [
    (Project::Kubernetes, "kubelet"),
    (Project::Containerd, "containerd"),
    (Project::Runc, "runc"),
    (Project::CniPlugins, "bridge"),
];

/// The packages and releases that a host has, and those that it lacks.
#[derive(Clone, Debug)]
pub(crate) struct Software {
    architecture: Option<Architecture>,
    present: Present,
    missing: Missing,
    /// The version of the containerd release or package that the node uses.
    containerd: Option<String>,
    /// True if that is the version of a release.
    uses_release: bool,
    /// True if `ha_preinstall` has already checked the version of the containerd package for the pool that is being created.
    is_announced: bool,
}

/// Adds the facts that [`Software::of`] needs to a request.
pub(crate) fn request(config: &RunConfig, mut request: FactsRequest) -> FactsRequest {
    request.projects = PROJECTS.map(|it| it.0.name().to_owned()).into();
    // The known packages are also asked for if `packages` is set, to learn the version of containerd.
    request.packages = KNOWN_PACKAGES.map(str::to_owned).into();
    let listed = config.packages.iter().flatten();
    request.packages.extend(listed.filter(|it| !KNOWN_PACKAGES.contains(&it.as_str())).cloned());
    request.files.extend([IPTABLES, ANNOUNCED].map(Into::into));
    request
}

impl Software {
    /// Compares a host with the configuration. `is_new` is true if the pool has never started a kubelet on the host.
    pub(crate) fn of(reply: &FactsReply, config: &RunConfig, is_new: bool) -> Self {
        let present = present(reply, is_new);
        let runtime = &config.settings.runtime;
        let wanted = Wanted {
            containerd: runtime.version.as_deref(),
            tools: &runtime.tools,
            packages: config.packages.as_deref(),
        };
        let mut missing = wanted.missing(&present);
        for (project, version) in releases(config) {
            let (programs, binaries) = source(config, project);
            let lacks_kubelet = project == Project::Kubernetes
                && !installed::<String>(&reply.projects, &["kubelet"]).contains(&version);
            if lacks_kubelet || programs.pin_drift(reply, binaries, &version).is_some() {
                missing.releases.push(MissingRelease { project, version, alternative: None });
            }
        }
        Self {
            architecture: Architecture::of_kernel(&reply.architecture),
            containerd: wanted.containerd.or(present.containerd_package()).map(str::to_owned),
            uses_release: wanted.containerd.is_some(),
            is_announced: config.own.claim.id.is_none()
                && wanted.containerd.is_none()
                && exists(reply, ANNOUNCED),
            present,
            missing,
        }
    }

    /// Returns true if the host's containerd is too old for this Kubernetes. A migration keeps the one that it has announced.
    pub(super) fn is_too_old_for(&self, kubernetes: Version) -> bool {
        let is_too_old = |it: &str| recommended_instead(kubernetes, it).is_some();
        !self.is_announced && self.containerd.as_deref().is_some_and(is_too_old)
    }

    pub(super) fn has_containerd_release(&self, version: &str) -> bool {
        self.present.releases.contains(&(Project::Containerd, version.to_owned()))
    }

    /// Returns true if the host lacks nothing.
    pub(crate) fn is_installed(&self) -> bool {
        self.missing == Missing::default()
    }
}

impl HostObservation {
    /// Returns the version of the containerd release that the node uses, or `None` if it uses the package.
    pub fn containerd_release(&self) -> Option<&str> {
        if self.software.uses_release { self.software.containerd.as_deref() } else { None }
    }

    /// Returns the version of the containerd release or package that the node uses, if it is known and was not checked in advance.
    pub fn unchecked_containerd_version(&self) -> Option<&str> {
        self.software.containerd.as_deref().filter(|_| !self.software.is_announced)
    }
}

pub(crate) fn family(reply: &FactsReply) -> Family {
    reply.os.as_ref().map(|it| Family::of(&it.id, &it.like, &it.version)).unwrap_or_default()
}

pub(crate) fn present(reply: &FactsReply, is_new: bool) -> Present {
    let packages = reply.packages.iter().filter(|it| !it.version.is_empty());
    let releases = PROJECTS.into_iter().flat_map(|(project, binary)| {
        let found = reply.projects.iter().filter(move |it| it.name == project.name());
        found
            .flat_map(|it| &it.versions)
            .filter(move |version| version.files.iter().any(|it| it.name == binary))
            .map(move |version| (project, version.name.clone()))
    });
    Present {
        family: family(reply),
        packages: packages.map(|it| (it.name.clone(), it.version.clone())).collect(),
        releases: releases.collect(),
        has_iptables: exists(reply, IPTABLES),
        is_new,
    }
}

/// Returns the releases that the node's units refer to, each with its version.
fn releases(config: &RunConfig) -> Vec<(Project, String)> {
    let runtime = &config.settings.runtime;
    let mut releases = vec![(Project::Kubernetes, config.desired.version.to_string())];
    if let Some(version) = &runtime.version {
        releases.push((Project::Containerd, version.clone()));
        releases.extend(Tool::ALL.map(|it| (it.project(), runtime.tools.version(it).to_owned())));
    }
    releases
}

fn source(config: &RunConfig, project: Project) -> (&Programs, Binaries<'static>) {
    match project {
        Project::Containerd => (&config.containerd, Binaries::Containerd),
        Project::Runc => (&config.runc, Binaries::Runc),
        Project::CniPlugins => (&config.cni_plugins, Binaries::CniPlugins),
        // A node needs no release of etcd.
        Project::Kubernetes | Project::Etcd => (&config.kubernetes, Binaries::Kubelet),
    }
}

/// Installs the packages and releases that the host lacks.
pub(crate) async fn install(
    host: &Locked,
    config: &RunConfig,
    software: &Software,
) -> Result<(), HostError> {
    let Software { architecture, present, missing, .. } = software;
    let mut packages: Vec<_> = missing.packages.iter().map(String::as_str).collect();
    let mut releases: Vec<(&Programs, Release)> = Vec::new();
    for MissingRelease { project, version, alternative } in &missing.releases {
        let (programs, binaries) = source(config, *project);
        let (version, architecture) = parse_target(host, version, *architecture)?;
        for release in binaries.for_architecture(version, architecture) {
            let is_offered = alternative.is_none() || programs.may_offer(&release).await;
            if is_offered {
                releases.push((programs, release));
            } else {
                packages.extend(alternative.filter(|it| !present.has_package(it)));
            }
        }
    }
    let packages = async {
        if !packages.is_empty() {
            let installed = host.ensure_packages(&packages).await;
            installed.map_err(|error| with_package_advice(error, &packages))?;
        }
        Ok::<_, HostError>(())
    };
    let binaries = async {
        for (programs, release) in &releases {
            programs.install(host, release).await?;
        }
        Ok::<_, HostError>(())
    };
    let (packages, binaries) = tokio::join!(packages, binaries);
    packages.and(binaries)
}

/// Replaces installed releases before they are started, if their download source has been corrected.
pub(crate) async fn replace_outdated(
    fleet: &mut Fleet,
    config: &RunConfig,
    nodes: &[Name],
) -> Result<(), HostError> {
    for (project, version) in releases(config) {
        let (programs, binaries) = source(config, project);
        programs.replace_outdated(fleet, nodes, binaries, &version).await?;
    }
    Ok(())
}

/// Adds the ways out to the error of a package manager that may not know containerd or the CNI plugins.
fn with_package_advice(error: HostError, packages: &[&str]) -> HostError {
    let HostError::Failed { host, call, mut reason } = error else { return error };
    if packages.iter().any(|name| *name == "containerd" || name.ends_with("-plugins")) {
        reason = format!(
            "{}. If the distribution has no such package, set `container_runtime.version` to install the upstream releases. \
             RHEL, Rocky Linux and AlmaLinux have containerd only in another repository, such as Docker's",
            reason.trim_end().trim_end_matches('.')
        );
    }
    HostError::Failed { host, call, reason }
}
