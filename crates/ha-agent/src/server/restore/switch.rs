//! Replacement of a member's data directory with a prepared directory. The old data is kept.

use std::ffi::CStr;
use std::sync::Arc;

use agent_api::{SwitchMemberReply, SwitchMemberRequest};
use rustix::fs::{Mode, RenameFlags, fsync, mkdirat, renameat, renameat_with};
use rustix::io::Errno;

use super::member::{directories, has_mark};
use crate::error::AgentError;
use crate::host::files::mount::{self, PREPARED, is_mount_point, sibling};
use crate::host::files::move_aside::{move_aside, move_content};
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::remove::remove;
use crate::server::change::{Host, JournaledChange};

/// A marker in the prepared directory, created once all old data in the mount point has been moved aside.
const CLEARED: &CStr = c"ha-cleared";

/// Replaces the data and WAL directories with the prepared directories.
pub(crate) async fn switch(
    host: &Arc<Host>,
    mut request: SwitchMemberRequest,
) -> Result<SwitchMemberReply, AgentError> {
    let claim = request.claim.take();
    let data = HostPath::parse(&request.data_dir)?;
    let journaled = JournaledChange::new(format!("put {data}{PREPARED} in its place"), &request);
    host.change_files(claim, journaled, move |root| swap_in(root, &request)).await
}

fn swap_in(root: &Root, request: &SwitchMemberRequest) -> Result<SwitchMemberReply, AgentError> {
    let data = HostPath::parse(&request.data_dir)?;
    let prepared = sibling(root, &data, PREPARED)?;
    let is_done = has_mark(root, &data, &request.mark)?;
    if !is_done && !has_mark(root, &prepared, &request.mark)? {
        return Err(AgentError::Refused(format!(
            "the restored data in {prepared} is missing or incomplete"
        )));
    }
    let mut reply = SwitchMemberReply::default();
    for path in directories(&request.data_dir, &request.wal_dir)? {
        let (handle, prepared) =
            (root.handle(&path)?, root.handle(&sibling(root, &path, PREPARED)?)?);
        let put = if is_mount_point(&handle)? { fill } else { replace };
        let (changed, aside) = put(&handle, &prepared, &request.label)?;
        reply.changed |= changed;
        if let Some(aside) = aside {
            reply.aside = aside.bytes().to_vec().into();
        }
    }
    Ok(reply)
}

/// The result of replacing one directory: true if anything was moved into place, and the path of the old data if it was moved aside.
type Put = (bool, Option<HostPath>);

fn replace(handle: &PathHandle, prepared: &PathHandle, label: &str) -> Result<Put, AgentError> {
    let rename = || renameat(prepared.parent(), prepared.name(), handle.parent(), handle.name());
    let mut aside = None;
    let renamed = match rename() {
        // The rename replaces an empty directory. A directory with data is moved aside first.
        Err(Errno::NOTEMPTY | Errno::EXIST) => {
            aside = move_aside(handle, label)?.1;
            rename()
        }
        renamed => renamed,
    };
    let changed = match renamed {
        Ok(()) => true,
        // An earlier call has already moved the directory.
        Err(Errno::NOENT) => false,
        Err(error) => return Err(handle.failed("move the restored data to")(error)),
    };
    fsync(handle.parent()).map_err(handle.failed("persist the move of"))?;
    Ok((changed, aside))
}

