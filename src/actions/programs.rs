//! Binaries of releases, brought to hosts next to their other versions: what all projects have in common.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clients::fetch;
use clients::http::Route;
use host::{HostError, Locked, Origin, messages};
use planner::artifacts::{
    self, Architecture, Artifact, Checksum, Digest, Located, Release, Source, Version, find,
};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::engine::chain;

/// The longest wait for a checksum file that a run can continue without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Where the binaries of a project come from.
#[derive(Debug)]
pub struct Programs {
    /// URLs and checksums.
    pub source: Source,
    /// Who gets them from there.
    pub by: By,
    /// For what this machine fetches.
    pub route: Route,
    /// The checksum files that this run has read.
    pub checksum_files: ChecksumFiles,
}

/// Cache of checksum files by URL. It also remembers a failure, so that a run waits only once for an unreachable mirror.
#[derive(Debug, Default)]
pub struct ChecksumFiles(Mutex<HashMap<String, Result<String, String>>>);

/// Who gets files.
#[derive(Debug)]
pub enum By {
    /// They lie in a directory of this machine, and are uploaded.
    Directory(PathBuf),
    /// This machine downloads each of them once in a run, and uploads it.
    Here(Downloads),
    /// Each host downloads.
    Host {
        /// Empty: none. May hold a password.
        proxy: String,
        /// PEM. Empty: those that the host trusts.
        ca_bundle: String,
    },
}

/// Files that were downloaded in this run, in memory alone, each proven by its digest.
#[derive(Default)]
pub struct Downloads(Mutex<HashMap<Digest, Bytes>>);

impl Downloads {
    async fn get(&self, located: &Located, digest: Digest, route: &Route) -> Result<Bytes, String> {
        // Hosts that need the same file wait for the one who fetches it.
        let mut files = self.0.lock().await;
        if let Some(file) = files.get(&digest) {
            return Ok(file.clone());
        }
        tracing::info!(file = located.file, "is downloaded");
        let file =
            fetch::file(&located.url, route, digest.bytes()).await.map_err(|it| chain(&it))?;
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
        let (parsed, architecture) =
            version.parse().ok().zip(architecture).ok_or_else(|| HostError::Failed {
                host: host.name().clone(),
                call: format!("install version {version}"),
                reason: "nothing is released for its architecture".to_owned(),
            })?;
        for release in releases(parsed, architecture) {
            self.install(host, &release).await?;
        }
        Ok(())
    }

    /// Installs a release, which nothing runs yet. Nothing is installed whose digest is another, or whose binaries print
    /// another version.
    ///
    /// # Errors
    /// It cannot be had, or is not what it should be.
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
                let text = self.published(url).await.map_err(failed)?;
                self.checksum_files.0.lock().await.insert(url.clone(), Ok(text.clone()));
                find(&text, &located.file).map_err(|it| failed(it.to_string()))?
            }
        };
        let artifact = message(&Artifact::new(release, &located, digest));
        let from = match &self.by {
            By::Directory(directory) => directory.join(&located.file).display().to_string(),
            // What comes after it may be a token.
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

    /// Returns the checksum that the source has for a release, or why it is not known within a short timeout.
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

    /// The file of checksums: next to the files, where these lie in a directory.
    async fn published(&self, url: &str) -> Result<String, String> {
        let By::Directory(directory) = &self.by else {
            return fetch::text(url, &self.route).await.map_err(|it| chain(&it));
        };
        let file = directory.join(url.rsplit('/').next().unwrap_or_default());
        let read = tokio::fs::read(&file).await;
        let bytes = read.map_err(|err| format!("{} cannot be read here: {err}", file.display()))?;
        formats::text::decode_lossy(&bytes)
            .ok_or_else(|| format!("{} is no text file", file.display()))
    }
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
