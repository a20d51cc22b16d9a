//! Where a node keeps what its components read and write. Names of files are those of upstream (kubeadm).

use super::arguments::Component;
use super::version::Version;
use crate::host::BINARIES;
use crate::name::{ClusterName, DirPath, TextError};

/// The directories of a control plane on a host. On a local host each has its `root` in front.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    name: ClusterName,
    root: String,
    binaries: String,
    config: DirPath,
    log: DirPath,
}

/// The leaves whose keys belong to the user of the API server; those of the others are named after their components.
pub const API_SERVER_LEAVES: [&str; 4] =
    ["apiserver", "apiserver-kubelet-client", "front-proxy-client", "apiserver-etcd-client"];

impl Layout {
    /// On a host whose paths begin with `root`, which is empty for the whole machine.
    ///
    /// # Errors
    /// A path below `root` is none that a unit could hold.
    pub fn new(name: &ClusterName, root: &str) -> Result<Self, TextError> {
        Ok(Self {
            name: name.clone(),
            root: root.to_owned(),
            binaries: BINARIES.to_owned(),
            config: format!("{root}/etc/kubernetes-{name}").parse()?,
            log: format!("{root}/var/log/kubernetes-{name}").parse()?,
        })
    }

    /// `kube-apiserver-prod`: of the unit, without its type.
    pub fn service(&self, component: Component) -> String {
        format!("{}-{}", component.program(), self.name)
    }

    /// The same on a host that keeps binaries in this directory.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        Self { binaries: binaries.to_owned(), ..self }
    }

    /// Where the host keeps binaries.
    pub fn binaries(&self) -> &str {
        &self.binaries
    }

    /// Where the binaries of this version lie.
    pub fn programs(&self, version: Version) -> String {
        format!("{}{}/kubernetes/{version}", self.root, self.binaries)
    }

    /// Where the binary of this version is.
    pub fn program(&self, component: Component, version: Version) -> String {
        format!("{}/{component}", self.programs(version))
    }

    /// The version whose binary this is. None: it is another binary.
    pub fn version(&self, component: Component, program: &str) -> Option<Version> {
        let version: Version = program.rsplit('/').nth(1)?.parse().ok()?;
        (self.program(component, version) == program).then_some(version)
    }

    /// A file that components read.
    pub fn config(&self, file: &str) -> String {
        format!("{}/{file}", self.config)
    }

    /// A certificate or a key: `apiserver.crt`.
    pub fn pki(&self, file: &str) -> String {
        format!("{}/pki/{file}", self.config)
    }

    /// The directory that the API server logs requests into.
    pub fn log(&self) -> &DirPath {
        &self.log
    }

    /// The credentials of a component, and how it finds the API server of its own node.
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
