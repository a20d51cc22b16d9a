//! File operations on units: loading unit files, enabling and masking units, and creating their directories.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use agent_api::file::Kind;
use formats::service::{Definition, environment_path, parse, with_secrets};
use rustix::fs::{AtFlags, Mode, fsync, readlinkat, symlinkat, unlinkat};
use rustix::io::Errno;
use sha256::{Sha256, hex};

use crate::error::AgentError;
use crate::host::files::directory::{make, make_above};
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::remove::remove;

const DIRECTORY: &str = "/etc/systemd/system";
/// The directory whose symlinks enable units for the default boot target.
const WANTS: &str = "/etc/systemd/system/multi-user.target.wants";
/// The symlink target that masks a unit, which prevents it from starting.
const NOTHING: &[u8] = b"/dev/null";
const MAX_BYTES: u64 = 1 << 20;

/// The result of loading a unit file.
#[derive(Debug)]
pub(crate) enum Loaded {
    /// The unit has no file.
    Absent,
    Masked,
    /// The file exists, but the supervisor cannot run it.
    Bad {
        why: String,
        digest: String,
    },
    Good {
        definition: Box<Definition>,
        digest: String,
    },
}

impl Loaded {
    /// Returns systemd's `LoadState` for this result.
    pub(super) fn word(&self) -> &'static str {
        match self {
            Self::Absent => "not-found",
            Self::Masked => "masked",
            Self::Bad { .. } => "bad-setting",
            Self::Good { .. } => "loaded",
        }
    }

    /// Returns the digest of the unit file, or an empty string if there is no file.
    pub(crate) fn digest(&self) -> &str {
        match self {
            Self::Absent | Self::Masked => "",
            Self::Bad { digest, .. } | Self::Good { digest, .. } => digest,
        }
    }

    /// Returns the service's definition and the digest of its file.
    ///
    /// # Errors
    /// Fails if the unit is missing, masked or cannot be run by the supervisor.
    pub(crate) fn definition(self, unit: &str) -> Result<(Definition, String), AgentError> {
        let why = match self {
            Self::Good { definition, digest } => return Ok((*definition, digest)),
            Self::Absent => "does not exist".to_owned(),
            Self::Masked => "is masked".to_owned(),
            Self::Bad { why, .. } => format!("cannot be run without systemd: {why}"),
        };
        Err(AgentError::Refused(format!("the unit {unit} {why}")))
    }
}

/// Reads the file of a unit.
pub(crate) fn load(root: &Root, unit: &str) -> Result<Loaded, AgentError> {
    let Some(handle) = root.find(&path(DIRECTORY, unit)?)? else { return Ok(Loaded::Absent) };
    match points_to(&handle)? {
        Some(target) if target == NOTHING => return Ok(Loaded::Masked),
        Some(_) => {
            let why = "its file is a symlink".to_owned();
            return Ok(Loaded::Bad { why, digest: String::new() });
        }
        None => {}
    }
    let (seen, text) = observe::read(&handle, MAX_BYTES)?;
    if seen.kind() == Kind::Absent {
        return Ok(Loaded::Absent);
    }
    let digest = hex(&Sha256::digest(&text));
    let Some(name) = unit.strip_suffix(".service") else {
        return Ok(Loaded::Bad { why: "it is not a service".to_owned(), digest });
    };
    let environment_file = root.find(&HostPath::parse(environment_path(unit).as_bytes())?)?;
    let environment = environment_file.map(|it| observe::read(&it, MAX_BYTES)).transpose()?;
    let environment = environment.map(|(_, text)| text).unwrap_or_default();
    let environment = with_secrets(&String::from_utf8_lossy(&environment));
    Ok(match parse(name, &String::from_utf8_lossy(&text), &environment) {
        Ok(definition) => Loaded::Good { definition: Box::new(definition), digest },
        Err(error) => {
            let cause = std::error::Error::source(&error).map(|it| format!(": {it}"));
            Loaded::Bad { why: format!("{error}{}", cause.unwrap_or_default()), digest }
        }
    })
}

/// Returns systemd's `UnitFileState` for a unit.
pub(super) fn enabled(
    root: &Root,
    unit: &str,
    loaded: &Loaded,
) -> Result<&'static str, AgentError> {
    match loaded {
        Loaded::Absent => return Ok(""),
        Loaded::Masked => return Ok("masked"),
        Loaded::Bad { .. } | Loaded::Good { .. } => {}
    }
    let Some(handle) = root.find(&path(WANTS, unit)?)? else { return Ok("disabled") };
    Ok(if points_to(&handle)?.is_some() { "enabled" } else { "disabled" })
}

pub(super) fn enable(root: &Root, unit: &str) -> Result<(), AgentError> {
    match load(root, unit)? {
        Loaded::Absent => {
            return Err(AgentError::Refused(format!("the unit {unit} does not exist")));
        }
        Loaded::Masked => return Err(AgentError::Refused(format!("the unit {unit} is masked"))),
        Loaded::Bad { .. } | Loaded::Good { .. } => {}
    }
    point(root, &path(WANTS, unit)?, path(DIRECTORY, unit)?.bytes())
}

