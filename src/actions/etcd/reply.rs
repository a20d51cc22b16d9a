//! Conversion of the facts that an agent reports about an etcd host. `observation` makes the request.

use std::collections::BTreeMap;
use std::net::IpAddr;

use host::messages::{self, file};
use planner::etcd::Disk;
use planner::pki::{self, Found, Pair, Seen};

use super::run_config::{PEER, SERVER};
use crate::actions::signing::found_key;

/// Pairs each certificate with its key. Both lists are in the order CA, server, peer.
pub(super) fn pairs(keys: &[messages::Key], certificates: [Found<pki::Certificate>; 3]) -> Seen {
    let mut keys = keys.iter().map(found_key);
    let [ca, server, peer] =
        certificates.map(|certificate| Pair { key: keys.next().unwrap_or_default(), certificate });
    let leaves = BTreeMap::from([(SERVER.to_owned(), server), (PEER.to_owned(), peer)]);
    Seen { ca, leaves }
}

/// Returns the error of the first file or disk that the agent could not inspect.
pub(super) fn unknown_state(facts: &messages::FactsReply) -> Option<String> {
    let file = facts.files.iter().find(|it| it.kind() == file::Kind::StateUnknown);
    let file = file.map(|it| format!("{}: {}", String::from_utf8_lossy(&it.path), it.error));
    let disk = || facts.disks.iter().find(|it| !it.error.is_empty());
    file.or_else(|| disk().map(|it| it.error.clone()))
}

/// Returns the digests of the restore markers of the data in use and of the prepared data. The files of `HostLayout::marks` have the
/// indices 2 to 4 in the reply.
pub(super) fn marks(facts: &messages::FactsReply) -> [Vec<u8>; 2] {
    let is_mount_point = facts.disks.first().is_some_and(|it| it.is_mount_point);
    let prepared = if is_mount_point { 4 } else { 3 };
    [2, prepared].map(|it| facts.files[it].digest.to_vec())
}

/// Returns true if the host does not have this address. Loopback addresses always exist, even if no interface lists them.
pub(super) fn is_gone(address: IpAddr, own: &[messages::Address]) -> bool {
    let is_it = |it: &messages::Address| it.address.parse() == Ok(address);
    !own.is_empty() && !address.is_loopback() && !own.iter().any(is_it)
}

/// Returns the disk of each data directory that is not on the root file system, by path.
pub(super) fn disks(facts: &messages::FactsReply) -> BTreeMap<String, Disk> {
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    let seen = facts.disks.iter().filter(|it| it.error.is_empty());
    let apart =
        |it: &messages::Disk| Some((text(&it.path), Disk::apart(&text(&it.mount), &it.device)?));
    seen.filter_map(apart).collect()
}
