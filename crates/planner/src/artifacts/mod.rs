//! Release files that are installed on hosts: their download locations and their digests.

mod checksums;
mod digest;
mod release;
mod source;
mod template;
mod unused;

pub use self::checksums::{ChecksumError, find};
pub use self::digest::{Digest, DigestError};
pub use self::release::{Architecture, Member, Project, Release, Version, VersionError};
pub use self::source::{Checksum, Located, Source, is_loopback};
pub use self::template::{Template, TemplateError};
pub use self::unused::unused;

/// One file of a release, fully resolved before a host is asked to fetch it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifact {
    /// The project that releases the file.
    pub project: Project,
    /// Version of the project.
    pub version: Version,
    /// CPU architecture. The operating system is always Linux.
    pub architecture: Architecture,
    /// File name at the download location.
    pub file: String,
    /// Digest of the file as it is downloaded.
    pub digest: Digest,
    /// The binaries to install from the file.
    pub members: Vec<Member>,
}

impl Artifact {
    /// Creates an artifact from a release, its download location and its digest.
    pub fn new(release: &Release, located: &Located, digest: Digest) -> Self {
        Self {
            project: release.project(),
            version: release.version().clone(),
            architecture: release.architecture(),
            file: located.file.clone(),
            digest,
            members: release.members(),
        }
    }
}
