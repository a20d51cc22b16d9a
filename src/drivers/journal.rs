//! Journals: the progress that a host stores for a planner, next to the ownership record of a resource.

use host::{HostError, Locked, messages};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::record_name;
use crate::engine::record::Claim;

/// The format version of journals.
const FORMAT: u32 = 1;

/// A field that releases up to febfdc63 wrote, and whose content is now in the record of a launch. It is read, and never written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Retired;

impl<'de> serde::Deserialize<'de> for Retired {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

/// A value that is stored as JSON among the records of a host.
pub(super) trait Journal: Default + Serialize + DeserializeOwned {
    /// Returns the record name of the journal. It cannot collide with an ownership record, because resource names contain no dot.
    fn name(claim: &Claim) -> String {
        format!("{}.notes", record_name(claim))
    }

    /// Reads the journal from the records of a host. Returns the default if the host has no journal, and `None` if the journal is
    /// unreadable.
    fn of(records: &[messages::Record], claim: &Claim) -> Option<Self> {
        let name = Self::name(claim);
        match records.iter().find(|it| it.name == name) {
            None => Some(Self::default()),
            Some(it) if it.format == FORMAT => serde_json::from_slice(&it.content).ok(),
            Some(_) => None,
        }
    }

    /// Writes the journal to the host.
    async fn put(&self, host: &Locked, claim: &Claim) -> Result<(), HostError> {
        let name = Self::name(claim);
        let content = serde_json::to_vec_pretty(self).map_err(|err| HostError::Failed {
            host: host.name().clone(),
            call: format!("write the record {name}"),
            reason: err.to_string(),
        })?;
        let record = messages::Record { name, format: FORMAT, content: content.into() };
        host.put_record(record).await.map(drop)
    }
}
