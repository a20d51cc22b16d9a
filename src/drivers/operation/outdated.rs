//! The services of a returning host whose settings the other hosts have replaced meanwhile.

use planner::operation::Role;
use planner::operation::suspension::Lag;

use crate::drivers::records::{AnyRecord, EtcdRecord, RecordType as _, differs, newest};
use crate::engine::record::Record;

/// The attributes of etcd that do not become settings of a member that has data.
const MEMBERSHIP: [&str; 2] = ["members", "lost_hosts"];

/// Compares a record of a returning host with the records of all other hosts.
pub(super) fn lag(own: &Record, role: Option<Role>, others: &[Record]) -> Option<Lag> {
    let is_same_resource = |other: &&Record| other.kind == own.kind && other.id == own.id;
    // The host's own record comes first, so that it loses a tie: no apply has reached it.
    let all: Vec<&Record> =
        [own].into_iter().chain(others.iter().filter(is_same_resource)).collect();
    let newest = newest(&all)?;

    if has_missed_restore(own, others) {
        return Some(Lag::Restore);
    }
    let ignored: &[&str] = if role == Some(Role::Etcd) { &MEMBERSHIP } else { &[] };
    differs(own, newest, ignored).then_some(Lag::Settings)
}

/// Returns true if etcd was restored after the record of this member or control plane node was written.
fn has_missed_restore(own: &Record, others: &[Record]) -> bool {
    let (etcd_id, own_generation) = match AnyRecord::of(own) {
        Some(AnyRecord::Etcd(etcd)) => (Some(own.id.clone()), etcd.restore_generation()),
        Some(AnyRecord::ControlPlane(it)) => (it.etcd.id, it.etcd.generation.unwrap_or(0)),
        _ => return false,
    };
    let of_cluster = others.iter().filter(|other| Some(&other.id) == etcd_id.as_ref());
    of_cluster.filter_map(EtcdRecord::of).any(|etcd| own_generation < etcd.restore_generation())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::drivers::records::testing::record;

    #[test]
    fn finds_missed_settings_and_restores() {
        let member = |revision, applied| record(EtcdRecord::KIND, revision, &applied);
        let own = member(1, json!({"quota": 1, "members": {"c": {}}}));
        let after = |other: Record| lag(&own, Some(Role::Etcd), &[other]);
        assert_eq!(after(member(2, json!({"quota": 1, "members": {"d": {}}}))), None);
        assert_eq!(after(member(2, json!({"quota": 2}))), Some(Lag::Settings));
        assert_eq!(after(member(1, json!({"quota": 2}))), Some(Lag::Settings));
        assert_eq!(after(member(0, json!({"quota": 2}))), None);

        // The control plane's own apply has not followed the restore yet.
        let restored = member(2, json!({"restore": {"generation": 1}}));
        let etcd = json!({"etcd": {"id": restored.id, "generation": 0}});
        let server = record("control_plane", 1, &etcd);
        let others = [server.clone(), restored];
        assert_eq!(lag(&server, Some(Role::ControlPlane), &others), Some(Lag::Restore));
        assert_eq!(lag(&server, Some(Role::ControlPlane), &others[..1]), None);
    }
}
