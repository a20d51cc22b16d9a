//! Features that Nginx lacks as a load balancer for API servers. `start` gives Nginx a socket for an address that another node may
//! currently hold. `watch` checks the backends, using `check` and `health`, and disables those that fail.

mod check;
mod health;
mod start;
mod watch;

use std::path::{Path, PathBuf};

pub(super) use self::start::start;
pub(super) use self::watch::watch;

/// Returns the path of the configuration copy that Nginx reads.
fn running(run: &Path) -> PathBuf {
    run.join("nginx.conf")
}
