//! Machines that are replaced or destroyed outside the provider, which `host.instance_id` announces.
//!
//! Only a change from one ID to another, or to an unknown one, announces a replacement. Setting or removing the ID at the same
//! address does not. The change never decides what is rebuilt: the planners decide that from their observations.

use std::collections::{BTreeMap, BTreeSet};

use planner::name::Name;
use tfplugin::model::Model as _;
use tfplugin::value::{Datum, Value};

use super::HostResource;
use crate::attributes::etcd_access::EtcdAccessModel;
use crate::attributes::hosts::HostConfig;
use crate::provider::host_key_pins::location_of;
use crate::provider::host_model::HostModel;

/// The machine of one entry in a map of hosts.
struct Instance {
    key: String,
    /// The SSH address and port, if they are known.
    location: Option<String>,
    id: Value<String>,
}

impl Instance {
    fn new(key: &str, host: &Value<HostModel>) -> Self {
        Self {
            key: key.to_owned(),
            location: host.known().filter(|it| it.address.is_known()).map(location_of),
            id: host.known().map_or(Value::Unknown, |it| it.instance_id.clone()),
        }
    }

    fn all<'a>(hosts: impl Iterator<Item = HostConfig<'a>>) -> Vec<Self> {
        hosts.map(|it| Self::new(it.key, it.host)).collect()
    }

    fn has_location_of(&self, other: &Self) -> bool {
        self.location.is_some() && self.location == other.location
    }

    /// Returns true if this machine of `before` has an ID, and no entry of `now` is known to be the same machine.
    fn is_gone(&self, before: &[Self], now: &[Self]) -> bool {
        // Several hosts may share an ID, such as the version of their image. Such an ID cannot identify a renamed entry.
        let is_unique = |all: &[Self]| all.iter().filter(|it| it.id == self.id).count() == 1;
        let is_same = |it: &Self| {
            if it.key == self.key || self.has_location_of(it) {
                // Without an ID, only the address can show that the machine stays.
                it.id == self.id || it.id.is_null() && self.has_location_of(it)
            } else {
                it.id == self.id && is_unique(before) && is_unique(now)
            }
        };
        self.id.is_known() && !now.iter().any(is_same)
    }

    /// Returns true if `others` has IDs under this key or at this location, and none of them is known to be the ID of this machine.
    fn differs_from(&self, others: &[Self]) -> bool {
        let related = others.iter().filter(|it| it.key == self.key || self.has_location_of(it));
        let ids: Vec<_> = related.map(|it| &it.id).filter(|it| !it.is_null()).collect();
        match self.id {
            Value::Null => false,
            Value::Unknown => !ids.is_empty(),
            Value::Known(_) => !ids.is_empty() && !ids.contains(&&self.id),
        }
    }
}

fn differing_keys(these: &[Instance], others: &[Instance]) -> BTreeSet<String> {
    these.iter().filter(|it| it.differs_from(others)).map(|it| it.key.clone()).collect()
}

/// Returns true if an etcd machine in `planned` takes the place of one in `prior`.
pub(crate) fn replaces_etcd_machine(prior: &EtcdAccessModel, planned: &EtcdAccessModel) -> bool {
    let [before, now] = [prior, planned].map(|access| {
        let hosts = access.hosts.known().into_iter().flatten();
        hosts.map(|(key, it)| Instance::new(key, &it.host)).collect::<Vec<_>>()
    });
    !differing_keys(&now, &before).is_empty()
}

/// Returns the keys in `planned` whose machines take the place of others.
pub(crate) fn new_machines<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let before = Instance::all(prior.into_iter().flat_map(R::hosts));
    differing_keys(&Instance::all(R::hosts(planned)), &before)
}

/// Returns the keys in `prior` whose machines are replaced. If the whole map of hosts is unknown, so is every ID.
pub(crate) fn old_machines<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let before = Instance::all(prior.into_iter().flat_map(R::hosts));
    let now = if planned.encode_object().get(R::HOSTS_ATTRIBUTE).is_some_and(Datum::is_unknown) {
        before.iter().map(|it| Instance::new(&it.key, &Value::Unknown)).collect()
    } else {
        Instance::all(R::hosts(planned))
    };
    differing_keys(&before, &now)
}

/// Returns the keys in `prior` whose machines and disks are assumed to be gone before the provider runs: they have an `instance_id`, and
/// their entry is removed, their ID changes, or both their ID is removed and their address changes. Terraform destroys such a machine
/// before it updates the resources that use it.
///
/// An unknown ID counts as changed, so the plan that Terraform makes during the apply finds no more keys than the first plan.
pub(crate) fn gone_machines<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let before = Instance::all(prior.into_iter().flat_map(R::hosts));
    gone_keys(&before, &Instance::all(R::hosts(planned)))
}

