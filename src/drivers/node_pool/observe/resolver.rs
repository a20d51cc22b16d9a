//! The choice of the file from which pods get their name servers.

use host::messages::FactsReply;
use planner::node_pool::paths;

use super::exists;

pub(super) const UNIT: &str = "systemd-resolved.service";

/// The state of systemd-resolved on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resolved {
    /// The service provides its list of name servers, also after the next boot.
    InUse,
    /// The service is off, and a kubelet that was started with its list still works: the file lasts until the next boot, or the
    /// kubelet's configuration no longer names it.
    Unused,
    /// The kubelet's configuration names the list, which is gone. No pod starts.
    Missed,
}

impl Resolved {
    /// Derives the state from facts that include [`UNIT`] and [`paths::RESOLVED`], and from the kubelet's configuration on the host.
    pub(super) fn of(reply: &FactsReply, kubelet_config: &[u8]) -> Self {
        let unit = reply.units.iter().find(|it| it.name == UNIT);
        // Some images start the service without enabling it.
        let is_on = unit.is_some_and(|it| it.enabled == "enabled" || it.process != 0);
        let has_list = exists(reply, paths::RESOLVED);
        let is_named = String::from_utf8_lossy(kubelet_config).contains(paths::RESOLVED);
        if has_list && is_on {
            Self::InUse
        } else if is_named && !has_list {
            Self::Missed
        } else {
            Self::Unused
        }
    }
}
