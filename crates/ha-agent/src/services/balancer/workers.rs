//! The worker processes of a proxy, including those that a reload has left behind.
#![expect(clippy::disallowed_methods, reason = "reads the processes of the proxy")]

use std::path::Path;
use std::{fs, io};

/// A child of the proxy's master process.
pub(super) struct Worker {
    pub(super) user: u32,
}

/// Lists the workers of the master process that `pid_file` names.
pub(super) fn list(pid_file: &Path) -> io::Result<Vec<Worker>> {
    let master = fs::read_to_string(pid_file)?;
    let worker = |process: fs::DirEntry| {
        let status = fs::read_to_string(process.path().join("status")).ok()?;
        let field = |name: &str| {
            status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
        };
        let user = field("Uid:")?.parse().ok()?;
        (field("PPid:")? == master.trim()).then_some(Worker { user })
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(worker).collect())
}