/// Returns true for each entry of `before` whose machine is gone by the rule of [`gone_machines`]. Keys may repeat.
pub(crate) fn are_gone<'a>(
    before: impl Iterator<Item = (&'a str, &'a Value<HostModel>)>,
    now: impl Iterator<Item = (&'a str, &'a Value<HostModel>)>,
) -> Vec<bool> {
    let before: Vec<_> = before.map(|(key, host)| Instance::new(key, host)).collect();
    let now: Vec<_> = now.map(|(key, host)| Instance::new(key, host)).collect();
    before.iter().map(|machine| machine.is_gone(&before, &now)).collect()
}

fn gone_keys(before: &[Instance], now: &[Instance]) -> BTreeSet<String> {
    before.iter().filter(|it| it.is_gone(before, now)).map(|it| it.key.clone()).collect()
}

/// Returns the keys in `prior` that have no `instance_id`, and whose address is no longer known to be in use or gets a machine that
/// does not exist yet. The plan cannot tell whether Terraform destroys these machines.
pub(crate) fn leaving_machines<R: HostResource>(
    prior: &R::Model,
    planned: &R::Model,
) -> BTreeSet<String> {
    let now = Instance::all(R::hosts(planned));
    let stays =
        |was: &Instance| now.iter().any(|it| was.has_location_of(it) && !it.id.is_unknown());
    let leaves = |was: &Instance| was.id.is_null() && !stays(was);
    Instance::all(R::hosts(prior)).into_iter().filter(leaves).map(|it| it.key).collect()
}

/// Returns the keys in `prior` that have no `instance_id`, and whose addresses are no longer known to be in use, while the plan has
/// unknown addresses and `deletion_protection`. Such a plan usually replaces the machines from which the addresses come.
fn unconfirmed_machines<R: HostResource>(prior: &R::Model, planned: &R::Model) -> BTreeSet<String> {
    let attributes = planned.encode_object();
    let is_protected =
        attributes.get("deletion_protection").is_some_and(|it| *it != Datum::Bool(false));
    let has_known_addresses = |entry: &HostConfig<'_>| {
        entry.host.known().is_some_and(|it| it.address.is_known()) && !entry.address.is_unknown()
    };
    let has_unknown_addresses = attributes.get(R::HOSTS_ATTRIBUTE).is_some_and(Datum::is_unknown)
        || !R::hosts(planned).all(|it| has_known_addresses(&it));
    if !is_protected || !has_unknown_addresses {
        return BTreeSet::new();
    }
    let now = Instance::all(R::hosts(planned).filter(has_known_addresses));
    let is_unconfirmed =
        |was: &Instance| was.id.is_null() && !now.iter().any(|it| was.has_location_of(it));
    Instance::all(R::hosts(prior)).into_iter().filter(is_unconfirmed).map(|it| it.key).collect()
}

/// Returns the keys in `prior` whose machines the guards of a plan count as destroyed: the [gone](gone_machines) and the
/// [unconfirmed](unconfirmed_machines) ones. The plan inside the apply knows all addresses, so it finds no more keys than the first plan.
pub(crate) fn doomed_machines<R: HostResource>(
    prior: &R::Model,
    planned: &R::Model,
) -> BTreeSet<String> {
    &gone_machines::<R>(Some(prior), planned) | &unconfirmed_machines::<R>(prior, planned)
}

/// Returns the hosts that a run does not wait for: those in `lost_hosts`, which every type on hosts has, and the
/// [gone machines](gone_machines).
pub(crate) fn lost_hosts<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let attributes = planned.encode_object();
    let names = attributes.get("lost_hosts").and_then(Datum::items).unwrap_or_default();
    let names = names.iter().filter_map(|it| Some(it.as_str()?.to_owned()));
    names.chain(gone_machines::<R>(prior, planned)).collect()
}

/// Returns the locations at which a desired host is another machine than before. `hosts` lists the desired hosts first.
pub(crate) fn reused_locations<'a>(
    hosts: impl Iterator<Item = (&'a String, &'a Value<HostModel>)>,
    is_wanted: impl Fn(&Name) -> bool,
) -> BTreeSet<String> {
    let (mut desired, mut before) = (Vec::<Instance>::new(), Vec::new());
    for (key, host) in hosts {
        let is_desired = key.parse::<Name>().is_ok_and(|it| is_wanted(&it))
            && desired.iter().all(|it| it.key != *key);
        let list = if is_desired { &mut desired } else { &mut before };
        list.push(Instance::new(key, host));
    }
    let is_reused = |it: &Instance| {
        it.differs_from(&before)
            && before.iter().any(|was| was.id.is_known() && was.has_location_of(it))
    };
    desired.into_iter().filter(is_reused).filter_map(|it| it.location).collect()
}

