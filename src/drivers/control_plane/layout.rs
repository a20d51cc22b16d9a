//! The paths of a control plane on a host, and the desired units and files of its components.

use std::net::SocketAddr;

use clients::kubernetes::controller_port;
use formats::service::{Definition, environment_path, render, render_environment};
use planner::control_plane::{
    CaKind, Component, ConfigFile, Desired, Keyring, Layout, PROXY_SETTINGS, SIGNER_FILES,
    StartSettings, Version, files, is_secret_file, service,
};
use planner::host::Placement;
use planner::launch::Launch;
use planner::name::{ClusterName, DirPath, Name, TextError};

use host::{File, HostError, HostName};

use crate::drivers::ca_rotation::mark_file;
use crate::drivers::launches::launch;
use crate::drivers::services::unit_path;

/// Returns the directory with a CA's key and certificate. Only the agent reads it; the components have their own copies.
pub(super) fn ca(name: &ClusterName, which: CaKind) -> String {
    format!("{}/pki/{}", dir(name), which.file())
}

/// Returns the directory with all files of a control plane except units, binaries and logs.
pub(crate) fn dir(name: &ClusterName) -> String {
    format!("/etc/kubernetes-{name}")
}

/// Returns true if the provider creates an entry with this name in the control plane's directory.
pub(super) fn is_own(name: &str) -> bool {
    let directories = ["pki", "previous", "rehearsal"];
    let credentials = ["apiserver.conf", "controller-manager.conf", "scheduler.conf"];
    let settings = [
        "authentication.yaml",
        "authorization.yaml",
        "admission.yaml",
        "audit-policy.yaml",
        "encryption.yaml",
        planner::control_plane::SCHEDULER_FILE,
        PROXY_SETTINGS,
    ];
    directories.contains(&name)
        || credentials.contains(&name)
        || settings.contains(&name)
        || name.starts_with("admission-")
        || is_secret_file(name)
}

/// The name, address and paths of one node.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The node's key in `nodes`.
    pub name: Name,
    /// The name of the host in error messages.
    pub host: HostName,
    /// The placement of the node's API server.
    pub placement: Placement,
    /// The prefix of every path that is passed to a binary.
    pub root: String,
    control_plane: ClusterName,
    /// The paths as binaries receive them, with `root`.
    reported: Layout,
    /// The paths as the agent receives them, without `root`.
    own: Layout,
    log: DirPath,
}

/// The desired unit, environment file and configuration files of one component.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(super) unit: File,
    pub(super) environment: File,
    pub(super) files: Vec<File>,
    pub(super) launch: Launch<StartSettings>,
}

impl Wanted {
    pub(super) fn all(&self) -> impl Iterator<Item = &File> {
        [&self.environment, &self.unit].into_iter().chain(&self.files)
    }
}

/// Returns the system user that runs a component.
pub(super) fn user(component: Component) -> &'static str {
    component.program()
}

/// Returns the unit name of a control plane's API servers, such as `kube-apiserver-prod.service`.
pub(in crate::drivers) fn api_server_unit(control_plane: &str) -> String {
    format!("{}-{control_plane}.service", Component::ApiServer.program())
}

/// Returns the paths of the files with the API's CAs. The second has their chains, and exists only for a user-supplied or rotated CA.
pub(in crate::drivers) fn ca_files(control_plane: &str) -> [String; 2] {
    ["ca.crt", SIGNER_FILES[0]].map(|it| format!("/etc/kubernetes-{control_plane}/pki/{it}"))
}

/// The CA, certificate and key with which a node connects to etcd, relative to `pki`.
pub(super) const ETCD_CREDENTIALS: [&str; 3] =
    ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"];

impl HostLayout {
    /// Creates the layout of the node `name`.
    ///
    /// # Errors
    /// Fails if a path below `root` cannot be used in a unit file.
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

