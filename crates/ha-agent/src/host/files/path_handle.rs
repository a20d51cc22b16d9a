//! Validation of client-supplied paths, and their resolution to an open parent directory and a name.
//!
//! An intermediate directory may be a symlink, as `/var/run` is. The last component is never followed. If the root is a directory (a
//! host with the transport "local"), no symlink can escape it: the kernel resolves every path inside the root.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::Errno;

use crate::error::AgentError;

/// The default install directory, used unless the provider specifies another.
pub(crate) const USUAL_BINARIES: &str = "/usr/local/lib/ha";
/// The prefix of file names that are reserved for the agent.
pub(crate) const OWN: &str = ".ha-agent-";
/// The kernel's maximum path length, without the terminating NUL.
const MAX_BYTES: usize = 4095;

/// An absolute, normalised path on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPath(Vec<u8>);

impl HostPath {
    /// Validates a path from a client.
    ///
    /// # Errors
    /// Fails if the path is relative, too long, contains a NUL or is not normalised. Each path therefore has only one spelling.
    pub(crate) fn parse(path: &[u8]) -> Result<Self, AgentError> {
        let parsed = Self(path.to_vec());
        let why = if path.first() != Some(&b'/') {
            "is not absolute"
        } else if path.len() > MAX_BYTES {
            "is longer than 4095 bytes"
        } else if path.contains(&0) {
            "contains a NUL byte"
        } else if path == b"/" {
            return Ok(parsed);
        } else if path[1..].split(|it| *it == b'/').any(|it| matches!(it, b"" | b"." | b"..")) {
            "has a segment that is empty, `.` or `..`"
        } else {
            return Ok(parsed);
        };
        Err(AgentError::Invalid(format!("the path {parsed} {why}")))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the path relative to the root, or `.` for the root itself.
    fn below_root(&self) -> &OsStr {
        if self.0 == b"/" { OsStr::new(".") } else { OsStr::from_bytes(&self.0[1..]) }
    }

    /// Returns the parent path and the last component, or `None` for the root.
    pub(crate) fn split(&self) -> Option<(Self, &OsStr)> {
        let at = self.0.iter().rposition(|it| *it == b'/')?;
        let (above, name) = (&self.0[..at.max(1)], &self.0[at + 1..]);
        (!name.is_empty()).then(|| (Self(above.to_vec()), OsStr::from_bytes(name)))
    }

    pub(crate) fn join(&self, name: &OsStr) -> Self {
        let mut path = if self.0 == b"/" { Vec::new() } else { self.0.clone() };
        path.push(b'/');
        path.extend_from_slice(name.as_bytes());
        Self(path)
    }
}

/// Prints the path unchanged if it is UTF-8 without control characters, and escaped otherwise.
impl fmt::Display for HostPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.chars().any(char::is_control) => f.write_str(text),
            _ => write!(f, "{}", self.0.escape_ascii()),
        }
    }
}

/// The directory in which all host paths are resolved: `/`, or the directory of a local host.
#[derive(Debug)]
pub(crate) struct Root {
    top: OwnedFd,
    prefix: Option<PathBuf>,
    binaries: String,
}

