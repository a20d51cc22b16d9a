//! Settings and rules of defragmentation (ADR 0027). Paths are as the host sees them, without the root directory of a local host.

mod activity;
mod decision;
mod facts;
mod recovery;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use self::activity::{Activity, activity_path};
pub use self::decision::{Decision, Occasion, Skip, WINDOW, decide};
pub use self::facts::{Alarm, Facts, Member, Obstacle, Status};
pub use self::recovery::{Hindrance, Recovery, recover};

/// The number of times that a member is asked to compact. The first request waits for the compaction. Each request also commits a
/// transaction, and bbolt counts a page as free only some commits after its release.
pub const COMPACTION_ROUNDS: usize = 3;

/// Disk space to leave for etcd's next WAL file (`SegmentSizeBytes` in `server/storage/wal/wal.go`).
const WAL_FILE: u64 = 64 << 20;

/// The user's choice of when members are defragmented.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Cron expression, or `None` if there is no schedule.
    pub schedule: Option<String>,
    /// IANA name of the schedule's time zone.
    pub time_zone: String,
    /// Minimum share of free pages in a database file, for a scheduled defragmentation.
    pub min_free_percent: u8,
    /// True if the hosts also free space when a database nears or reaches its quota.
    #[serde(default)]
    pub automatic: bool,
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
    /// Quota of each member's database in bytes. Only an automatic policy needs it.
    #[serde(default)]
    pub quota: u64,
    /// Name of the cluster, for the [`activity_path`]. Only an automatic policy needs it.
    #[serde(default)]
    pub cluster: String,
}

/// Returns the quota of which a database of this size uses 80 %, the share at which the health check begins to warn.
pub fn with_headroom(size: u64) -> u64 {
    size.saturating_add(size / 4)
}

/// Returns true if a database file of this size leaves room in the quota, so that the next writes raise no alarm.
pub fn fits_quota(size: u64, quota: u64) -> bool {
    with_headroom(size) <= quota
}

/// Returns the largest size of a database file after its defragmentation. etcd fills the pages of the copy to 90 %, so the copy can be
/// larger than the live data.
fn copy_size(in_use: u64) -> u64 {
    in_use.saturating_add(in_use / 8)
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
        let needed = copy_size(in_use).saturating_add(WAL_FILE);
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
    fn opens_settings_that_have_only_a_schedule() {
        let text = r#"{"policy":{"schedule":"@daily","time_zone":"UTC","min_free_percent":40},"locks":["x"],"endpoint":"10.0.0.1:2379","credentials":["/a","/b","/c"],"data_dir":"/d"}"#;
        let policy = serde_json::from_str::<Settings>(text).unwrap().policy;
        assert_eq!((policy.schedule.as_deref(), policy.automatic), (Some("@daily"), false));
    }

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
