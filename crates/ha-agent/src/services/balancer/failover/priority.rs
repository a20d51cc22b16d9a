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
const FAULT_OFFSET: i16 = -254;

/// The level of a node's VRRP priority, from the lowest to the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PriorityLevel {
    /// The node has just begun to yield. keepalived must release the virtual IP now, without waiting for its check script to fail.
    Fault,
    /// The node is a standby, or a holder without clients, such as a standby that has taken the virtual IP by mistake.
    Configured,
    /// The node has the virtual IP and clients.
    HolderWithClients,
    /// The same, and the previous holder has not confirmed that it has released the virtual IP. That node may still be at the level
    /// `HolderWithClients`, and must lose when it returns.
    NewHolderWithClients,
}

impl PriorityLevel {
    /// Returns the number that keepalived must add to the configured priority.
    fn offset(self, configured: u8) -> i16 {
        let priority: u8 = match self {
            Self::Fault => return FAULT_OFFSET,
            Self::Configured => configured,
            Self::HolderWithClients => 253,
            Self::NewHolderWithClients => 254,
        };
        priority.saturating_sub(configured).into()
    }

    /// Writes this level to the file that keepalived tracks. A missing file stands for [`Self::Configured`].
    pub(super) fn write_to(self, priority: &Priority) -> io::Result<()> {
        let path = Path::new(&priority.file);
        let current = fs::read_to_string(path).ok();
        if self == Self::Configured {
            return if current.is_some() { fs::remove_file(path) } else { Ok(()) };
        }
        let wanted = self.offset(priority.configured).to_string();
        if current.as_ref() == Some(&wanted) {
            return Ok(());
        }
        write(path, wanted.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outranks_any_configured_priority_up_to_252() {
        let priority =
            |level: PriorityLevel, configured| i16::from(configured) + level.offset(configured);
        assert!(
            priority(PriorityLevel::Configured, 252)
                < priority(PriorityLevel::HolderWithClients, 1)
        );
        assert!(
            priority(PriorityLevel::HolderWithClients, 252)
                < priority(PriorityLevel::NewHolderWithClients, 1)
        );
        assert_eq!(priority(PriorityLevel::HolderWithClients, 254), 254);
    }

    #[test]
    fn leaves_no_file_at_configured_priority() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("bonus").display().to_string();
        let priority = Priority { configured: 200, file };
        let levels = [
            PriorityLevel::Configured,
            PriorityLevel::NewHolderWithClients,
            PriorityLevel::HolderWithClients,
            PriorityLevel::Fault,
            PriorityLevel::Configured,
        ];
        let found = levels.map(|level| {
            level.write_to(&priority).unwrap();
            fs::read_to_string(&priority.file).unwrap_or_default()
        });
        assert_eq!(found, ["", "54", "53", "-254", ""]);
    }
}
