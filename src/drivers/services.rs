//! Starting, restarting and removal of systemd services, and the stamps of those that follow every change of their files at once.

use formats::service::environment_path;
use futures_util::future::join_all;
use planner::host::Unit;
use sha256::Sha256;

use host::messages::service_request::Action;
use host::messages::{self, FactsReply, FactsRequest, file};
use host::{File, HostError, Locked};

use super::batch::all_ok;
use super::launches::{self, DIRECTORY as STAMPS};

/// The directory of systemd unit files.
pub(super) const UNITS: &str = "/etc/systemd/system";

/// The unit of containerd. The unit of the kubelet starts it at boot.
pub(super) const RUNTIME: &str = "containerd.service";

/// The action that makes a service use its current files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Start the service now, and enable it at boot.
    Start,
    /// Restart the service.
    Restart,
    /// Make the running service reload its files.
    Reload,
}

/// The observed state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Running {
    /// The unit is active.
    pub runs: bool,
    /// The service was last started or reloaded with the desired files.
    pub is_current: bool,
    /// The unit file is loaded.
    pub has_unit: bool,
}

impl Running {
    /// Reads the state from `facts`, which must include the unit and the file at [`stamp_path`].
    pub fn of(facts: &FactsReply, unit: &str, stamp: &[u8; 32]) -> Self {
        let seen = facts.units.iter().find(|it| it.name == unit);
        let path = stamp_path(unit);
        let noted = facts.files.iter().find(|it| it.path == path);
        let digest: [u8; 32] = Sha256::digest(stamp);
        Self {
            runs: seen.is_some_and(|it| it.active == "active"),
            is_current: noted.is_some_and(|it| *it.digest == digest),
            has_unit: seen.is_some_and(|it| it.load == "loaded"),
        }
    }
}

/// Converts the systemd state of a unit. An active unit counts as starting, because only the service itself can report that it is ready.
pub(super) fn state(unit: &messages::Unit) -> Unit {
    match (unit.load.as_str(), unit.active.as_str()) {
        (_, "active" | "activating" | "reloading") => Unit::Starting,
        ("not-found" | "masked", _) => Unit::Absent,
        _ => Unit::Stopped,
    }
}

/// Returns a digest of the paths and contents of the files that a service reads when it starts.
pub fn stamp(files: &[File]) -> [u8; 32] {
    let mut all = Sha256::new();
    for file in files {
        // Length prefixes keep the boundaries between the parts unambiguous.
        for part in [file.path.as_bytes(), &file.content] {
            all.update((part.len() as u64).to_le_bytes());
            all.update(part);
        }
    }
    all.finalize()
}

/// Returns the path of the file that stores the stamp that a service was started with. The provider needs its own record: systemd
/// forgets that a unit changed once it reloads it and does not track other files, and timestamps are unreliable when clocks jump.
pub fn stamp_path(unit: &str) -> String {
    format!("{STAMPS}/{unit}")
}

/// Writes a unit file. Reloads systemd only if it would otherwise keep an earlier version, because a reload takes most of a second.
pub(super) async fn write_unit(host: &Locked, file: File) -> Result<(), HostError> {
    let name = file.path.rsplit('/').next().unwrap_or_default().to_owned();
    let observe = async || {
        let request = FactsRequest { units: vec![name.clone()], ..FactsRequest::default() };
        Ok::<_, HostError>(host.facts(request).await?.units.first().cloned().unwrap_or_default())
    };
    let before = observe().await?;
    let is_changed = host.put(file).await?;
    if needs_reload(&before, is_changed, &observe().await?) {
        host.service(Action::ReadUnits, "").await?;
    }
    Ok(())
}

/// Decides from the unit's state before and after the write. systemd loads a new unit without a reload. It detects a changed file by its
/// timestamp, which fails after the clock was set back, so a write that replaced a unit always causes a reload.
fn needs_reload(before: &messages::Unit, is_changed: bool, after: &messages::Unit) -> bool {
    let replaces_unit = is_changed && before.load != "not-found";
    replaces_unit || after.stale || after.load != "loaded"
}

/// Starts, restarts or reloads the service, then writes its stamp. An interruption before the stamp is written causes an extra restart,
/// never a missed one.
pub async fn run_service(
    host: &Locked,
    unit: &str,
    act: Act,
    stamp: &[u8; 32],
) -> Result<(), HostError> {
    match act {
        Act::Start => {
            host.service(Action::Enable, unit).await?;
            host.service(Action::Start, unit).await?;
        }
        Act::Restart => {
            host.service(Action::Restart, unit).await?;
        }
        Act::Reload => {
            host.service(Action::Reload, unit).await?;
        }
    }
    put_stamp(host, unit, stamp).await
}

/// Writes the stamp of a service.
pub(super) async fn put_stamp(host: &Locked, unit: &str, stamp: &[u8]) -> Result<(), HostError> {
    host.make_shared_directory(STAMPS).await?;
    let content = stamp.to_vec();
    host.put(File { path: stamp_path(unit), content, mode: 0o600, ..File::default() })
        .await
        .map(drop)
}

/// Returns the path of a unit's file.
pub(super) fn unit_path(unit: &str) -> String {
    format!("{UNITS}/{unit}")
}