impl Root {
    /// Opens `prefix` as the root, or `/` if there is no prefix.
    pub(crate) fn open(prefix: Option<&Path>) -> Result<Self, AgentError> {
        let path = prefix.unwrap_or(Path::new("/"));
        let top = openat(CWD, path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(AgentError::failed(format!("open the root {}", path.display())))?;
        let prefix = prefix.map(|it| it.components().collect());
        Ok(Self { top, prefix, binaries: USUAL_BINARIES.to_owned() })
    }

    /// Overrides the install directory for binaries, if `directory` is set.
    pub(crate) fn with_binaries(self, directory: Option<String>) -> Self {
        Self { binaries: directory.unwrap_or(self.binaries), ..self }
    }

    /// Returns the install directory for binaries, which has a subdirectory for each project.
    pub(crate) fn binaries(&self) -> &str {
        &self.binaries
    }

    /// Returns true for a local host, whose root is a directory other than the system's `/`.
    pub(crate) fn is_own(&self) -> bool {
        self.prefix.is_some()
    }

    /// Returns the root directory of a local host, or `None` for a real host.
    pub(crate) fn prefix(&self) -> Option<&Path> {
        self.prefix.as_deref()
    }

    /// Converts a host path to the path that the operating system sees, by prepending the root directory.
    pub(crate) fn outside(&self, path: &HostPath) -> OsString {
        let mut outside = self.prefix.clone().unwrap_or_default().into_os_string();
        outside.push(OsStr::from_bytes(path.bytes()));
        outside
    }

    /// Opens a directory, following all symlinks including the last component. On a local host they resolve inside the root.
    pub(crate) fn directory(&self, path: &HostPath) -> rustix::io::Result<OwnedFd> {
        let (top, path) = (self.top.as_fd(), path.below_root());
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        if !self.is_own() {
            return openat(top, path, flags, Mode::empty());
        }
        // The kernel returns `EAGAIN` if a concurrent rename interfered with the lookup.
        loop {
            let within = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
            match openat2(top, path, flags, Mode::empty(), within) {
                Err(Errno::AGAIN | Errno::INTR) => {}
                opened => return opened,
            }
        }
    }

    /// Resolves `path` to a handle. The parent directory must exist.
    pub(crate) fn handle(&self, path: &HostPath) -> Result<PathHandle, AgentError> {
        let Some(handle) = self.find(path)? else {
            return Err(AgentError::Refused(format!(
                "the parent directory of {path} does not exist"
            )));
        };
        Ok(handle)
    }

    /// Like [`Self::handle`], but returns `None` if the parent directory does not exist.
    pub(crate) fn find(&self, path: &HostPath) -> Result<Option<PathHandle>, AgentError> {
        let Some((above, name)) = path.split() else {
            return Err(AgentError::Invalid(
                "this operation is not allowed on the root directory".to_owned(),
            ));
        };
        if name.as_bytes().starts_with(OWN.as_bytes()) {
            return Err(AgentError::Invalid(format!(
                "the file name of {path} is reserved for the agent"
            )));
        }
        match self.directory(&above) {
            Ok(parent) => {
                Ok(Some(PathHandle { parent, name: name.to_owned(), path: path.clone() }))
            }
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(AgentError::failed(format!("open {above}"))(error)),
        }
    }
}

/// An open directory and a name in it. The handle keeps referring to that directory even if the path is changed concurrently.
#[derive(Debug)]
pub(crate) struct PathHandle {
    parent: OwnedFd,
    name: OsString,
    path: HostPath,
}

impl PathHandle {
    pub(crate) fn parent(&self) -> BorrowedFd<'_> {
        self.parent.as_fd()
    }

    pub(crate) fn name(&self) -> &OsStr {
        &self.name
    }

    pub(crate) fn path(&self) -> &HostPath {
        &self.path
    }

    /// Returns a handle for a temporary file `name` in the same directory. Errors still show the original path.
    pub(crate) fn sibling(&self, name: &OsStr) -> Result<Self, AgentError> {
        let above = self.parent.try_clone();
        let parent =
            above.map_err(AgentError::failed(format!("open the directory of {}", self.path)))?;
        Ok(Self { parent, name: name.to_owned(), path: self.path.clone() })
    }

    /// Opens this entry as a directory and returns a handle for `name` inside it.
    pub(crate) fn below(&self, name: &str) -> Result<Self, AgentError> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let parent = openat(self.parent(), &self.name, flags, Mode::empty());
        let path = self.path.join(name.as_ref());
        Ok(Self { parent: parent.map_err(self.failed("open"))?, name: name.into(), path })
    }

    /// Returns a closure for `map_err` that produces the error "cannot `doing` `path`".
    pub(crate) fn failed(&self, doing: &str) -> impl FnOnce(Errno) -> AgentError + use<> {
        AgentError::failed(format!("{doing} {}", self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_path() {
        for path in ["/", "/a", "/a/b c", "/ä/…", "/...", "/a/-", "/a\n"] {
            assert_eq!(HostPath::parse(path.as_bytes()).unwrap().bytes(), path.as_bytes());
        }
        for path in ["", "a", "./a", "//", "/a/", "/a//b", "/.", "/..", "/a/../b", "/a/./b", "/a\0"]
        {
            HostPath::parse(path.as_bytes()).unwrap_err();
        }
        HostPath::parse(&[b"/".as_slice(), &[b'a'; 4095]].concat()).unwrap_err();
    }

    #[test]
    fn hides_control_characters() {
        let shown = |path: &[u8]| HostPath::parse(path).unwrap().to_string();
        assert_eq!(shown("/ä b".as_bytes()), "/ä b");
        assert_eq!(shown(b"/a\n\x1b\xff"), r"/a\n\x1b\xff");
    }

    #[test]
    fn splits_and_joins_path() {
        for path in ["/a", "/a/b", "/a/b/c"] {
            let path = HostPath::parse(path.as_bytes()).unwrap();
            let (above, name) = path.split().unwrap();
            assert_eq!(above.join(name), path);
        }
        assert!(HostPath::parse(b"/").unwrap().split().is_none());
    }

    #[test]
    fn confines_symlinks_to_root() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc", dir.path().join("absolute")).unwrap();
        std::os::unix::fs::symlink("../../../../../../etc", dir.path().join("climbing")).unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        for path in [b"/absolute/passwd".as_slice(), b"/climbing/passwd"] {
            assert!(root.find(&HostPath::parse(path).unwrap()).unwrap().is_none());
        }
        let system = Root::open(None).unwrap();
        assert!(system.find(&HostPath::parse(b"/etc/passwd").unwrap()).unwrap().is_some());
    }
}
