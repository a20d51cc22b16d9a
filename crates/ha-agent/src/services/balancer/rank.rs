//! The VRRP priority of a holder of the virtual IP.
//!
//! When two holders meet, keepalived leaves the address to the one with the higher priority. That should be the one that has the clients,
//! and it must be settled before they meet, because a paused host advertises as soon as it continues. So the monitor raises the priority
//! through a file that keepalived tracks. A holder is never preempted, so a higher priority moves nothing by itself.
//!
//! When the monitor decides that another node should take the virtual IP, it writes a negative number to that file. keepalived then
//! releases the address at once.
#![expect(clippy::disallowed_methods, reason = "writes a file of keepalived")]

use std::path::Path;
use std::{fs, io};

use formats::balancer::Priority;

use crate::services::daemon::write;

/// The number that puts keepalived into its FAULT state, in which it does not hold the virtual IP.
const FAULT: i16 = -254;

/// The claim of a node to the virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rank {
    /// The monitor has just decided to leave the virtual IP to another node. keepalived must release the address now, without waiting for
    /// its check script to fail.
    Yielding,
    /// The node has no clients. A standby that takes the address by mistake has this rank.
    Idle,
    /// The node holds the address, and has clients.
    Serving,
    /// Like `Serving`, and the previous holder has not confirmed that it has given up the address. It may still count as `Serving`.
    Successor,
}

impl Rank {
    /// Returns the number that keepalived must add to the configured priority.
    fn bonus(self, configured: u8) -> i16 {
        let priority: u8 = match self {
            Self::Yielding => return FAULT,
            Self::Idle => configured,
            Self::Serving => 253,
            Self::Successor => 254,
        };
        priority.saturating_sub(configured).into()
    }

    /// Tells keepalived this rank. A missing file stands for [`Self::Idle`].
    pub(super) fn publish(self, priority: &Priority) -> io::Result<()> {
        let path = Path::new(&priority.file);
        let wanted = self.bonus(priority.configured).to_string();
        match fs::read_to_string(path) {
            Ok(_) if self == Self::Idle => fs::remove_file(path),
            Err(_) if self == Self::Idle => Ok(()),
            Ok(found) if found == wanted => Ok(()),
            _ => write(path, wanted.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outranks_any_configured_priority_up_to_252() {
        let priority = |rank: Rank, configured| i16::from(configured) + rank.bonus(configured);
        assert!(priority(Rank::Idle, 252) < priority(Rank::Serving, 1));
        assert!(priority(Rank::Serving, 252) < priority(Rank::Successor, 1));
        assert_eq!(priority(Rank::Serving, 254), 254);
    }

    #[test]
    fn leaves_no_file_when_idle() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("bonus").display().to_string();
        let priority = Priority { configured: 200, file };
        let ranks = [Rank::Idle, Rank::Successor, Rank::Serving, Rank::Yielding, Rank::Idle];
        let found = ranks.map(|rank| {
            rank.publish(&priority).unwrap();
            fs::read_to_string(&priority.file).unwrap_or_default()
        });
        assert_eq!(found, ["", "54", "53", "-254", ""]);
    }
}
