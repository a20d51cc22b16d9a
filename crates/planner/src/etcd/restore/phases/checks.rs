//! The checks of the hosts, the cluster and the snapshot that precede a restore.

use formats::backup::lineage::inherits;

use super::MemberView;
use crate::etcd::observed::view::others;
use crate::etcd::observed::{Former, Host};
use crate::etcd::phases::bootstrap::too_small;
use crate::etcd::phases::refuse_hosts;
use crate::etcd::restore::{
    Foreign, Found, Observed, Origin, Refusal, Wanted, must_stop_survivors,
};
use crate::etcd::{self, ClusterName, Desired, Version};

/// Checks the preconditions of a restore. They apply until the first host has switched.
pub(super) fn refuse(
    desired: &Desired,
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
) -> Option<Refusal> {
    if let Some(refusal) = refuse_new_cluster(desired, observed, hosts) {
        return Some(Refusal::Cluster(refusal));
    }
    let users = &observed.clients.all;
    if 1 < users.len() && !users.is_subset(&wanted.control_planes) {
        return Some(Refusal::Shared(users.iter().cloned().collect()));
    }
    // A quorum that exists after the data was copied may have accepted writes, no matter who started its members.
    let is_copied = observed.found.is_some();
    let keeps_all_writes = !is_copied && must_stop_survivors(desired, wanted, &observed.etcd);
    if observed.etcd.cluster.is_some() && !wanted.discards && !keeps_all_writes {
        return Some(Refusal::HasQuorum);
    }
    let may_still_run: Vec<_> = others(&observed.etcd)
        .filter(|(name, former)| {
            former.host.seen().is_none() && !desired.lost_hosts.contains(*name)
        })
        .filter(|(_, former)| !hosts.iter().any(|host| has_moved_from(host, former)))
        .map(|(name, _)| name.clone())
        .collect();
    if !may_still_run.is_empty() {
        return Some(Refusal::UnreachableMembers(may_still_run));
    }
    let unknown = &observed.clients.unknown;
    (!unknown.is_empty() && !wanted.clients_stopped)
        .then(|| Refusal::Clients(unknown.iter().cloned().collect()))
}

/// Returns a refusal if the desired hosts cannot form a new cluster.
fn refuse_new_cluster(
    desired: &Desired,
    observed: &Observed,
    hosts: &[MemberView],
) -> Option<etcd::Refusal> {
    let seen: Vec<_> = hosts.iter().map(|host| (host.name, host.facts)).collect();
    let size = desired.members.len();
    refuse_hosts(&without_own_data(&observed.etcd))
        .or_else(|| too_small(&seen, desired))
        .or_else(|| hosts.iter().find_map(refuse_lost_address))
        .or_else(|| size.is_multiple_of(2).then_some(etcd::Refusal::EvenStart(size)))
}

/// Returns a refusal if the host has lost an address that the spec still uses.
fn refuse_lost_address(host: &MemberView) -> Option<etcd::Refusal> {
    let is_lost = host.facts.is_address_gone && host.facts.on_disk?.address == host.address;
    is_lost.then(|| etcd::Refusal::AddressGone { name: host.name.clone(), address: host.address })
}

/// Returns true if `host` is the former member's machine at a new address: it has our data, and last announced that member's address.
fn has_moved_from(host: &MemberView, former: &Former) -> bool {
    let Some(announced) = host.facts.reported else { return false };
    host.facts.is_ours()
        && host.facts.data.is_some()
        && announced != host.address
        && former.peer_url.is_at(announced)
}

/// Hides the data on this resource's own hosts. An abandoned restore leaves data with another cluster id there, and a restore may
/// replace that data like any other.
fn without_own_data(observed: &etcd::Observed) -> etcd::Observed {
    let mut observed = observed.clone();
    observed.known = observed.cluster.as_ref().map(|cluster| cluster.id).or(observed.known);
    for host in observed.hosts.values_mut() {
        if let Host::Seen(facts) = host
            && facts.is_ours()
        {
            facts.data = None;
        }
    }
    observed
}

/// Returns a refusal if the snapshot belongs to an unrelated cluster or to another minor version.
pub(super) fn refuse_snapshot(
    desired: &Desired,
    wanted: &Wanted,
    found: &Found,
) -> Option<Refusal> {
    if let Some(foreign) = &found.foreign {
        return refuse_foreign(desired, foreign);
    }
    refuse_origin(&desired.name, desired.version, wanted, found.origin.as_ref()?)
}

/// Returns a refusal if a manifest names a cluster that is unrelated to `cluster`, or another minor version than that of `version`.
pub fn refuse_origin(
    cluster: &ClusterName,
    version: Version,
    wanted: &Wanted,
    origin: &Origin,
) -> Option<Refusal> {
    let has_name = origin.cluster == wanted.original(cluster.as_str());
    let is_same_cluster = match &wanted.resource {
        Some(resource) if *resource == origin.resource => true,
        Some(resource) => has_name && inherits(resource, &origin.resource, origin.taken),
        None => has_name,
    };
    let name = origin.name.clone();
    if !is_same_cluster {
        return Some(Refusal::OtherCluster {
            name,
            cluster: origin.cluster.clone(),
            resource: origin.resource.clone(),
        });
    }
    let is_same_minor = origin.version.is_some_and(|written_by| written_by.minor == version.minor);
    (!is_same_minor).then_some(Refusal::OtherMinor {
        name,
        version: origin.version,
        wanted: version,
    })
}

/// Returns a refusal if etcd cannot start from a snapshot without a manifest, or if no API server can read its Secrets. As in an
/// upgrade, etcd reads the data of its own minor version and of the one before.
fn refuse_foreign(desired: &Desired, foreign: &Foreign) -> Option<Refusal> {
    let wanted = desired.version;
    match foreign.minor {
        Some(minor) if wanted.minor < minor => Some(Refusal::NewerMinor { minor, wanted }),
        Some(minor) if 1 < wanted.minor - minor => Some(Refusal::OlderMinor { minor, wanted }),
        _ if foreign.unreadable.is_empty() => None,
        _ => Some(Refusal::UnreadableSecrets(foreign.unreadable.clone())),
    }
}
