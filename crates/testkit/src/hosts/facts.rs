//! The facts that a fake host reports.
#![expect(clippy::disallowed_methods, reason = "a fake host reads the clock of this machine")]

use std::time::{SystemTime, UNIX_EPOCH};

use agent_api::{Disk, FactsReply, FactsRequest, Obstacle, Package};

use super::pki;
use super::state::State;

impl State {
    pub(super) fn facts(&self, request: &FactsRequest) -> FactsReply {
        let disk = |path: &bytes::Bytes| {
            let error = if is_plain(path) { String::new() } else { "no path".to_owned() };
            let text = String::from_utf8_lossy(path);
            let is_on = |it: &&String| text == **it || text.starts_with(&format!("{it}/"));
            let mount = self.mounts.iter().filter(is_on).max_by_key(|it| it.len());
            Disk {
                is_share: false,
                path: path.clone(),
                total: 1 << 40,
                available: 1 << 39,
                used: 1 << 39,
                error,
                device: if mount.is_some() { "/dev/vdb" } else { "/dev/vda" }.to_owned(),
                is_mount_point: mount.is_some_and(|it| *it == text),
                mount: mount.map_or("/", String::as_str).to_owned().into(),
                is_read_only: false,
            }
        };
        let package = |name: &String| Package {
            name: name.clone(),
            version: if self.packages.contains(name) { "1" } else { "" }.to_owned(),
            ..Package::default()
        };
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let clock = (clock + self.clock_ahead).as_nanos();
        FactsReply {
            clock: i64::try_from(clock).unwrap_or(i64::MAX),
            architecture: "x86_64".to_owned(),
            machine_id: self.machine.clone(),
            hostname: self.machine.clone(),
            boot_id: self.machine.clone(),
            systemd: true,
            os: self.os.clone(),
            packages: request.packages.iter().filter(|_| self.os.is_some()).map(package).collect(),
            selinux: if self.enforces_selinux { "enforcing" } else { "" }.to_owned(),
            open_files: 1 << 20,
            addresses: self.addresses.clone(),
            listeners: self.listeners.clone(),
            disks: request.disks.iter().map(disk).collect(),
            units: request.units.iter().map(|it| self.unit(it)).collect(),
            files: request.files.iter().map(|it| self.file(it)).collect(),
            directories: request.directories.iter().map(|it| self.list(it)).collect(),
            projects: request.projects.iter().map(|it| self.project(it)).collect(),
            keys: request.keys.iter().map(|it| pki::describe(self, it)).collect(),
            obstacles: request.passages.iter().map(|_| Obstacle::default()).collect(),
            ..FactsReply::default()
        }
    }
}

/// Returns true if the path is absolute and has no empty, `.` or `..` segment, as the agent requires.
fn is_plain(path: &[u8]) -> bool {
    let parts = path.strip_prefix(b"/").map(|rest| rest.split(|it| *it == b'/'));
    parts.is_some_and(|mut parts| !parts.any(|it| matches!(it, b"" | b"." | b"..")))
}
