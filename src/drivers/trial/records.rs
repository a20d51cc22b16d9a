//! The records by which a later apply knows the hosts that are on trial.
//!
//! Each such host stores its own baseline. A few witnesses store those of all others, in case one of these no longer answers.

use std::collections::{BTreeMap, BTreeSet};

use host::HostError;
use planner::trial::Baseline;
use serde::{Deserialize, Serialize};

use crate::drivers::journal::Journal;
use crate::drivers::record_name;
use crate::engine::record::Claim;
use crate::engine::{Answers, Fleet, FleetKey, most_severe};

/// The number of witnesses. Each host on trial then has at least two others.
const WITNESSES: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The baseline of this host, which is empty unless it is on trial.
    #[serde(flatten)]
    own: Baseline,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    others: BTreeMap<String, Baseline>,
}

impl Journal for Record {
    fn name(claim: &Claim) -> String {
        format!("{}.trial", record_name(claim))
    }
}

/// The record of each host that has one.
#[derive(Debug, Default)]
pub(super) struct Records(BTreeMap<FleetKey, Record>);

impl Records {
    /// Reads the record of each host that answers. A host without a record has `None`.
    async fn ask(fleet: &mut Fleet, claim: &Claim) -> Answers<Option<Record>> {
        let name = Record::name(claim);
        let read = async |_, host: host::Locked| {
            let found = host.records(&[&name]).await?;
            Ok((!found.is_empty()).then(|| Record::of(&found, claim).unwrap_or_default()))
        };
        fleet.some(&answering(fleet), read).await
    }

    /// Reads the records. A host that has just answered the observation must not fail, because its record may stop the run.
    pub(super) async fn read(fleet: &mut Fleet, claim: &Claim) -> Result<Self, HostError> {
        let found = most_severe(Self::ask(fleet, claim).await)?;
        Ok(Self(found.into_iter().filter_map(|(key, record)| Some((key, record?))).collect()))
    }

    /// Reads the records that can be read, for a run that only removes them.
    pub(super) async fn find(fleet: &mut Fleet, claim: &Claim) -> Self {
        let found = Self::ask(fleet, claim).await;
        Self(found.into_iter().filter_map(|(key, record)| Some((key, record.ok()??))).collect())
    }

    /// Returns the baseline of each configured host that is on trial. A host that answers speaks for itself, because a witness may have
    /// missed the end of its trial, or the replacement of its machine.
    pub(super) fn baselines(&self, fleet: &Fleet) -> BTreeMap<FleetKey, Baseline> {
        let answering = answering(fleet);
        let baseline = |key: &FleetKey| {
            if answering.contains(key) {
                return self.0.get(key).map(|record| &record.own);
            }
            self.0.values().find_map(|record| record.others.get(key.as_str()))
        };
        let configured = fleet.keys().filter(|key| !key.is_former());
        let found = configured.filter_map(|key| Some((key.clone(), baseline(key)?.clone())));
        found.filter(|(_, baseline)| !baseline.is_empty()).collect()
    }

    /// Makes the hosts that answer store these baselines, and no others.
    pub(super) async fn store(
        &mut self,
        fleet: &mut Fleet,
        claim: &Claim,
        open: &BTreeMap<String, Baseline>,
    ) -> Result<(), HostError> {
        let answering = answering(fleet);
        let mut wanted = BTreeMap::new();
        for (position, key) in answering.iter().filter(|key| !key.is_former()).enumerate() {
            let mut record = Record {
                own: open.get(key.as_str()).cloned().unwrap_or_default(),
                ..Record::default()
            };
            if position < WITNESSES {
                record.others.clone_from(open);
                record.others.remove(key.as_str());
            }
            if record != Record::default() {
                wanted.insert(key.clone(), record);
            }
        }
        let mut outdated = answering;
        outdated.retain(|key| self.0.get(key) != wanted.get(key));
        let name = Record::name(claim);
        let write = async |key: FleetKey, host: host::Locked| match wanted.get(&key) {
            Some(record) => record.put(&host, claim).await,
            None => host.remove_record(&name).await.map(drop),
        };
        let written = fleet.some(&outdated, write).await;
        for (key, result) in &written {
            match (result, wanted.get(key)) {
                (Ok(()), None) => self.0.remove(key),
                (Ok(()), Some(record)) => self.0.insert(key.clone(), record.clone()),
                // The call may have had its effect. An empty record is never wanted, so the next attempt repeats the call.
                (Err(_), _) => self.0.insert(key.clone(), Record::default()),
            };
        }
        most_severe(written).map(drop)
    }
}

/// Lists the hosts that the last observation has reached.
pub(super) fn answering(fleet: &Fleet) -> BTreeSet<FleetKey> {
    let unusable = fleet.failures().all();
    fleet.keys().filter(|key| !unusable.contains_key(&key.in_words())).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_first_version_of_record() {
        let stored = r#"{"passed": ["etcd_write", "api_write", "leaders", "backend", "capacity", "takeover", "pods", "snapshot",
            {"balanced": {"server": "10.0.0.1:6443", "path": "/readyz", "name": "kubernetes"}}, {"endpoint": "10.0.0.100:6443"}]}"#;
        assert_eq!(serde_json::from_str::<Record>(stored).unwrap().own.passed.len(), 10);
    }

    #[test]
    fn keeps_records_of_release() {
        for stored in [
            include_str!(
                "../../../tests/fixtures/released/febfdc63/trials/control_plane-prod.trial"
            ),
            include_str!(
                "../../../tests/fixtures/released/febfdc63/trials/load_balancer-front.trial"
            ),
            include_str!(
                "../../../tests/fixtures/released/febfdc63/trials/node_pool-workers.trial"
            ),
        ] {
            let stored = stored.strip_prefix("format 1\n").unwrap();
            let read: Record = serde_json::from_str(stored).unwrap();
            assert_eq!(serde_json::to_string_pretty(&read).unwrap(), stored);
        }
    }

    #[test]
    fn reads_record_of_witness() {
        let stored = r#"{"passed": [], "others": {"c":
            {"passed": [], "passed_by_others": ["api_write", "admission"], "is_new": true, "mode": "reversible"}}}"#;
        let record: Record = serde_json::from_str(stored).unwrap();
        assert!(record.own.is_empty() && record.others["c"].is_new);
        assert_eq!(serde_json::json!(record), stored.parse::<serde_json::Value>().unwrap());
    }
}
