//! The file in which a host records the space that it has freed without a schedule. The host limits its recoveries by it, and `status`
//! reports it.

use serde::{Deserialize, Serialize};

use crate::backup::UnixSeconds;
use crate::service::AGENT_STATE;

/// The last time of each action of one host, by its own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The end of the last compaction under the alarm NOSPACE.
    pub compacted: Option<UnixSeconds>,
    /// The start of the last defragmentation under that alarm, even if it failed.
    pub defragmented: Option<UnixSeconds>,
    /// The time at which this host last cleared that alarm.
    pub cleared: Option<UnixSeconds>,
    /// The end of the last defragmentation of a mostly empty file near the quota.
    pub shrunk: Option<UnixSeconds>,
    /// The reason why this host does not take the next step of the present recovery, although it is its turn.
    pub hindrance: Option<String>,
}

/// Returns the path of the file for the etcd cluster with this name.
pub fn activity_path(cluster: &str) -> String {
    format!("{AGENT_STATE}/defragmentation-{cluster}.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_stored_text() {
        let text = r#"{"compacted":1,"defragmented":2,"cleared":3,"shrunk":4,"hindrance":"why"}"#;
        let activity: Activity = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&activity).unwrap(), text);
    }
}
