//! Download, verification and installation of release binaries, shared by all projects. Versions are installed side by side.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clients::fetch;
use clients::http::Route;
use host::{Host, HostError, Locked, Origin, messages};
use planner::artifacts::{
    self, Architecture, Artifact, Checksum, Digest, Located, Release, Source, Version, find,
    is_loopback,
};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::engine::chain;

/// The longest wait for a checksum file that a run can continue without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The source and download method for the binaries of one project.
#[derive(Debug)]
pub struct Programs {
    /// URLs and checksums.
    pub source: Source,
    /// The way in which release files get to the hosts.
    pub by: By,
    /// The proxy and CA bundle for downloads on the machine that runs Terraform.
    pub route: Route,
    /// The checksum files that this run has read.
    pub checksum_files: ChecksumFiles,
}

/// Cache of checksum files by URL. It also remembers a failure, so that a run waits only once for an unreachable mirror.
#[derive(Debug, Default)]
pub struct ChecksumFiles(Mutex<HashMap<String, Result<String, String>>>);

/// The way in which release files get to the hosts.
#[derive(Debug)]
pub enum By {
    /// The files are uploaded from a directory on the machine that runs Terraform.
    Directory(PathBuf),
    /// The machine that runs Terraform downloads each file once per run, and uploads it.
    Here(Downloads),
    /// Each host downloads the files itself.
    Host {
        /// The proxy URL, which may contain a password. Empty for a direct connection.
        proxy: String,
        /// The trusted CAs in PEM. If empty, the host's own trust store is used.
        ca_bundle: String,
    },
}

/// An in-memory cache of the files that this run has downloaded and verified, by digest.
#[derive(Default)]
pub struct Downloads(Mutex<HashMap<Digest, Bytes>>);

impl Downloads {
    async fn get(&self, located: &Located, digest: Digest, route: &Route) -> Result<Bytes, String> {
        // The lock is held during the download, so that hosts that need the same file do not fetch it again.
        let mut files = self.0.lock().await;
        if let Some(file) = files.get(&digest) {
            return Ok(file.clone());
        }
        tracing::info!(file = located.file, "downloading a release file");
        let file = fetch::file(&located.url, route, digest.bytes())
            .await
            .map_err(|it| on_this_machine(&chain(&it)))?;
        files.insert(digest, file.clone());
        Ok(file)
    }
}

impl fmt::Debug for Downloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Downloads(…)")
    }
}

impl Programs {
    /// Installs the files that a version has for the architecture of a host.
    pub(super) async fn install_version(
        &self,
        host: &Locked,
        version: &str,
        architecture: Option<Architecture>,
        releases: impl FnOnce(Version, Architecture) -> Vec<Release>,
    ) -> Result<(), HostError> {
        let (parsed, architecture) = parse_target(host, version, architecture)?;
        for release in releases(parsed, architecture) {
            self.install(host, &release).await?;
        }
        Ok(())
    }

    /// Installs a release without starting it. A file with the wrong digest is refused, as is a binary that reports the wrong version.
    ///
    /// # Errors
    /// The file or its checksum cannot be fetched, or the verification fails.
    pub async fn install(&self, host: &Locked, release: &Release) -> Result<(), HostError> {
        let failed = |reason: String| HostError::Failed {
            host: host.name().clone(),
            call: format!("install {} {}", release.project().name(), release.version()),
            reason,
        };
        let located = self.source.locate(release);
        let digest = match &located.checksum {
            Checksum::Given(digest) => *digest,
            Checksum::Published(url) => {
                let text = self.checksum_file(host, url).await?.map_err(failed)?;
                find(&text, &located.file).map_err(|it| failed(it.to_string()))?
            }
        };
        let artifact = message(&Artifact::new(release, &located, digest));
        let from = match &self.by {
            By::Directory(directory) => directory.join(&located.file).display().to_string(),
            // The query string may contain a token, so it is left out of error messages.
            By::Here(_) | By::Host { .. } => {
                located.url.split('?').next().unwrap_or_default().to_owned()
            }
        };
        let (path, file);
        let origin = match &self.by {
            By::Directory(directory) => {
                path = directory.join(&located.file);
                Origin::File(&path)
            }
            By::Here(downloads) => {
                file = downloads.get(&located, digest, &self.route).await.map_err(failed)?;
                Origin::Memory(&file)
            }
            By::Host { proxy, ca_bundle } => Origin::Url { url: &located.url, proxy, ca_bundle },
        };
        host.install(artifact, origin).await.map(drop).map_err(|error| match error {
            HostError::Failed { host, reason, .. } => {
                HostError::Failed { host, call: format!("install {from}"), reason }
            }
            lost => lost,
        })
    }

