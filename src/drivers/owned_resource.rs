//! The identity and configuration of a resource during one run, and the ownership records that store both on its hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use host::{HostError, HostName, Locked};
use planner::host::Owner;
use serde_json::{Map, Value as Json};

use super::records::is_same;
use super::short_record::{holders, shorten};
use super::{Marker, Recorded, interrupted_creation_id, marks, record_name, seen, write_record};
use crate::engine::Fleet;
use crate::engine::record::{Claim, Record};

/// The identity and configuration of a resource that owns hosts.
#[derive(Clone, Debug)]
pub struct OwnedResource {
    /// The kind, name and ID by which the resource recognises its records.
    pub claim: Claim,
    /// The resource ID. A run that resumes an interrupted creation replaces it with the ID of that creation.
    pub id: String,
    /// The configuration for the record.
    pub applied: Map<String, Json>,
    /// The configuration for the hosts that store a short record, if there are any.
    short: Option<Map<String, Json>>,
    /// The revision for the record. It is known only once the hosts are locked, and all copies of this value share it.
    revision: Arc<AtomicU64>,
}

impl OwnedResource {
    /// Creates the identity of a resource. If `is_new` is true, the resource is not in the state yet, and may only adopt unfinished
    /// records.
    pub fn new(kind: &str, name: &str, id: &str, is_new: bool, applied: Map<String, Json>) -> Self {
        let claim = Claim {
            kind: kind.to_owned(),
            name: name.to_owned(),
            id: (!is_new).then(|| id.to_owned()),
            given: Some(id.to_owned()),
        };
        Self { claim, id: id.to_owned(), applied, short: None, revision: Arc::default() }
    }

    /// Lets most hosts store a record without the list of nodes, if that list is long.
    #[must_use]
    pub fn with_short_records(self) -> Self {
        Self { short: shorten(&self.applied), ..self }
    }

    /// Builds the ownership record for a host, with an empty list of consumers.
    pub fn record(&self, complete: bool) -> Record {
        self.record_with(&self.applied, complete)
    }

    /// Builds the record for one host of a resource [with short records](Self::with_short_records).
    pub fn record_for(&self, host: &HostName, complete: bool) -> Record {
        let is_holder = |it: &&_| holders(it).is_some_and(|it| it.contains_key(host.as_str()));
        let short = self.short.as_ref().filter(|it| !is_holder(it));
        self.record_with(short.unwrap_or(&self.applied), complete)
    }

    fn record_with(&self, applied: &Map<String, Json>, complete: bool) -> Record {
        Record {
            kind: self.claim.kind.clone(),
            name: self.claim.name.clone(),
            id: self.id.clone(),
            complete,
            applied: applied.clone(),
            consumers: BTreeSet::new(),
            revision: self.revision.load(Ordering::Relaxed),
        }
    }

    /// Chooses the revision for the records that this run writes: the highest one on the hosts if it has the desired configuration, and
    /// otherwise the next one.
    pub async fn choose_revision(&self, fleet: &mut Fleet) {
        let name = record_name(&self.claim);
        let keys = fleet.keys().cloned().collect();
        let answers = seen(fleet.some(&keys, async |_, host| host.records(&[&name]).await).await);
        let found: Vec<Record> = answers
            .values()
            .filter_map(|it| Recorded::of(it, &self.claim).record().cloned())
            .collect();
        let highest = found.iter().map(|record| record.revision).max().unwrap_or(0);
        let is_taken = found.iter().any(|it| it.revision == highest && !self.is_current(it));
        self.revision.store(highest.saturating_add(is_taken.into()).max(1), Ordering::Relaxed);
    }

    /// Converts the record of a host to the planners' [`Owner`].
    pub fn owner(&self, recorded: &Recorded) -> Owner {
        match recorded {
            Recorded::Absent => Owner::Unowned,
            Recorded::OursUnfinished(_) => Owner::Unfinished,
            Recorded::Ours(record) => Owner::Ours { is_current: self.is_current(record) },
            Recorded::Other(other) => Owner::Foreign(other.clone()),
            Recorded::Newer(format) => Owner::Newer(*format),
        }
    }

    /// Returns true if a record has the current configuration. A record with the list of all nodes is accepted on any host, because
    /// earlier provider versions wrote that list everywhere.
    fn is_current(&self, record: &Record) -> bool {
        self.short.iter().chain([&self.applied]).any(|it| is_same(&record.applied, it))
    }

    /// Adopts the ID of an interrupted creation, if the markers show one. Returns true if the ID has changed. The hosts must then be
    /// observed again, because complete records with that ID now belong to this resource.
    pub fn resumes<'a>(&mut self, markers: impl IntoIterator<Item = &'a Marker>) -> bool {
        let begun =
            interrupted_creation_id(markers).filter(|it| self.claim.id.is_none() && *it != self.id);
        let Some(id) = begun.map(str::to_owned) else { return false };
        self.claim.given = Some(id.clone());
        self.id = id;
        true
    }

    /// Updates the configuration in the host's record, if the record is complete and belongs to this resource. A host that is out of
    /// service keeps its record, which shows the changes that it has missed.
    pub async fn update_record(&self, host: &Locked) -> Result<(), HostError> {
        let records = host.records(&[&record_name(&self.claim)]).await?;
        let Recorded::Ours(found) = Recorded::of(&records, &self.claim) else { return Ok(()) };
        if self.is_current(&found) || marks::read(host).await?.own.is_some() {
            return Ok(());
        }
        let record = Record {
            consumers: found.consumers,
            revision: found.revision.saturating_add(1),
            ..self.record_for(host.name(), true)
        };
        write_record(host, &self.claim, &record).await
    }
}
