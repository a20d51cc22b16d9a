//! Preparation of a member's data directory from a snapshot, next to the directory that it will replace.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;

use agent_api::run_reply::End;
use agent_api::run_request::Program;
use agent_api::{PrepareMemberRequest, RunRequest};
use bytes::Bytes;
use formats::backup::SPARE;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, chownat, fsync, openat, statat};
use rustix::path::Arg;

use super::temp_file::has_digest;
use crate::error::AgentError;
use crate::host::files::mount::{PREPARED, sibling};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::files::space::{available, full};
use crate::host::files::{directory, observe, remove};
use crate::server::change::{Host, JournaledChange};
use crate::server::run;

/// The marker file of a completely prepared directory. It is inside `member`, where etcd ignores it.
const MARK: &str = "member/ha-restored";
const MAX_MARK: u64 = 4 << 10;
/// The seconds for which `etcdutl` may do no work. It also does none while it waits for its copy of the database to reach the disk.
const LIMIT: u32 = 1_800;

/// Restores a snapshot into a new data directory. Returns false if a directory with the same mark was already prepared.
pub(crate) async fn prepare(
    host: &Arc<Host>,
    mut request: PrepareMemberRequest,
) -> Result<bool, AgentError> {
    let claim = request.claim.take();
    let data = HostPath::parse(&request.data_dir)?;
    let journaled = JournaledChange::new(format!("prepare {data}{PREPARED}"), &request);
    let here = Arc::clone(host);
    let work = async move {
        let request = Arc::new(request);
        let asked = Arc::clone(&request);
        if !here.blocking(move |it| begin(&it.root, &asked)).await? {
            return Ok(false);
        }
        let ended = run::run(&here.root, command(&here.root, &request)?, here.life.ending());
        let asked = Arc::clone(&request);
        // The directory counts as prepared only after both have succeeded.
        let (ended, checked) =
            tokio::join!(ended, here.blocking(move |it| check_digest(&it.root, &asked)));
        let ended = checked.and(ended)?;
        if ended.end != Some(End::Status(0)) {
            let printed = String::from_utf8_lossy(&ended.stderr);
            let last = printed.lines().last().unwrap_or("it printed no error message").to_owned();
            return Err(AgentError::Refused(format!(
                "etcdutl failed to restore the snapshot: {last}"
            )));
        }
        here.blocking(move |it| finish(&it.root, &request)).await.map(|()| true)
    };
    host.change(claim, journaled, work).await
}

/// Returns the directories to replace. The WAL directory comes first, because the marker is in the data directory. A WAL directory
/// inside the data directory is omitted, because it moves with its parent.
pub(super) fn directories(data: &Bytes, log: &Bytes) -> Result<Vec<HostPath>, AgentError> {
    let all = [log, data].into_iter().filter(|it| !it.is_empty());
    let apart = all.filter(|it| below(data, it).is_none());
    apart.map(|it| HostPath::parse(it)).collect()
}

/// Returns the part of `path` after the data directory, including the leading `/`, or `None` if `path` is not inside that directory.
fn below<'a>(data: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    path.strip_prefix(data).filter(|it| it.starts_with(b"/"))
}

fn with_end(path: &HostPath, end: &str) -> Result<HostPath, AgentError> {
    HostPath::parse(&[path.bytes(), end.as_bytes()].concat())
}

pub(super) fn has_mark(root: &Root, directory: &HostPath, mark: &str) -> Result<bool, AgentError> {
    let Some(handle) = root.find(&with_end(directory, &format!("/{MARK}"))?)? else {
        return Ok(false);
    };
    Ok(observe::read(&handle, MAX_MARK)?.1 == mark.as_bytes())
}

/// Removes the leftovers of an earlier attempt, and checks the free space. Returns false if the directory is already prepared.
fn begin(root: &Root, request: &PrepareMemberRequest) -> Result<bool, AgentError> {
    let data = sibling(root, &HostPath::parse(&request.data_dir)?, PREPARED)?;
    if has_mark(root, &data, &request.mark)? {
        return Ok(false);
    }
    for path in directories(&request.data_dir, &request.wal_dir)? {
        let prepared = sibling(root, &path, PREPARED)?;
        directory::make_above(root, &prepared)?;
        remove::remove(&root.handle(&prepared)?, true)?;
    }
    let snapshot = HostPath::parse(&request.snapshot)?;
    let opened = root.find(&snapshot)?.map(|it| observe::open(&it)).transpose()?.flatten();
    let size = opened.and_then(|it| u64::try_from(it.1.st_size).ok()).unwrap_or_default();
    for path in directories(&request.data_dir, &request.wal_dir)? {
        let prepared = sibling(root, &path, PREPARED)?;
        let needed = if prepared == data { size.saturating_add(SPARE) } else { SPARE };
        let handle = root.handle(&prepared)?;
        if available(handle.parent()) < needed {
            let remedy =
                "to free space, delete any `*.aside-*` entries there that you no longer need";
            return Err(full(handle.parent(), &format!("{prepared} ({remedy})"), needed));
        }
    }
    Ok(true)
}

