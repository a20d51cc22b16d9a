//! The planner that restarts or defragments the hosts of one layer, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use formats::defragmentation::Shortage;

use super::{Absence, Layer, LayerName, Refusal};
use crate::{Kind, Next};

/// The work to do on each host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Restart the services of the layer.
    Restart,
    /// Defragment the database of an etcd member.
    Defragment,
}

/// One observation, and the progress of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The layer.
    pub layer: Layer,
    /// The hosts that are suspended.
    pub suspended: BTreeSet<String>,
    /// The etcd members whose disks are too small for a defragmentation.
    pub shortages: BTreeMap<String, Shortage>,
    /// The hosts that this run has finished, in order.
    pub done: Vec<String>,
    /// True if no host served before the first step.
    pub was_down: bool,
    /// True if the run has waited for as long as services need to start.
    pub is_overdue: bool,
}

/// The work on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The kind of work.
    pub work: Work,
    /// The layer whose services are affected.
    pub layer: LayerName,
    /// The name of the host.
    pub host: String,
}

/// Returns the next step. Without `selected` hosts, the work covers all hosts of the layer that are not suspended.
///
/// # Guarantees
/// - A host pauses only if [`Layer::check`] allows it, and only after the previous host serves again.
/// - Hosts that do not serve come first, and the leader or the holder of the virtual IP comes last.
/// - Nothing begins while a later host is already known to be an obstacle.
pub fn next(work: Work, selected: &BTreeSet<String>, observed: &Observed) -> Next<Step, Refusal> {
    match next_host(work, selected, observed) {
        Ok(Some(host)) => Next::Act(Step { work, layer: observed.layer.name.clone(), host }),
        Ok(None) => Next::Done,
        Err(refusal) => refusal.or_wait(observed.is_overdue),
    }
}

fn next_host(
    work: Work,
    selected: &BTreeSet<String>,
    observed: &Observed,
) -> Result<Option<String>, Refusal> {
    let layer = &observed.layer;
    let not_serving =
        |host: &String| Refusal::NotServing { layer: layer.name.clone(), host: host.clone() };
    // The first hosts of a layer that is down serve only when enough others are back.
    let is_down = observed.was_down && layer.serving.is_empty();
    let mut pending = if selected.is_empty() {
        &layer.hosts - &observed.suspended
    } else {
        selected & &layer.hosts
    };
    pending.retain(|host| !observed.done.contains(host));
    if let Some(previous) = observed.done.last()
        && !layer.reliable.contains(previous)
        && (!is_down || pending.is_empty())
    {
        return Err(not_serving(previous));
    }
    for host in &pending {
        if observed.suspended.contains(host) {
            return Err(Refusal::Suspended(host.clone()));
        }
        if !layer.answering.contains(host) {
            return Err(Refusal::Unreachable(host.clone()));
        }
        if work == Work::Defragment {
            if !layer.serving.contains(host) {
                return Err(not_serving(host));
            }
            if let Some(&shortage) = observed.shortages.get(host) {
                return Err(Refusal::NoRoom { host: host.clone(), shortage });
            }
        }
    }
    let order =
        |host: &String| (layer.reliable.contains(host), layer.active.as_ref() == Some(host));
    let Some(host) = pending.into_iter().min_by_key(order) else { return Ok(None) };
    layer.check(&BTreeSet::from([host.clone()]), Absence::Brief)?;
    Ok(Some(host))
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        Kind::Restart
    }

    fn hosts(&self) -> Vec<&str> {
        vec![&self.host]
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { work, layer, host } = self;
        match work {
            Work::Restart => write!(f, "restart {layer} on {host}"),
            Work::Defragment => write!(f, "defragment {layer} on {host}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::Role;
    use crate::operation::layer::tests::{layer, names};

    fn etcd(all: &str, working: &str) -> Observed {
        let mut layer = layer(Role::Etcd, all, working);
        layer.answering = names(all);
        layer.active = Some("a".to_owned());
        Observed {
            layer,
            suspended: BTreeSet::new(),
            shortages: BTreeMap::new(),
            done: Vec::new(),
            was_down: working.is_empty(),
            is_overdue: true,
        }
    }

    /// Follows the planner, as if each host served after its step. Returns the hosts in order, or the refusal.
    fn follow(work: Work, selected: &str, mut observed: Observed) -> Result<String, Refusal> {
        loop {
            match next(work, &names(selected), &observed) {
                Next::Done => return Ok(observed.done.concat()),
                Next::Refuse(refusal) => return Err(refusal),
                Next::Wait(reason) => panic!("waits for {reason}"),
                Next::Act(Step { host, .. }) => {
                    observed.layer.serving.insert(host.clone());
                    observed.layer.reliable.insert(host.clone());
                    observed.done.push(host);
                }
            }
        }
    }

    #[test]
    fn begins_with_broken_hosts_and_ends_with_leader() {
        assert_eq!(follow(Work::Defragment, "", etcd("abc", "abc")).unwrap(), "bca");
        assert_eq!(follow(Work::Restart, "", etcd("abc", "ab")).unwrap(), "cba");
        assert_eq!(follow(Work::Restart, "ac", etcd("abc", "abc")).unwrap(), "ca");
    }

    #[test]
    fn skips_suspended_host_unless_it_is_named() {
        let observed = Observed { suspended: names("e"), ..etcd("abcde", "abcd") };
        assert_eq!(follow(Work::Restart, "", observed.clone()).unwrap(), "bcda");
        assert_eq!(follow(Work::Restart, "be", observed), Err(Refusal::Suspended("e".to_owned())));
    }

    #[test]
    fn refuses_before_first_step() {
        let mut observed = etcd("abc", "ab");
        observed.layer.answering = names("ab");
        assert_eq!(
            follow(Work::Restart, "", observed.clone()),
            Err(Refusal::Unreachable("c".to_owned()))
        );
        assert!(matches!(follow(Work::Restart, "b", observed), Err(Refusal::TooFew { .. })));

        let mut observed = etcd("abc", "abc");
        observed.shortages.insert("a".to_owned(), Shortage { needed: 2, free: 1 });
        assert!(matches!(
            next(Work::Defragment, &names(""), &observed),
            Next::Refuse(Refusal::NoRoom { .. })
        ));
    }

    #[test]
    fn stops_at_host_that_does_not_come_back() {
        let mut observed = Observed { done: vec!["e".to_owned()], ..etcd("abcde", "abcd") };
        assert!(matches!(
            next(Work::Restart, &names(""), &observed),
            Next::Refuse(Refusal::NotServing { .. })
        ));
        observed.is_overdue = false;
        assert!(matches!(next(Work::Restart, &names(""), &observed), Next::Wait(_)));
    }

    #[test]
    fn restarts_all_members_of_cluster_without_quorum() {
        let observed = Observed { done: vec!["b".to_owned()], ..etcd("abc", "") };
        assert!(matches!(next(Work::Restart, &names(""), &observed), Next::Act(_)));
        let broken_by_restart = Observed { was_down: false, ..observed };
        assert!(matches!(next(Work::Restart, &names(""), &broken_by_restart), Next::Refuse(_)));
    }
}
