//! What members hold on their disks, and what they report when that is too much.

use clients::etcd::AlarmType;

use super::cluster::Cluster;
use super::programs::Programs;

/// Of a member with no keys.
const EMPTY: u64 = 20_480;

impl Cluster {
    /// In bytes.
    pub(super) fn size(&self, id: u64) -> u64 {
        self.sizes.get(&id).copied().unwrap_or(self.live.max(EMPTY))
    }

    /// Only what was compacted is given back.
    pub(super) fn defragment(&mut self, id: u64) {
        if self.is_compacted {
            self.sizes.remove(&id);
        }
    }
}

impl Programs {
    /// What `/health` reports.
    pub(super) fn health(&self, at: &str) -> Option<&'static str> {
        let cluster = self.clusters.get(&self.running.get(at)?.cluster)?;
        Some(match cluster.has_quorum {
            true if cluster.alarms.is_empty() => r#"{"health":"true","reason":""}"#,
            true => r#"{"health":"false","reason":"ALARM NOSPACE"}"#,
            false => r#"{"health":"false","reason":"RAFT NO LEADER"}"#,
        })
    }

    pub(super) fn disarm(&mut self, cluster: &mut Cluster, id: u64, alarm: AlarmType) {
        let mut running = self.running.values();
        let is_full = running.any(|it| it.flags.quota <= cluster.size(it.member));
        if alarm == AlarmType::Nospace && is_full {
            self.violations.push("a full member is to take writes".to_owned());
        }
        cluster.alarms.remove(&(id, alarm.into()));
    }
}