/// Like [`replace`], for a mount point, which cannot be renamed: moves the entries one by one. Calling it again completes an interrupted
/// call.
fn fill(handle: &PathHandle, prepared: &PathHandle, label: &str) -> Result<Put, AgentError> {
    let failed = || handle.failed("move the restored data into");
    let from = match mount::open(prepared.parent(), prepared.name()) {
        Err(Errno::NOENT) => return Ok((false, None)),
        from => from.map_err(failed())?,
    };
    let mut entries = mount::entries(&from).map_err(failed())?;
    let mut aside = None;
    // Once the marker exists, the mount point may hold new entries, which must not be moved aside as old data.
    if !entries.is_empty() && !entries.iter().any(|it| it.as_c_str() == CLEARED) {
        aside = move_content(handle, label)?.1;
        mkdirat(&from, CLEARED, Mode::RWXU).map_err(failed())?;
        fsync(&from).map_err(failed())?;
    }
    entries.retain(|it| it.as_c_str() != CLEARED);
    // Move `member` last, because it contains the marker which says that the restore is complete.
    entries.sort_by_key(|it| it.as_c_str() == c"member");
    let into = mount::open(handle.parent(), handle.name()).map_err(failed())?;
    for entry in &entries {
        renameat_with(&from, entry, &into, entry, RenameFlags::NOREPLACE).map_err(failed())?;
    }
    fsync(&into).map_err(failed())?;
    remove(prepared, true)?;
    Ok((!entries.is_empty(), aside))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::path::Path;

    use bytes::Bytes;

    use super::*;

    fn make(dir: &Path, files: &[&str]) {
        for file in files {
            let path = dir.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "m").unwrap();
        }
    }

    fn switch(dir: &Path) -> Result<SwitchMemberReply, String> {
        let request = SwitchMemberRequest {
            claim: None,
            data_dir: Bytes::from_static(b"/data"),
            wal_dir: Bytes::from_static(b"/log"),
            label: "1".to_owned(),
            mark: "m".to_owned(),
        };
        let done = swap_in(&Root::open(Some(dir)).unwrap(), &request);
        done.map_err(|it| tonic::Status::from(it).message().to_owned())
    }

    const PREPARED_FILES: [&str; 2] = ["data.restore/member/ha-restored", "log.restore/0.wal"];

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let mut names: Vec<_> =
            entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn switches_data_and_keeps_old() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        make(dir, &["data/member/old", "log/old.wal"]);
        let why = "the restored data in /data.restore is missing or incomplete";
        assert_eq!(switch(dir).unwrap_err(), why);
        make(dir, &["log.restore/0.wal", "data.restore/member/other"]);
        assert_eq!(switch(dir).unwrap_err(), why);
        assert_eq!(names(dir), ["data", "data.restore", "log", "log.restore"]);
        make(dir, &PREPARED_FILES);
        let reply = switch(dir).unwrap();
        assert_eq!((reply.changed, &reply.aside[..]), (true, &b"/data.aside-1"[..]));
        assert_eq!(names(dir), ["data", "data.aside-1", "log", "log.aside-1"]);
        assert!(dir.join("data/member/ha-restored").exists());
        assert!(dir.join("data.aside-1/member/old").exists());
        assert!(dir.join("log/0.wal").exists());
        assert!(!switch(dir).unwrap().changed);
        assert_eq!(names(dir), ["data", "data.aside-1", "log", "log.aside-1"]);
    }

    /// The next call completes a switch that was interrupted after any step.
    #[test]
    fn continues_interrupted_switch() {
        let steps: [fn(&Path); 4] = [
            |it| fs::rename(it.join("log"), it.join("log.aside-1")).unwrap(),
            |it| fs::rename(it.join("log.restore"), it.join("log")).unwrap(),
            |it| fs::rename(it.join("data"), it.join("data.aside-1")).unwrap(),
            |it| fs::rename(it.join("data.restore"), it.join("data")).unwrap(),
        ];
        for count in 0..=steps.len() {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            make(dir, &["data/member/old", "log/old.wal"]);
            make(dir, &PREPARED_FILES);
            steps[..count].iter().for_each(|it| it(dir));
            switch(dir).unwrap();
            assert_eq!(names(dir), ["data", "data.aside-1", "log", "log.aside-1"], "{count}");
            assert!(dir.join("log/0.wal").exists() && dir.join("log.aside-1/old.wal").exists());
            assert!(dir.join("data/member/ha-restored").exists());
        }
    }

    #[test]
    fn ignores_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        make(dir, &PREPARED_FILES);
        fs::create_dir(dir.join("data")).unwrap();
        assert_eq!(switch(dir).unwrap().aside, Bytes::new());
        assert_eq!(names(dir), ["data", "log"]);
    }

    /// Treats a directory as a mount point, and simulates an interruption after each step in turn.
    #[test]
    fn continues_interrupted_fill() {
        let steps: [fn(&Path); 8] = [
            |it| fs::create_dir(it.join("data.aside-1")).unwrap(),
            |it| fs::rename(it.join("member"), it.join("data.aside-1/member")).unwrap(),
            |it| fs::rename(it.join("wal"), it.join("data.aside-1/wal")).unwrap(),
            |it| fs::create_dir(it.join("data.restore/ha-cleared")).unwrap(),
            |it| fs::rename(it.join("data.restore/wal"), it.join("wal")).unwrap(),
            |it| fs::rename(it.join("data.restore/member"), it.join("member")).unwrap(),
            |it| fs::remove_dir(it.join("data.restore/ha-cleared")).unwrap(),
            |it| fs::remove_dir(it.join("data.restore")).unwrap(),
        ];
        for count in 0..=steps.len() {
            let dir = tempfile::tempdir().unwrap();
            let data = dir.path().join("data");
            make(&data, &["lost+found/x", "member/old", "wal/old.wal"]);
            make(&data, &["data.restore/member/ha-restored", "data.restore/wal/0.wal"]);
            steps[..count].iter().for_each(|it| it(&data));
            let root = Root::open(Some(dir.path())).unwrap();
            let handle = |it: &[u8]| root.handle(&HostPath::parse(it).unwrap()).unwrap();
            let fill = || fill(&handle(b"/data"), &handle(b"/data/data.restore"), "1").unwrap();
            assert_eq!(fill().0, count < 6, "{count}");
            assert_eq!(fill(), (false, None));
            assert_eq!(names(&data), ["data.aside-1", "lost+found", "member", "wal"], "{count}");
            assert!(data.join("member/ha-restored").exists() && data.join("wal/0.wal").exists());
            let aside = data.join("data.aside-1");
            assert!(aside.join("member/old").exists() && aside.join("wal/old.wal").exists());
        }
    }
}
