//! The health of the services of one resource, judged by their behaviour (ADR 0026).
//!
//! A refresh, the status data sources and the `status` command all report the same [`Health`].

mod absence;
mod advisory;
mod classes;
pub mod clocks;
pub mod diagnosis;
mod evidence;
mod expiry;
mod finding;
mod problem;
mod remedy;
pub mod repair;
mod service;
mod unusable;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

pub use self::absence::Absent;
pub use self::advisory::Advisory;
pub use self::evidence::Evidence;
pub use self::expiry::{Expiring, Expiry};
pub use self::finding::{About, Finding, Findings};
pub use self::problem::{Fault, Peer, Problem};
pub use self::service::{Activity, Service, Verdict};
pub use self::unusable::{CommonCause, Unusable};

/// The result of checking all hosts of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// All hosts by name. An error is the reason why the host could not be checked.
    pub hosts: BTreeMap<String, Result<(), Unusable>>,
    /// Problems of services on the hosts that were checked.
    pub problems: Vec<Problem>,
    /// Findings about services that still work, such as a pending restart. They are reported, but do not make the resource unhealthy.
    pub advice: Vec<Problem>,
    /// Advice that concerns no single service.
    pub advisories: Vec<Advisory>,
    /// The hosts that are suspended. They are not in `hosts`, and count as failed.
    pub suspended: BTreeSet<String>,
    /// Certificates that only the user can replace.
    pub expiries: Vec<Expiry>,
    /// Active alarms of etcd, such as "b: NOSPACE".
    pub alarms: Vec<String>,
    /// The size of the largest database, if etcd has the alarm NOSPACE.
    pub exhausted: Option<Space>,
    /// The number of hosts that can fail now, whichever they are, without an outage. Also 0 during an outage.
    pub tolerated_failures: usize,
    /// The facts by which a [diagnosis] tells causes from their effects.
    pub topology: Topology,
}

/// The places of a resource's services in the network, and the connections that work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The IP address of each host, if it is known.
    pub addresses: BTreeMap<String, IpAddr>,
    /// The zone of each host that has one.
    pub zones: BTreeMap<String, String>,
    /// The port at which the next layer uses the hosts.
    pub port: u16,
    /// The hosts on which the main service does its work.
    pub working: BTreeSet<String>,
    /// The servers of the layer below. The resource needs one of them.
    pub upstream: BTreeSet<SocketAddr>,
    /// The machines that are known to run, because they have answered one of the hosts or the provider.
    pub reached: BTreeSet<IpAddr>,
}

/// The size of a member's database and its quota, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The size of the file.
    pub file: u64,
    /// The part of the file that is not free pages.
    pub in_use: u64,
    /// The size at which etcd refuses writes.
    pub quota: u64,
}

impl Health {
    /// Returns true if no host that was checked does the resource's work, or if etcd refuses writes.
    pub fn is_down(&self) -> bool {
        !self.alarms.is_empty()
            || self.topology.working.is_empty() && self.hosts.values().any(Result::is_ok)
    }

    /// Explains the failed connections of these hosts by a change of the configuration that they have missed. A connection to a single
    /// server is left out, because that server may well be down.
    pub fn note_missed_change(&mut self, hosts: &[String]) {
        for problem in self.problems.iter_mut().filter(|it| hosts.contains(&it.host)) {
            if let Fault::CutOff { evidence, .. } = &mut problem.fault {
                *evidence = Evidence::MissedChange;
            }
        }
    }

    /// Lists the hosts that were checked, and have no problem that `counts`.
    pub fn hosts_without(&self, counts: impl Fn(&Problem) -> bool) -> BTreeSet<String> {
        let has_problem =
            |host: &String| self.problems.iter().any(|it| it.host == *host && counts(it));
        let hosts =
            self.hosts.iter().filter(|(host, checked)| checked.is_ok() && !has_problem(host));
        hosts.map(|it| it.0.clone()).collect()
    }

    /// Lists all problems, one sentence each. The list is empty if the resource is healthy.
    pub fn sentences(&self) -> Vec<String> {
        let unchecked = self.hosts.iter().filter_map(|(host, it)| Some((host, it.as_ref().err()?)));
        CommonCause::group(unchecked)
            .into_iter()
            .map(|it| format!("{} cannot be checked: {}", it.names(), it.reason))
            .chain(self.problems.iter().map(ToString::to_string))
            .chain(self.alarms.iter().map(|alarm| format!("etcd has the alarm {alarm}")))
            .chain(self.expiries.iter().map(ToString::to_string))
            .collect()
    }

    /// Counts the hosts that were checked and on which none of these services has an outage.
    pub fn serving(&self, services: &[&str]) -> usize {
        self.hosts_without(|it| it.fault.is_outage() && services.contains(&it.service.as_str()))
            .len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_hosts_without_outage() {
        let off = ("d".to_owned(), Err("timed out".into()));
        let health = Health {
            hosts: ["a", "b", "c"]
                .map(|it| (it.to_owned(), Ok(())))
                .into_iter()
                .chain([off])
                .collect(),
            problems: vec![
                Problem::new("a", "x.service", Fault::Disabled),
                Problem::new("b", "x.service", Fault::Frozen),
                Problem::new("c", "y.service", Fault::Stopped),
            ],
            ..Health::default()
        };
        assert_eq!(health.serving(&["x.service"]), 2);
        assert_eq!(health.serving(&["x.service", "y.service"]), 1);
        assert_eq!(
            health.sentences(),
            [
                "d cannot be checked: timed out",
                "a: x.service is disabled and will not start at the next boot",
                "b: x.service is frozen",
                "c: y.service does not run",
            ]
        );
    }
}
