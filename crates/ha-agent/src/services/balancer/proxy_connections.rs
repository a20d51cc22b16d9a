//! The connections from a proxy to its backends.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use super::workers;
use crate::host::system::sockets;

/// Closes the connections that the workers of a proxy have to `backend`. `pid_file` names their master process.
pub(super) fn close(pid_file: &Path, backend: SocketAddr) -> io::Result<()> {
    let mut all = sockets::opened_to(backend)?;
    all.retain(|it| it.user != 0);
    // Only root may close sockets. The monitor runs without root in tests and in the demo.
    if all.is_empty() || !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let users: BTreeSet<_> = workers::list(pid_file)?.iter().map(|worker| worker.user).collect();
    all.iter().filter(|it| users.contains(&it.user)).try_for_each(sockets::close)
}
