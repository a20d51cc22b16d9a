//! The paths of a control plane's files on a node. File names follow kubeadm.

use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::host::BINARIES;
use crate::name::{ClusterName, DirPath, TextError};

/// The directories of a control plane on a host. On a local host, each is prefixed with the host's `root`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    name: ClusterName,
    root: String,
    binaries: String,
    config: DirPath,
    log: DirPath,
}

/// The leaf certificates whose keys belong to the API server's user. The other leaves are named after their components.
pub const API_SERVER_LEAVES: [&str; 4] =
    ["apiserver", "apiserver-kubelet-client", "front-proxy-client", "apiserver-etcd-client"];

/// The name of the etcd proxy's settings file.
pub const PROXY_SETTINGS: &str = "etcd-proxy.json";

impl Layout {
    /// Returns the layout below `root`, which is empty for a whole machine. Fails if the resulting paths are not valid in a systemd
    /// unit.
    pub fn new(name: &ClusterName, root: &str) -> Result<Self, TextError> {
        Ok(Self {
            name: name.clone(),
            root: root.to_owned(),
            binaries: BINARIES.to_owned(),
            config: format!("{root}/etc/kubernetes-{name}").parse()?,
            log: format!("{root}/var/log/kubernetes-{name}").parse()?,
        })
    }

    /// Returns the unit's name without its suffix, such as `kube-apiserver-prod`.
    pub fn service(&self, component: Component) -> String {
        format!("{}-{}", component.program(), self.name)
    }

    /// Returns the name of the etcd proxy's unit without its suffix. Its directories below `/run` and `/var/lib` have the same name.
    pub fn proxy(&self) -> String {
        format!("kube-etcd-proxy-{}", self.name)
    }

    /// Returns the path of the copy of the agent that runs the etcd proxy.
    pub fn proxy_program(&self) -> String {
        format!(
            "{}{}",
            self.root,
            formats::service::AgentService::ETCD_PROXY
                .program(&self.binaries, Some(self.name.as_str()))
        )
    }

    /// Returns the path of the etcd proxy's settings file.
    pub fn proxy_settings(&self) -> String {
        self.config(PROXY_SETTINGS)
    }

    /// Returns the directory with the etcd proxy's sockets.
    pub fn proxy_sockets(&self) -> String {
        format!("{}/run/{}", self.root, self.proxy())
    }

    /// Returns the directory in which the etcd proxy stores the members that etcd has reported.
    pub fn proxy_state(&self) -> String {
        format!("{}/var/lib/{}", self.root, self.proxy())
    }

    /// Returns the prefix of all paths, which is empty for a whole machine.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// Returns the layout with another directory for binaries.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        Self { binaries: binaries.to_owned(), ..self }
    }

    /// Returns the host's directory for binaries.
    pub fn binaries(&self) -> &str {
        &self.binaries
    }

    /// Returns the directory with the binaries of this version.
    pub fn programs(&self, version: Version) -> String {
        format!("{}{}/kubernetes/{version}", self.root, self.binaries)
    }

    /// Returns the path of a component's binary for this version.
    pub fn program(&self, component: Component, version: Version) -> String {
        format!("{}/{component}", self.programs(version))
    }

    /// Extracts the version from the path of a component's binary. Returns `None` for any other path.
    pub fn version(&self, component: Component, program: &str) -> Option<Version> {
        let version: Version = program.rsplit('/').nth(1)?.parse().ok()?;
        (self.program(component, version) == program).then_some(version)
    }

    /// Returns the path of a configuration file.
    pub fn config(&self, file: &str) -> String {
        format!("{}/{file}", self.config)
    }

    /// Returns the path of a certificate or key, such as `apiserver.crt`.
    pub fn pki(&self, file: &str) -> String {
        format!("{}/pki/{file}", self.config)
    }

    /// Returns the directory of the audit log.
    pub fn log(&self) -> &DirPath {
        &self.log
    }

    /// Returns the path of a component's kubeconfig.
    pub fn kubeconfig(&self, component: Component) -> String {
        let name = match component {
            Component::ApiServer => "apiserver",
            Component::ControllerManager => "controller-manager",
            Component::Scheduler => "scheduler",
        };
        self.config(&format!("{name}.conf"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_local_root() {
        let name = "prod".parse().unwrap();
        let check = |root: &str, expected: [&str; 4]| {
            let layout = Layout::new(&name, root).unwrap();
            let version = Version::new(34, 4);
            let found = [
                layout.pki("apiserver.crt"),
                layout.kubeconfig(Component::Scheduler),
                layout.log().to_string(),
                layout.program(Component::ApiServer, version),
            ];
            assert_eq!(found, expected);
        };
        check(
            "",
            [
                "/etc/kubernetes-prod/pki/apiserver.crt",
                "/etc/kubernetes-prod/scheduler.conf",
                "/var/log/kubernetes-prod",
                "/usr/local/lib/ha/kubernetes/1.34.4/kube-apiserver",
            ],
        );
        check(
            "/tmp/a",
            [
                "/tmp/a/etc/kubernetes-prod/pki/apiserver.crt",
                "/tmp/a/etc/kubernetes-prod/scheduler.conf",
                "/tmp/a/var/log/kubernetes-prod",
                "/tmp/a/usr/local/lib/ha/kubernetes/1.34.4/kube-apiserver",
            ],
        );
        Layout::new(&name, "/a b").unwrap_err();
    }

    #[test]
    fn finds_version_of_program() {
        let usual = Layout::new(&"prod".parse().unwrap(), "").unwrap();
        let other = usual.clone().installed_in("/opt/ha/bin");
        let version = Version::new(34, 4);
        let program = other.program(Component::Scheduler, version);
        assert_eq!(program, "/opt/ha/bin/kubernetes/1.34.4/kube-scheduler");
        assert_eq!(other.version(Component::Scheduler, &program), Some(version));
        assert_eq!(other.version(Component::ApiServer, &program), None);
        assert_eq!(usual.version(Component::Scheduler, &program), None);
    }
}