    /// Returns false if the release files come from a local directory that does not contain this release.
    pub(super) async fn may_offer(&self, release: &Release) -> bool {
        let By::Directory(directory) = &self.by else { return true };
        let path = directory.join(self.source.locate(release).file);
        tokio::fs::try_exists(path).await.unwrap_or(true)
    }

    /// Returns the text of a checksum file, or the reason why it cannot be read. The outer error is a lost connection to the host.
    ///
    /// A host that downloads its own releases also downloads the checksum file if this machine cannot. That text is never cached, so one
    /// host cannot choose the binaries of another.
    async fn checksum_file(
        &self,
        host: &Host,
        url: &str,
    ) -> Result<Result<String, String>, HostError> {
        let (proxy, ca_bundle) = match &self.by {
            // On the host, a loopback URL would name another server than the one that the user trusts.
            By::Host { proxy, ca_bundle } if !is_loopback(url) => (proxy, ca_bundle),
            _ => return Ok(self.remember(url).await),
        };
        // After one failure the host is asked first, so that an unreachable mirror does not cost a timeout for each file.
        let has_failed = self.checksum_files.0.lock().await.values().any(Result::is_err);
        let first = if has_failed { None } else { Some(self.remember(url).await) };
        if let Some(Ok(text)) = first {
            return Ok(Ok(text));
        }
        let on_host = match host.fetch_checksums(url, proxy, ca_bundle).await {
            Ok(text) => return Ok(Ok(text)),
            Err(HostError::Failed { reason, .. }) => reason,
            Err(lost) => return Err(lost),
        };
        let here = match first {
            Some(failed) => failed,
            None => self.remember(url).await,
        };
        Ok(here.map_err(|here| format!("on {}: {on_host}; {here}", host.name())))
    }

    /// Reads a checksum file on this machine, and stores the result for the rest of the run.
    async fn remember(&self, url: &str) -> Result<String, String> {
        let read = self.published(url).await;
        self.checksum_files.0.lock().await.insert(url.to_owned(), read.clone());
        read
    }

    /// Returns the checksum that the source has for a release. Fails if the checksum file cannot be read within a short timeout.
    pub(super) async fn checksum(&self, release: &Release) -> Result<Digest, String> {
        let located = self.source.locate(release);
        let url = match located.checksum {
            Checksum::Given(digest) => return Ok(digest),
            Checksum::Published(url) => url,
        };
        let cached = self.checksum_files.0.lock().await.get(&url).cloned();
        let text = if let Some(text) = cached {
            text
        } else {
            let read = timeout(OPTIONAL_TIMEOUT, self.published(&url)).await;
            let read = read.unwrap_or_else(|it| Err(it.to_string()));
            self.checksum_files.0.lock().await.insert(url, read.clone());
            read
        };
        find(&text?, &located.file).map_err(|it| it.to_string())
    }

    /// Downloads the checksum file at `url`. If the release files come from a local directory, reads it from that directory instead.
    async fn published(&self, url: &str) -> Result<String, String> {
        let By::Directory(directory) = &self.by else {
            return fetch::text(url, &self.route).await.map_err(|it| on_this_machine(&chain(&it)));
        };
        let file = directory.join(url.rsplit('/').next().unwrap_or_default());
        let read = tokio::fs::read(&file).await;
        let bytes =
            read.map_err(|err| format!("cannot read the local file {}: {err}", file.display()))?;
        Ok(formats::text::decode(&bytes).into_owned())
    }
}

/// Returns the version and the architecture of the release that a host needs.
pub(super) fn parse_target(
    host: &Host,
    version: &str,
    architecture: Option<Architecture>,
) -> Result<(Version, Architecture), HostError> {
    version.parse().ok().zip(architecture).ok_or_else(|| HostError::Failed {
        host: host.name().clone(),
        call: format!("install version {version}"),
        reason: "there is no release for the architecture of the host".to_owned(),
    })
}

fn on_this_machine(reason: &str) -> String {
    format!("on the machine that runs Terraform: {reason}")
}

fn message(it: &Artifact) -> messages::Artifact {
    let member = |it: &artifacts::Member| messages::Member {
        path: it.path.clone().unwrap_or_default(),
        name: it.name.clone(),
    };
    messages::Artifact {
        project: it.project.name().to_owned(),
        version: it.version.to_string(),
        file: it.file.clone(),
        digest: it.digest.bytes().to_vec().into(),
        members: it.members.iter().map(member).collect(),
    }
}
