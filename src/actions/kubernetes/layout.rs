//! Where things are on a host, and what its components are to have there.

use crate::actions::ca_rotation::mark_file;

use std::net::SocketAddr;

use formats::service::{Definition, environment_path, render, render_environment, render_released};
use planner::host::Placement;
use planner::kubernetes::{
    CaKind, Component, ConfigFile, Desired, Keyring, Layout, SIGNER_FILES, Version, files,
    is_secret_file, read_at_start, service,
};
use planner::name::{ClusterName, DirPath, Name, TextError};
use sha256::{Sha256, hex};

use host::{File, HostError, HostName};

/// Where units lie.
const UNITS: &str = "/etc/systemd/system";

/// The directory of a CA on every host: as a whole, which only the agent reads. Components have copies next to it.
pub(super) fn ca(name: &ClusterName, which: CaKind) -> String {
    format!("{}/pki/{}", dir(name), which.file())
}

/// All that a control plane has on a host, but for units, binaries and logs.
pub(super) fn dir(name: &ClusterName) -> String {
    format!("/etc/kubernetes-{name}")
}

/// Whether what has this name there is of a control plane.
pub(super) fn is_own(name: &str) -> bool {
    let directories = ["pki", "previous", "rehearsal"];
    let credentials = ["apiserver.conf", "controller-manager.conf", "scheduler.conf"];
    let settings = [
        "authentication.yaml",
        "authorization.yaml",
        "admission.yaml",
        "audit-policy.yaml",
        "encryption.yaml",
    ];
    directories.contains(&name)
        || credentials.contains(&name)
        || settings.contains(&name)
        || name.starts_with("admission-")
        || is_secret_file(name)
}

/// A host of the control plane.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The key of its node.
    pub name: Name,
    /// How errors call it.
    pub host: HostName,
    /// Where its API server is to be.
    pub placement: Placement,
    /// What stands before each path in what binaries are given.
    pub root: String,
    control_plane: ClusterName,
    /// As binaries are given.
    reported: Layout,
    /// As the agent is.
    own: Layout,
    log: DirPath,
}

/// What one component reads, as the agent puts it.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) unit: File,
    /// What stands for the unit in a stamp.
    released_unit: String,
    environment: File,
    pub(super) files: Vec<File>,
}

impl Wanted {
    pub(super) fn all(&self) -> impl Iterator<Item = &File> {
        [&self.environment, &self.unit].into_iter().chain(&self.files)
    }

    /// Stands for all of it.
    pub(super) fn stamp(&self) -> String {
        let files =
            self.files.iter().map(|it| (it.path.as_str(), start_digest(&it.path, &it.content)));
        let unit = (self.unit.path.as_str(), Sha256::digest(&self.released_unit).to_vec());
        stamp(std::iter::once(unit).chain(files))
    }
}

/// Of what only a start makes effective: the rest of a file changes no stamp.
pub(super) fn start_digest(path: &str, content: &[u8]) -> Vec<u8> {
    Sha256::digest(read_at_start(path, content)).to_vec()
}

/// Stands for files, each with its path and its digest.
pub(super) fn stamp<'a>(files: impl Iterator<Item = (&'a str, Vec<u8>)>) -> String {
    let mut all = Sha256::new();
    for (path, digest) in files {
        all.update((path.len() as u64).to_le_bytes());
        all.update(path);
        all.update(digest);
    }
    hex(&all.finalize()[..16])
}

/// The user that a component runs as.
pub(super) fn user(component: Component) -> &'static str {
    component.program()
}

/// Of the API servers of a control plane: `kube-apiserver-prod.service`
pub(in crate::actions) fn api_server_unit(control_plane: &str) -> String {
    format!("{}-{control_plane}.service", Component::ApiServer.program())
}

/// Returns the files of a node with the CAs of the API. The second has their chains, and exists only for an own or rotated CA.
pub(in crate::actions) fn ca_files(control_plane: &str) -> [String; 2] {
    ["ca.crt", SIGNER_FILES[0]].map(|it| format!("/etc/kubernetes-{control_plane}/pki/{it}"))
}

/// The CA, certificate and key with which a node connects to etcd, relative to `pki`.
pub(super) const ETCD_CREDENTIALS: [&str; 3] =
    ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"];

/// Returns the port of a controller manager or a scheduler that has these `extra_args`.
pub(super) fn controller_port(component: Component, arguments: &[String]) -> u16 {
    let port = |it: &String| it.replace('_', "-").strip_prefix("--secure-port=")?.parse().ok();
    let usual = if component == Component::Scheduler { 10259 } else { 10257 };
    arguments.iter().filter_map(port).next_back().unwrap_or(usual)
}

