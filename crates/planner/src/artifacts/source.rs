//! Download locations of a project's release files.

use std::collections::BTreeMap;

use formats::urls::ip_address;
use url::Url;

use super::digest::Digest;
use super::release::{Project, Release};
use super::template::{Template, file};

/// Locations of a project's release files and of their checksums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// URL template of the release file.
    pub url: Template,
    /// URL template of the checksum file.
    pub checksums_url: Template,
    /// Checksums that the user gave, by file name or by a longer URL suffix where the name is ambiguous. They take precedence over
    /// published checksums.
    pub checksums: BTreeMap<String, Digest>,
    /// True if the files are not downloaded, but taken from a directory in which the user has put them under the names of the URLs.
    pub is_local: bool,
}

/// Download location and checksum source of one release file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// URL of the file.
    pub url: String,
    /// File name: the last segment of the URL's path.
    pub file: String,
    /// Source of the file's checksum.
    pub checksum: Checksum,
}

/// Source of a file's checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checksum {
    /// The user gave this digest.
    Given(Digest),
    /// The digest must be read from the checksum file at this URL.
    Published(String),
}

impl Located {
    /// Returns true if an attacker on the network could replace both the file and its checksum, because both come from remote servers
    /// over plain HTTP.
    pub fn is_forgeable(&self) -> bool {
        matches!(&self.checksum, Checksum::Published(url) if is_open(url) && is_open(&self.url))
    }
}

fn is_open(url: &str) -> bool {
    Url::parse(url).is_ok_and(|it| it.scheme() == "http") && !is_loopback(url)
}

/// Returns true if a URL names the machine that requests it.
pub fn is_loopback(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    url.domain() == Some("localhost") || ip_address(&url).is_some_and(|it| it.is_loopback())
}

impl Source {
    /// Returns the project's official download locations.
    pub fn upstream(project: Project) -> Self {
        let (url, checksums_url) = match project {
            Project::Etcd => (
                "https://github.com/etcd-io/etcd/releases/download/v{version}/etcd-v{version}-{os}-{arch}.tar.gz",
                "https://github.com/etcd-io/etcd/releases/download/v{version}/SHA256SUMS",
            ),
            Project::Containerd => (
                "https://github.com/containerd/containerd/releases/download/v{version}/containerd-static-{version}-{os}-{arch}.tar.gz",
                "https://github.com/containerd/containerd/releases/download/v{version}/containerd-static-{version}-{os}-{arch}.tar.gz.sha256sum",
            ),
            Project::Runc => (
                "https://github.com/opencontainers/runc/releases/download/v{version}/runc.{arch}",
                "https://github.com/opencontainers/runc/releases/download/v{version}/runc.sha256sum",
            ),
            Project::CniPlugins => (
                "https://github.com/containernetworking/plugins/releases/download/v{version}/cni-plugins-{os}-{arch}-v{version}.tgz",
                "https://github.com/containernetworking/plugins/releases/download/v{version}/cni-plugins-{os}-{arch}-v{version}.tgz.sha256",
            ),
            Project::Kubernetes => (
                "https://dl.k8s.io/v{version}/bin/{os}/{arch}/{name}",
                "https://dl.k8s.io/v{version}/bin/{os}/{arch}/{name}.sha256",
            ),
        };
        let (url, checksums_url) = (Template::upstream(url), Template::upstream(checksums_url));
        Self { url, checksums_url, checksums: BTreeMap::new(), is_local: false }
    }

    /// Returns the download location and checksum source of a release.
    pub fn locate(&self, release: &Release) -> Located {
        let url = self.render(&self.url, release);
        let checksum = match self.given(&url) {
            Some((_, digest)) => Checksum::Given(*digest),
            None => Checksum::Published(self.render(&self.checksums_url, release)),
        };
        Located { file: file(&url).to_owned(), checksum, url }
    }

    /// Returns the checksum that the user gave for exactly this version of a release.
    ///
    /// A key without the version, such as `kubelet`, does not count: it may be meant for hosts that run another version.
    pub fn pinned(&self, release: &Release) -> Option<Digest> {
        let (key, digest) = self.given(&self.render(&self.url, release))?;
        key.contains(release.version().as_str()).then_some(*digest)
    }

    /// Returns the URL of a release. containerd publishes static archives since 1.7, so 1.6 comes as the archive that needs glibc.
    fn render(&self, template: &Template, release: &Release) -> String {
        let (url, upstream) = (template.render(release), Self::upstream(Project::Containerd));
        let is_upstream =
            !self.is_local && [upstream.url, upstream.checksums_url].contains(template);
        if is_upstream && release.version().as_str().starts_with("1.6.") {
            return url.replace("/containerd-static-", "/containerd-");
        }
        url
    }

