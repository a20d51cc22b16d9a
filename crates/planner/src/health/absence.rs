//! The health of a resource some of whose hosts, or whose peers, are out of service on purpose.

use std::collections::{BTreeMap, BTreeSet};

use super::{Advisory, Fault, Health, Problem};
use crate::operation::mark::{Mark, Purpose};

/// The hosts that are out of service, as one resource sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Absent {
    /// The marks about the resource's own hosts, by their names in this resource.
    pub hosts: BTreeMap<String, Mark>,
    /// The marks about other hosts of the cluster.
    pub others: Vec<Mark>,
}

impl Health {
    /// Replaces the problems that a suspension causes with advice. `service` is the main unit of the resource.
    ///
    /// A host that is out of service stays a problem if the resource is down without it, or if no person has asked for its absence.
    pub fn excuse(&mut self, absent: &Absent, service: &str) {
        for mark in absent.hosts.values().chain(&absent.others) {
            self.excuse_connections(mark);
        }
        for host in absent.hosts.keys() {
            self.problems.retain(|problem| problem.host != *host);
            self.advice.retain(|problem| problem.host != *host);
            // A host whose suspension was interrupted still works, but nothing may rely on it.
            if self.topology.working.contains(host) {
                self.tolerated_failures = self.tolerated_failures.saturating_sub(1);
            }
        }
        let has_other_host = self
            .hosts
            .iter()
            .any(|(host, checked)| checked.is_ok() && !absent.hosts.contains_key(host));
        let is_needed = self.topology.working.is_empty() && has_other_host;
        for (host, mark) in &absent.hosts {
            let has_answered = self.hosts.get(host).is_some_and(Result::is_ok);
            if mark.purpose == Purpose::Suspended && !is_needed {
                self.hosts.remove(host);
                self.suspended.insert(host.clone());
                self.advise(mark);
            } else if has_answered {
                let fault = Fault::OutOfService { purpose: mark.purpose, host: mark.host.clone() };
                self.problems.push(Problem::new(host, service, fault));
            }
        }
    }

    /// Lists the hosts that are known to be out of service on purpose, whether or not that is a problem.
    pub fn out_of_service(&self) -> BTreeSet<String> {
        let problems =
            self.problems.iter().filter(|it| matches!(it.fault, Fault::OutOfService { .. }));
        problems.map(|problem| &problem.host).chain(&self.suspended).cloned().collect()
    }

    /// Removes the failed connections to a suspended host.
    fn excuse_connections(&mut self, mark: &Mark) {
        let leads_there = |problem: &mut Problem| matches!(&problem.fault, Fault::Unreached { peer, .. } if mark.addresses.contains(&peer.address.ip()));
        if mark.purpose == Purpose::Suspended
            && 0 < self.problems.extract_if(.., leads_there).count()
        {
            self.advise(mark);
        }
    }

    fn advise(&mut self, mark: &Mark) {
        let advisory = Advisory::Suspended(mark.host.clone());
        if !self.advisories.contains(&advisory) {
            self.advisories.push(advisory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Peer;

    /// Returns the health of three members, of which b is stopped and marked.
    fn excused(purpose: Purpose, working: &[&str]) -> Health {
        let peer =
            Peer { role: "member", name: "b".to_owned(), address: ([10, 0, 0, 2], 2380).into() };
        let mut mark = Mark::new("b", "b port 22".to_owned(), purpose);
        mark.addresses.insert(peer.address.ip());
        let mut health = Health {
            hosts: ["a", "b", "c"].map(|host| (host.to_owned(), Ok(()))).into(),
            problems: vec![
                Problem::new("b", "etcd", Fault::Stopped),
                Problem::new(
                    "a",
                    "etcd",
                    Fault::Unreached {
                        peer,
                        detail: String::new(),
                        evidence: crate::health::Evidence::NoAnswer,
                    },
                ),
            ],
            ..Health::default()
        };
        health.topology.working.extend(working.iter().map(|host| (*host).to_owned()));
        health
            .excuse(&Absent { hosts: [("b".to_owned(), mark)].into(), others: Vec::new() }, "etcd");
        health
    }

    #[test]
    fn shows_suspension_as_intended() {
        let health = excused(Purpose::Suspended, &["a", "c"]);
        assert_eq!(health.sentences(), Vec::<String>::new());
        assert_eq!(health.advisories, [Advisory::Suspended("b".to_owned())]);
    }

    #[test]
    fn reports_host_that_is_needed_or_leaving_but_lets_no_apply_start_it() {
        for health in [excused(Purpose::Suspended, &[]), excused(Purpose::Leaving, &["a", "c"])] {
            let fault = &health.problems.last().unwrap().fault;
            assert!(matches!(fault, Fault::OutOfService { .. }), "{health:?}");
            assert!(health.problems.iter().all(|problem| !problem.fault.is_repairable()));
        }
    }
}
