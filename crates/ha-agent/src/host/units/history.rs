//! The times at which the service manager has restarted a unit.

use agent_api::Unit;
use formats::service::{LONGEST_LOOP, RECENT_RESTARTS};

use super::systemctl::run;
use super::{STATE_LIMIT, are_systemd};
use crate::host::files::path_handle::Root;
use crate::host::supervise::state::State;

/// The entry that systemd logs before an automatic restart (`SD_MESSAGE_UNIT_RESTART_SCHEDULED`).
const RESTART_SCHEDULED: &str = "MESSAGE_ID=5eb03494b6584870a536b337290809b3";

/// Returns the times of a unit's last automatic restarts, the oldest first. The list is empty unless the unit may be in a restart loop,
/// and if the journal cannot be read.
pub(crate) async fn restart_times(root: &Root, unit: &Unit) -> Vec<i64> {
    let has_restarts = RECENT_RESTARTS <= unit.restarts as usize;
    if !has_restarts || unit.process == 0 || LONGEST_LOOP.as_secs() < unit.age {
        return Vec::new();
    }
    if !are_systemd(root) {
        let state = State::read(root, &unit.name).ok().flatten();
        return state.map(|it| it.restart_times).unwrap_or_default();
    }
    let (number, about_unit) =
        (format!("--lines={RECENT_RESTARTS}"), format!("UNIT={}", unit.name));
    let options = ["--no-pager", "--quiet", "--output=short-unix", &number];
    let arguments = [&options[..], &[&about_unit, RESTART_SCHEDULED, "_UID=0"]].concat();
    let Ok(ended) = run("journalctl", &arguments, STATE_LIMIT, None).await else {
        return Vec::new();
    };
    let text = String::from_utf8_lossy(&ended.stdout);
    text.lines().filter_map(|line| line.split_once('.')?.0.parse().ok()).collect()
}