/// Enables a unit, and clears its failures if it has any.
pub(super) async fn prepare_start(host: &Locked, unit: &str) -> Result<(), HostError> {
    let found = host.service(Action::Enable, unit).await?.unwrap_or_default();
    if found.active == "failed" || 0 < found.restarts {
        host.service(Action::ResetFailed, unit).await?;
    }
    Ok(())
}

/// Stops a service and removes its unit, environment file and records. Does nothing if they do not exist.
pub async fn remove_service(host: &Locked, unit: &str) -> Result<(), HostError> {
    remove_services(host, &[vec![unit.to_owned()]], Action::Stop).await
}

/// Removes several services like [`remove_service`], but reloads systemd only once.
///
/// The batches are stopped in order, and the units within a batch at the same time. `stop` is the action that stops each unit.
pub(super) async fn remove_services(
    host: &Locked,
    batches: &[Vec<String>],
    stop: Action,
) -> Result<(), HostError> {
    let units = batches.concat();
    let records = units.iter().map(|unit| launches::path(unit));
    let files = units.iter().map(|unit| unit_path(unit)).chain(records).map(Into::into).collect();
    let facts = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
    let found = units.iter().zip(&facts.files);
    let present: Vec<_> =
        found.filter(|(_, file)| file.kind() != file::Kind::Absent).map(|(unit, _)| unit).collect();
    for batch in batches {
        let batch = batch.iter().filter(|unit| present.contains(unit));
        all_ok(join_all(batch.map(|unit| stop_and_forget(host, unit, stop))).await)?;
    }
    for unit in &present {
        host.service(Action::Disable, unit).await?;
    }
    if !present.is_empty() {
        let paths: Vec<_> = present.iter().map(|unit| unit_path(unit)).collect();
        remove_files(host, &paths).await?;
        host.service(Action::ReadUnits, "").await?;
    }
    // An environment file is written before its unit, so an interrupted run may have left it without a unit.
    let mut rest: Vec<_> =
        units.iter().flat_map(|it| [environment_path(it), stamp_path(it)]).collect();
    let records = facts.files.iter().skip(units.len()).filter(|it| it.kind() != file::Kind::Absent);
    rest.extend(records.map(|it| String::from_utf8_lossy(&it.path).into_owned()));
    remove_files(host, &rest).await
}

/// Stops a unit, and resets it if it ends up in the state `failed`. Otherwise systemd would still list it after its file is removed.
async fn stop_and_forget(host: &Locked, unit: &str, stop: Action) -> Result<(), HostError> {
    if host.service(stop, unit).await?.is_some_and(|it| it.active == "failed") {
        host.service(Action::ResetFailed, unit).await?;
    }
    Ok(())
}

async fn remove_files(host: &Locked, paths: &[String]) -> Result<(), HostError> {
    all_ok(join_all(paths.iter().map(|path| host.remove(path, false))).await).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use host::{Hosts, Lease, Target, Transport, WaitPolicy};
    use testkit::hosts::FakeHost;

    use super::*;

    #[tokio::test]
    async fn removes_environment_without_unit() {
        let (fake, path) = (FakeHost::new("m1"), environment_path("a.service"));
        fake.edit(&path, b"TOKEN=\"hunter2\"\n");
        let transport = Transport::Custom(Arc::new(fake.clone()));
        let target = Target { name: "a".parse().unwrap(), transport };
        let hosts = Arc::new(Hosts::new("anna@desk, process 1".to_owned(), None));
        let mut lease = Lease::new(hosts, target, "service-a".to_owned());
        let host = lease.locked(WaitPolicy::Once).await.unwrap();
        remove_service(&host, "a.service").await.unwrap();
        assert_eq!(fake.file(&path), None);
    }

    #[test]
    fn reloads_only_for_outdated_copy() {
        let unit = |load: &str, stale| messages::Unit {
            load: load.to_owned(),
            stale,
            ..messages::Unit::default()
        };
        let absent = unit("not-found", false);
        let current = unit("loaded", false);
        let stale = unit("loaded", true);
        assert!(!needs_reload(&absent, true, &current), "a new unit");
        assert!(!needs_reload(&current, false, &current), "the same unit");
        assert!(needs_reload(&current, true, &current), "a change after the clock was set back");
        assert!(needs_reload(&stale, false, &stale), "a run that ended before its reload");
        assert!(
            needs_reload(&absent, true, &absent),
            "systemd remembers that the unit was missing"
        );
    }

    #[test]
    fn stamps_every_file() {
        let file = |path: &str, content: &str| File {
            path: path.to_owned(),
            content: content.into(),
            ..File::default()
        };
        let base = stamp(&[file("/a", "1"), file("/b", "2")]);
        assert_eq!(base, stamp(&[file("/a", "1"), file("/b", "2")]));
        for other in [
            vec![file("/a", "1")],
            vec![file("/a", "1"), file("/b", "3")],
            vec![file("/a", "1/b"), file("", "2")],
            vec![file("/b", "2"), file("/a", "1")],
        ] {
            assert_ne!(base, stamp(&other), "{other:?}");
        }
    }
}