impl HostLayout {
    /// The host of the node `name`.
    ///
    /// # Errors
    /// A path below `root` is none that a unit could hold.
    pub fn new(
        desired: &Desired,
        name: Name,
        host: HostName,
        placement: Placement,
        root: &str,
    ) -> Result<Self, TextError> {
        let (reported, own) = (Layout::new(&desired.name, root)?, Layout::new(&desired.name, "")?);
        let log = own.log().clone();
        let (root, control_plane) = (root.to_owned(), desired.name.clone());
        Ok(Self { name, host, placement, root, control_plane, reported, own, log })
    }

    /// On a host that keeps binaries in this directory.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        let (reported, own) = (self.reported, self.own);
        let (reported, own) = (reported.installed_in(binaries), own.installed_in(binaries));
        Self { reported, own, ..self }
    }

    /// As binaries are given.
    pub(super) fn reported(&self) -> &Layout {
        &self.reported
    }

    /// `kube-apiserver-prod.service`
    pub(super) fn unit(&self, component: Component) -> String {
        format!("{}.service", self.own.service(component))
    }

    pub(super) fn unit_path(&self, component: Component) -> String {
        format!("{UNITS}/{}", self.unit(component))
    }

    /// Where the binaries of a version lie.
    pub(super) fn programs(&self, version: Version) -> String {
        self.own.programs(version)
    }

    /// All that is there but units, binaries and logs.
    pub(super) fn dir(&self) -> String {
        dir(&self.control_plane)
    }

    pub(super) fn log(&self) -> &str {
        self.log.as_str()
    }

    /// What the API server encrypts objects with.
    pub(super) fn encryption(&self) -> String {
        self.own.config("encryption.yaml")
    }

    /// Among the keys and certificates.
    pub(super) fn pki(&self, file: &str) -> String {
        self.own.pki(file)
    }

    /// The directory of a CA.
    pub(super) fn ca(&self, which: CaKind) -> String {
        ca(&self.control_plane, which)
    }

    /// What ran before is here, under the names of its files.
    pub(super) fn previous(&self) -> String {
        format!("{}/previous", self.dir())
    }

    /// Where a copy of what ran before is.
    pub(super) fn last_good(&self, path: &str) -> String {
        let file = path.rsplit('/').next().unwrap_or_default();
        format!("{}/{file}", self.previous())
    }

    /// A path as the agent is given it.
    pub(super) fn strip<'a>(&self, reported: &'a str) -> &'a str {
        reported.strip_prefix(&self.root).unwrap_or(reported)
    }

    /// Where a component reports how it is.
    pub(super) fn socket(&self, desired: &Desired, component: Component) -> SocketAddr {
        let port = || controller_port(component, desired.extras(component).arguments.as_slice());
        let address = desired.metrics.address(self.placement);
        match component {
            Component::ApiServer => desired.socket(self.placement),
            Component::ControllerManager | Component::Scheduler => SocketAddr::new(address, port()),
        }
    }

    /// What a component is to have in this version. Without the key, what holds it is left out.
    ///
    /// # Errors
    /// No unit can hold the spec.
    pub(super) fn wanted(
        &self,
        desired: &Desired,
        component: Component,
        version: Version,
        keyring: &Keyring,
    ) -> Result<Wanted, HostError> {
        let it = service(desired, component, self.placement, version, &self.reported);
        let definition = Definition::new(it).map_err(|err| HostError::Failed {
            host: self.host.clone(),
            call: format!("write {}", self.unit(component)),
            reason: err.to_string(),
        })?;
        let unit = File {
            path: self.unit_path(component),
            content: render(&definition).into_bytes(),
            // CIS 1.1.1, 1.1.3 and 1.1.5.
            mode: 0o600,
            ..File::default()
        };
        let environment = File {
            path: environment_path(&self.unit(component)),
            content: render_environment(&definition, &desired.extras(component).secrets)
                .into_bytes(),
            mode: 0o600,
            ..File::default()
        };
        let own = files(desired, component, self.placement, &self.reported, keyring);
        // Clients of etcd and of the API read their CAs when they start.
        let mark = (!keyring.ca_mark.is_empty())
            .then(|| mark_file(&format!("{}/pki", self.dir()), &keyring.ca_mark));
        let files = own.into_iter().map(|it| self.file(component, it)).chain(mark).collect();
        Ok(Wanted { unit, released_unit: render_released(&definition), environment, files })
    }

    /// Of a file that only its component may read, the component is the owner.
    fn file(&self, component: Component, it: ConfigFile) -> File {
        let path = self.strip(&it.path).to_owned();
        let is_own = it.is_secret || path == self.own.kubeconfig(component);
        let (user, mode) = if is_own { (user(component), 0o600) } else { ("", 0o644) };
        let content = it.content.into_bytes();
        File { path, content, mode, user: user.to_owned(), group: user.to_owned() }
    }
}