fn check_digest(root: &Root, request: &PrepareMemberRequest) -> Result<(), AgentError> {
    let snapshot = HostPath::parse(&request.snapshot)?;
    if has_digest(root, &snapshot, &request.digest)? {
        return Ok(());
    }
    Err(AgentError::Refused(format!("{snapshot} is missing or does not have the expected digest")))
}

fn command(root: &Root, request: &PrepareMemberRequest) -> Result<RunRequest, AgentError> {
    let outside = |path: &HostPath| root.outside(path).into_vec();
    let flag = |name: &str, value: &[u8]| Bytes::from([name.as_bytes(), b"=", value].concat());
    let data = sibling(root, &HostPath::parse(&request.data_dir)?, PREPARED)?;
    let mut arguments = vec![
        Bytes::from_static(b"snapshot"),
        Bytes::from_static(b"restore"),
        outside(&HostPath::parse(&request.snapshot)?).into(),
        flag("--name", request.name.as_bytes()),
        flag("--initial-cluster", request.initial_cluster.as_bytes()),
        flag("--initial-cluster-token", request.token.as_bytes()),
        flag("--initial-advertise-peer-urls", request.peer_url.as_bytes()),
        flag("--data-dir", &outside(&data)),
        // Watching clients would miss changes, so the skipped revisions are marked as compacted, which makes the clients list again.
        flag("--bump-revision", request.bump.to_string().as_bytes()),
        Bytes::from_static(b"--mark-compacted"),
    ];
    if !request.wal_dir.is_empty() {
        let log = match below(&request.data_dir, &request.wal_dir) {
            Some(rest) => HostPath::parse(&[data.bytes(), rest].concat())?,
            None => sibling(root, &HostPath::parse(&request.wal_dir)?, PREPARED)?,
        };
        let log = match request.wal_name.as_str() {
            "" => log,
            name => with_end(&log, &format!("/{name}"))?,
        };
        arguments.push(flag("--wal-dir", &outside(&log)));
    }
    let mut run = RunRequest {
        directory: request.programs.clone(),
        arguments,
        limit: LIMIT,
        ..RunRequest::default()
    };
    run.set_program(Program::Etcdutl);
    Ok(run)
}

/// Gives the prepared directories to the member's user, syncs them, and writes the marker.
fn finish(root: &Root, request: &PrepareMemberRequest) -> Result<(), AgentError> {
    let owner = Owner::named(root, &request.user, &request.group)?;
    for path in directories(&request.data_dir, &request.wal_dir)? {
        let handle = root.handle(&sibling(root, &path, PREPARED)?)?;
        hand_over(handle.parent(), handle.name(), owner)
            .map_err(handle.failed("set the owner of"))?;
        directory::make(&handle, Mode::RWXU, owner)?;
    }
    let data = sibling(root, &HostPath::parse(&request.data_dir)?, PREPARED)?;
    let mark = root.handle(&with_end(&data, &format!("/{MARK}"))?)?;
    let mode = Mode::RUSR | Mode::WUSR;
    put(&mark, Wanted { content: request.mark.as_bytes(), mode, owner }).map(drop)
}

/// Recursively sets the owner of `name` and syncs it. The tree contains only files that `etcdutl` created.
fn hand_over(
    parent: BorrowedFd<'_>,
    name: impl Arg + Copy,
    owner: Owner,
) -> rustix::io::Result<()> {
    let (user, group) = (Some(owner.user), Some(owner.group));
    chownat(parent, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
    let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = openat(parent, name, flags, Mode::empty())?;
    if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
        for entry in Dir::read_from(&opened)? {
            let entry = entry?;
            if ![c".", c".."].contains(&entry.file_name()) {
                hand_over(opened.as_fd(), entry.file_name(), owner)?;
            }
        }
    }
    fsync(&opened)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_nested_wal() {
        let paths = |data: &'static str, log: &'static str| {
            let all = directories(
                &Bytes::from_static(data.as_bytes()),
                &Bytes::from_static(log.as_bytes()),
            );
            all.unwrap().iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(paths("/data", ""), ["/data"]);
        assert_eq!(paths("/data", "/log"), ["/log", "/data"]);
        assert_eq!(paths("/data", "/database"), ["/database", "/data"]);
        assert_eq!(paths("/data", "/data/log"), ["/data"]);
        let root = Root::open(None).unwrap();
        let request = PrepareMemberRequest {
            data_dir: Bytes::from_static(b"/data"),
            wal_dir: Bytes::from_static(b"/data/log"),
            snapshot: Bytes::from_static(b"/it.db"),
            bump: 7,
            ..PrepareMemberRequest::default()
        };
        let arguments = command(&root, &request).unwrap().arguments;
        assert!(arguments.contains(&Bytes::from_static(b"--wal-dir=/data.restore/log")));
        assert!(arguments.contains(&Bytes::from_static(b"--bump-revision=7")));
        let (wal_dir, wal_name) = (Bytes::from_static(b"/log"), "wal".to_owned());
        let request = PrepareMemberRequest { wal_dir, wal_name, ..request };
        let arguments = command(&root, &request).unwrap().arguments;
        assert!(arguments.contains(&Bytes::from_static(b"--wal-dir=/log.restore/wal")));
    }
}
