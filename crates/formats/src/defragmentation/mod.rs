//! Settings and rules of defragmentation (ADR 0027). Paths are as the host sees them, without the root directory of a local host.

mod decision;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use self::decision::{Decision, Facts, Member, Obstacle, Skip, Status, WINDOW, decide};

/// Disk space to leave for etcd's next WAL file (`SegmentSizeBytes` in `server/storage/wal/wal.go`).
const WAL_FILE: u64 = 64 << 20;

/// The user's choice of when members are defragmented.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Cron expression.
    pub schedule: String,
    /// IANA name of the schedule's time zone.
    pub time_zone: String,
    /// Minimum share of free pages in a database file.
    pub min_free_percent: u8,
}

/// Settings of the defragmentation service, passed as one JSON argument in its unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The schedule and the threshold.
    pub policy: Policy,
    /// Names of the host locks that an apply or a maintenance holds.
    pub locks: Vec<String>,
    /// Client endpoint of this host's member. The other members use the same port.
    pub endpoint: SocketAddr,
    /// Files for connecting to etcd: CA certificate, client certificate and key.
    pub credentials: [String; 3],
    /// Data directory of this host's member.
    pub data_dir: String,
}

/// A lack of disk space for the copy that a defragmentation writes next to the database file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// Bytes that must be available.
    pub needed: u64,
    /// Bytes that are available.
    pub free: u64,
}

impl Shortage {
    /// Returns the shortage if `free` bytes are too few to defragment a database with `in_use` bytes of live data.
    pub fn find(in_use: u64, free: u64) -> Option<Self> {
        // etcd fills the pages of the copy to 90 %, so the copy can be larger than the live data.
        let needed = in_use.saturating_add(in_use / 8).saturating_add(WAL_FILE);
        (free < needed).then_some(Self { needed, free })
    }

    /// Returns the number of bytes to free.
    pub fn missing(self) -> u64 {
        self.needed.saturating_sub(self.free)
    }
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (needed, free, missing) = (self.needed, self.free, self.missing());
        write!(f, "{needed} bytes are needed and {free} are free, so {missing} are missing")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_room_for_copy_and_log() {
        let missing = |in_use, free| Shortage::find(in_use, free).map(Shortage::missing);
        assert_eq!(missing(0, 64 << 20), None);
        assert_eq!(missing(800 << 20, 964 << 20), None);
        assert_eq!(missing(800 << 20, (964 << 20) - 1), Some(1));
        assert_eq!(missing(800 << 20, 800 << 20), Some(164 << 20));
        assert_eq!(missing(u64::MAX, 0), Some(u64::MAX));
    }
}