pub(super) fn disable(root: &Root, unit: &str) -> Result<(), AgentError> {
    unpoint(root, &path(WANTS, unit)?, |_| true)
}

/// Masks a unit. As in systemd, this fails while the unit has a file.
pub(super) fn mask(root: &Root, unit: &str) -> Result<(), AgentError> {
    point(root, &path(DIRECTORY, unit)?, NOTHING)
}

pub(super) fn unmask(root: &Root, unit: &str) -> Result<(), AgentError> {
    unpoint(root, &path(DIRECTORY, unit)?, |target| target == NOTHING)
}

fn path(directory: &str, unit: &str) -> Result<HostPath, AgentError> {
    Ok(HostPath::parse(directory.as_bytes())?.join(OsStr::new(unit)))
}

/// Returns the target of a symlink, or `None` if the path is missing or not a symlink.
fn points_to(handle: &PathHandle) -> Result<Option<Vec<u8>>, AgentError> {
    match readlinkat(handle.parent(), handle.name(), Vec::new()) {
        Ok(target) => Ok(Some(target.into_bytes())),
        Err(Errno::NOENT | Errno::INVAL) => Ok(None),
        Err(error) => Err(handle.failed("read the symlink")(error)),
    }
}

fn point(root: &Root, path: &HostPath, target: &[u8]) -> Result<(), AgentError> {
    make_above(root, path)?;
    let handle = root.handle(path)?;
    match symlinkat(OsStr::from_bytes(target), handle.parent(), handle.name()) {
        Ok(()) => fsync(handle.parent()).map_err(handle.failed("sync")),
        Err(Errno::EXIST) if points_to(&handle)?.as_deref() == Some(target) => Ok(()),
        Err(Errno::EXIST) => Err(AgentError::Refused(format!(
            "cannot create the symlink {path}: another file has that name"
        ))),
        Err(error) => Err(handle.failed("create the symlink")(error)),
    }
}

fn unpoint(root: &Root, path: &HostPath, is_it: impl Fn(&[u8]) -> bool) -> Result<(), AgentError> {
    let Some(handle) = root.find(path)? else { return Ok(()) };
    if !points_to(&handle)?.is_some_and(|it| is_it(&it)) {
        return Ok(());
    }
    match unlinkat(handle.parent(), handle.name(), AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => fsync(handle.parent()).map_err(handle.failed("sync")),
        Err(error) => Err(handle.failed("remove the symlink")(error)),
    }
}

/// Creates a service's state or runtime directories below `above`. Returns their paths as the operating system sees them, joined with
/// `:`.
pub(crate) fn make_directories(
    root: &Root,
    above: &str,
    names: &[String],
    mode: Mode,
    owner: Owner,
) -> Result<OsString, AgentError> {
    let mut paths = Vec::new();
    for name in names {
        let path = path(above, name)?;
        make_above(root, &path)?;
        make(&root.handle(&path)?, mode, owner)?;
        paths.push(root.outside(&path));
    }
    Ok(paths.join(OsStr::new(":")))
}

/// Removes the runtime directories of a service that has stopped.
pub(crate) fn remove_directories(
    root: &Root,
    above: &str,
    names: &[String],
) -> Result<(), AgentError> {
    for name in names {
        if let Some(handle) = root.find(&path(above, name)?)? {
            remove(&handle, true)?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use formats::service::{Service, render};

    use super::*;

    const UNIT: &str = "a.service";

    #[test]
    fn enables_and_masks_by_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let check = |load: &str, is_enabled: &str| {
            let loaded = load_it(&root);
            assert_eq!((loaded.word(), enabled(&root, UNIT, &loaded).unwrap()), (load, is_enabled));
        };
        check("not-found", "");
        enable(&root, UNIT).unwrap_err();
        disable(&root, UNIT).unwrap();
        for _ in 0..2 {
            mask(&root, UNIT).unwrap();
        }
        check("masked", "masked");
        enable(&root, UNIT).unwrap_err();
        for _ in 0..2 {
            unmask(&root, UNIT).unwrap();
        }
        check("not-found", "");

        let file = dir.path().join("etc/systemd/system/a.service");
        let definition = Definition::new(Service::new("a", "A", "/bin/a")).unwrap();
        fs::write(&file, render(&definition)).unwrap();
        check("loaded", "disabled");
        for _ in 0..2 {
            enable(&root, UNIT).unwrap();
        }
        check("loaded", "enabled");
        let wanted = dir.path().join("etc/systemd/system/multi-user.target.wants/a.service");
        assert_eq!(fs::read_link(wanted).unwrap().to_str(), Some("/etc/systemd/system/a.service"));
        mask(&root, UNIT).unwrap_err();
        unmask(&root, UNIT).unwrap();
        check("loaded", "enabled");
        disable(&root, UNIT).unwrap();
        check("loaded", "disabled");
        fs::write(&file, "[Service]\nType=forking\n").unwrap();
        check("bad-setting", "disabled");
        let why = load_it(&root).definition(UNIT).unwrap_err().to_string();
        assert!(
            why.ends_with("line 2 of the unit has a setting that only systemd supports"),
            "{why}"
        );
    }

    fn load_it(root: &Root) -> Loaded {
        load(root, UNIT).unwrap()
    }
}
