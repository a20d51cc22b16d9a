//! Releases of upstream projects, and the binaries that are installed from them.

use std::fmt;
use std::str::FromStr;

/// An upstream project whose binaries are installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Project {
    /// etcd, released as one archive with the server and its tools.
    Etcd,
    /// Kubernetes, released as one file per binary.
    Kubernetes,
    /// containerd, released as one archive with the runtime, its shim and its client.
    Containerd,
    /// runc, released as one file per architecture.
    Runc,
    /// The CNI reference plugins, released as one archive.
    CniPlugins,
}

/// The plugins that every release of the CNI reference plugins since 1.0 contains.
const CNI_PLUGINS: &str = "bandwidth bridge dhcp firewall host-device host-local ipvlan loopback macvlan portmap ptp sbr static tuning vlan vrf";

impl Project {
    /// Returns the name that is used in URLs, host paths and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Kubernetes => "kubernetes",
            Self::Containerd => "containerd",
            Self::Runc => "runc",
            Self::CniPlugins => "cni-plugins",
        }
    }
}

/// CPU architecture of a binary. The operating system is always Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Architecture {
    /// 64-bit x86.
    Amd64,
    /// 64-bit ARM.
    Arm64,
}

impl Architecture {
    /// Parses the kernel's name of an architecture. Returns `None` if no release is known for it.
    pub fn of_kernel(word: &str) -> Option<Self> {
        match word {
            "x86_64" => Some(Self::Amd64),
            "aarch64" => Some(Self::Arm64),
            _ => None,
        }
    }

    /// Returns the name that Go and the release files use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }
}

/// A version as it appears in URLs and paths, without a leading `v`: `3.6.16`, `1.35.0-rc.1`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version(String);

/// Error from parsing a version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid version: expected three numbers separated by dots, optionally followed by `-` and a pre-release"
)]
pub struct VersionError(String);

impl Version {
    /// Returns the version as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let (core, pre) = text.split_once('-').map_or((text, None), |(a, b)| (a, Some(b)));
        let is_number = |part: &str| {
            (1..=9).contains(&part.len())
                && part.bytes().all(|it| it.is_ascii_digit())
                && (part == "0" || !part.starts_with('0'))
        };
        let is_word =
            |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_alphanumeric());
        let is_version = core.split('.').count() == 3
            && core.split('.').all(is_number)
            && pre.is_none_or(|it| it.len() <= 40 && it.split(['.', '-']).all(is_word));
        if is_version { Ok(Self(text.to_owned())) } else { Err(VersionError(text.to_owned())) }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A file of an upstream release, independent of its download location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    project: Project,
    version: Version,
    architecture: Architecture,
    name: &'static str,
}

/// A binary that is installed from a release file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Path in the archive. `None` if the release file is the binary itself.
    pub path: Option<String>,
    /// File name on the host.
    pub name: String,
}

impl Release {
    /// Returns the release archive of etcd.
    pub fn etcd(version: Version, architecture: Architecture) -> Self {
        Self { project: Project::Etcd, version, architecture, name: Project::Etcd.name() }
    }

    /// Returns the release archive of containerd.
    pub fn containerd(version: Version, architecture: Architecture) -> Self {
        Self {
            project: Project::Containerd,
            version,
            architecture,
            name: Project::Containerd.name(),
        }
    }

    /// Returns the release binary of runc.
    pub fn runc(version: Version, architecture: Architecture) -> Self {
        Self { project: Project::Runc, version, architecture, name: Project::Runc.name() }
    }

    /// Returns the release archive of the CNI reference plugins.
    pub fn cni_plugins(version: Version, architecture: Architecture) -> Self {
        let project = Project::CniPlugins;
        Self { project, version, architecture, name: project.name() }
    }

    /// Returns the release of one Kubernetes binary, such as `kubelet`.
    pub fn kubernetes(version: Version, architecture: Architecture, program: &'static str) -> Self {
        Self { project: Project::Kubernetes, version, architecture, name: program }
    }

    /// Returns the project that publishes the release.
    pub fn project(&self) -> Project {
        self.project
    }

    /// Returns the version of the project.
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// Returns the CPU architecture.
    pub fn architecture(&self) -> Architecture {
        self.architecture
    }

    /// Returns the value of the placeholder `{name}` in a URL template.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the binaries to install from the release file.
    pub fn members(&self) -> Vec<Member> {
        let Self { project, version, architecture, name } = self;
        match project {
            Project::Kubernetes | Project::Runc => {
                vec![Member { path: None, name: (*name).to_owned() }]
            }
            Project::CniPlugins => {
                let member =
                    |name: &str| Member { path: Some(name.to_owned()), name: name.to_owned() };
                CNI_PLUGINS.split(' ').map(member).collect()
            }
            Project::Containerd => {
                let member = |name: &str| Member {
                    path: Some(format!("bin/{name}")),
                    name: name.to_owned(),
                };
                ["containerd", "containerd-shim-runc-v2", "ctr"].map(member).to_vec()
            }
            Project::Etcd => {
                let dir = format!("etcd-v{version}-linux-{}", architecture.name());
                let member = |name: &str| Member {
                    path: Some(format!("{dir}/{name}")),
                    name: name.to_owned(),
                };
                ["etcd", "etcdctl", "etcdutl"].map(member).to_vec()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_versions() {
        for text in ["3.6.16", "1.35.0-rc.1", "0.0.0", "1.2.3-alpha-2.x"] {
            assert_eq!(text.parse::<Version>().unwrap().as_str(), text);
        }
        for text in [
            "",
            "v3.6.16",
            "3.6",
            "3.6.16.1",
            "3.06.1",
            "3.6.x",
            "3.6.1/..",
            "3.6.1-",
            "3.6.1-a..b",
        ] {
            text.parse::<Version>().unwrap_err();
        }
        "3.6.1-{os}".parse::<Version>().unwrap_err();
        "3.6.1 ".parse::<Version>().unwrap_err();
        "1234567890.1.1".parse::<Version>().unwrap_err();
    }

    #[test]
    fn locates_binaries_in_archive() {
        let release = Release::etcd("3.6.16".parse().unwrap(), Architecture::Arm64);
        let paths: Vec<_> = release.members().into_iter().filter_map(|it| it.path).collect();
        let dir = "etcd-v3.6.16-linux-arm64";
        assert_eq!(paths, ["etcd", "etcdctl", "etcdutl"].map(|it| format!("{dir}/{it}")));
        let release =
            Release::kubernetes("1.35.0".parse().unwrap(), Architecture::Amd64, "kubelet");
        assert_eq!(release.members(), [Member { path: None, name: "kubelet".to_owned() }]);
    }

    #[test]
    fn maps_kernel_architectures() {
        assert_eq!(Architecture::of_kernel("x86_64"), Some(Architecture::Amd64));
        assert_eq!(Architecture::of_kernel("aarch64"), Some(Architecture::Arm64));
        assert_eq!(Architecture::of_kernel("armv7l"), None);
    }
}
