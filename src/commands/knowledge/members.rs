//! The choice of a resource's current hosts, about which its records may disagree.

use std::collections::BTreeMap;

use super::answers::Answers;
use super::login::{Destination, NamedHost};
use crate::drivers::operation::serves;
use crate::drivers::records::{AnyRecord, HostEntry, HostRecord, ResourceRecords, role_of};
use crate::engine::record::Record;

/// A host of a resource.
pub(super) struct Member {
    pub(super) host: NamedHost,
    /// The address at which the host serves the cluster, which may differ from its SSH address.
    serving_address: Option<String>,
}

impl Member {
    /// Returns the entry for the inventory, which has the local login instead of the recorded one.
    pub(super) fn entry(&self) -> HostEntry {
        HostEntry { host: self.host.login.host.clone(), address: self.serving_address.clone() }
    }
}

/// A host that a record lists.
struct Listed {
    member: Member,
    /// The number of complete records that list the host.
    votes: usize,
}

/// Returns the hosts of a resource, by name. Only the records that are at least as new as the `current` one count.
///
/// A host belongs to the resource if most complete records list it. A host that only a minority lists, or only the record of an
/// unfinished apply, belongs to it if its service is seen to work.
pub(super) async fn current_members(
    records: &ResourceRecords<'_, &NamedHost>,
    current: &Record,
    answers: &Answers<'_>,
) -> BTreeMap<String, Member> {
    let latest: Vec<_> =
        records.full().filter(|it| current.revision <= it.record.revision).collect();
    let majority = latest.iter().filter(|it| it.record.complete).count() / 2 + 1;

    let mut members = BTreeMap::new();
    for Listed { mut member, votes } in count_votes(&latest, answers) {
        let name = member.host.name.clone();
        if majority <= votes {
            if answers.get(&member.host).is_none()
                && let Some(host) = reached_at_other_address(&name, records, current)
            {
                member.host = host.clone();
            }
            // If two machines have this name, the one that the majority lists wins.
            members.insert(name, member);
        } else if is_working(&member.host, current, answers).await {
            members.entry(name).or_insert(member);
        }
    }
    members
}

/// Lists the hosts in the records. A name that has moved to another machine is listed once for each machine.
fn count_votes(records: &[&HostRecord<'_, &NamedHost>], answers: &Answers<'_>) -> Vec<Listed> {
    let mut hosts: BTreeMap<(String, Destination), Listed> = BTreeMap::new();
    for HostRecord { host: source, record } in records {
        let Some(applied) = AnyRecord::of(record) else { continue };
        for (name, entry) in applied.hosts() {
            let Some(host) = answers.derive_login(source, name, &entry.host) else { continue };
            let key = (name.clone(), host.destination());
            let member =
                Member { host, serving_address: entry.serving_address().map(str::to_owned) };
            let listed = hosts.entry(key).or_insert(Listed { member, votes: 0 });
            if record.complete {
                listed.votes += 1;
            }
        }
    }
    hosts.into_values().collect()
}

/// Returns the host `name` if it has answered with the current configuration. This machine may reach a host at another address than the
/// recorded one.
fn reached_at_other_address<'a>(
    name: &str,
    records: &ResourceRecords<'_, &'a NamedHost>,
    current: &Record,
) -> Option<&'a NamedHost> {
    let mut up_to_date = records.full().filter(|it| it.record.applied == current.applied);
    up_to_date.find(|it| it.host.name == name).map(|it| it.host)
}

/// Returns true if the resource's service works on a host. For a backup or a node pool, a record on the host suffices.
async fn is_working(host: &NamedHost, current: &Record, answers: &Answers<'_>) -> bool {
    let Some(answer) = answers.get(host) else { return false };
    match (role_of(&current.kind), current.name.parse()) {
        (Some(role), Ok(name)) => serves(role, &name, &answer.host).await,
        _ => answer.records.iter().any(|record| record.id == current.id),
    }
}
