//! The records of a resource on all of its hosts. One host's record may be outdated, so conclusions need the others too.

use std::collections::BTreeMap;

use planner::name::List;
use tfplugin::api::Object;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use super::{HostResource, OnHosts};
use crate::drivers::records::{ResourceRecords, differs, is_short, read_record};
use crate::drivers::{record_name, seen};
use crate::engine::record::Record;
use crate::engine::{Answers, Fleet, FleetKey};
use crate::lifecycle::fleet::fleet;
use crate::provider::{Client, Unresolved};

/// The hosts of a resource, and the name of its record on them.
pub(crate) struct Records {
    pub(crate) fleet: Fleet,
    pub(crate) name: String,
}

impl Records {
    /// Resolves the hosts of an object without contacting them.
    pub(crate) fn of<R: HostResource>(
        client: &Client,
        object: &Object<OnHosts<R>>,
    ) -> Result<Self, Unresolved> {
        let id = R::id(&mut object.state.clone()).or_default();
        let inputs = R::resolve(client, &object.state, None, &object.private, &id)?;
        let owner = R::owner(&inputs.run_config);
        Ok(Self { fleet: fleet(client, inputs.targets, owner), name: record_name(&owner.claim) })
    }

    /// Reads the record from each host. An answer is `None` if the host has no readable one.
    pub(super) async fn read(&self) -> Answers<Option<Record>> {
        self.fleet.observe(async |_, host| read_record(&host, &self.name).await).await
    }
}

/// Warns if the `imported` record is not the current one.
pub(super) async fn compare_with_others<R: HostResource>(
    client: &Client,
    object: &Object<OnHosts<R>>,
    imported: &Record,
) -> Diagnostics {
    // The refresh that follows an import reports unusable settings.
    let Ok(records) = Records::of(client, object) else { return Diagnostics::new() };
    let answers = seen(records.read().await);
    let contradicting = contradicting_hosts(imported, &answers);
    if contradicting.is_empty() {
        return Diagnostics::new();
    }
    other_records_warning(&contradicting).into()
}

/// Lists the hosts that have recorded another configuration, unless the `imported` record is the current one.
fn contradicting_hosts<'a>(
    imported: &Record,
    answers: &'a BTreeMap<FleetKey, Option<Record>>,
) -> Vec<&'a FleetKey> {
    let contradicts = |record: &Record| differs(record, imported, &[]);
    let mut found: Vec<_> =
        answers.iter().filter_map(|(key, record)| Some((key, record.as_ref()?))).collect();
    found.retain(|(_, record)| record.complete && !is_short(record));
    // The contradicting records come last, so that they win a tie.
    found.sort_by_key(|(_, record)| contradicts(record));
    let current = ResourceRecords::new(found.iter().copied()).current();
    if !current.is_some_and(contradicts) {
        return Vec::new();
    }
    found.into_iter().filter(|(_, record)| contradicts(record)).map(|(key, _)| key).collect()
}

pub(crate) fn other_records_warning(hosts: &[&FleetKey]) -> Diagnostic {
    let detail = format!(
        "The configuration that is recorded on {} differs from the imported one.",
        List(hosts)
    );
    Diagnostic::warning("The imported record may be outdated", detail).hint(
        "If the host of the import was removed from the cluster, or was down during the last apply, undo the import with `terraform state rm`, and import through another host.",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::drivers::records::testing::record;

    #[test]
    fn warns_unless_imported_record_is_current() {
        // Each host has a revision and a port. The import is from `a`.
        let warned_of = |hosts: &[(&str, u64, u16)]| -> Vec<String> {
            let answer = |&(name, revision, port): &(&str, u64, u16)| {
                (name.into(), Some(record("load_balancer", revision, &json!({"port": port}))))
            };
            let answers: BTreeMap<FleetKey, _> = hosts.iter().map(answer).collect();
            let imported = answers["a"].as_ref().unwrap();
            contradicting_hosts(imported, &answers).iter().map(ToString::to_string).collect()
        };
        assert_eq!(warned_of(&[("a", 1, 6), ("b", 2, 7), ("c", 2, 7)]), ["b", "c"]);
        assert_eq!(warned_of(&[("a", 2, 7), ("b", 1, 6), ("c", 1, 6)]), [""; 0]);
        assert_eq!(warned_of(&[("a", 0, 7), ("b", 0, 6)]), ["b"]);
    }
}