/// Copies `instance_id` from `planned` if both are at the same location. Call it for a host that a stopped run has observed, so that the
/// next plan neither counts the replacement again nor drops the new host key.
pub(crate) fn record_instance(host: &mut Value<HostModel>, planned: &Value<HostModel>) {
    if let (Some(host), Some(planned)) = (host.known_mut(), planned.known())
        && host.machine() == planned.machine()
    {
        host.instance_id.clone_from(&planned.instance_id);
    }
}

/// Returns the keys of the planned hosts that may be a different machine than in `prior`: their address, host key or `instance_id`
/// changed, the host is not known yet, or the key is new and an interrupted run may have used it. The earlier machine may have to be
/// removed.
pub(crate) fn possibly_replaced_hosts<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let Some(prior) = prior else { return BTreeSet::new() };
    let before: BTreeMap<_, _> = R::hosts(prior).map(|it| (it.key, it.host)).collect();
    let is_other = |config: &HostConfig<'_>| {
        let was = before.get(config.key).and_then(|it| it.known());
        was.zip(config.host.known()).is_none_or(|(was, is)| {
            was.address != is.address || (was.host_key != is.host_key && !is.host_key.is_null())
        })
    };
    let mut keys = new_machines::<R>(Some(prior), planned);
    keys.extend(R::hosts(planned).filter(is_other).map(|it| it.key.to_owned()));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses entries such as `a1x`: the key, the address, and the ID, which is `?` if unknown and omitted if null.
    fn hosts(text: &str) -> Vec<(String, Value<HostModel>)> {
        let entry = |it: &str| {
            let instance_id: Value<String> = match &it[2..] {
                "" => Value::Null,
                "?" => Value::Unknown,
                id => id.into(),
            };
            let host = HostModel { address: it[1..2].into(), instance_id, ..HostModel::default() };
            (it[..1].to_owned(), Value::Known(host))
        };
        text.split(' ').map(entry).collect()
    }

    #[test]
    fn finds_gone_machines() {
        for (before, after, expected) in [
            ("a1x b2y", "a1x b2y", ""),
            ("a1x b2y", "a1x", "b"),
            ("a1x b2y", "a1? c3?", "a b"),
            ("a1x b2y", "a1x b2z", "b"),
            ("a1x b2y", "a1 b2", ""),
            ("a1x b2y", "a1 b3", "b"),
            ("a1 b2", "a1?", ""),
            // A renamed key with the same ID, also at another address.
            ("a1x b2y", "c1x d3y", ""),
            // A shared ID does not show that c is the machine of b.
            ("a1x b2x", "a1x c3x", "b"),
            ("a1x b2x", "a1x c2x", ""),
        ] {
            let [old, new] = [before, after].map(|all| {
                hosts(all).iter().map(|(key, host)| Instance::new(key, host)).collect::<Vec<_>>()
            });
            let found: Vec<_> = gone_keys(&old, &new).into_iter().collect();
            assert_eq!(found.join(" "), expected, "{before} to {after}");
        }
    }

    #[test]
    fn finds_replaced_machines() {
        let joined = |all: BTreeSet<String>| all.into_iter().collect::<Vec<_>>().join(" ");
        // The hosts before and after; the old keys, the new keys, and the addresses whose pins are dropped.
        for (before, after, expected) in [
            ("a1x b2y", "a1x b2y", ["", "", ""]),
            ("a1x b2y", "a1x b2z", ["b", "b", "2"]),
            ("a1x b2y", "a1? b2y", ["a", "a", "1"]),
            ("a1 b2", "a1x b2?", ["", "", ""]),
            ("a1x b2y", "a1 b2", ["", "", ""]),
            ("a1x b2x", "a1x b2y", ["b", "b", "2"]),
            ("a1x b2y", "a1x b3z", ["b", "b", ""]),
            ("a1x b2y", "a1x c2z", ["b", "c", "2"]),
            ("a1x b2y", "a1x c2y", ["", "", ""]),
            ("a1x b2y", "a2x b1y", ["", "", ""]),
            ("a1x b2y", "a2y b1x", ["", "", ""]),
            ("a1x", "a1x b2?", ["", "", ""]),
        ] {
            let (was, is) = (hosts(before), hosts(after));
            let [old, new] = [&was, &is].map(|all| {
                all.iter().map(|(key, host)| Instance::new(key, host)).collect::<Vec<_>>()
            });
            let all = is.iter().chain(&was).map(|(key, host)| (key, host));
            let reused = reused_locations(all, |name| is.iter().any(|it| it.0 == name.as_str()));
            let found = [differing_keys(&old, &new), differing_keys(&new, &old), reused];
            assert_eq!(found.map(joined), expected, "{before} to {after}");
        }
    }
}