    /// Returns the entry of `checksums` for a URL. The longest key is the most specific.
    fn given(&self, url: &str) -> Option<(&String, &Digest)> {
        let path = url.split('?').next().unwrap_or_default();
        let is_of = |key: &str| path.strip_suffix(key).is_some_and(|it| it.ends_with('/'));
        self.checksums.iter().filter(|(key, _)| is_of(key)).max_by_key(|(key, _)| key.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifacts::{Architecture, Artifact};

    fn etcd() -> Release {
        Release::etcd("3.6.16".parse().unwrap(), Architecture::Amd64)
    }

    fn kubelet() -> Release {
        Release::kubernetes("1.35.0".parse().unwrap(), Architecture::Arm64, "kubelet")
    }

    #[test]
    fn downloads_containerd_1_6_without_static_archive() {
        let upstream = Source::upstream(Project::Containerd);
        let local = Source { is_local: true, ..upstream.clone() };
        for (source, version, expected) in [
            (&upstream, "1.6.39", "containerd-1.6.39-linux-amd64.tar.gz"),
            (&upstream, "1.7.0", "containerd-static-1.7.0-linux-amd64.tar.gz"),
            (&local, "1.6.39", "containerd-static-1.6.39-linux-amd64.tar.gz"),
        ] {
            let found =
                source.locate(&Release::containerd(version.parse().unwrap(), Architecture::Amd64));
            assert_eq!(found.file, expected);
            assert_eq!(found.checksum, Checksum::Published(format!("{}.sha256sum", found.url)));
        }
    }

    #[test]
    fn finds_published_checksums() {
        for release in [etcd(), kubelet()] {
            let source = Source::upstream(release.project());
            for template in [&source.url, &source.checksums_url] {
                assert_eq!(template.to_string().parse().as_ref(), Ok(template));
            }
        }
        let dir = "https://github.com/etcd-io/etcd/releases/download/v3.6.16";
        let file = "etcd-v3.6.16-linux-amd64.tar.gz".to_owned();
        let checksum = Checksum::Published(format!("{dir}/SHA256SUMS"));
        let located = Source::upstream(Project::Etcd).locate(&etcd());
        assert_eq!(located, Located { url: format!("{dir}/{file}"), file, checksum });

        let url = "https://dl.k8s.io/v1.35.0/bin/linux/arm64/kubelet".to_owned();
        let checksum = Checksum::Published(format!("{url}.sha256"));
        let located = Source::upstream(Project::Kubernetes).locate(&kubelet());
        assert_eq!(located, Located { url, file: "kubelet".to_owned(), checksum });
    }

    #[test]
    fn locates_runc_and_cni_plugins() {
        let runc = Release::runc("1.4.3".parse().unwrap(), Architecture::Arm64);
        let plugins = Release::cni_plugins("1.9.1".parse().unwrap(), Architecture::Amd64);
        let archive = "cni-plugins-linux-amd64-v1.9.1.tgz";
        for (release, file, checksums) in [
            (&runc, "runc.arm64", "/v1.4.3/runc.sha256sum".to_owned()),
            (&plugins, archive, format!("/v1.9.1/{archive}.sha256")),
        ] {
            let located = Source::upstream(release.project()).locate(release);
            assert_eq!(located.file, file);
            assert!(
                matches!(located.checksum, Checksum::Published(it) if it.ends_with(&checksums))
            );
        }
        assert_eq!(runc.members()[0].name, "runc");
        assert!(plugins.members().iter().any(|it| it.path.as_deref() == Some("host-local")));
    }

    #[test]
    fn prefers_given_checksum() {
        let [a, b] = ["a", "b"].map(|it| it.repeat(64).parse::<Digest>().unwrap());
        let check = |keys: &[(&str, Digest)], expected: Option<Digest>| {
            let checksums = keys.iter().map(|(key, it)| ((*key).to_owned(), *it)).collect();
            let source = Source { checksums, ..Source::upstream(Project::Kubernetes) };
            let found = match source.locate(&kubelet()).checksum {
                Checksum::Given(digest) => Some(digest),
                Checksum::Published(_) => None,
            };
            assert_eq!(found, expected, "{keys:?}");
        };
        check(&[("kubelet", a)], Some(a));
        check(&[("kubelet", a), ("arm64/kubelet", b)], Some(b));
        check(&[("amd64/kubelet", a), ("let", a), ("", a), ("kubelet.sha256", a)], None);
        check(&[("dl.k8s.io/v1.35.0/bin/linux/arm64/kubelet", b)], Some(b));
    }

    #[test]
    fn builds_artifact_from_checksum() {
        let digest = "a".repeat(64).parse::<Digest>().unwrap();
        let located = Source::upstream(Project::Etcd).locate(&etcd());
        let artifact = Artifact::new(&etcd(), &located, digest);
        assert_eq!((artifact.file, artifact.digest), (located.file, digest));
        assert_eq!(artifact.members, etcd().members());
    }
}
