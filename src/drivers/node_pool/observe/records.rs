//! The records of pools on a host. A record is stored under the pool's name, so a pool that is renamed finds its own by the ID.

use host::{Host, HostError, Locked, messages};
use planner::host::Owner;

use crate::drivers::node_pool::{KIND, RunConfig};
use crate::drivers::{OwnedResource, Recorded, record_name};
use crate::engine::Fleet;
use crate::engine::record::Record;

/// Returns the readable records of all pools on the first host that answers.
pub async fn pool_records(fleet: &Fleet) -> Vec<Record> {
    let stored = fleet.first(async |_, host| host.records(&[]).await).await.unwrap_or_default();
    of_pools(&stored).map(|it| it.1).collect()
}

/// Reads the records from which [`owner`] decides.
pub(crate) async fn read(
    host: &Host,
    config: &RunConfig,
) -> Result<Vec<messages::Record>, HostError> {
    let own = host.records(&[&record_name(&config.own.claim)]).await?;
    if own.is_empty() || !config.former_names.is_empty() {
        host.records(&[]).await
    } else {
        Ok(own)
    }
}

/// Returns the owner of a host. A record of the pool under another name makes the host the pool's, with an outdated record.
pub(crate) fn owner(records: &[messages::Record], own: &OwnedResource) -> Owner {
    match own.owner(&Recorded::of(records, &own.claim)) {
        Owner::Unowned | Owner::Ours { .. } if former(records, own).next().is_some() => {
            Owner::Ours { is_current: false }
        }
        owner => owner,
    }
}

/// Removes the records that the pool has under other names.
pub(crate) async fn remove_former(host: &Locked, own: &OwnedResource) -> Result<(), HostError> {
    let records = host.records(&[]).await?;
    for name in former(&records, own).collect::<Vec<_>>() {
        host.remove_record(name).await?;
    }
    Ok(())
}

/// Returns the names of the records that have the pool's ID but not its name.
fn former<'a>(
    records: &'a [messages::Record],
    own: &'a OwnedResource,
) -> impl Iterator<Item = &'a str> {
    let name = record_name(&own.claim);
    let others = records.iter().filter(move |it| it.name != name);
    of_pools(others).filter(|(_, it)| it.id == own.id).map(|it| it.0)
}

fn of_pools<'a>(
    records: impl IntoIterator<Item = &'a messages::Record>,
) -> impl Iterator<Item = (&'a str, Record)> {
    let parsed = records
        .into_iter()
        .filter_map(|it| Some((it.name.as_str(), Record::parse(it.format, &it.content).ok()?)));
    parsed.filter(|it| it.1.kind == KIND)
}
