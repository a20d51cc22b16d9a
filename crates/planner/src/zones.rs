//! Failure domains: the zones in which the hosts of a resource would fail together.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::etcd::quorum;
use crate::name::List;

/// The thing that a resource loses if too many of its hosts fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asset {
    /// The quorum of etcd.
    Quorum,
    /// The last API server.
    ApiServers,
    /// The last load balancer.
    LoadBalancers,
    /// The last copy of snapshots that are kept on the hosts.
    Snapshots,
}

/// The zone of each host of a resource, if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zones(pub BTreeMap<String, Option<String>>);

/// A zone whose loss a resource would not survive. Its `Display` states the problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Risk {
    asset: Asset,
    zone: String,
    hosts: Vec<String>,
    /// True if all hosts have a zone, and there are exactly two zones.
    has_two_zones: bool,
}

impl Zones {
    /// Returns the first zone whose loss would take `asset`. A single host gives no advice, because no placement could help it.
    pub fn risk(&self, asset: Asset) -> Option<Risk> {
        let size = self.0.len();
        if size < 2 {
            return None;
        }
        let needed = if asset == Asset::Quorum { quorum(size) } else { 1 };
        let by_zone = self.hosts_by_zone();
        let has_two_zones = by_zone.len() == 2 && self.is_complete();
        let (zone, hosts) = by_zone.into_iter().find(|(_, hosts)| size - hosts.len() < needed)?;
        let hosts = hosts.into_iter().map(str::to_owned).collect();
        Some(Risk { asset, zone: zone.to_owned(), hosts, has_two_zones })
    }

    /// Returns true if any one zone can fail now, and `None` unless all hosts have a zone. `tolerated_failures` of the `working` hosts
    /// can fail.
    pub fn tolerate_failure(
        &self,
        working: &BTreeSet<String>,
        tolerated_failures: usize,
    ) -> Option<bool> {
        if !self.is_complete() {
            return None;
        }
        let fits = |hosts: &Vec<&str>| {
            hosts.iter().filter(|host| working.contains(**host)).count() <= tolerated_failures
        };
        Some(0 < tolerated_failures && self.hosts_by_zone().values().all(fits))
    }

    fn is_complete(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(Option::is_some)
    }

    fn hosts_by_zone(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut by_zone: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (host, zone) in &self.0 {
            if let Some(zone) = zone {
                by_zone.entry(zone).or_default().push(host);
            }
        }
        by_zone
    }
}

impl Risk {
    /// Returns the next action.
    pub fn advice(&self) -> &'static str {
        match self.asset {
            Asset::Quorum if self.has_two_zones => {
                "Two zones can never protect a quorum, however the members are placed. That takes a third zone, in which one member is enough."
            }
            Asset::Quorum => {
                "Spread the members over three zones, so that each has fewer than half of them."
            }
            Asset::ApiServers | Asset::LoadBalancers => "Put one of the hosts into another zone.",
            Asset::Snapshots => "Set `store`, so that the snapshots are kept in an object store.",
        }
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lost = match self.asset {
            Asset::Quorum => "etcd loses its quorum",
            Asset::ApiServers => "no API server remains",
            Asset::LoadBalancers => "no load balancer remains",
            Asset::Snapshots => "no copy of the snapshots remains",
        };
        write!(f, "if the zone {} ({}) fails, {lost}", self.zone, List(&self.hosts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the hosts a, b, … with one zone for each character. `-` stands for no zone.
    fn zones(characters: &str) -> Zones {
        let zone = |character: char| (character != '-').then(|| character.to_string());
        Zones(('a'..).map(String::from).zip(characters.chars().map(zone)).collect())
    }

    #[test]
    fn advises_only_where_one_zone_is_fatal() {
        for (placement, takes_quorum, takes_all) in [
            ("xyz", false, false),
            ("xxy", true, false),
            ("xxx", true, true),
            ("xx-", true, false),
            ("x--", false, false),
            ("---", false, false),
            ("xxyyz", false, false),
            ("x", false, false),
        ] {
            assert_eq!(zones(placement).risk(Asset::Quorum).is_some(), takes_quorum, "{placement}");
            assert_eq!(
                zones(placement).risk(Asset::ApiServers).is_some(),
                takes_all,
                "{placement}"
            );
        }
    }

    #[test]
    fn advises_no_move_between_two_zones() {
        let advice = |placement| zones(placement).risk(Asset::Quorum).unwrap().advice();
        assert!(advice("xxy").starts_with("Two zones can never"));
        assert!(advice("xxxyz").starts_with("Spread"));
    }

    #[test]
    fn counts_only_working_hosts() {
        let working = |hosts: &str| hosts.chars().map(String::from).collect();
        assert_eq!(zones("xyz").tolerate_failure(&working("abc"), 1), Some(true));
        assert_eq!(zones("xyz").tolerate_failure(&working("ab"), 0), Some(false));
        assert_eq!(zones("xxy").tolerate_failure(&working("abc"), 1), Some(false));
        assert_eq!(zones("xxyyz").tolerate_failure(&working("abcd"), 1), Some(false));
        assert_eq!(zones("xyz").tolerate_failure(&working(""), 0), Some(false));
        assert_eq!(zones("xy-").tolerate_failure(&working("abc"), 1), None);
    }
}