    /// Sets the directory in which the host keeps binaries.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        let (reported, own) = (self.reported, self.own);
        let (reported, own) = (reported.installed_in(binaries), own.installed_in(binaries));
        Self { reported, own, ..self }
    }

    /// Returns the paths as binaries receive them, with `root`.
    pub(super) fn reported(&self) -> &Layout {
        &self.reported
    }

    /// Returns the paths as the agent receives them, without `root`.
    pub(super) fn own(&self) -> &Layout {
        &self.own
    }

    /// Returns the unit name of a component, such as `kube-apiserver-prod.service`.
    pub(super) fn unit(&self, component: Component) -> String {
        format!("{}.service", self.own.service(component))
    }

    pub(super) fn unit_path(&self, component: Component) -> String {
        unit_path(&self.unit(component))
    }

    /// Returns the directory with the binaries of a version.
    pub(super) fn programs(&self, version: Version) -> String {
        self.own.programs(version)
    }

    /// Returns the directory with all files except units, binaries and logs.
    pub(super) fn dir(&self) -> String {
        dir(&self.control_plane)
    }

    pub(super) fn log(&self) -> &str {
        self.log.as_str()
    }

    /// Returns the path of the API server's encryption configuration.
    pub(super) fn encryption(&self) -> String {
        self.own.config("encryption.yaml")
    }

    /// Returns the path of a file in the directory of keys and certificates.
    pub(super) fn pki(&self, file: &str) -> String {
        self.own.pki(file)
    }

    /// Returns the directory of a CA.
    pub(super) fn ca(&self, which: CaKind) -> String {
        ca(&self.control_plane, which)
    }

    /// Returns the directory with the files that were saved for a rollback.
    pub(super) fn previous(&self) -> String {
        format!("{}/previous", self.dir())
    }

    /// Returns the path of the rollback copy of a file.
    pub(super) fn last_good(&self, path: &str) -> String {
        let file = path.rsplit('/').next().unwrap_or_default();
        format!("{}/{file}", self.previous())
    }

    /// Removes `root` from a path, which gives the path for the agent.
    pub(super) fn strip<'a>(&self, reported: &'a str) -> &'a str {
        reported.strip_prefix(&self.root).unwrap_or(reported)
    }

    /// Returns the address on which a component serves its health endpoints.
    pub(super) fn socket(&self, desired: &Desired, component: Component) -> SocketAddr {
        let port =
            || controller_port(component.program(), desired.extras(component).arguments.as_slice());
        let address = desired.metrics.address(self.placement);
        match component {
            Component::ApiServer => desired.socket(self.placement),
            Component::ControllerManager | Component::Scheduler => SocketAddr::new(address, port()),
        }
    }

    /// Returns the desired unit and files of a component in this version. Files that need a key which `keyring` lacks are omitted.
    ///
    /// # Errors
    /// Fails if the settings cannot be written into a unit file.
    pub(super) fn wanted(
        &self,
        desired: &Desired,
        component: Component,
        version: Version,
        keyring: &Keyring,
    ) -> Result<Wanted, HostError> {
        let desired = &*desired.with_signer_of(keyring);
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
        // The components read their CAs only at startup. This file shows whether a process is older than the present CAs.
        let mark = (!keyring.ca_mark.is_empty())
            .then(|| mark_file(&format!("{}/pki", self.dir()), &keyring.ca_mark));
        let files: Vec<_> =
            own.into_iter().map(|it| self.file(component, it)).chain(mark).collect();
        let settings = StartSettings::new(desired, component, self.placement, version, keyring);
        let all = [&environment, &unit].into_iter().chain(&files);
        let launch = launch(settings, &definition, &desired.extras(component).secrets, all);
        Ok(Wanted { unit, environment, files, launch })
    }

    /// Converts a configuration file for the agent. Secret files and kubeconfigs are readable only by the component's user.
    fn file(&self, component: Component, it: ConfigFile) -> File {
        let path = self.strip(&it.path).to_owned();
        let is_own = it.is_secret || path == self.own.kubeconfig(component);
        let (user, mode) = if is_own { (user(component), 0o600) } else { ("", 0o644) };
        let content = it.content.into_bytes();
        File { path, content, mode, user: user.to_owned(), group: user.to_owned() }
    }
}
