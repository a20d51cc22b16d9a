//! The health of the services of one resource, judged by their behaviour (ADR 0026).
//!
//! A refresh, the status data sources and the `status` command all report the same [`Health`].

mod expiry;
mod finding;
mod problem;
pub mod repair;
mod service;
mod unusable;

use std::collections::BTreeMap;

pub use self::expiry::{Expiring, Expiry};
pub use self::finding::{About, Finding, Findings};
pub use self::problem::{Fault, Problem};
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
    /// Certificates that only the user can replace.
    pub expiries: Vec<Expiry>,
    /// Active alarms of etcd, such as "b: NOSPACE".
    pub alarms: Vec<String>,
    /// The number of hosts that can fail now, whichever they are, without an outage. Also 0 during an outage.
    pub tolerated_failures: usize,
}

impl Health {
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
        let is_down = |host: &String| {
            let mut outages = self.problems.iter().filter(|it| it.fault.is_outage());
            outages.any(|it| it.host == *host && services.contains(&it.service.as_str()))
        };
        self.hosts.iter().filter(|(host, checked)| checked.is_ok() && !is_down(host)).count()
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
